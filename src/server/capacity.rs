//! Derives from the machine how many sessions a service can have.

use std::path::Path;

use argosy_storage::posix::raise_descriptor_limit;

use crate::metrics::process::proc_bytes;

/// The memory that is assumed for a session. Sessions may take half of the node's memory.
const SESSION_BYTES: u64 = 150 << 10;
/// Open files may take 75% of the descriptors, and sockets get half of the rest.
const DESCRIPTORS_PER_SESSION: u64 = 8;

/// Returns the number of sessions for which this node has memory and file descriptors. 0 if its memory is unknown.
pub fn sessions() -> u32 {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limit = group_memory(Path::new("/sys/fs/cgroup"), &groups);
    let memory = proc_bytes("/proc/meminfo", "MemTotal:").min(limit.unwrap_or(u64::MAX));
    sessions_within(memory, raise_descriptor_limit().unwrap_or(u64::MAX))
}

fn sessions_within(memory: u64, descriptors: u64) -> u32 {
    let sessions = (memory / 2 / SESSION_BYTES).min(descriptors / DESCRIPTORS_PER_SESSION);
    u32::try_from(sessions).unwrap_or(u32::MAX)
}

/// Returns the lowest memory limit of the control group that `groups` names and of its ancestors, as in a container.
fn group_memory(root: &Path, groups: &str) -> Option<u64> {
    let own = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    let limit = |group: &Path| {
        let text = std::fs::read_to_string(root.join(group).join("memory.max")).ok()?;
        text.trim().parse().ok()
    };
    Path::new(own).ancestors().filter_map(limit).min()
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::Service;

    use super::*;

    #[test]
    fn default_limit_follows_the_machine_and_another_does_not() {
        let configured = Service {
            max_sessions: 70,
            ..Service::default()
        };
        for (memory, descriptors, expected) in [
            (0, 524_288, 2_000),
            (1 << 30, 524_288, 3_495),
            (64 << 30, 524_288, 15_000),
            (64 << 30, 65_536, 8_192),
        ] {
            let capacity = sessions_within(memory, descriptors);
            assert_eq!(Service::default().session_limit(capacity), expected);
            assert_eq!(configured.session_limit(capacity), 70);
        }
    }

    #[test]
    fn memory_is_the_lowest_limit_of_the_control_groups() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("pod/node")).unwrap();
        for (group, limit) in [("", "900\n"), ("pod", "500\n"), ("pod/node", "max\n")] {
            std::fs::write(root.path().join(group).join("memory.max"), limit).unwrap();
        }

        assert_eq!(group_memory(root.path(), "0::/pod/node\n"), Some(500));
        assert_eq!(group_memory(root.path(), "0::/\n"), Some(900));
        assert_eq!(group_memory(root.path(), ""), None);
    }
}
