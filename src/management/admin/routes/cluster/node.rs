//! `/api/v1/nodes`: lists, removes, promotes and demotes members, and transfers leadership.
//!
//! The cluster crate implements the operations. This module also reseals the catalog's secrets after a node is removed.

use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_api::cluster::{
    DemoteNode, Leader, ListNodes, Member, Membership, NodePage, PromoteNode, RemoveNode, RemovedNode,
    TransferLeadership,
};
use argosy_api::{Problem, ProblemCode};
use argosy_cluster::{ClusterStatus, NodeError, NodeId};
use argosy_events::Event;
use argosy_model::catalog::{ApprovalOptions, Object, Spec};
use argosy_node::{local_user, reseal};
use argosy_util::text::truncate;

use super::join_token;
use crate::changes::propose;
use crate::request::dispatch::{Call, Route, route};
use crate::request::list_query::Glob;
use crate::request::options;
use crate::request::options::{cut_page, page_size};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(list_nodes),
        route(remove),
        route(transfer_leader),
        route(|call, PromoteNode { id }| set_voter(call, id, true)),
        route(|call, DemoteNode { id }| set_voter(call, id, false)),
    ]
}

async fn list_nodes(call: Call, ListNodes { pattern, page }: ListNodes) -> Result<NodePage, Problem> {
    let after = options::cursor(&page, |text| text.parse().ok())?;
    let name = Glob::from(pattern);
    let status = call.node.status();
    let members = status
        .members
        .iter()
        .filter(|(id, member)| Some(id.0) > after && name.matches(&member.name));
    let mut nodes = members
        .map(|(id, member)| describe_member(&status, *id, member))
        .collect();
    let next = cut_page(&mut nodes, page_size(&page)).map(|last| last.id.to_string());
    Ok(NodePage { nodes, next })
}

pub(crate) fn describe_member(status: &ClusterStatus, id: NodeId, member: &argosy_cluster::Member) -> Member {
    Member {
        id: id.0,
        name: member.name.clone(),
        peer_address: member.peer_address.to_string(),
        fingerprint: hex::encode(member.fingerprint),
        voter: member.voter,
        permanent_learner: member.permanent_learner,
        leader: status.leader == Some(id),
        replicated: status.replicated.get(&id).copied(),
    }
}

/// Returns a member's name, or `node ID` if the node is not a member.
pub(crate) fn member_name(status: &ClusterStatus, id: NodeId) -> String {
    status
        .members
        .get(&id)
        .map_or_else(|| format!("node {id}"), |member| member.name.clone())
}

/// The node that a request is about.
pub(crate) struct Target {
    pub id: NodeId,
    pub name: String,
}

/// Resolves a node ID or name to a member, or to a node whose removal was interrupted.
pub(crate) fn resolve_node(api: &AdminApi, id_or_name: &str) -> Result<Target, Problem> {
    let mut known = api.node.known_nodes();
    let id = find_node(&known, id_or_name)?;
    let name = known.remove(&id).unwrap_or_default();
    Ok(Target { id, name })
}

/// Confirms the caller's role, and then resolves a node.
pub(crate) async fn confirm_target(call: &Call, id_or_name: &str) -> Result<Target, Problem> {
    call.confirm_role().await?;
    resolve_node(call, id_or_name)
}

/// Names the target of a request for an event, even if there is no such node.
pub(crate) fn target_name(api: &AdminApi, id_or_name: &str) -> String {
    resolve_node(api, id_or_name).map_or_else(|_| truncate(id_or_name, 128), |target| target.name)
}

/// Finds a node by ID or name. Fails if `segment` is one node's ID and another node's name, because removing the wrong
/// node cannot be undone.
fn find_node(known: &BTreeMap<NodeId, String>, segment: &str) -> Result<NodeId, Problem> {
    let by_id = segment.parse().map(NodeId).ok().filter(|id| known.contains_key(id));
    let by_name = known.iter().find(|(_, name)| **name == segment).map(|(id, _)| *id);
    let error = |kind, reason: &str| {
        let listed: Vec<_> = known.iter().map(|(id, name)| format!("{id} ({name})")).collect();
        let detail = format!(
            "{reason} {}; known nodes: {}",
            truncate(segment, 128),
            listed.join(", ")
        );
        Err(Problem::new(kind, detail))
    };
    match (by_id, by_name) {
        (Some(number), Some(name)) if number != name => error(
            ProblemCode::Invalid,
            "nothing was done: one node's ID and another node's name are both",
        ),
        (Some(id), _) | (None, Some(id)) => Ok(id),
        (None, None) => error(ProblemCode::NotFound, "unknown node"),
    }
}

async fn remove(call: Call, RemoveNode { id }: RemoveNode) -> Result<RemovedNode, Problem> {
    let target = target_name(&call, &id);
    let result = remove_node(&call, &id).await;
    let request = call.caller.audit(&result);
    call.node.journal.record(Event::NodeRemoved { request, target });
    let Target { id, name } = result?;

    // The removed node may hold the old data key, so nothing may stay sealed with it. Catch up first, because this
    // node's view may be stale and still use an old data key.
    let (resealed, unconfirmed) = match call.node.linearize(limits::PROPOSE_DEADLINE).await {
        Ok(_) => {
            if let Err(error) = join_token::revoke_issued_on(&call, &call.caller, &name).await {
                tracing::error!(node = %name, %error, "failed to revoke a removed node's join tokens");
            }
            (reseal_all(&call, &call.caller).await, None)
        }
        Err(error) => {
            let state = format!("failed: cannot confirm which secrets must be resealed: {error}");
            tracing::error!(node = %name, reason = %state, "failed to reseal secrets");
            let objects = reseal::objects_with_secrets(&call.node.view());
            let failed = objects.iter().map(|object| (reseal_label(object), state.clone()));
            (failed.collect(), Some(state))
        }
    };

    Ok(RemovedNode {
        removed: id.0,
        name,
        resealed,
        unconfirmed,
    })
}

