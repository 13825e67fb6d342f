//! The transfer that empties the inbox: the real delivery protocol, with a source whose files have records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use argosy_delivery::{
    Completion, Content, Destinations, Fault, FaultKind, Fenced, InDoubt, Outputs, Probe, Protocol, Record, Records,
    SetAside, Source,
};
use argosy_model::path::VirtualPath;
use argosy_records::{CommitOutcome, Known, Table};

use super::Occurrence;
use super::log::Operation;
use super::process::{Failure, Process};
use super::sender::place_of;
use super::storage::Write;
use super::store::{Store, Temporary, content_path};
use super::worker::Tasks;

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        Self::new(FaultKind::Outage, format!("{failure:?}"))
    }
}

impl Process {
    /// Runs the transfer whenever this node is its owner.
    pub async fn run_transfer(self) {
        loop {
            self.idle(100, 500).await;

            let token = self.simulation.random(u64::MAX);
            let is_owner = self.simulation.state.lock().owner == self.node;
            if is_owner && self.submit(Operation::Lease(token)).await == CommitOutcome::Applied {
                self.scan_until_fenced(token).await;
            }
        }
    }

    /// A run that has lost its lease notices that only when a commit fails.
    async fn scan_until_fenced(&self, token: u64) {
        let tasks = Tasks::new();
        let is_fenced = Arc::new(AtomicBool::new(false));

        while !is_fenced.load(Ordering::Relaxed) {
            self.idle(50, 400).await;
            let files = self.request(|store: &mut Store| store.inbox()).await;

            let replica = self.replica();
            let mut paths = BTreeMap::from_iter(replica.deliveries.keys().map(|path| (path.clone(), None)));
            for (path, upload) in files.unwrap_or_default() {
                if path != content_path(upload) && self.waiting_at(&path).is_none() {
                    paths.insert(path, Some(upload));
                }
            }

            for (path, listed) in paths {
                let attempt = PathAttempt {
                    process: self.clone(),
                    token,
                    path: path.clone(),
                    upload: AtomicU64::new(0),
                    is_fenced: is_fenced.clone(),
                };
                tasks.start(path, attempt.run(listed));
            }
        }
    }

    fn waiting_at(&self, path: &VirtualPath) -> Option<Known> {
        Known::at(&self.applied(), &place_of(path)?).filter(Known::is_unpublished)
    }
}

/// One attempt of one run at one path.
struct PathAttempt {
    process: Process,
    token: u64,
    path: VirtualPath,
    /// The upload that is being sent.
    upload: AtomicU64,
    is_fenced: Arc<AtomicBool>,
}

impl PathAttempt {
    async fn run(self, listed: Option<u64>) {
        let delivery = Protocol {
            records: &self,
            source: &self,
            destinations: &self,
            keep: false,
            has_error_folder: false,
            max_attempts: u32::MAX,
        };

        let record = self.process.replica().deliveries.get(&self.path).cloned();
        let _ = match (record, listed) {
            (Some(record), _) => delivery.resume(record).await,
            (None, Some(upload)) => delivery.start(&upload.to_string()).await,
            (None, None) => return,
        };
    }
}

impl Records<Temporary> for PathAttempt {
    async fn save(&self, record: Option<&Record<Temporary>>) -> Result<(), Fenced> {
        let operation = Operation::Delivery {
            token: self.token,
            path: self.path.clone(),
            record: record.cloned(),
        };

        if self.is_fenced.load(Ordering::Relaxed) || self.process.submit(operation).await != CommitOutcome::Applied {
            self.is_fenced.store(true, Ordering::Relaxed);
            return Err(Fenced("the commit has failed".to_owned()));
        }
        Ok(())
    }
}

impl Source for PathAttempt {
    async fn version(&self, _aside: Option<&str>) -> Result<Option<String>, Fault> {
        Ok(self.process.look_up(&self.path).await?.map(|upload| upload.to_string()))
    }

    async fn set_aside(&self) -> Result<SetAside, Fault> {
        Ok(SetAside::Unsupported)
    }

    async fn list_aside(&self) -> Result<Vec<String>, Fault> {
        Ok(Vec::new())
    }

    async fn put_back(&self, _aside: &str) -> Result<(), Fault> {
        Ok(())
    }

    async fn dispose(&self, _aside: Option<&str>, version: &str) -> Result<(), Fault> {
        if let Some(known) = self.process.waiting_at(&self.path) {
            let settled = self.process.protocol().settle(&known.id).await;
            settled.map_err(|_| Failure::NoReply)?;
        }

        let upload = version.parse().unwrap_or_default();
        self.process.write(&self.path, Write::Delete(upload)).await?;
        Ok(())
    }
}

impl Destinations for PathAttempt {
    type Handle = Temporary;

    fn keys(&self) -> Vec<String> {
        vec![String::new()]
    }

    fn in_doubt(&self, _key: &str) -> InDoubt {
        InDoubt::Hold
    }

    async fn outputs(&self, _key: &str, content: Content<'_>) -> Result<Outputs, Fault> {
        let upload = content.version.parse().unwrap_or_default();
        self.upload.store(upload, Ordering::Relaxed);
        Ok(Outputs { count: 1, digest: 0 })
    }

    async fn reserve(&self, _key: &str, _index: u32, _: Option<&Temporary>) -> Result<Option<Temporary>, Fault> {
        Ok(Some(Temporary {
            id: self.process.simulation.random(u64::MAX),
            upload: self.upload.load(Ordering::Relaxed),
        }))
    }

    fn is_direct(&self, _: &Temporary) -> bool {
        false
    }

    async fn write(&self, _key: &str, _index: u32, _: Content<'_>, handle: &Temporary) -> Result<Temporary, Fault> {
        let handle = *handle;
        if self.process.look_up(&self.path).await? != Some(handle.upload) {
            return Err(Fault::new(FaultKind::Changed, "the source has changed"));
        }
        self.process
            .request(move |store| store.temporaries.insert(handle))
            .await?;
        Ok(handle)
    }

    async fn publish(&self, _key: &str, handle: &Temporary) -> Result<Completion, Fault> {
        let handle = *handle;
        let publish = move |store: &mut Store| {
            let existed = store.temporaries.remove(&handle);
            store.tally(handle.upload).deliveries += u64::from(existed);
            existed
        };

        if !self.process.request(publish).await? {
            return Err(Fault::new(FaultKind::Failed, "the temporary object does not exist"));
        }
        self.process.simulation.count(Occurrence::Delivery);
        Ok(Completion::Published)
    }

    async fn probe(&self, _key: &str, handle: &Temporary) -> Result<Probe, Fault> {
        let handle = *handle;
        let exists = self.process.request(move |store| store.temporaries.contains(&handle));
        Ok(if exists.await? {
            Probe::Unpublished
        } else {
            Probe::Published
        })
    }

    async fn discard(&self, handle: &Temporary) -> Result<(), Fault> {
        let handle = *handle;
        self.process
            .request(move |store| store.temporaries.remove(&handle))
            .await?;
        Ok(())
    }
}
