//! Runs one row with some checks refused, and observes what it changes.

use std::cell::{Cell, OnceCell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::{Object, Storage};
use argosy_model::path::VirtualPath;
use argosy_storage::testing::{Check, TestPolicy};
use argosy_storage::{
    Backend, Caller, ClientId, File, FileType, NewUpload, OpenOptions, Request, StorageError, WritableFile,
};

use super::table::{Need, Row};
use super::{LINKED, Setups};

pub(super) type Result<T = ()> = std::result::Result<T, StorageError>;

/// The ID of the resumable upload.
pub(super) const ID: u128 = 1;

/// A check at one path, or at any.
#[derive(Debug, Clone)]
pub(super) struct Question(Check, Option<VirtualPath>);

#[derive(Clone)]
pub(super) enum Refusal {
    Only(Vec<Question>),
    AllBut(Vec<Question>),
}

pub(super) struct Outcome {
    pub(super) result: Result,
    /// `None` if the row failed during its preparation.
    pub(super) has_changed: Option<bool>,
}

/// The folder of one row. It contains `file`, `other`, the empty `folder` and, if possible, `symlink`.
pub(super) struct Sandbox {
    pub(super) setup: Setups,
    backend: Arc<dyn Backend>,
    storage: Arc<Object<Storage>>,
    index: usize,
    trials: Cell<u64>,
}

impl Sandbox {
    pub(super) async fn create(
        backend: &Arc<dyn Backend>,
        storage: &Arc<Object<Storage>>,
        setup: Setups,
        index: usize,
    ) -> Result<Self> {
        let sandbox = Self {
            setup,
            backend: backend.clone(),
            storage: storage.clone(),
            index,
            trials: Cell::new(0),
        };

        let trial = sandbox.trial(Refusal::Only(Vec::new()));
        let folder = sandbox.resolved("");
        backend.create_folder(&trial.request(folder.clone()), None).await?;
        if setup == LINKED {
            backend
                .create_symlink(&trial.at(""), folder.as_bytes().to_vec().into())
                .await?;
        }

        backend.create_folder(&trial.at("folder"), None).await?;
        for name in ["file", "other"] {
            let file = trial.open(name, "wct").await?;
            file.write_at(0, format!("old {name}").into()).await?;
            file.commit().await?;
        }

        if backend.capabilities().links {
            backend.create_symlink(&trial.at("symlink"), "file".into()).await?;
        }
        if backend.capabilities().properties {
            backend.set_properties(&trial.at("file"), "old".into()).await?;
        }

        drop(trial);
        Ok(sandbox)
    }

    fn path(&self, folder: &str, name: &str) -> VirtualPath {
        VirtualPath::resolve(
            &VirtualPath::root(),
            format!("{folder}-{}/{name}", self.index).as_bytes(),
        )
        .unwrap()
    }

    fn resolved(&self, name: &str) -> VirtualPath {
        self.path("row", name)
    }

    fn requested(&self, name: &str) -> VirtualPath {
        self.path(if self.setup == LINKED { "link" } else { "row" }, name)
    }

    /// Returns the sets of questions of which each, if refused, must stop the call.
    pub(super) fn questions(&self, need: &Need) -> Vec<Vec<Question>> {
        if need.setups & self.setup == 0 {
            return Vec::new();
        }
        let mut paths = vec![need.name.map(|name| self.resolved(name))];
        if !need.is_resolved_only {
            paths.push(need.name.map(|name| self.requested(name)));
        }
        paths.dedup();
        paths
            .iter()
            .map(|path| need.any_of.iter().map(|check| Question(*check, path.clone())).collect())
            .collect()
    }

    fn trial(&self, refusal: Refusal) -> Trial<'_> {
        Trial {
            backend: &*self.backend,
            sandbox: self,
            number: self.trials.replace(self.trials.get() + 1),
            policy: TestPolicy::allow_all(&self.storage),
            refusal,
            watches_uploads: false,
            before: OnceCell::new(),
            files: RefCell::default(),
        }
    }

    pub(super) async fn run(&self, row: &Row, refusal: Refusal) -> Outcome {
        let mut trial = self.trial(refusal);
        // A refused call on an open file may end its upload.
        trial.watches_uploads = !row.name.contains("File::");
        let result = (row.call)(&trial).await;
        trial.policy.deny(&[]);
        let has_changed = match trial.before.get() {
            Some(before) => Some(result.is_ok() || *before != trial.snapshot().await.unwrap()),
            None => None,
        };
        for file in trial.files.take() {
            file.release(false).await;
        }
        Outcome { result, has_changed }
    }
}

/// One run of a row, by an owner and a client of its own.
pub(super) struct Trial<'a> {
    pub(super) backend: &'a dyn Backend,
    sandbox: &'a Sandbox,
    number: u64,
    policy: Arc<TestPolicy>,
    refusal: Refusal,
    watches_uploads: bool,
    before: OnceCell<Vec<String>>,
    /// Keeps files open until their effects have been observed.
    files: RefCell<Vec<Arc<dyn WritableFile>>>,
}

