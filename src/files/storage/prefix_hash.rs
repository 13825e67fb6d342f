//! The SHA-256 of a file's content, computed while the data is transferred.

use aws_lc_rs::digest;

/// The hash of the first bytes of a file.
#[derive(Clone)]
pub struct PrefixHash {
    context: digest::Context,
    length: u64,
    /// Set once the file may have been written elsewhere than at the end of the prefix. Concurrent writes are not
    /// necessarily reported in the order in which they were made, so later ones cannot be trusted.
    is_frozen: bool,
}

impl Default for PrefixHash {
    fn default() -> Self {
        Self {
            context: digest::Context::new(&digest::SHA256),
            length: 0,
            is_frozen: false,
        }
    }
}

impl PrefixHash {
    /// Returns the number of bytes hashed.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Adds the data that follows the prefix.
    pub fn extend(&mut self, data: &[u8]) {
        self.context.update(data);
        self.length += data.len() as u64;
    }

    /// Records that `data` was written at `offset`.
    pub fn record_write(&mut self, offset: u64, data: &[u8]) {
        self.discard_from(offset);
        self.is_frozen |= offset > self.length;
        if !self.is_frozen {
            self.extend(data);
        }
    }

    /// Records that the content from `offset` on has changed.
    pub fn discard_from(&mut self, offset: u64) {
        if offset < self.length {
            self.take();
        }
    }

    /// Returns the hash so far, and leaves an empty one that ignores further writes.
    pub fn take(&mut self) -> Self {
        let hash = std::mem::take(self);
        self.is_frozen = true;
        hash
    }

    /// Returns the hash in hexadecimal.
    pub fn finish(&self) -> String {
        hex::encode(self.context.clone().finish().as_ref())
    }
}