/// Removes a node from the membership.
async fn remove_node(call: &Call, id_or_name: &str) -> Result<Target, Problem> {
    let Target { id, name } = confirm_target(call, id_or_name).await?;
    if id == call.node.id() {
        let problem = Problem::new(ProblemCode::Invalid, "a node cannot remove itself, so nothing was done");
        return Err(problem.with_hint("send the request to another member"));
    }
    // Wait for a live leader. If there is none, the removal has not started.
    let confirm_leader = || call.node.linearize(limits::PROPOSE_DEADLINE);
    confirm_leader().await.map_err(|error| {
        let detail = format!("cannot remove node `{name}`: {}; nothing was changed", error.reason);
        Problem::new(ProblemCode::Unavailable, detail)
    })?;
    crate::routes::activity::audit::collect_journal(call, id).await;
    let Err(error) = call.node.remove_node(id).await else {
        return Ok(Target { id, name });
    };
    // A removal has several steps, and the leader can fail between them or before it responds.
    let has_failed = confirm_leader().await.is_ok() && call.node.status().members.contains_key(&id);
    Err(if has_failed {
        operation_failed(error)
    } else {
        Problem::new(ProblemCode::OutcomeUnknown, error)
    })
}

fn operation_failed(error: NodeError) -> Problem {
    Problem::from_error(ProblemCode::NodeOperationFailed, &error)
}

/// Reseals every secret with the newest data key, and returns the result for each object.
async fn reseal_all(api: &Arc<AdminApi>, caller: &Caller) -> BTreeMap<String, String> {
    let mut results = BTreeMap::new();
    for object in reseal::stale_objects(&api.node.view(), api.node.data_key_id()) {
        let label = reseal_label(&object);
        let result = match reseal_one(api, caller, &object).await {
            Ok(()) => "resealed".to_owned(),
            // The leader reseals in the background too, and may have been faster.
            Err(_) if is_resealed(api, &object).await => "resealed".to_owned(),
            Err(problem) => {
                tracing::error!(object = label, error = %problem, "failed to reseal secrets");
                format!("failed: {}", problem)
            }
        };
        results.insert(label, result);
    }
    results
}

/// Returns whether the cluster confirms that `object` no longer uses an old data key.
async fn is_resealed(api: &AdminApi, object: &Object<Spec>) -> bool {
    api.node.linearize(limits::PROPOSE_DEADLINE).await.is_ok()
        && !reseal::stale_objects(&api.node.view(), api.node.data_key_id())
            .iter()
            .any(|stale| reseal_label(stale) == reseal_label(object))
}

fn reseal_label(object: &Object<Spec>) -> String {
    format!("{}/{}", object.spec.kind(), object.name)
}

async fn reseal_one(api: &Arc<AdminApi>, caller: &Caller, object: &Object<Spec>) -> Result<(), Problem> {
    let transaction = reseal::transaction(&api.node, object).await;
    let transaction = transaction.map_err(Problem::failed)?;

    // The node makes this change in its own name, as the leader does in the background, so that it needs no approval.
    let node = Caller {
        actor: local_user::node_actor(&api.node.name),
        approval: ApprovalOptions::default(),
        ..caller.clone()
    };
    propose::commit(api, &node, transaction).await.map(|_| ())
}

async fn transfer_leader(call: Call, TransferLeadership { id }: TransferLeadership) -> Result<Leader, Problem> {
    let transfer = async {
        let Target { id, name } = confirm_target(&call, &id).await?;
        call.node
            .transfer_leadership(Some(id))
            .await
            .map_err(operation_failed)?;
        Ok(Leader { leader: name })
    };
    let target = target_name(&call, &id);
    let result = transfer.await;
    let request = call.caller.audit(&result);
    call.node
        .journal
        .record(Event::LeadershipTransferred { request, target });
    result
}

async fn set_voter(call: Call, id: String, voter: bool) -> Result<Membership, Problem> {
    let change = async {
        let Target { id, name } = confirm_target(&call, &id).await?;
        call.node.set_voter(id, voter).await.map_err(operation_failed)?;
        // Catch up, so that the caller's next request sees the new role. The change is committed even if this fails.
        let _ = call.node.linearize(limits::READ_DEADLINE).await;
        Ok(Membership { name, voter })
    };
    let result = change.await;
    call.node.journal.record(Event::NodeRoleRequested {
        request: call.caller.audit(&result),
        target: target_name(&call, &id),
        role: if voter { "voter" } else { "learner" },
    });
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_node_by_id_or_name_unless_ambiguous() {
        let known = [(1, "1"), (4, "2"), (5, "4"), (6, "berlin")];
        let known = BTreeMap::from(known.map(|(id, name)| (NodeId(id), name.to_owned())));
        let check = |segment: &str, expected: Result<u64, ProblemCode>| {
            let found = find_node(&known, segment);
            let found = found.map(|id| id.0).map_err(|problem| problem.code);
            assert_eq!(found, expected, "{segment}");
        };
        check("1", Ok(1));
        check("2", Ok(4));
        check("5", Ok(5));
        check("berlin", Ok(6));
        check("4", Err(ProblemCode::Invalid));
        check("3", Err(ProblemCode::NotFound));
    }
}
