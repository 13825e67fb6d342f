//! Limits the processes of a script.
//!
//! The kernel's limit counts all threads of a user and does not apply to root, so it can only stop rapid growth. The
//! node also counts the members of the script's process group, which they cannot leave.

use std::time::Duration;

use argosy_util::task::blocking;
use rustix::process::Pid;

/// Maximum number of processes of one run.
pub(super) const MAX_PROCESSES: usize = 64;
/// Time between two counts.
const COUNT_INTERVAL: Duration = Duration::from_millis(100);

/// Resolves when the process group has too many members.
pub(super) async fn exceeded(group: Option<Pid>) {
    let group = Pid::as_raw(group).to_string();
    loop {
        tokio::time::sleep(COUNT_INTERVAL).await;
        let group = group.clone();
        if blocking(move || count(&group))
            .await
            .is_ok_and(|count| count > MAX_PROCESSES)
        {
            return;
        }
    }
}

fn count(group: &str) -> usize {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let states = entries.filter_map(|entry| std::fs::read(entry.path().join("stat")).ok());
    // The state, the parent and the group follow the name, which is in parentheses and can contain any byte.
    let is_member = |state: &Vec<u8>| {
        let rest = state.rsplit(|byte| *byte == b')').next().unwrap_or_default();
        rest.split(|byte| *byte == b' ').nth(3) == Some(group.as_bytes())
    };
    states.filter(is_member).count()
}
