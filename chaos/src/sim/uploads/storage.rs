//! The operations of a storage, as the requests that each kind of store needs for them.

use std::sync::Arc;
use std::time::Duration;

use argosy_claims::{Attempt, Change, ClaimError, Fate, KeyClaim, Permit};
use argosy_model::catalog::tables::file_records::{FileRecord, Stage, StoredVersion};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_records::{Protocol, Renamed, Storage, StoredFile};

use super::process::{Failure, Process};
use super::store::Store;
use super::{Occurrence, StoreKind};

/// How long content is without a record before it is archived.
pub const ARCHIVE_DELAY: Duration = Duration::from_secs(20);

/// A conditional change of one key.
#[derive(Clone)]
pub enum Write {
    /// Creates the key with the content of this upload.
    Create(u64),
    /// Copies the upload at `source` to the key, which must be free unless it `replaces`.
    Copy {
        source: VirtualPath,
        upload: u64,
        replaces: bool,
    },
    /// Deletes the key if it has this upload.
    Delete(u64),
}

/// The result of a [`Write`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written {
    Done,
    ConditionFailed,
    SourceMissing,
}

impl Write {
    fn accepts(&self, current: Option<u64>) -> bool {
        match *self {
            Self::Create(_) => current.is_none(),
            Self::Copy { replaces, .. } => replaces || current.is_none(),
            Self::Delete(upload) => current == Some(upload),
        }
    }

    fn result(&self) -> Option<u64> {
        match *self {
            Self::Create(upload) | Self::Copy { upload, .. } => Some(upload),
            Self::Delete(_) => None,
        }
    }

    fn lacks_source(&self, store: &Store) -> bool {
        matches!(self, Self::Copy { source, .. } if !store.files.contains_key(source))
    }

    /// Changes `key`, whatever it has.
    fn apply(&self, key: &VirtualPath, store: &mut Store) -> Written {
        match self.result() {
            Some(upload) => store.files.insert(key.clone(), upload),
            None => store.files.remove(key),
        };
        Written::Done
    }
}

/// Why a [`ClaimedWrite`] has ended without a result.
enum Unwritten {
    ConditionFailed,
    Failed(Failure),
}

impl From<ClaimError> for Unwritten {
    fn from(_: ClaimError) -> Self {
        Self::Failed(Failure::NoReply)
    }
}

/// A [`Write`] on Garage.
struct ClaimedWrite<'a> {
    process: &'a Process,
    key: &'a VirtualPath,
    write: Write,
    /// What the last check has found at the key.
    found: Option<u64>,
    attempts: u32,
}

impl Change for ClaimedWrite<'_> {
    type Reply = Result<Written, Failure>;
    type Output = Written;
    type Error = Unwritten;

    fn store_time(&self) -> UnixMillis {
        self.process.server_time() - Duration::from_millis(self.process.simulation.random(1_000))
    }

    fn needs_claim(&self) -> bool {
        true
    }

    fn admit(&mut self) -> Result<(), ClaimError> {
        Ok(())
    }

    async fn back_off(&mut self, failures: u32) -> bool {
        self.process.simulation.count(Occurrence::ContendedClaim);
        self.process.idle(10, 250).await;
        failures < 20
    }

    async fn prepare(&mut self) -> Result<(), Self::Error> {
        Ok(())
    }

    async fn check(&mut self, _: Permit) -> Result<bool, Self::Error> {
        self.found = self.process.look_up(self.key).await.map_err(Unwritten::Failed)?;
        let is_own_result = self.attempts > 0 && self.found == self.write.result();
        if !is_own_result && !self.write.accepts(self.found) {
            return Err(Unwritten::ConditionFailed);
        }
        Ok(true)
    }

    async fn send(&mut self, permit: Permit) -> Attempt<Self::Reply> {
        let key = self.key.clone();
        let write = self.write.clone();
        let found = self.found;
        let effect = move |store: &mut Store| {
            if write.lacks_source(store) {
                return Written::SourceMissing;
            }
            let current = store.files.get(&key).copied();
            if current != found && current != write.result() {
                store.report(format!("{key} was changed between a check and its request"));
            }
            write.apply(&key, store)
        };

        self.attempts += 1;
        let reply = self.process.signed_request(Some(permit.expires), effect).await;
        let fate = match reply {
            Err(Failure::NoReply) => Fate::Pending,
            Err(Failure::Expired) => Fate::Expired,
            Ok(_) | Err(Failure::Refused) => Fate::Ended,
        };
        Attempt { reply, fate }
    }

    async fn conclude(&mut self, reply: Self::Reply, _: Permit) -> Result<Option<Written>, Self::Error> {
        // A sender's repetition is another upload, so only the other changes are repeated.
        match reply {
            Err(_) if self.attempts < 3 && !matches!(self.write, Write::Create(_)) => Ok(None),
            reply => reply.map(Some).map_err(Unwritten::Failed),
        }
    }
}

