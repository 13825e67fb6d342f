//! What the cluster knows about the files of each storage as a whole: when another program last backed them up, and
//! whether they are missing after a restore.

use argosy_state_machine::Change;
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::View;
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::units::TimeSpan;

/// The state of the files of one storage. A storage with the default state has no row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageFiles {
    /// The time of a restore since which the files have been neither found nor confirmed.
    pub missing_since: Option<UnixMillis>,
    /// Set while backups of the files are expected.
    pub backup: Option<FileBackup>,
}

impl Row for StorageFiles {
    type Key = Name;
    const PREFIX: &str = "storage-files/";
}

/// What a backup program has reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileBackup {
    /// The time of the last success, or of the first attempt if none has succeeded.
    pub since: UnixMillis,
    /// The time between two backups.
    pub interval: TimeSpan,
    /// Whether the last attempt failed.
    pub has_failed: bool,
}

impl FileBackup {
    /// Returns whether two backups have been missed.
    pub fn is_overdue(&self, now: UnixMillis) -> bool {
        now.0.saturating_sub(self.since.0) / 2 > self.interval.signed_millis()
    }
}

/// A change to [`StorageFiles`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum FilesOp {
    /// Counts the files as missing, because the cluster is being restored.
    Expect,
    /// Ends that, because they are there or their loss is accepted.
    Confirm,
    /// Records an attempt to back them up.
    Backup {
        /// The time until the next one. Zero means that no more are expected.
        interval: TimeSpan,
        /// Whether it failed.
        has_failed: bool,
    },
}

impl Table<StorageFiles> {
    /// Returns each storage whose files are missing, with the time of the restore.
    pub fn missing(&self) -> impl Iterator<Item = (&Name, UnixMillis)> {
        self.iter()
            .filter_map(|(name, files)| Some((name, files.missing_since?)))
    }

    /// Returns each storage for which backups are expected.
    pub fn backups(&self) -> impl Iterator<Item = (&Name, FileBackup)> {
        self.iter().filter_map(|(name, files)| Some((name, files.backup?)))
    }

    pub(crate) fn apply(&mut self, storage: &Name, change: FilesOp, at: UnixMillis) -> Change {
        let mut files = self.get(storage).copied().unwrap_or_default();
        match change {
            // What was uploaded since an earlier restore does not show that the files have returned.
            FilesOp::Expect => files.missing_since = files.missing_since.or(Some(at)),
            FilesOp::Confirm => files.missing_since = None,
            FilesOp::Backup { interval, .. } if interval.0.is_zero() => files.backup = None,
            FilesOp::Backup { interval, has_failed } => {
                let since = match files.backup {
                    Some(previous) if has_failed => previous.since,
                    _ => at,
                };
                files.backup = Some(FileBackup {
                    since,
                    interval,
                    has_failed,
                });
            }
        }

        if files == StorageFiles::default() {
            self.delete(storage)
        } else {
            self.put(storage.clone(), files)
        }
    }
}

/// Removes the row of the storage `name` if that does not exist.
pub fn follow_storage(next: &mut View, name: &Name) -> Option<Change> {
    if next.storages.contains_key(name) || !next.operational.storage_files.contains_key(name) {
        return None;
    }
    Some(next.operational.storage_files.delete(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_success_makes_a_file_backup_current() {
        let name = Name::parse("files").unwrap();
        let mut table = Table::<StorageFiles>::default();
        for (at, seconds, has_failed, expected) in [
            (0, 10, true, Some(false)),
            (21, 10, true, Some(true)),
            (22, 10, false, Some(false)),
            (42, 10, true, Some(false)),
            (50, 10, true, Some(true)),
            (51, 0, false, None),
        ] {
            let now = UnixMillis(at * 1000);
            let interval = TimeSpan::secs(seconds);
            table.apply(&name, FilesOp::Backup { interval, has_failed }, now);
            let is_overdue = table.backups().next().map(|(_, backup)| backup.is_overdue(now));
            assert_eq!(is_overdue, expected, "at {at}");
        }
        assert!(table.is_empty());
    }

    #[test]
    fn files_are_missing_since_the_first_restore_until_their_storage_is_deleted() {
        let name = Name::parse("files").unwrap();
        let mut view = View::default();
        let table = &mut view.operational.storage_files;
        table.apply(&name, FilesOp::Expect, UnixMillis(1));
        table.apply(&name, FilesOp::Expect, UnixMillis(2));
        assert_eq!(Vec::from_iter(table.missing()), [(&name, UnixMillis(1))]);
        assert!(follow_storage(&mut view, &name).is_some());
        assert!(view.operational.storage_files.is_empty());
    }
}
