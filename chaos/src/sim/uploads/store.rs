//! The stored files, and what is known about each upload.

use std::collections::{BTreeMap, BTreeSet};

use argosy_model::path::VirtualPath;

use crate::invariants::{Violation, exactly_once};

/// How the name of content starts. The number of its upload follows.
const CONTENT_PREFIX: &str = ".content-";

/// What a storage offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreKind {
    /// Atomic renames.
    Folder,
    /// Conditional copies and deletions.
    Bucket,
    /// Copies and deletions without conditions, whose signatures expire.
    Garage,
}

/// A temporary object at the destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Temporary {
    /// A number that no other has.
    pub id: u64,
    /// The upload that it is a copy of.
    pub upload: u64,
}

/// What has happened to an upload.
#[derive(Debug, Default)]
pub struct Tally {
    /// Whether its sender got a positive response.
    pub is_acknowledged: bool,
    /// The number of requests to withdraw or replace it that may have taken effect.
    pub removals: u64,
    /// Whether it was acknowledged, and then its withdrawal.
    pub is_withdrawn: bool,
    /// Whether it was moved in a bucket while the outcome of its commit was unknown, so that it may have two names.
    pub may_be_repeated: bool,
    /// The number of times that it was published at the destination.
    pub deliveries: u64,
}

/// Returns the path of `name` in the inbox.
pub fn in_inbox(name: &str) -> VirtualPath {
    VirtualPath::root().join(name.as_bytes()).unwrap_or_default()
}

/// Returns where the content of `upload` is stored.
pub fn content_path(upload: u64) -> VirtualPath {
    in_inbox(&format!("{CONTENT_PREFIX}{upload}"))
}

/// Both ends of the transfer. The content of a file is the number of its upload.
#[derive(Default)]
pub struct Store {
    /// The inbox, which is the root, and the archive.
    pub files: BTreeMap<VirtualPath, u64>,
    /// The temporary objects at the destination.
    pub temporaries: BTreeSet<Temporary>,
    tallies: BTreeMap<u64, Tally>,
    violations: Vec<Violation>,
}

impl Store {
    /// Returns the number of a new upload.
    pub fn begin_upload(&mut self) -> u64 {
        let upload = self.tallies.len() as u64;
        self.tally(upload);
        upload
    }

    /// Returns the tally of `upload`.
    pub fn tally(&mut self, upload: u64) -> &mut Tally {
        self.tallies.entry(upload).or_default()
    }

    /// Lists the inbox, including the content that is stored under its ID.
    pub fn inbox(&self) -> Vec<(VirtualPath, u64)> {
        let files = self.files.iter().filter(|(path, _)| path.components().count() == 1);
        files.map(|(path, upload)| (path.clone(), *upload)).collect()
    }

    /// Records a broken rule of a protocol.
    pub fn report(&mut self, message: String) {
        self.violations.push(Violation::new(exactly_once::NAME, message));
    }

    /// Checks every upload at the end of a run.
    pub fn check(&self) -> Vec<Violation> {
        let mut violations = self.violations.clone();
        for (upload, tally) in &self.tallies {
            let least = u64::from(tally.is_acknowledged && tally.removals == 0);
            let most = u64::from(!tally.is_withdrawn) + u64::from(tally.may_be_repeated);
            let name = format!("upload {upload} ({tally:?})");
            violations.extend(exactly_once::check(name, tally.deliveries, least..=most));
        }
        violations
    }
}
