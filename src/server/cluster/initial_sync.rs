//! Waits at startup until the local state is current, so that access revoked while this node was down is not granted. A
//! node that finds no leader serves from its local state.

use argosy_cluster::ClusterStatus;
use argosy_node::NodeHandle;

use crate::limits;

/// Waits until the node has caught up with the leader or has given up finding one.
pub async fn wait(node: &NodeHandle) {
    while tokio::time::timeout(limits::INITIAL_SYNC_TIMEOUT, catch_up(node))
        .await
        .is_err()
    {
        let status = node.status();
        let revision = status.applied;
        let committed = status.committed;
        if !is_behind(&status) {
            tracing::warn!(
                revision,
                "no leader found; serving from this node's last known configuration, unless a storage shows that it is \
                outdated; if all other members were \
                replaced while it was down, stop this node, remove it from the cluster and join it again"
            );
            return;
        }
        tracing::info!(
            revision,
            committed,
            "catching up on changes made while this node was down"
        );
    }
}

async fn catch_up(node: &NodeHandle) {
    while let Err(error) = node.linearize(limits::INITIAL_SYNC_TIMEOUT).await {
        tracing::debug!(%error, "waiting for the current state");
        tokio::time::sleep(limits::INITIAL_SYNC_RETRY_DELAY).await;
    }
}

/// Returns whether the node has recent leader contact and has not yet applied all committed entries.
fn is_behind(status: &ClusterStatus) -> bool {
    let has_leader_contact = status.health.leader_last_contact_seconds < limits::INITIAL_SYNC_TIMEOUT.as_secs_f64();
    has_leader_contact && status.committed > status.applied
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::cluster_events::tests::status;

    #[test]
    fn is_behind_only_with_recent_leader_contact() {
        let check = |committed: u64, last_contact_seconds: f64, expected: bool| {
            let mut status = status(&[(1, true), (2, true)], Some(2), 1, true);
            status.committed = committed;
            status.applied = 7;
            status.health.leader_last_contact_seconds = last_contact_seconds;
            assert_eq!(
                is_behind(&status),
                expected,
                "{committed}, {last_contact_seconds} s ago"
            );
        };
        check(9, 0.1, true);
        check(7, 0.1, false);
        check(9, 3_600.0, false);
    }
}
