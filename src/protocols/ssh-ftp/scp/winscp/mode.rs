//! Parses `chmod` modes, either octal (`0644`) or symbolic (`u+rw-x,g-w`).

/// A change of permission bits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModeChange {
    /// Bits to clear.
    clear: u32,
    /// Bits to set after clearing.
    set: u32,
}

/// Bits that can be changed. The setuid, setgid and sticky bits never are.
const PERMISSIONS: u32 = 0o777;

impl ModeChange {
    /// Parses an octal or symbolic mode. Returns `None` if it is neither.
    pub fn parse(text: &[u8]) -> Option<Self> {
        if text.first()?.is_ascii_digit() {
            let digits = std::str::from_utf8(text).ok().filter(|digits| digits.len() <= 5)?;
            let mode = u32::from_str_radix(digits, 8).ok().filter(|mode| *mode <= 0o7777)?;
            return Some(Self {
                clear: PERMISSIONS,
                set: mode & PERMISSIONS,
            });
        }
        let mut change = Self { clear: 0, set: 0 };
        for clause in text.split(|byte| *byte == b',') {
            change.add_clause(clause)?;
        }
        Some(change)
    }

    /// Adds a clause such as `ug+rw-x`. A clause without a user class applies to all classes.
    fn add_clause(&mut self, clause: &[u8]) -> Option<()> {
        let class_count = clause.iter().take_while(|byte| b"ugoa".contains(byte)).count();
        let (classes, actions) = clause.split_at(class_count);
        let class_mask = classes.iter().fold(0, |mask, byte| {
            mask | match byte {
                b'u' => 0o700,
                b'g' => 0o070,
                b'o' => 0o007,
                _ => PERMISSIONS,
            }
        });
        let class_mask = if class_mask == 0 { PERMISSIONS } else { class_mask };
        let mut is_adding = None;
        for byte in actions {
            let bits = match byte {
                b'+' | b'-' => {
                    is_adding = Some(*byte == b'+');
                    continue;
                }
                b'r' => 0o444,
                b'w' => 0o222,
                b'x' => 0o111,
                // Accepted but ignored, because WinSCP includes them whenever it lists permissions.
                b's' | b't' => 0,
                _ => return None,
            } & class_mask;
            if is_adding? {
                self.set |= bits;
            } else {
                self.set &= !bits;
                self.clear |= bits;
            }
        }
        is_adding.map(|_| ())
    }

    /// Applies the change to `mode` and returns the new mode.
    pub fn apply(&self, mode: u32) -> u32 {
        mode & !self.clear | self.set
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn applies_modes_like_chmod() {
        for (change, before, after) in [
            ("0644", 0o755, 0o644),
            ("644", 0o755, 0o644),
            ("00755", 0o600, 0o755),
            ("4755", 0o600, 0o755),
            ("u+x", 0o644, 0o744),
            ("g-w,o-rwx", 0o666, 0o640),
            ("u+rw-x,g-w", 0o170, 0o650),
            ("a+r", 0o200, 0o644),
            ("-x", 0o755, 0o644),
            ("u-x,u+x", 0o644, 0o744),
            ("u+x,u-x", 0o644, 0o644),
            ("u+rw-xs,g+r-ws,o-wt", 0o777, 0o655),
            ("u+s,o+t", 0o1644, 0o1644),
        ] {
            let parsed = ModeChange::parse(change.as_bytes()).unwrap();
            assert_eq!(parsed.apply(before), after, "{change} of {before:o}");
        }
        for invalid in [
            "",
            "9",
            "77777",
            "000000644",
            "u",
            "u=rw",
            "rw",
            "u+X",
            "u+r,,g+r",
            "u+r,",
        ] {
            assert_eq!(ModeChange::parse(invalid.as_bytes()), None, "{invalid}");
        }
    }
}
