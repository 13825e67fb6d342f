//! Computes the SHA-256 of a stream on a blocking thread, while the stream continues.
//!
//! Without SHA instructions, the hash costs more than the rest of a copy. On a runtime thread, it would also delay the
//! tasks of the connection that carries the data.

use argosy_delivery::{Fault, FaultKind};
use argosy_storage::PrefixHash;
use tokio::task::{JoinHandle, spawn_blocking};

/// The amount of data from which a job is started. One batch is collected while the previous one is hashed.
const BATCH_BYTES: usize = 1 << 20;

/// A hash in progress. After a call has failed or was cancelled, it yields no result.
pub(crate) struct Hasher {
    /// The hash, until the first job takes it.
    initial: Option<PrefixHash>,
    job: Option<JoinHandle<PrefixHash>>,
    batch: Vec<u8>,
}

impl Hasher {
    /// Continues after the bytes that `prefix` covers.
    pub(crate) fn new(prefix: PrefixHash) -> Self {
        Self {
            initial: Some(prefix),
            job: None,
            batch: Vec::new(),
        }
    }

    pub(crate) async fn extend(&mut self, data: &[u8]) -> Result<(), Fault> {
        if self.batch.len() + data.len() > BATCH_BYTES {
            let mut hash = self.take_hash().await?;
            let batch = std::mem::replace(&mut self.batch, Vec::with_capacity(BATCH_BYTES));
            self.job = Some(spawn_blocking(move || {
                hash.extend(&batch);
                hash
            }));
        }
        self.batch.extend_from_slice(data);
        Ok(())
    }

    /// Returns the hash in hexadecimal.
    pub(crate) async fn finish(mut self) -> Result<String, Fault> {
        let mut hash = self.take_hash().await?;
        hash.extend(&self.batch);
        Ok(hash.finish())
    }

    async fn take_hash(&mut self) -> Result<PrefixHash, Fault> {
        let hash = match self.job.take() {
            Some(job) => job.await.ok(),
            None => self.initial.take(),
        };
        hash.ok_or_else(|| Fault::new(FaultKind::Failed, "hashing the file was interrupted"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn batches_do_not_change_the_hash() {
        let lengths = [0, 1, BATCH_BYTES - 1, 1, BATCH_BYTES + 1, 7];
        for count in 0..=lengths.len() {
            let mut expected = PrefixHash::default();
            expected.extend(b"resumed");
            let mut hasher = Hasher::new(expected.clone());
            for (index, length) in lengths[..count].iter().enumerate() {
                let data = vec![index as u8; *length];
                expected.extend(&data);
                hasher.extend(&data).await.unwrap();
            }
            assert_eq!(hasher.finish().await.unwrap(), expected.finish(), "{count}");
        }
    }
}
