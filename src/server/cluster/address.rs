//! Whether the other nodes look for this one where its configuration says.

use std::net::SocketAddr;

use argosy_cluster::ClusterStatus;

/// What to do where they look elsewhere: the configuration was changed, and the membership is not changed by that.
pub fn unknown(configured: SocketAddr, status: &ClusterStatus) -> Option<String> {
    let known = status.members.get(&status.node)?.peer_address;
    let advice = format!(
        "the other nodes look for this one at {known}, where it was made, and not at {configured}, which is its \
         `peer_address` by now: put the old one back, or remove the node from the cluster, move its data folder away, \
         and let it join anew"
    );
    (known != configured).then_some(advice)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::cluster::cluster_events::tests::status;

    #[test]
    fn a_node_whose_address_was_changed_in_its_configuration_alone_says_what_to_do() {
        let check = |members: &[(u64, bool)], configured: &str, told: bool| {
            let status = status(members, None, 1, true);
            let advice = unknown(configured.parse().unwrap(), &status);
            assert_eq!(advice.is_some(), told, "{advice:?}");
        };
        check(&[(1, true), (2, true)], "10.0.0.1:7400", false);
        check(&[(1, true), (2, true)], "10.0.0.9:7400", true);
        // It has joined just now, and was not told of itself yet.
        check(&[(2, true)], "10.0.0.9:7400", false);
    }
}
