//! Makes sure that a store without conditional writes has the content that it has acknowledged, before that gets a name.
//!
//! That store is Garage, which does not notice that the write of a block has failed. It verifies the hash of each block
//! that it reads, and tries every copy, so a complete read proves that one copy is intact. It names blocks by their
//! content, so every object with the same content uses the blocks that were read.

use std::ops::Range;
use std::time::Duration;

use http::Method;

use super::client::{Client, DATA_FOLDER, ObjectError, ObjectVersion};
use super::conditions::random_id;
use super::limits::MAX_READ_BYTES;
use super::request::{Claiming, Condition, RawRequest};

/// Garage keeps smaller objects in its database, whose failures it reports. It cannot copy them into a part.
pub const MIN_BLOCK_BYTES: u64 = 3072;
/// The default size of Garage's blocks.
const BLOCK_BYTES: usize = 1024 * 1024;
/// A read that fails is repeated for this long before the content counts as lost.
const READ_BACK_RETRY_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 10 });

fn read_request(key: &str, range: &Range<u64>) -> RawRequest {
    RawRequest::new(Method::GET, key).header("range", &format!("bytes={}-{}", range.start, range.end - 1))
}

impl Client {
    /// Fails unless the store can return `range`, which ends where the object at `key` does.
    pub async fn read_back(&self, key: &str, range: Range<u64>) -> Result<(), ObjectError> {
        for start in range.clone().step_by(MAX_READ_BYTES as usize) {
            let piece = start..range.end.min(start + MAX_READ_BYTES);
            // For a range, Garage first fetches the list of blocks from another site.
            let request = if piece == (0..range.end) {
                RawRequest::new(Method::GET, key)
            } else {
                read_request(key, &piece)
            };
            let request = request.retry_for(READ_BACK_RETRY_TIMEOUT);
            let cause = match self.send_direct(&request).await {
                Ok(response) if response.body.len() as u64 == piece.end - start => continue,
                Ok(_) => "the content is too short".to_owned(),
                Err(error) => error.to_string(),
            };
            self.discard_damaged_blocks(key, start..range.end).await;
            return Err(ObjectError::NotStored { cause });
        }
        Ok(())
    }

    /// Reads back the end of an object of `size` bytes that was assembled from parts, if the store has no conditional
    /// writes. Every part was verified when it was stored, except a last one of less than [`MIN_BLOCK_BYTES`].
    pub async fn read_back_end(&self, key: &str, size: u64) -> Result<(), ObjectError> {
        if !self.is_coordinated().await? {
            return Ok(());
        }
        self.read_back(key, size.saturating_sub(MIN_BLOCK_BYTES)..size).await
    }

    /// Reads each block in `range`. Garage discards a damaged block only when it is read, and would otherwise keep it in
    /// place of the same content in a later upload.
    async fn discard_damaged_blocks(&self, key: &str, range: Range<u64>) {
        let touch_all = async {
            for start in range.step_by(BLOCK_BYTES) {
                let request = read_request(key, &(start..start + 1)).retry_for(Duration::ZERO);
                let _ = self.send_direct(&request).await;
            }
        };
        let _ = tokio::time::timeout(READ_BACK_RETRY_TIMEOUT, touch_all).await;
    }

    /// Sends the body of `put` to a new key in the staging folder. The caller removes the object.
    pub async fn stage(&self, put: &RawRequest) -> Result<ObjectVersion, ObjectError> {
        let request = RawRequest {
            key: self.staging_key(&format!("{DATA_FOLDER}/{:016x}", random_id()?)),
            condition: Condition::Any,
            claiming: Claiming::Never,
            ..put.clone()
        };
        let etag = self.send_direct(&request).await?.etag()?;
        Ok(ObjectVersion {
            key: request.key,
            size: put.body.content_length() as u64,
            modified: self.transport.store_time(),
            etag,
        })
    }

    /// Removes an object that [`stage`](Self::stage) has written.
    pub async fn unstage(&self, staged: &ObjectVersion) {
        self.clean_up(RawRequest::new(Method::DELETE, &staged.key)).await;
    }
}
