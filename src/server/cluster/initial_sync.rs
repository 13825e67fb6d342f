//! Waits at the start until the state here is current, so that nobody is let in by what was taken away while this node
//! was off. A node that finds no leader serves from what it has.

use argosy_cluster::{Cluster, ClusterStatus};
use argosy_model::catalog::Catalog;

use crate::server::limits;

/// Resolves once there is something to serve by.
pub async fn wait(cluster: &Cluster<Catalog>) {
    while tokio::time::timeout(limits::ALONE_AFTER, current(cluster))
        .await
        .is_err()
    {
        let status = cluster.status();
        let (revision, committed) = (status.applied, status.committed);
        if !is_behind(&status) {
            tracing::warn!(
                revision,
                "no leader was found: serving from the last configuration that this node has. If all other members \
                 were replaced while it was off, it will find none: stop it, remove it there and join it anew"
            );
            return;
        }
        tracing::info!(
            revision,
            committed,
            "waiting for what was changed while this node was off"
        );
    }
}

async fn current(cluster: &Cluster<Catalog>) {
    while let Err(error) = cluster.linearize(limits::ALONE_AFTER).await {
        tracing::debug!(%error, "waiting for the current state");
        tokio::time::sleep(limits::FIRST_STATE_PAUSE).await;
    }
}

/// Whether a leader that is heard has told of more than is applied here.
fn is_behind(status: &ClusterStatus) -> bool {
    let is_heard = status.standing.confirmed_age_seconds < limits::ALONE_AFTER.as_secs_f64();
    is_heard && status.committed > status.applied
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::cluster::cluster_events::tests::status;

    #[test]
    fn a_node_waits_for_what_a_leader_has_told_of_as_long_as_it_is_heard() {
        let check = |committed: u64, heard_seconds: f64, expected: bool| {
            let mut status = status(&[(1, true), (2, true)], Some(2), 1, true);
            (status.committed, status.applied) = (committed, 7);
            status.standing.confirmed_age_seconds = heard_seconds;
            assert_eq!(is_behind(&status), expected, "{committed}, {heard_seconds} s ago");
        };
        check(9, 0.1, true);
        check(7, 0.1, false);
        check(9, 3_600.0, false);
    }
}
