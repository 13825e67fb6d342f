//! The limit on how much larger data may become when it is decompressed.

/// The size that an input may expand to, relative to its own size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpansionLimit {
    /// Maximum ratio of the size of the output to that of the input.
    pub max_ratio: u32,
    /// The size up to which the ratio is not limited, because small files often compress very well.
    pub exempt_bytes: u64,
}

impl ExpansionLimit {
    /// Allows repetitive business data, which compresses by up to about 300 to 1. Deflate can reach 1,032 to 1.
    pub const DEFAULT: Self = Self {
        max_ratio: 500,
        exempt_bytes: 16 << 20,
    };

    /// Returns the default limit with another ratio.
    pub const fn with_ratio(max_ratio: u32) -> Self {
        Self {
            max_ratio,
            ..Self::DEFAULT
        }
    }

    /// Returns the number of bytes that `input_bytes` may become.
    pub fn max_output(self, input_bytes: u64) -> u64 {
        input_bytes.saturating_mul(self.max_ratio.into()).max(self.exempt_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_inputs_get_the_exempt_size_and_large_ones_the_ratio() {
        for (input, expected) in [
            (0, 16 << 20),
            (743, 16 << 20),
            (1 << 20, 500 << 20),
            (u64::MAX, u64::MAX),
        ] {
            assert_eq!(ExpansionLimit::DEFAULT.max_output(input), expected, "{input}");
        }
    }
}