impl Process {
    /// Returns the real protocol of the records, on this process.
    pub fn protocol(&self) -> Protocol<'_, Self, Self> {
        Protocol {
            table: self,
            storage: self,
            archive_delay: ARCHIVE_DELAY,
        }
    }

    /// Returns the upload that is stored at `path`.
    pub async fn look_up(&self, path: &VirtualPath) -> Result<Option<u64>, Failure> {
        let path = path.clone();
        self.request(move |store| store.files.get(&path).copied()).await
    }

    /// Changes `key`. The store checks the condition, or else this node does under the real protocol of claims.
    pub async fn write(&self, key: &VirtualPath, write: Write) -> Result<Written, Failure> {
        if self.simulation.plan.kind != StoreKind::Garage {
            let key = key.clone();
            let effect = move |store: &mut Store| match store.files.get(&key).copied() {
                _ if write.lacks_source(store) => Written::SourceMissing,
                current if write.accepts(current) => write.apply(&key, store),
                _ => Written::ConditionFailed,
            };
            return self.request(effect).await;
        }

        let holder = self.simulation.random(u64::MAX);
        let mut claim = KeyClaim::new(Arc::new(self.clone()), key.to_string(), holder);
        let mut change = ClaimedWrite {
            process: self,
            key,
            write,
            found: None,
            attempts: 0,
        };
        match claim.run(&mut change).await {
            Err(Unwritten::ConditionFailed) => Ok(Written::ConditionFailed),
            Err(Unwritten::Failed(failure)) => Err(failure),
            Ok(written) => Ok(written),
        }
    }

    async fn rename_atomically(
        &self,
        from: &VirtualPath,
        to: &VirtualPath,
        replaces: bool,
    ) -> Result<Renamed, Failure> {
        let from = from.clone();
        let to = to.clone();
        let effect = move |store: &mut Store| match store.files.get(&from).copied() {
            None => Renamed::SourceMissing,
            Some(_) if !replaces && store.files.contains_key(&to) => Renamed::TargetExists,
            Some(upload) => {
                store.files.remove(&from);
                store.files.insert(to, upload);
                Renamed::Done
            }
        };
        self.request(effect).await
    }
}

impl Storage for Process {
    type Error = Failure;

    fn now(&self) -> UnixMillis {
        self.time()
    }

    fn works_without_quorum(&self) -> bool {
        self.simulation.plan.kind != StoreKind::Garage
    }

    async fn find(&self, path: &VirtualPath) -> Result<Option<StoredFile>, Failure> {
        // All files have one size and one time, so that neither tells them apart.
        let describe = |upload| StoredFile {
            size: 1,
            version: StoredVersion {
                modified: UnixMillis(0),
                identity: u32::try_from(upload).unwrap_or_default(),
            },
        };
        Ok(self.look_up(path).await?.map(describe))
    }

    async fn is_taken(&self, path: &VirtualPath) -> Result<bool, Failure> {
        Ok(self.look_up(path).await?.is_some())
    }

    async fn rename(&self, from: &VirtualPath, to: &VirtualPath, replaces: bool) -> Result<Renamed, Failure> {
        if self.simulation.plan.kind == StoreKind::Folder {
            return self.rename_atomically(from, to, replaces).await;
        }

        let Some(upload) = self.look_up(from).await? else {
            return Ok(Renamed::SourceMissing);
        };
        let source = from.clone();
        let copy = Write::Copy {
            source,
            upload,
            replaces,
        };
        match self.write(to, copy).await? {
            Written::Done => self.remove(from).await.map(|()| Renamed::Done),
            Written::ConditionFailed => Ok(Renamed::TargetExists),
            Written::SourceMissing => Ok(Renamed::SourceMissing),
        }
    }

    async fn remove(&self, content: &VirtualPath) -> Result<(), Failure> {
        let content = content.clone();
        self.request(move |store| store.files.remove(&content)).await.map(drop)
    }

    async fn is_copy(&self, copy: &VirtualPath, content: &VirtualPath, _size: u64) -> Result<Option<bool>, Failure> {
        let uploads = self.look_up(copy).await?.zip(self.look_up(content).await?);
        let is_copy = uploads.map(|(copy, content)| copy == content);
        if is_copy == Some(true) {
            self.simulation.count(Occurrence::CompletedPublication);
        }
        Ok(is_copy)
    }

    async fn archive(&self, record: &FileRecord, content: &VirtualPath) -> Result<(), Failure> {
        if matches!(record.stage, Stage::Unacknowledged { .. }) {
            self.simulation.count(Occurrence::ArchivedStray);
        }
        self.remove(content).await
    }

    fn report_step(&self, _: &FileRecord) {}
}
