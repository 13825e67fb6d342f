//! Naming, creation and crash recovery of journal files.

use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};

/// Opens or creates the file whose first event has the sequence number `first`, and truncates any partial last line
/// left by a crash.
///
/// Returns the file, its length and the sequence number of the next event.
pub(super) fn open_or_create(dir: &Path, first: u64) -> std::io::Result<(File, u64, u64)> {
    let path = dir.join(format!("events-{first:020}.jsonl"));
    let file = OpenOptions::new().create(true).append(true).open(&path)?;
    let lines = std::fs::read(&path)?;
    let complete_len = lines
        .iter()
        .rposition(|byte| *byte == b'\n')
        .map_or(0, |index| index + 1);
    file.set_len(complete_len as u64)?;
    let last = lines[..complete_len]
        .split(|byte| *byte == b'\n')
        .rev()
        .find_map(parse_sequence);
    Ok((file, complete_len as u64, last.map_or(first, |last| last + 1)))
}

/// Creates the file whose first event has the sequence number `first`, failing if it exists.
///
/// A failure must leave no file behind, because a restart would continue the sequence from that file.
pub(super) fn create(dir: &Path, first: u64) -> std::io::Result<File> {
    let path = dir.join(format!("events-{first:020}.jsonl"));
    OpenOptions::new().create_new(true).append(true).open(path)
}

/// Syncs the directory, so that the names of its files are durable.
pub(super) fn sync_dir(dir: &Path) -> std::io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Returns the journal files, oldest first.
///
/// Each file is named after the sequence number of its first event. Files with other names, such as manual copies, are
/// ignored.
pub(super) fn list_files(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if first_sequence(&path).is_some() {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

/// Parses the sequence number of the first event from a file's name.
pub(super) fn first_sequence(file: &Path) -> Option<u64> {
    let name = file.file_name()?.to_str()?;
    name.strip_prefix("events-")?.strip_suffix(".jsonl")?.parse().ok()
}

/// Parses the sequence number from the `id` field of a line.
fn parse_sequence(line: &[u8]) -> Option<u64> {
    let value: serde_json::Value = serde_json::from_slice(line).ok()?;
    value.get("id")?.as_str()?.rsplit('-').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::{Clock, UnixMillis};

    use super::*;
    use crate::{Event, Journal, limits};

    const DAY_MILLIS: i64 = 24 * 3600 * 1000;

    /// Returns the sequence numbers of all events, in file order.
    fn numbers(dir: &Path) -> Vec<u64> {
        let files = list_files(dir).unwrap();
        let text: Vec<u8> = files.iter().flat_map(|file| std::fs::read(file).unwrap()).collect();
        text.split(|byte| *byte == b'\n').filter_map(parse_sequence).collect()
    }

    #[test]
    fn failed_rotation_loses_no_event() {
        for (case, obstacles) in [("create", 101..=101), ("delete", 1..=limits::MAX_FILES as u64)] {
            let dir = tempfile::tempdir().unwrap();
            let path = |first: u64| dir.path().join(format!("events-{first:020}.jsonl"));
            std::fs::write(path(100), "").unwrap();
            let clock = Clock::fixed(UnixMillis(0));
            let journal = Journal::open(dir.path(), "n", clock.clone()).unwrap();
            journal.record(Event::NodeStarted { version: "1" });
            // Use directories as obstacles, because even root cannot write to or unlink one.
            for first in obstacles.clone() {
                std::fs::create_dir(path(first)).unwrap();
            }
            clock.set(UnixMillis(DAY_MILLIS));
            journal.record(Event::NodeStarted { version: "1" });
            for first in obstacles {
                std::fs::remove_dir(path(first)).unwrap();
            }
            journal.record(Event::NodeStarted { version: "1" });
            assert_eq!(numbers(dir.path()), [100, 101, 102], "{case}");
            assert_eq!(list_files(dir.path()).unwrap().len(), 2, "{case}");
        }
    }

    #[test]
    fn stray_copy_does_not_repeat_sequence_after_restart() {
        let dir = tempfile::tempdir().unwrap();
        let clock = Clock::fixed(UnixMillis(0));
        let open = || Journal::open(dir.path(), "n", clock.clone()).unwrap();
        let journal = open();
        for day in 0..3 {
            clock.set(UnixMillis(day * DAY_MILLIS));
            journal.record(Event::NodeStarted { version: "1" });
        }
        drop(journal);
        let first = list_files(dir.path()).unwrap().remove(0);
        std::fs::copy(first, dir.path().join("incident.jsonl")).unwrap();
        open().record(Event::NodeStarted { version: "1" });
        assert_eq!(numbers(dir.path()), [1, 2, 3, 4]);
    }
}
