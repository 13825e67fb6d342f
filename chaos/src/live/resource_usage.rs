//! What nodes and the storage use and keep: memory, handles, disk, journals. Measured where no load runs.
//!
//! How much is too much is left to the invariant.

use std::fs::DirEntry;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use super::cluster::Cluster;
use super::limits::{LEFT_OVER_MAX, WATCH_EVERY};
use crate::invariants::no_leaks::{Staged, Used, check_storage};

/// Where the storage keeps uploads that are not finished.
const STAGING: &str = ".argosy-staging";
/// How the name of a staged file begins whose upload is made in steps; no folder has these hashes.
const STEPS: &str = "00000000000000000000000000000001";
/// Ends of names of files that are not finished.
const UNFINISHED: [&str; 4] = ["part", "tmp", "new", "partial"];

/// What each node uses now. What is being finished just now is waited for.
pub fn used(cluster: &Cluster) -> Vec<Used> {
    let until = Instant::now() + LEFT_OVER_MAX;
    loop {
        let used: Vec<Used> = cluster
            .nodes
            .iter()
            .map(|node| used_by(node.pid().unwrap_or(0), &node.data))
            .collect();
        if used.iter().all(|used| used.unfinished.is_empty()) || Instant::now() > until {
            return used;
        }
        std::thread::sleep(WATCH_EVERY);
    }
}

fn used_by(pid: u32, data: &Path) -> Used {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let memory = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = memory.and_then(|text| text.split_whitespace().next()?.parse::<u64>().ok());
    let handles = std::fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count);
    let mut used = Used {
        memory_bytes: kib.unwrap_or(0) * 1024,
        handles: handles as u64,
        ..Used::default()
    };
    count(data, data, &mut used);
    used
}

fn count(root: &Path, folder: &Path, used: &mut Used) {
    // A folder that goes away meanwhile holds nothing.
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_dir() {
            count(root, &path, used);
            continue;
        }
        let within = path.strip_prefix(root).unwrap_or(&path);
        let bytes = metadata.blocks() * 512;
        match is_log(within) {
            true => used.log_bytes += bytes,
            false => used.other_bytes += bytes,
        }
        if is_unfinished(within) {
            used.unfinished.push(within.display().to_string());
        }
    }
}

fn is_log(within: &Path) -> bool {
    within.starts_with("cluster/log") || within.starts_with("cluster/reserve")
}

fn is_unfinished(within: &Path) -> bool {
    let end = within.extension().and_then(|end| end.to_str());
    end.is_some_and(|end| UNFINISHED.contains(&end))
}

/// The lines of a node's journal, as `recorded` judges them.
pub fn journal(data: &Path) -> Vec<(Option<u64>, bool)> {
    let entries = std::fs::read_dir(data.join("events")).into_iter().flatten().flatten();
    let mut files: Vec<_> = entries.map(|entry| entry.path()).collect();
    files.sort();
    let mut found = Vec::new();
    for file in files {
        let text = std::fs::read(&file).unwrap_or_default();
        let mut lines = text
            .split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty())
            .peekable();
        while let Some(line) = lines.next() {
            found.push((number_of(line), lines.peek().is_none()));
        }
    }
    found
}

fn number_of(line: &[u8]) -> Option<u64> {
    let value: serde_json::Value = serde_json::from_slice(line).ok()?;
    value["id"].as_str()?.rsplit('-').next()?.parse().ok()
}

/// What the storage keeps besides finished files. So many uploads `failed`. What is let go just now is waited for.
pub fn staged(cluster: &Cluster, failed: u64) -> Staged {
    let status = cluster.status(0).unwrap_or_default();
    let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
    let members: Vec<u64> = nodes.iter().filter_map(|node| node["id"].as_u64()).collect();
    let folder = staging(cluster);
    let until = Instant::now() + LEFT_OVER_MAX;
    loop {
        let staged = staged_in(&folder, &members, failed);
        if check_storage(staged).is_none() || Instant::now() > until {
            return staged;
        }
        std::thread::sleep(WATCH_EVERY);
    }
}

fn staging(cluster: &Cluster) -> PathBuf {
    cluster.folder.join("files").join(STAGING)
}

/// Whether an upload to this name is open on some node, and bytes of it have come.
pub fn has_begun(cluster: &Cluster, name: &str) -> bool {
    begun_in(&staging(cluster), name)
}

