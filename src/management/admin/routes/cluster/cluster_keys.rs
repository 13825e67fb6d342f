//! `/api/v1/cluster-ca` and `POST /api/v1/nodes/ID/rotate-key`: the cluster CA and the keys of the nodes.

use argosy_api::cluster::{
    ClusterCa, GetClusterCa, NodeKey, PreviousCa, RetireClusterCa, RotateClusterCa, RotateNodeKey,
};
use argosy_api::{Problem, ProblemCode};
use argosy_cluster::{CaError, NodeError};
use argosy_events::Event;
use argosy_model::clock::UnixMillis;
use argosy_model::x509::Certificate;
use argosy_util::crypto::sha256;
use argosy_util::error::Message;

use super::node::{Target, confirm_target, target_name};
use crate::request::dispatch::{Call, Route, route};
use crate::{AdminApi, limits};

pub(super) fn routes() -> Vec<Route> {
    vec![route(show_ca), route(rotate_ca), route(retire_ca), route(rotate_key)]
}

fn describe_ca(api: &AdminApi, pending_nodes: Option<Vec<String>>) -> ClusterCa {
    let fingerprint = |der: &[u8]| format!("sha256:{}", hex::encode(sha256(der)));
    let certificates = api.node.certificates();
    let ca = Certificate::from_stored(&certificates.ca);
    ClusterCa {
        generation: certificates.generation,
        fingerprint: fingerprint(&certificates.ca),
        not_after: ca.metadata().map(|metadata| metadata.not_after),
        previous: certificates.previous.as_ref().map(|previous| PreviousCa {
            fingerprint: fingerprint(&previous.certificate),
            overlap_ends_at: UnixMillis(i64::try_from(previous.until_ms).unwrap_or(i64::MAX)),
        }),
        certificate: certificates.ca_pem(),
        pending_nodes,
    }
}

async fn show_ca(call: Call, _: GetClusterCa) -> Result<ClusterCa, Problem> {
    Ok(describe_ca(&call, None))
}

/// Confirms the caller's role, runs `change`, and responds with the resulting CA.
async fn change_ca(
    call: &Call,
    change: impl Future<Output = Result<Vec<String>, CaError>>,
) -> Result<ClusterCa, Problem> {
    call.confirm_role().await?;
    let pending = change.await.map_err(|error| match error {
        CaError::Unavailable(_) => Problem::from_error(ProblemCode::Unavailable, &error),
        CaError::Unknown(_) => Problem::from_error(ProblemCode::OutcomeUnknown, &error),
        CaError::OverlapActive | CaError::Concurrent => Problem::from_error(ProblemCode::InUse, &error),
        CaError::Node(_) => Problem::from_error(ProblemCode::NodeOperationFailed, &error),
    })?;
    Ok(describe_ca(call, Some(pending)))
}

async fn rotate_ca(call: Call, RotateClusterCa { options }: RotateClusterCa) -> Result<ClusterCa, Problem> {
    let overlap = options.overlap.map_or(limits::DEFAULT_CA_OVERLAP, |overlap| overlap.0);
    let result = change_ca(&call, call.node.rotate_ca(overlap)).await;
    call.node.journal.record(Event::ClusterCaRotated {
        request: call.caller.audit(&result),
        overlap_seconds: overlap.as_secs(),
    });
    result
}

async fn retire_ca(call: Call, _: RetireClusterCa) -> Result<ClusterCa, Problem> {
    let result = change_ca(&call, call.node.retire_previous_ca()).await;
    let request = call.caller.audit(&result);
    call.node.journal.record(Event::ClusterCaRetired { request });
    result
}

async fn rotate_key(call: Call, RotateNodeKey { id }: RotateNodeKey) -> Result<NodeKey, Problem> {
    let rotate = async {
        let Target { id, name } = confirm_target(&call, &id).await?;
        let failed = |error: NodeError| {
            let message = Message::caused(format!("failed to rotate the key of node `{name}`"), &error);
            Problem::from_error(ProblemCode::NodeOperationFailed, &message)
        };
        let fingerprint = hex::encode(call.node.rotate_node_key(id).await.map_err(failed)?);
        Ok(NodeKey { name, fingerprint })
    };
    let target = target_name(&call, &id);
    let result = rotate.await;
    let request = call.caller.audit(&result);
    call.node.journal.record(Event::NodeKeyRotated { request, target });
    result
}
