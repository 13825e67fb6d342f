//! Measures memory, file handles and disk usage of the nodes and the storage. The measurements are taken
//! while there is no load.

use std::fs::DirEntry;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use argosy_chaos::invariants::no_leaks::{ResourceUsage, StagedUploads, check_storage};

use super::cluster::Cluster;
use super::limits::{LEFTOVER_TIMEOUT, POLL_INTERVAL};

/// Directory in the storage that contains the staged uploads.
const STAGING_DIR: &str = ".argosy-staging";
/// File name prefix of a staged resumable upload. No real folder has these hashes.
const RESUMABLE_PREFIX: &str = "00000000000000000000000000000001";
/// File extensions of unfinished files.
const UNFINISHED_EXTENSIONS: [&str; 4] = ["part", "tmp", "new", "partial"];

/// Returns the current resource usage of each node, after waiting for unfinished files to be completed.
pub fn measure_nodes(cluster: &Cluster) -> Vec<ResourceUsage> {
    let deadline = Instant::now() + LEFTOVER_TIMEOUT;
    loop {
        let usage: Vec<ResourceUsage> = cluster
            .nodes
            .iter()
            .map(|node| measure_node(node.pid().unwrap_or(0), &node.data))
            .collect();
        if usage.iter().all(|usage| usage.unfinished.is_empty()) || Instant::now() > deadline {
            return usage;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn measure_node(pid: u32, data: &Path) -> ResourceUsage {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let memory = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = memory.and_then(|text| text.split_whitespace().next()?.parse::<u64>().ok());
    let handles = std::fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count);
    let mut usage = ResourceUsage {
        memory_bytes: kib.unwrap_or(0) * 1024,
        handles: handles as u64,
        ..ResourceUsage::default()
    };
    add_disk_usage(data, data, &mut usage);
    usage
}

fn add_disk_usage(root: &Path, folder: &Path, usage: &mut ResourceUsage) {
    // A directory that is deleted concurrently counts as empty.
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_dir() {
            add_disk_usage(root, &path, usage);
            continue;
        }
        let relative_path = path.strip_prefix(root).unwrap_or(&path);
        let bytes = metadata.blocks() * 512;
        if is_log(relative_path) {
            usage.log_bytes += bytes;
        } else {
            usage.other_bytes += bytes;
        }
        if is_unfinished(relative_path) {
            usage.unfinished.push(relative_path.display().to_string());
        }
    }
}

fn is_log(relative_path: &Path) -> bool {
    relative_path.starts_with("cluster/log") || relative_path.starts_with("cluster/reserve")
}

fn is_unfinished(relative_path: &Path) -> bool {
    let extension = relative_path.extension().and_then(|extension| extension.to_str());
    extension.is_some_and(|extension| UNFINISHED_EXTENSIONS.contains(&extension))
}

/// Counts the staged uploads on the storage, after waiting for uploads that are still being released. `failed` is the
/// number of failed uploads.
pub fn measure_staged(cluster: &Cluster, failed: u64) -> StagedUploads {
    let status = cluster.status(0).unwrap_or_default();
    let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
    let members: Vec<u64> = nodes.iter().filter_map(|node| node["id"].as_u64()).collect();
    let folder = staging_dir(cluster);
    let deadline = Instant::now() + LEFTOVER_TIMEOUT;
    loop {
        let staged = match &cluster.bucket {
            Some(bucket) => bucket.staged(failed),
            None => count_staged(&folder, &members, failed),
        };
        if check_storage(staged).is_none() || Instant::now() > deadline {
            return staged;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn staging_dir(cluster: &Cluster) -> PathBuf {
    cluster.folder.join("files").join(STAGING_DIR)
}

/// Returns `true` if an upload to `name` is open on any node and has received data.
pub fn upload_has_started(cluster: &Cluster, name: &str) -> bool {
    upload_started_in(&staging_dir(cluster), name)
}

fn upload_started_in(folder: &Path, name: &str) -> bool {
    let suffix = format!("-a-{name}");
    let mut files = staged_files(folder).filter(|file| file.file_name().to_string_lossy().ends_with(&suffix));
    files.any(|file| file.metadata().is_ok_and(|metadata| metadata.len() > 0))
}

/// Iterates over the staged files. The staging directory has one subdirectory per account.
fn staged_files(folder: &Path) -> impl Iterator<Item = DirEntry> {
    let accounts = std::fs::read_dir(folder).into_iter().flatten().flatten();
    accounts.flat_map(|account| std::fs::read_dir(account.path()).into_iter().flatten().flatten())
}

fn count_staged(folder: &Path, members: &[u64], failed: u64) -> StagedUploads {
    let mut staged = StagedUploads {
        failed,
        ..StagedUploads::default()
    };
    for file in staged_files(folder) {
        match classify(&file.file_name().to_string_lossy()) {
            StagedFileKind::Open(node) if members.contains(&node) => staged.open += 1,
            StagedFileKind::Open(_) | StagedFileKind::Retained => staged.retained += 1,
            StagedFileKind::ResumableData => {}
        }
    }
    staged
}

/// Kind of a file in the staging directory.
#[derive(Debug, PartialEq, Eq)]
enum StagedFileKind {
    /// Upload that is open on the node with this ID.
    Open(u64),
    /// Partial upload retained for resumption: its data file or, for a resumable upload, its `upload-ID` record.
    Retained,
    /// Retained data of a resumable upload, which is already counted through its record.
    ResumableData,
}

fn classify(name: &str) -> StagedFileKind {
    let mut parts = name.split('-');
    let target = parts.next();
    let node = parts.nth(1);
    let state = parts.nth(1);
    let node = node.and_then(|node| u64::from_str_radix(node, 16).ok());
    match (node, state) {
        (Some(node), Some("a")) => StagedFileKind::Open(node),
        (Some(_), Some("k")) if target.is_some_and(|target| target.starts_with(RESUMABLE_PREFIX)) => {
            StagedFileKind::ResumableData
        }
        _ => StagedFileKind::Retained,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_log_and_unfinished_files() {
        for (name, log, unfinished) in [
            ("cluster/log/r-000.wal", true, false),
            ("cluster/reserve", true, false),
            ("cluster/snapshots/1-20.part", false, true),
            ("events/1.jsonl", false, false),
            ("audit/journals/n1-0123456789ab/1.jsonl", false, false),
        ] {
            assert_eq!(
                (is_log(Path::new(name)), is_unfinished(Path::new(name))),
                (log, unfinished),
                "{name}"
            );
        }
    }

    /// Builds the name of a staged file, either for a target in a real folder or for a resumable upload.
    fn staged_name(resumable: bool, state: &str) -> String {
        let folder = if resumable {
            RESUMABLE_PREFIX
        } else {
            "00000000000000aa00000000000000bb"
        };
        let name = "0".repeat(16);
        let random = "1".repeat(16);
        format!("{folder}{name}-00000001-000000000000000b-{random}-{state}-some-name")
    }

    #[test]
    fn staged_name_gives_owner_and_state() {
        for (name, expected) in [
            (staged_name(false, "a"), StagedFileKind::Open(11)),
            (staged_name(false, "k"), StagedFileKind::Retained),
            (staged_name(true, "a"), StagedFileKind::Open(11)),
            (staged_name(true, "k"), StagedFileKind::ResumableData),
            (format!("upload-{}", "2".repeat(32)), StagedFileKind::Retained),
        ] {
            assert_eq!(classify(&name), expected, "{name}");
        }
    }

    #[test]
    fn finds_uploads_in_account_directories() {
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
        let as_member = count_staged(&folder, &[11], 5);
        let as_non_member = count_staged(&folder, &[12], 5);
        assert!(
            !upload_started_in(&folder, "some-name"),
            "an empty upload must not count as started"
        );
        std::fs::write(account.join(staged_name(false, "k")), "kept").unwrap();
        assert!(
            !upload_started_in(&folder, "some-name"),
            "a closed upload must not count as started"
        );
        std::fs::write(account.join(staged_name(false, "a")), "open").unwrap();
        assert!(upload_started_in(&folder, "some-name"));
        assert!(!upload_started_in(&folder, "other-name"));
        std::fs::remove_dir_all(&folder).unwrap();
        assert_eq!((as_member.open, as_member.retained, as_member.failed), (1, 2, 5));
        assert_eq!((as_non_member.open, as_non_member.retained), (0, 3));
    }
}
