//! Every file that was sent, and what people have done with it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use argosy_cluster::sim::HarnessError;
use parking_lot::Mutex;

/// What a sender does with each file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Habit {
    /// Uploads it, and again after a failure, as all others do.
    Send,
    /// Uploads it twice.
    Repeat,
    /// Presses Ctrl-C during the upload, and starts again for every second file.
    Cancel,
    /// Uploads it under a temporary name, and renames it in a later session.
    RenameLate,
    /// Our account sends it, and the partner deletes it without a download.
    DeleteUnread,
}

impl Habit {
    pub const ALL: [Self; 5] = [
        Self::Send,
        Self::Repeat,
        Self::Cancel,
        Self::RenameLate,
        Self::DeleteUnread,
    ];

    fn label(self) -> &'static str {
        match self {
            Self::Send => "sent",
            Self::Repeat => "sent twice",
            Self::Cancel => "cancelled and sent again",
            Self::RenameLate => "renamed late",
            Self::DeleteUnread => "deleted unread",
        }
    }
}

/// How far a request has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Progress {
    NotRequested,
    /// It may or may not have taken effect.
    Requested,
    Acknowledged,
}

impl Progress {
    /// Returns how often the request may have taken effect.
    fn effects(self) -> RangeInclusive<u64> {
        u64::from(self == Self::Acknowledged)..=u64::from(self != Self::NotRequested)
    }
}

/// A file, whose content no other has.
#[derive(Debug, Clone)]
pub(super) struct SentFile {
    pub number: usize,
    pub partner: &'static str,
    pub habit: Habit,
    pub upload: Progress,
    pub deletion: Progress,
    /// An operator's resend, or the restore of a deleted file.
    pub remedy: Progress,
}

impl SentFile {
    pub fn name(&self) -> String {
        format!("file-{:05}.csv", self.number)
    }

    pub fn content(&self) -> String {
        let lines = match self.habit {
            Habit::Cancel => 230_000,
            _ => 500 + self.number * 37 % 5_000,
        };
        format!("{:08}\n", self.number).repeat(lines)
    }

    /// Returns the number of the file that starts with `content`.
    pub fn number_in(content: &str) -> Option<usize> {
        content.lines().next()?.parse().ok()
    }

    /// Returns how many copies its recipient may have, if none is held or archived.
    pub fn copies(&self) -> RangeInclusive<u64> {
        let upload = self.upload.effects();
        if self.habit == Habit::DeleteUnread {
            return upload;
        }

        let resend = self.remedy.effects();
        upload.start() + resend.start()..=upload.end() + resend.end()
    }
}

/// The files of a run, by their numbers.
pub(super) struct Ledger {
    folder: PathBuf,
    files: Mutex<Vec<SentFile>>,
}

impl Ledger {
    /// Creates `folder` for the senders' copies.
    pub fn new(folder: &Path) -> Result<Self, HarnessError> {
        std::fs::create_dir_all(folder).map_err(HarnessError::new)?;
        Ok(Self {
            folder: folder.to_owned(),
            files: Mutex::default(),
        })
    }

    /// Adds a file whose upload is about to start, and writes the sender's copy.
    pub fn add(&self, partner: &'static str, habit: Habit) -> Result<SentFile, HarnessError> {
        let mut files = self.files.lock();
        let file = SentFile {
            number: files.len(),
            partner,
            habit,
            upload: Progress::Requested,
            deletion: Progress::NotRequested,
            remedy: Progress::NotRequested,
        };

        std::fs::write(self.local_path(&file), file.content()).map_err(HarnessError::new)?;
        files.push(file.clone());
        Ok(file)
    }

    pub fn local_path(&self, file: &SentFile) -> PathBuf {
        self.folder.join(file.name())
    }

    pub fn update(&self, file: &SentFile, change: impl FnOnce(&mut SentFile)) {
        change(&mut self.files.lock()[file.number]);
    }

    pub fn files(&self) -> Vec<SentFile> {
        self.files.lock().clone()
    }

    /// Returns how often each thing was done with success.
    pub fn count(&self) -> BTreeMap<&'static str, usize> {
        const RESENT: &str = "resent";
        const RESTORED: &str = "restored";
        let labels = Habit::ALL.map(Habit::label).into_iter().chain([RESENT, RESTORED]);
        let mut counts = BTreeMap::from_iter(labels.map(|label| (label, 0)));

        for file in self.files() {
            let (last_step, remedy) = match file.habit {
                Habit::DeleteUnread => (file.deletion, RESTORED),
                _ => (file.upload, RESENT),
            };
            *counts.entry(file.habit.label()).or_default() += usize::from(last_step == Progress::Acknowledged);
            *counts.entry(remedy).or_default() += usize::from(file.remedy == Progress::Acknowledged);
        }
        counts
    }
}
