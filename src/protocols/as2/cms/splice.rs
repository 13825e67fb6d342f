//! Detects ciphertext in CBC mode into which blocks have been spliced, without decrypting it.
//!
//! To learn something about a block, an attacker must have it decrypted in a place that no signature covers. The signature
//! is valid only if the block is also still in its own place, so it occurs twice. In genuine ciphertext, none does.
//! Whether a signed message is accepted therefore never depends on what its signed content is.

use std::collections::HashSet;
use std::io;

use crate::blob::Blob;

/// Maximum size of what precedes the signed content, and of what follows it.
pub const MAX_UNSIGNED_BYTES: u64 = 32 * 1024;
/// The same with the padding, in whole blocks.
const WINDOW_BYTES: u64 = MAX_UNSIGNED_BYTES + 16;
const FILTER_SLOTS: usize = 1 << 18;

fn filter_slot(block: &[u8]) -> usize {
    (block[0] as usize | (block[1] as usize) << 8 | (block[2] as usize) << 16) % FILTER_SLOTS
}

/// Returns whether a block near either end of `ciphertext`, which consists of whole blocks, occurs in it twice.
pub fn is_spliced(ciphertext: &Blob, block_bytes: usize) -> io::Result<bool> {
    let middle = WINDOW_BYTES..ciphertext.len().saturating_sub(WINDOW_BYTES).max(WINDOW_BYTES);
    let ends = Blob::concat([ciphertext.slice(0..middle.start), ciphertext.tail(middle.end)]);
    let ends = ends.read(0, usize::MAX)?;
    let mut blocks = HashSet::new();
    // This saves the lookup for nearly all blocks of a large message.
    let mut filter = vec![false; FILTER_SLOTS];
    for block in ends.chunks_exact(block_bytes) {
        if !blocks.insert(block) {
            return Ok(true);
        }
        filter[filter_slot(block)] = true;
    }
    for chunk in ciphertext.slice(middle).chunks() {
        for block in chunk?.chunks_exact(block_bytes) {
            if filter[filter_slot(block)] && blocks.contains(block) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_of_any_block_is_found_near_either_end() {
        for count in [3, 4000, 30_000] {
            let blocks = Vec::from_iter((0..count as u128).map(u128::to_le_bytes));
            assert!(!is_spliced(&blocks.concat().into(), 16).unwrap());
            let reach = count.min(MAX_UNSIGNED_BYTES as usize / 16);
            for source in [0, count / 2, count - 1] {
                for target in [0, reach, count - reach, count] {
                    let mut spliced = blocks.clone();
                    spliced.insert(target, blocks[source]);
                    assert!(
                        is_spliced(&spliced.concat().into(), 16).unwrap(),
                        "{source} to {target}"
                    );
                }
            }
        }
    }
}
