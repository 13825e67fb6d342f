//! Clients that upload, repeat, rename and withdraw files under a few names, all with one account.

use argosy_cluster::NodeId;
use argosy_model::catalog::tables::file_records::{FileRecord, Progress, RecordChange, Stage};
use argosy_model::catalog::{ObjectId, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_records::{CommitOutcome, Known, Named, NewFile, Storage, Table};

use super::Occurrence;
use super::process::{Failure, Process};
use super::storage::{Write, Written};
use super::store::{Store, StoreKind, Tally, content_path, in_inbox};

const NAMES: [&str; 5] = ["a", "b", "c", "d.tmp", "e.tmp"];

/// Returns where `path` is.
pub fn place_of(path: &VirtualPath) -> Option<StoragePath> {
    Some(StoragePath::new(&Name::parse("inbox").ok()?, path))
}

/// What a client sees under a name.
enum Visible {
    Nothing,
    /// A file that it can still change, and its upload.
    Open(Known, u64),
    /// Nothing, although an upload has committed its record.
    Promised(Known),
    Other,
}

/// The open record that has the name of an upload.
struct Replaced {
    known: Known,
    has_content: bool,
}

impl Process {
    /// Acts as one client.
    pub async fn send_files(self) {
        loop {
            self.idle(100, 1_200).await;
            if self.simulation.state.lock().is_stormy {
                self.act().await;
            }
        }
    }

    /// Returns the record of a file that has got the name `place` at the time `named`.
    pub fn new_record(&self, place: StoragePath, named: UnixMillis) -> FileRecord {
        FileRecord {
            progress: Progress {
                size: 1,
                has_arrived: !place.path.as_bytes().ends_with(b".tmp"),
                named,
                used: named,
                finished: None,
                connection: None,
                is_unconfirmed: false,
            },
            place,
            tracking_id: None,
            sender: String::new(),
            sender_id: ObjectId::default(),
            tenant: None,
            stage: Stage::Missing,
            version: None,
            sha256: None,
            node: NodeId(self.node),
            is_held: false,
            revision: 0,
        }
    }

    fn any_place(&self) -> Option<StoragePath> {
        place_of(&in_inbox(self.simulation.state.lock().rng.pick(&NAMES)?))
    }

    fn tally<T>(&self, upload: u64, access: impl FnOnce(&mut Tally) -> T) -> T {
        access(self.simulation.state.lock().store.tally(upload))
    }

    async fn act(&self) -> Option<()> {
        let place = self.any_place()?;
        let choice = self.simulation.random(12);

        match self.see(&place).await.ok()? {
            Visible::Nothing if choice == 0 => self.upload_in_browser(&place).await,
            Visible::Nothing => self.upload(place, None).await,
            Visible::Promised(known) => {
                let has_content = false;
                self.upload(place, Some(Replaced { known, has_content })).await
            }
            Visible::Open(known, _) if choice < 3 => {
                let has_content = true;
                self.upload(place, Some(Replaced { known, has_content })).await
            }
            Visible::Open(known, upload) if choice < 6 => self.withdraw(&known, upload).await,
            Visible::Open(known, _) => self.rename(&known).await,
            Visible::Other => None,
        }
    }

    /// Looks a name up as the VFS does. Without a quorum, it knows only the records that this node has applied.
    async fn see(&self, place: &StoragePath) -> Result<Visible, Failure> {
        self.catch_up().await;
        let known = Known::at(&self.applied(), place).filter(Known::is_unpublished);
        if self.look_up(&place.path).await?.is_some() {
            return Ok(Visible::Other);
        }
        let Some(known) = known else {
            return Ok(Visible::Nothing);
        };

        let content = known.record.stage.content().cloned().unwrap_or_default();
        Ok(match self.look_up(&content).await? {
            Some(upload) if known.is_open_to(ObjectId::default()) => Visible::Open(known, upload),
            None if known.is_open_to(ObjectId::default()) && known.record.version.is_none() => Visible::Promised(known),
            _ => Visible::Other,
        })
    }

    async fn upload(&self, place: StoragePath, replaced: Option<Replaced>) -> Option<()> {
        if let Some(earlier) = &replaced {
            self.tally(earlier.known.id.parse().ok()?, |tally| tally.removals += 1);
        }

        let upload = self.simulation.state.lock().store.begin_upload();
        let started = self.time();
        let mut file = NewFile {
            id: upload.to_string(),
            content: content_path(upload),
            record: self.new_record(place, started),
            started,
            replaced: replaced.as_ref().map(|file| file.known.id.clone()),
        };

        // A store can take long for the content, and the record need not wait for it.
        let store = async {
            let max_ms = if self.simulation.random(8) == 0 { 8_000 } else { 100 };
            self.idle(0, max_ms).await;
            let put = move |store: &mut Store| store.files.insert(content_path(upload), upload);
            self.request(put).await.map(|_| true)
        };
        let is_promised = self.simulation.plan.kind != StoreKind::Folder && self.simulation.random(4) > 0;

        let protocol = self.protocol();
        let named = if is_promised && replaced.is_none_or(|file| !file.has_content) {
            protocol.store_and_name(&file, store, || Ok(false)).await.ok()??
        } else {
            store.await.ok()?;
            file.record.version = Some(self.find(&file.content).await.ok()??.version);
            protocol.name(&file, || Ok(false)).await.ok()?
        };

        match named {
            Named::Published { .. } => self.simulation.count(Occurrence::PublicationAtClose),
            Named::ByRecord if file.replaced.is_some() => self.simulation.count(Occurrence::Replacement),
            Named::ByRecord => {}
        }

        self.tally(upload, |tally| tally.is_acknowledged = true);
        Some(())
    }

    /// Uploads a file that is published at its close.
    async fn upload_in_browser(&self, place: &StoragePath) -> Option<()> {
        let upload = self.simulation.state.lock().store.begin_upload();
        let written = self.write(&place.path, Write::Create(upload)).await.ok()?;
        self.tally(upload, |tally| tally.is_acknowledged = written == Written::Done);
        Some(())
    }

    async fn withdraw(&self, known: &Known, upload: u64) -> Option<()> {
        // An upload that is still being closed may yet be published without its record.
        let was_acknowledged = self.tally(upload, |tally| tally.is_acknowledged);
        self.tally(upload, |tally| tally.removals += 1);

        match self.change(known.withdrawal(), Occurrence::Withdrawal).await {
            CommitOutcome::Applied => self.tally(upload, |tally| tally.is_withdrawn = was_acknowledged),
            CommitOutcome::Rejected => self.tally(upload, |tally| tally.removals -= 1),
            CommitOutcome::Unknown => {}
        }
        Some(())
    }

    async fn rename(&self, known: &Known) -> Option<()> {
        let place = self.any_place()?;
        if matches!(self.see(&place).await.ok()?, Visible::Nothing) {
            let progress = self.new_record(place.clone(), self.time()).progress;
            let renamed = known.change_to(Some(known.renamed(place, progress)));
            self.change(renamed, Occurrence::Rename).await;
        }
        Some(())
    }

    async fn change(&self, change: RecordChange, occurrence: Occurrence) -> CommitOutcome {
        let outcome = self.propose(vec![change]).await;
        match outcome {
            CommitOutcome::Applied => self.simulation.count(occurrence),
            CommitOutcome::Rejected => self.simulation.count(Occurrence::LostRace),
            CommitOutcome::Unknown => {}
        }
        outcome
    }
}
