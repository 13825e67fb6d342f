//! A running job's access to the cluster. Every change is fenced by the lease's token.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_cluster::{ReadError, RowQuery};
use argosy_model::catalog::{JobId, OperationalOp, Transaction};
use argosy_util::text::truncate;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::COMMIT_TIMEOUT;
use super::batch::Batcher;
use crate::{CommitError, NodeHandle};

/// Maximum number of characters of a job's error that are recorded.
const MAX_ERROR_CHARS: usize = 500;

/// A failure to read a job's state or to commit a change.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum LeaseError {
    /// Includes an unknown outcome, and the rejection `LeaseLost`, after which the job must stop.
    #[error(transparent)]
    Commit(#[from] CommitError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("failed to encode or decode the state of the job: {0}")]
    Codec(#[from] serde_json::Error),
}

/// This node's right to run one job. Each run has its own fencing token.
#[derive(Clone)]
pub struct Lease {
    node: NodeHandle,
    batcher: Batcher,
    job: JobId,
    token: u64,
    /// Whether the job has reported its own health during this run.
    has_reported: Arc<AtomicBool>,
}

impl Lease {
    /// Replaces `token` with a new one, which fences off earlier runs on this node too. It also proves that there is a
    /// quorum, and that this node has applied all earlier changes to the job's state.
    pub(crate) async fn acquire(
        node: &NodeHandle,
        batcher: &Batcher,
        job: &JobId,
        token: u64,
    ) -> Result<Self, LeaseError> {
        let assign = OperationalOp::Assign {
            job: job.clone(),
            token: Some(token),
            node: Some(node.id()),
        };
        Ok(Self {
            token: batcher.commit(job, assign).await?,
            node: node.clone(),
            batcher: batcher.clone(),
            job: job.clone(),
            has_reported: Arc::default(),
        })
    }

    /// Returns the fencing token, which is higher than that of every earlier run of the job.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Reads the value that this job has stored under `key`.
    pub async fn load<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, LeaseError> {
        read_state(&self.node, &self.job, key).await
    }

    /// Durably stores `value` under `key`, and returns the revision. The value is not encrypted.
    pub async fn store<T: Serialize>(&self, key: &str, value: &T) -> Result<u64, LeaseError> {
        self.store_all(vec![(key.to_owned(), Some(serde_json::to_string(value)?))])
            .await
    }

    /// Atomically stores or removes the JSON under each key, and returns the revision.
    pub async fn store_all(&self, changes: Vec<(String, Option<String>)>) -> Result<u64, LeaseError> {
        self.store_with(changes, Vec::new()).await
    }

    /// Like [`store_all`](Self::store_all), together with other `operations`.
    pub async fn store_with(
        &self,
        changes: Vec<(String, Option<String>)>,
        operations: Vec<OperationalOp>,
    ) -> Result<u64, LeaseError> {
        let stores = changes.into_iter().map(|(key, value)| OperationalOp::Store {
            job: self.job.clone(),
            token: self.token,
            key,
            value,
        });
        Ok(self
            .node
            .commit_operations(stores.chain(operations).collect(), COMMIT_TIMEOUT)
            .await?)
    }

    /// Returns the feature level of the cluster.
    pub fn feature_level(&self) -> u32 {
        self.node.feature_level()
    }

    /// Reads up to `limit` keys that start with `prefix`, from the key `from` on, with their JSON. Only an empty result
    /// means that there are no more.
    pub async fn list(&self, prefix: &str, from: &str, limit: usize) -> Result<Vec<(String, Vec<u8>)>, LeaseError> {
        let query = RowQuery {
            prefix: self.job.state_row(prefix),
            from: Some(self.job.state_row(from)),
            limit,
            reverse: false,
        };
        let start = self.job.state_row("").len();
        let rows = self.node.rows(query).await?.into_iter();
        Ok(rows
            .map(|row| {
                (
                    String::from_utf8_lossy(&row.key[start..]).into_owned(),
                    row.value.to_vec(),
                )
            })
            .collect())
    }

    /// Commits `transaction` unless the lease has been lost, and returns the revision.
    pub async fn commit(&self, mut transaction: Transaction) -> Result<u64, LeaseError> {
        transaction.operational.push(OperationalOp::Check {
            job: self.job.clone(),
            token: self.token,
        });
        Ok(self.node.propose(transaction).commit(COMMIT_TIMEOUT).await?)
    }

    /// Records why the job is failing, or with `None` that it works.
    ///
    /// A job with its own retry loop calls this. For other jobs, the runner records the error that ends a run, and clears
    /// it when a later run has lasted for a while.
    pub async fn report(&self, error: Option<String>) -> Result<(), LeaseError> {
        self.has_reported.store(true, Ordering::Relaxed);
        let error = error.map(|error| truncate(&error, MAX_ERROR_CHARS));
        let recorded = self.node.view().operational.leases.get(&self.job).cloned();
        if recorded.is_some_and(|lease| lease.error != error) {
            let job = self.job.clone();
            let token = self.token;
            let report = OperationalOp::Report { job, token, error };
            self.batcher.commit(&self.job, report).await?;
        }
        Ok(())
    }

    pub(super) fn has_reported(&self) -> bool {
        self.has_reported.load(Ordering::Relaxed)
    }
}

/// Reads a value of a job's state as this node has applied it. Works on any node, and without a quorum.
pub async fn read_state<T: DeserializeOwned>(
    node: &NodeHandle,
    job: &JobId,
    key: &str,
) -> Result<Option<T>, LeaseError> {
    let key = job.state_row(key);
    let query = RowQuery {
        prefix: key.clone(),
        limit: 1,
        ..RowQuery::default()
    };
    let row = node.rows(query).await?.pop().filter(|row| row.key == key);
    Ok(row.map(|row| serde_json::from_slice(&row.value)).transpose()?)
}
