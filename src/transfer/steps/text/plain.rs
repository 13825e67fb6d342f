//! Converts runs of ordinary characters with a table, without decoding each. Nearly all of a file consists of them.

use super::encoding::Encoding;

/// The result for each byte that is a whole character in both character sets, and to which no rule about lines or binary
/// data applies.
pub(super) struct PlainBytes {
    /// No such character is 0 in any character set, so that marks the other bytes.
    results: [u8; 256],
}

impl PlainBytes {
    pub(super) fn new(from: &Encoding, to: &Encoding) -> Self {
        let mut results = [0; 256];

        for (byte, result) in (0..=u8::MAX).zip(&mut results) {
            if let Some(character) = from.decode(byte, || None)
                && (character == '\t' || !character.is_control())
                && let Some(single) = to.single_byte(character)
            {
                *result = single;
            }
        }
        Self { results }
    }

    /// Returns whether `input` has only such bytes.
    pub(super) fn covers(&self, input: &[u8]) -> bool {
        input.iter().all(|byte| self.results[usize::from(*byte)] != 0)
    }

    /// Appends the results for the longest such start of `input` to `output`, and returns its length.
    pub(super) fn convert(&self, input: &[u8], output: &mut Vec<u8>) -> usize {
        const GROUP_BYTES: usize = 16;

        let start = output.len();
        for group in input.as_chunks::<GROUP_BYTES>().0 {
            let results = group.map(|byte| self.results[usize::from(byte)]);
            if results.contains(&0) {
                break;
            }
            output.extend_from_slice(&results);
        }

        let rest = input[output.len() - start..].iter();
        let results = rest.map(|byte| self.results[usize::from(*byte)]);
        output.extend(results.take_while(|result| *result != 0));
        output.len() - start
    }
}
