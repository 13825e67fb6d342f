//! Resource usage is bounded (guarantee 9): after the load, memory, file handles and disk usage return to their
//! baseline.
//!
//! A data directory may contain only a bounded log and the data that the run's operations need, and no unfinished file.
//! The storage may contain no open upload, and no more partial uploads than there were failed uploads.

use super::Violation;

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "memory, file handles and disk usage return to their baseline";

/// Resource usage of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResourceUsage {
    /// Resident memory, in bytes.
    pub memory_bytes: u64,
    /// Number of open file descriptors.
    pub handles: u64,
    /// Disk space used by the Raft log and its reserve, in bytes.
    pub log_bytes: u64,
    /// Disk space used by the rest of the data directory, in bytes.
    pub other_bytes: u64,
    /// Unfinished temporary files in the data directory.
    pub unfinished: Vec<String>,
}

/// Counts of the staged uploads left on the storage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StagedUploads {
    /// Uploads that cluster members still have open although all clients have disconnected.
    pub open: u64,
    /// Partial uploads retained for resumption, and open uploads of removed nodes.
    pub retained: u64,
    /// Uploads that were not acknowledged.
    pub failed: u64,
}

/// Allowed growth in open files. Peer connections come and go, and the passive FTP ports (18 in these runs) stay open
/// for 30 s.
const MAX_EXTRA_HANDLES: u64 = 42;
/// Allowance for caches, on top of twice the initial memory usage.
const MAX_EXTRA_MEMORY_BYTES: u64 = 160 * 1024 * 1024;
/// Maximum log size: the preallocated current file, the reserve for the next one, and a few files not yet covered by a
/// snapshot.
const MAX_LOG_BYTES: u64 = 6 * 41 * 1024 * 1024;
/// Allowed growth of the rest of the data directory: two snapshots, and applied state that has not been compacted yet.
const MAX_EXTRA_OTHER_BYTES: u64 = 96 * 1024 * 1024;
/// Additional disk allowance per operation, for its history entry, and its events in a journal or replica and in the index.
const BYTES_PER_OPERATION: u64 = 8 * 1024;

/// Compares each node's usage before the load with its usage after `operations` operations.
pub fn check(nodes: &[(String, ResourceUsage, ResourceUsage)], operations: u64) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (node, before, after) in nodes {
        let allowed_growth = MAX_EXTRA_OTHER_BYTES + operations * BYTES_PER_OPERATION;
        for (resource, found, limit) in [
            ("open files", after.handles, before.handles + MAX_EXTRA_HANDLES),
            (
                "bytes in memory",
                after.memory_bytes,
                before.memory_bytes * 2 + MAX_EXTRA_MEMORY_BYTES,
            ),
            ("bytes of log", after.log_bytes, MAX_LOG_BYTES),
            (
                "bytes in the data directory excluding the log",
                after.other_bytes,
                before.other_bytes + allowed_growth,
            ),
        ] {
            if found > limit {
                let message = format!("{node}: {found} {resource} after the load exceed the limit of {limit}");
                violations.push(Violation::new("no-leaks", message));
            }
        }

        if !after.unfinished.is_empty() {
            let message = format!("{node}: unfinished files: {}", after.unfinished.join(", "));
            violations.push(Violation::new("no-leaks", message));
        }
    }

    violations
}

/// Checks that no upload is open and that there are no more partial uploads than failed ones.
pub fn check_storage(staged: StagedUploads) -> Option<Violation> {
    let StagedUploads { open, retained, failed } = staged;
    let message = format!("storage: {open} uploads are open, {retained} are retained, {failed} failed");
    (open > 0 || retained > failed).then(|| Violation::new("no-leaks", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_growth_of_each_resource() {
        let before = ResourceUsage {
            memory_bytes: 100 << 20,
            handles: 60,
            log_bytes: 80 << 20,
            other_bytes: 1 << 20,
            unfinished: Vec::new(),
        };
        let count_violations = |change: fn(&mut ResourceUsage)| {
            let mut after = before.clone();
            change(&mut after);
            check(&[("n1".to_owned(), before.clone(), after)], 1_000).len()
        };
        for (expected, change) in [
            (0, (|_| ()) as fn(&mut ResourceUsage)),
            (0, |usage| usage.handles += 10),
            (1, |usage| usage.handles += 100),
            (1, |usage| usage.memory_bytes *= 5),
            (1, |usage| usage.log_bytes *= 5),
            (0, |usage| usage.other_bytes += 20 << 20),
            (1, |usage| usage.other_bytes += 200 << 20),
            (1, |usage| usage.unfinished.push("snapshot-1.part".to_owned())),
        ] {
            assert_eq!(count_violations(change), expected);
        }
    }

    #[test]
    fn allows_partial_uploads_only_after_failures() {
        for (open, retained, failed, valid) in [(0, 0, 0, true), (0, 2, 2, true), (0, 1, 0, false), (1, 0, 5, false)] {
            assert_eq!(check_storage(StagedUploads { open, retained, failed }).is_none(), valid);
        }
    }
}