fn begun_in(folder: &Path, name: &str) -> bool {
    let end = format!("-a-{name}");
    let mut files = files_in(folder).filter(|file| file.file_name().to_string_lossy().ends_with(&end));
    files.any(|file| file.metadata().is_ok_and(|found| found.len() > 0))
}

/// What lies in the staging folder: each account has a folder of its own there.
fn files_in(folder: &Path) -> impl Iterator<Item = DirEntry> {
    let accounts = std::fs::read_dir(folder).into_iter().flatten().flatten();
    accounts.flat_map(|account| std::fs::read_dir(account.path()).into_iter().flatten().flatten())
}

fn staged_in(folder: &Path, members: &[u64], failed: u64) -> Staged {
    let mut staged = Staged {
        failed,
        ..Staged::default()
    };
    for file in files_in(folder) {
        match of_name(&file.file_name().to_string_lossy()) {
            Found::Open(node) if members.contains(&node) => staged.open += 1,
            Found::Open(_) | Found::Kept => staged.kept += 1,
            Found::BytesOfSteps => {}
        }
    }
    staged
}

/// What a name in the staging folder stands for.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    /// An upload that this node holds open.
    Open(u64),
    /// One that is kept to be resumed: by its file, or, where it is made in steps, by its record `upload-ID`.
    Kept,
    /// The bytes that are kept of an upload in steps, which its record counts already.
    BytesOfSteps,
}

fn of_name(name: &str) -> Found {
    let mut parts = name.split('-');
    let (target, node, state) = (parts.next(), parts.nth(1), parts.nth(1));
    let node = node.and_then(|node| u64::from_str_radix(node, 16).ok());
    match (node, state) {
        (Some(node), Some("a")) => Found::Open(node),
        (Some(_), Some("k")) if target.is_some_and(|target| target.starts_with(STEPS)) => Found::BytesOfSteps,
        _ => Found::Kept,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_tell_what_a_file_is_for() {
        for (name, log, unfinished) in [
            ("cluster/log/r-000.wal", true, false),
            ("cluster/reserve", true, false),
            ("cluster/snapshots/1-20.part", false, true),
            ("events/1.jsonl", false, false),
        ] {
            assert_eq!(
                (is_log(Path::new(name)), is_unfinished(Path::new(name))),
                (log, unfinished),
                "{name}"
            );
        }
    }

    /// A staged file's name: for a target in a real folder, or for an upload in steps.
    fn staged_name(steps: bool, state: &str) -> String {
        let folder = if steps {
            STEPS
        } else {
            "00000000000000aa00000000000000bb"
        };
        let (name, random) = ("0".repeat(16), "1".repeat(16));
        format!("{folder}{name}-00000001-000000000000000b-{random}-{state}-some-name")
    }

    #[test]
    fn a_staged_upload_names_who_holds_it() {
        for (name, expected) in [
            (staged_name(false, "a"), Found::Open(11)),
            (staged_name(false, "k"), Found::Kept),
            (staged_name(true, "a"), Found::Open(11)),
            (staged_name(true, "k"), Found::BytesOfSteps),
            (format!("upload-{}", "2".repeat(32)), Found::Kept),
        ] {
            assert_eq!(of_name(&name), expected, "{name}");
        }
    }

    #[test]
    fn uploads_are_found_in_the_folders_of_their_accounts() {
        let folder = std::env::temp_dir().join(format!("argosy-chaos-staged-{}", std::process::id()));
        let account = folder.join("0123456789abcdef");
        std::fs::create_dir_all(&account).unwrap();
        let record = format!("upload-{}", "2".repeat(32));
        for name in [
            staged_name(false, "a"),
            staged_name(false, "k"),
            staged_name(true, "k"),
            record,
        ] {
            std::fs::write(account.join(name), "").unwrap();
        }
        let (of_member, of_others) = (staged_in(&folder, &[11], 5), staged_in(&folder, &[12], 5));
        assert!(!begun_in(&folder, "some-name"), "no byte has come");
        std::fs::write(account.join(staged_name(false, "k")), "kept").unwrap();
        assert!(!begun_in(&folder, "some-name"), "it is not open any more");
        std::fs::write(account.join(staged_name(false, "a")), "open").unwrap();
        assert!(begun_in(&folder, "some-name"));
        assert!(!begun_in(&folder, "other-name"));
        std::fs::remove_dir_all(&folder).unwrap();
        assert_eq!((of_member.open, of_member.kept, of_member.failed), (1, 2, 5));
        assert_eq!((of_others.open, of_others.kept), (0, 3));
    }
}
