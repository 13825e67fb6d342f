//! The journal's files: what they are called, and where one is gone on with.
//!
//! What is written into them is left to `journal`.

use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};

/// Begins the file whose first event is `first`, or goes on with it after its last whole line: a crash leaves a part of
/// one. Gives the file's length and the number of its next event too.
pub(super) fn begin(folder: &Path, first: u64) -> std::io::Result<(File, u64, u64)> {
    let path = folder.join(format!("events-{first:020}.jsonl"));
    let file = OpenOptions::new().create(true).append(true).open(&path)?;
    let lines = std::fs::read(&path)?;
    let whole = lines.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    file.set_len(whole as u64)?;
    let last = lines[..whole].split(|byte| *byte == b'\n').rev().find_map(number_of);
    Ok((file, whole as u64, last.map_or(first, |last| last + 1)))
}

/// Begins the file whose first event is `first`, where there is none yet. If it cannot, it leaves nothing behind: a restart
/// would number on from there.
pub(super) fn create(folder: &Path, first: u64) -> std::io::Result<File> {
    let path = folder.join(format!("events-{first:020}.jsonl"));
    OpenOptions::new().create_new(true).append(true).open(path)
}

/// Puts the names of its files on stable storage.
pub(super) fn sync_folder(folder: &Path) -> std::io::Result<()> {
    File::open(folder)?.sync_all()
}

/// All files, the oldest first: they are named by the number of their first event. What has another name, as a copy that
/// somebody made, is not the journal's.
pub(super) fn files(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if first_number(&path).is_some() {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

/// The number in a file's name.
pub(super) fn first_number(file: &Path) -> Option<u64> {
    let name = file.file_name()?.to_str()?;
    name.strip_prefix("events-")?.strip_suffix(".jsonl")?.parse().ok()
}

/// The number of a line's event.
fn number_of(line: &[u8]) -> Option<u64> {
    let value: serde_json::Value = serde_json::from_slice(line).ok()?;
    value.get("id")?.as_str()?.rsplit('-').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::{Clock, UnixMillis};

    use super::*;
    use crate::{Event, Journal, limits};

    const DAY_MILLIS: i64 = 24 * 3600 * 1000;

    /// The numbers of all events, in the order of the files.
    fn numbers(folder: &Path) -> Vec<u64> {
        let files = files(folder).unwrap();
        let text: Vec<u8> = files.iter().flat_map(|file| std::fs::read(file).unwrap()).collect();
        text.split(|byte| *byte == b'\n').filter_map(number_of).collect()
    }

    #[test]
    fn an_event_is_written_though_no_file_can_be_begun_or_an_old_one_not_removed() {
        for (what, obstacles) in [("begun", 101..=101), ("removed", 1..=limits::FILES_MAX as u64)] {
            let folder = tempfile::tempdir().unwrap();
            let path = |first: u64| folder.path().join(format!("events-{first:020}.jsonl"));
            std::fs::write(path(100), "").unwrap();
            let clock = Clock::fixed(UnixMillis(0));
            let journal = Journal::open(folder.path(), "n", clock.clone()).unwrap();
            journal.record(Event::NodeStarted { version: "1" });
            // What stands in the way is a folder: not even root can write to it or unlink it.
            for first in obstacles.clone() {
                std::fs::create_dir(path(first)).unwrap();
            }
            clock.set(UnixMillis(DAY_MILLIS));
            journal.record(Event::NodeStarted { version: "1" });
            for first in obstacles {
                std::fs::remove_dir(path(first)).unwrap();
            }
            journal.record(Event::NodeStarted { version: "1" });
            assert_eq!(numbers(folder.path()), [100, 101, 102], "{what}");
            assert_eq!(files(folder.path()).unwrap().len(), 2, "{what}");
        }
    }

    #[test]
    fn a_copy_in_the_folder_makes_no_number_come_twice_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let clock = Clock::fixed(UnixMillis(0));
        let open = || Journal::open(folder.path(), "n", clock.clone()).unwrap();
        let journal = open();
        for day in 0..3 {
            clock.set(UnixMillis(day * DAY_MILLIS));
            journal.record(Event::NodeStarted { version: "1" });
        }
        drop(journal);
        let first = files(folder.path()).unwrap().remove(0);
        std::fs::copy(first, folder.path().join("incident.jsonl")).unwrap();
        open().record(Event::NodeStarted { version: "1" });
        assert_eq!(numbers(folder.path()), [1, 2, 3, 4]);
    }
}
