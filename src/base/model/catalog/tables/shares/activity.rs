//! Counts the downloads and uploads through a link.

use std::collections::{BTreeMap, BTreeSet};

use argosy_util::text::plural;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FolderContents, Share, ShareTarget};
use crate::clock::UnixMillis;
use crate::path::VirtualPath;

/// Maximum number of files that an upload request lists. The audit log has all of them.
const MAX_RECEIVED_FILES: usize = 100;

/// What has happened to the files of a link. A hash of its path stands for a file, so that the row stays small.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ShareActivity {
    /// The downloads of single files, if the link has a limit. Any other use counts for every file.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    uses: BTreeMap<String, u32>,
    /// The files of a folder that were downloaded completely.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    downloaded: BTreeSet<u32>,
    /// Whether an archive of the whole folder was.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_all_downloaded: bool,
    /// The latest uploads, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) received: Vec<ReceivedFile>,
}

/// A file that was uploaded through an upload request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReceivedFile {
    /// The name under which it was stored.
    pub name: String,
    /// The size in bytes.
    pub size: u64,
    /// When the upload ended.
    pub received_at: UnixMillis,
}

/// How much of a folder was downloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FolderProgress {
    /// The number of files that the link covers, unless it includes later ones.
    pub files: Option<usize>,
    /// The number of files that were downloaded one by one.
    pub downloaded: usize,
    /// Whether all were downloaded, one by one or as an archive.
    pub is_complete: bool,
}

impl std::fmt::Display for FolderProgress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.files {
            _ if self.is_complete => write!(f, "all files downloaded"),
            Some(files) => write!(f, "{} of {} downloaded", self.downloaded, plural(files as u64, "file")),
            None => write!(f, "{} downloaded", plural(self.downloaded as u64, "file")),
        }
    }
}

fn hash(path: &VirtualPath) -> u32 {
    FolderContents::hash(path, None)
}

impl Share {
    /// Returns the number of files that can be downloaded, if it is fixed.
    fn file_count(&self) -> Option<usize> {
        match &self.target {
            ShareTarget::Download(files) => Some(files.len()),
            ShareTarget::Folder => self.contents.as_ref().map(FolderContents::file_count),
            ShareTarget::Upload { .. } => None,
        }
    }

    fn single_uses(&self) -> impl Iterator<Item = u32> {
        self.activity
            .iter()
            .flat_map(|activity| activity.uses.values().copied())
    }

    /// Returns the number of uses that count for every file.
    fn uses_of_every_file(&self) -> u32 {
        self.uses.saturating_sub(self.single_uses().sum())
    }

    /// Returns whether the limit allows a download of `file`, or else an archive or an upload.
    pub fn allows_use(&self, file: Option<&VirtualPath>) -> bool {
        let own = match file.zip(self.activity.as_ref()) {
            Some((path, activity)) => activity.uses.get(&hash(path).to_string()).copied(),
            None => self.single_uses().max(),
        };
        self.max_uses
            .is_none_or(|max| self.uses_of_every_file() + own.unwrap_or(0) < max)
    }

    /// Returns how often the least used file can still be downloaded, or how many uploads are left.
    pub fn remaining_uses(&self) -> Option<u32> {
        let is_each_used = self
            .file_count()
            .is_some_and(|count| self.single_uses().count() >= count);
        let fewest = if is_each_used { self.single_uses().min() } else { None };
        Some(
            self.max_uses?
                .saturating_sub(self.uses_of_every_file() + fewest.unwrap_or(0)),
        )
    }

    /// Returns whether the limit allows no further use.
    pub fn is_used_up(&self) -> bool {
        self.remaining_uses() == Some(0)
    }

    /// Counts a download of `file`, or else an archive or an upload.
    pub(super) fn count_use(&mut self, file: Option<&VirtualPath>) {
        self.uses = self.uses.saturating_add(1);

        if let Some((path, activity)) = file.zip(self.activity.as_mut()) {
            let key = hash(path).to_string();
            if activity.uses.len() < FolderContents::MAX_ENTRIES || activity.uses.contains_key(&key) {
                *activity.uses.entry(key).or_default() += 1;
            }
        }
    }

    /// Returns the link after a download of `file`, or of everything. Returns `None` if that was not the first.
    pub fn after_download(&self, file: Option<&VirtualPath>, at: UnixMillis) -> Option<Self> {
        let mut next = self.clone();
        next.downloaded_at.get_or_insert(at);

        match (&mut next.target, &mut next.activity) {
            (ShareTarget::Download(files), _) => {
                for shared in files {
                    if file.is_none_or(|path| *path == shared.path) {
                        shared.downloaded_at.get_or_insert(at);
                    }
                }
            }
            (ShareTarget::Folder, Some(activity)) if !activity.is_all_downloaded => match file {
                Some(path) if activity.downloaded.len() < FolderContents::MAX_ENTRIES => {
                    activity.downloaded.insert(hash(path));
                }
                Some(_) => {}
                None => activity.is_all_downloaded = true,
            },
            _ => {}
        }

        (next != *self).then_some(next)
    }

    /// Adds an upload to the list.
    pub(super) fn add_received(&mut self, file: &ReceivedFile) {
        let Some(activity) = &mut self.activity else { return };
        if activity.received.len() >= MAX_RECEIVED_FILES {
            activity.received.remove(0);
        }
        activity.received.push(file.clone());
    }

    /// Returns how much was downloaded, if this is a link to a folder.
    pub fn folder_progress(&self) -> Option<FolderProgress> {
        if self.target != ShareTarget::Folder {
            return None;
        }

        let activity = self.activity.as_ref()?;
        let files = self.file_count();
        let downloaded = activity.downloaded.len();

        Some(FolderProgress {
            files,
            downloaded,
            is_complete: activity.is_all_downloaded || (downloaded > 0 && files == Some(downloaded)),
        })
    }

    /// Drops what only a link that works needs.
    pub(super) fn shrink(&mut self) {
        self.contents = None;
        self.password = None;
        if let Some(activity) = &mut self.activity {
            activity.uses.clear();
            activity.downloaded.clear();
        }
    }
}