impl Trial<'_> {
    /// Returns a name that no other trial has.
    pub(super) fn name(&self) -> String {
        format!("trial-{}-{}", self.sandbox.index, self.number)
    }

    fn request(&self, path: VirtualPath) -> Request {
        let caller = Caller {
            archiver: None,
            owner: self.name().into(),
            client: Some(ClientId(self.sandbox.index as u128, self.number)),
            policy: self.policy.clone(),
        };
        Request {
            mounted: self.policy.mounted(path),
            caller,
        }
    }

    pub(super) fn at(&self, name: &str) -> Request {
        self.request(self.sandbox.requested(name))
    }

    /// Records the state that must not change. Only the first call has an effect.
    pub(super) async fn watch(&self) {
        if self.before.get().is_none() {
            let _ = self.before.set(self.snapshot().await.unwrap());
        }
    }

    /// Ends the preparation: records the state and starts to refuse.
    pub(super) async fn restrict(&self) {
        self.watch().await;
        let refusal = self.refusal.clone();
        self.policy.refuse(move |check, path| {
            let matches =
                |question: &Question| question.0 == check && (question.1.is_none() || question.1.as_ref() == path);
            match &refusal {
                Refusal::Only(questions) => questions.iter().any(matches),
                // The scope is part of every permission.
                Refusal::AllBut(questions) => check != Check::TokenScope && !questions.iter().any(matches),
            }
        });
    }

    pub(super) async fn read(&self, name: &str) -> Result<Arc<dyn File>> {
        self.backend.open_for_reading(&self.at(name)).await
    }

    /// Opens a file for writing. `flags` has the initials of the options.
    pub(super) async fn open(&self, name: &str, flags: &str) -> Result<Arc<dyn WritableFile>> {
        let has = |flag| flags.contains(flag);
        let options = OpenOptions {
            read: has('r'),
            write: has('w'),
            append: has('a'),
            create: has('c'),
            truncate: has('t'),
            exclusive: has('e'),
            inspect: has('i'),
            ..OpenOptions::default()
        };
        let file = self.backend.open_for_writing(&self.at(name), &options).await?;
        self.files.borrow_mut().push(file.clone());
        Ok(file)
    }

    /// Opens a file and writes 3 bytes.
    pub(super) async fn write(&self, name: &str, flags: &str) -> Result<Arc<dyn WritableFile>> {
        let file = self.open(name, flags).await?;
        file.write_at(0, "new".into()).await.map(|()| file)
    }

    /// Returns a handle of an upload to `file` that another handle has published.
    pub(super) async fn published(&self) -> Result<Arc<dyn WritableFile>> {
        let first = self.write("file", "wt").await?;
        let second = self.open("file", "w").await?;
        first.commit().await.map(|_| second)
    }

    pub(super) async fn rename(&self, from: &str, to: &str) -> Result {
        self.backend
            .rename(&self.at(from), &self.at(to).mounted, true)
            .await
            .map(drop)
    }

    pub(super) async fn create_resumable(&self, name: &str) -> Result {
        let new = NewUpload {
            path: self.sandbox.requested(name),
            length: Some(3),
            overwrite: true,
            leaves_mark: false,
            metadata: String::new(),
            ttl: Duration::from_secs(3600),
        };
        self.backend.create_resumable(&self.at(name), ID, &new).await
    }

    /// Describes what others see in the sandbox, and the caller's unfinished uploads.
    async fn snapshot(&self) -> Result<Vec<String>> {
        let as_other = |name: &str| {
            let mut request = self.at(name);
            request.caller.owner = "observer".into();
            request.caller.client = None;
            request
        };

        let mut lines = Vec::new();
        let mut folder = self.backend.list(&as_other("")).await?;
        while let Some(entry) = folder.next(1).await?.pop() {
            let name = str::from_utf8(&entry.name).unwrap();
            let attributes = entry.attributes;
            lines.push(format!("{name} {:?} {:o}", attributes.file_type, attributes.mode));

            if attributes.file_type == FileType::File {
                let file = self.backend.open_for_reading(&as_other(name)).await?;
                let content = file.read_at(0, 1000).await?;
                let properties = file.properties().await?;
                lines.push(format!(
                    "{name} {:?} {:?} {properties:?}",
                    attributes.modified,
                    content.as_ref()
                ));
            }
        }
        lines.sort();

        if self.watches_uploads {
            let upload = self
                .backend
                .stat(&self.at("new"), false)
                .await
                .map(|found| (found.size, found.file_type));
            let has_resumable = self.backend.has_resumable(&self.at(""), ID).await?;
            lines.push(format!("{upload:?} {has_resumable}"));
        }

        Ok(lines)
    }
}
