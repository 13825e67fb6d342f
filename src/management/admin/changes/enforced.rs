//! Implements `wait=enforced` by polling every member until it has enforced a revision or the timeout expires.
//! A revocation waits briefly without being asked to.
//!
//! A timeout affects only the reported member states, never the HTTP status, because the change is already committed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use argosy_api::changes::Enforcement;
use argosy_api::findings::{Finding, FindingCode};
use argosy_cluster::NodeId;
use argosy_model::catalog::{Account, Kind, ObjectKey, Spec, Transaction, View};
use argosy_model::health::StorageState;
use argosy_model::ids::Name;
use argosy_node::enforcement::{ENFORCED, EnforcedRequest, EnforcementReport};
use argosy_node::peers::CallError;
use argosy_util::text::enumerate;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::{AdminApi, limits};

/// The condition to wait for.
#[derive(Debug, Clone)]
pub struct EnforcementTarget {
    /// The revision that members must have enforced.
    pub revision: u64,
    /// The objects, as `KIND/NAME`, whose failure makes a member's state `failed`.
    pub objects: BTreeSet<String>,
}

/// Returns the objects, as `KIND/NAME`, that a change touches, and the services in `view` that use a key, certificate
/// or CA among them.
///
/// A service also refers to groups, but its port does not depend on them. Otherwise a revoked account would be reported
/// as still having access because a port is in use.
///
/// A partner's server that was not there `before` is left out if we log in with a key, which the partner has yet to authorize.
pub fn affected_objects(before: &View, view: &View, transaction: &Transaction) -> BTreeSet<String> {
    let puts = transaction.puts.iter().map(|(name, spec)| (spec.kind(), name));
    // The preconditions add the objects that an applied file lists but does not change.
    let expected = transaction.expected.iter().map(|(key, _)| key);
    let others = transaction.deletes.iter().chain(expected);
    let mut objects: BTreeSet<_> = puts.chain(others.map(|key| (key.kind, &key.name))).collect();
    for (name, service) in view.services.iter() {
        let references = Spec::from(service.spec.clone()).references();
        let mut dependencies = references.iter().filter(|key| key.kind != Kind::Group);
        if dependencies.any(|key| objects.contains(&(key.kind, &key.name))) {
            objects.insert((Kind::Service, name));
        }
    }
    for (name, spec) in &transaction.puts {
        if let Spec::Storage(storage) = spec
            && storage.partner.is_some()
            && storage.sftp().is_some_and(|sftp| sftp.private_key.is_some())
            && !before.contains(Kind::Storage, name)
        {
            objects.remove(&(Kind::Storage, name));
        }
    }
    objects.iter().map(|(kind, name)| format!("{kind}/{name}")).collect()
}

/// Returns whether `transaction`, which was applied to `before` and has these `findings`, may take access away.
pub fn is_revocation(before: &View, transaction: &Transaction, findings: &[Finding]) -> bool {
    let revokes = |name: &Name, new: &Spec| {
        let old = before
            .object(&ObjectKey::new(new.kind(), name))
            .map(|object| object.spec);
        match (&old, new) {
            (_, Spec::Ban(_)) => true,
            (None, _) => false,
            (Some(old), new) if old == new => false,
            (Some(Spec::Account(old)), Spec::Account(new)) => may_lose_login(old, new),
            (Some(Spec::Partner(old)), Spec::Partner(new)) => !new.enabled || old.as2 != new.as2,
            (Some(_), new) => matches!(
                new.kind(),
                Kind::Administrator | Kind::ApiToken | Kind::Authority | Kind::Gateway | Kind::IdentityProvider
            ),
        }
    };

    !transaction.deletes.is_empty()
        || findings.iter().any(|found| found.code == FindingCode::AccessLost)
        || transaction.puts.iter().any(|(name, spec)| revokes(name, spec))
}

fn may_lose_login(old: &Account, new: &Account) -> bool {
    old.enabled && !new.enabled
        || old.password.is_some() && old.password != new.password
        || !old.keys.is_empty() && old.keys != new.keys
        || !old.certificates.is_empty() && old.certificates != new.certificates
        || !old.tokens.is_empty() && old.tokens != new.tokens
        || !old.temporary_credentials.is_empty() && old.temporary_credentials != new.temporary_credentials
}

/// Waits briefly until the members have enforced `transaction`, and returns a warning that names those that have not.
///
/// A member that cannot be reached is not tried again, so that a node that is down delays nothing.
pub async fn wait_for_revocation(api: &AdminApi, transaction: &Transaction, revision: u64) -> Option<String> {
    // Gateways enforce bans too. No other object is listed, because a port that cannot be opened gives no access.
    let bans = transaction.puts.iter().filter(|(_, spec)| spec.kind() == Kind::Ban);
    let objects = bans.map(|(name, _)| format!("{}/{name}", Kind::Ban)).collect();
    let target = &EnforcementTarget { revision, objects };

    let expires_at = Instant::now() + limits::REVOCATION_WAIT;
    let members = api.node.status().members.into_iter();
    let lagging = members.map(|(id, member)| async move {
        loop {
            let remaining = expires_at.saturating_duration_since(Instant::now());
            match query_member(api, id, target, remaining).await {
                Enforcement::Enforced => return None,
                Enforcement::Pending(_) if Instant::now() < expires_at => {
                    tokio::time::sleep(limits::ENFORCED_POLL_INTERVAL).await;
                }
                Enforcement::Unreachable(_) => return Some(format!("{} (unreachable)", member.name)),
                _ => return Some(member.name),
            }
        }
    });

    let lagging = Vec::from_iter(join_all(lagging).await.into_iter().flatten());
    if lagging.is_empty() {
        return None;
    }

    let nodes = enumerate(lagging.iter().map(String::as_str));
    Some(format!(
        "the change is not enforced yet on {nodes}, so what it revokes may still work there; see `argosy status`"
    ))
}

/// Waits until every member has enforced `target`, for at most `timeout`. Returns their states, keyed by node name.
pub async fn wait_for_members(
    api: &AdminApi,
    target: &EnforcementTarget,
    timeout: Duration,
) -> BTreeMap<String, Enforcement> {
    let expires_at = Instant::now() + timeout;
    let members = api.node.status().members.into_iter();
    let states =
        members.map(|(id, member)| async move { (member.name, member_state(api, id, target, expires_at).await) });
    join_all(states).await.into_iter().collect()
}

async fn member_state(api: &AdminApi, node: NodeId, target: &EnforcementTarget, expires_at: Instant) -> Enforcement {
    loop {
        let remaining = expires_at.saturating_duration_since(Instant::now());
        let state = query_member(api, node, target, remaining).await;
        let remaining = expires_at.saturating_duration_since(Instant::now());
        match state {
            Enforcement::Enforced | Enforcement::Failed(_) | Enforcement::Unknown { .. } => return state,
            _ if remaining.is_zero() => return state,
            Enforcement::Pending(_) => tokio::time::sleep(limits::ENFORCED_POLL_INTERVAL.min(remaining)).await,
            Enforcement::Unreachable(_) => tokio::time::sleep(limits::RETRY_DELAY.min(remaining)).await,
        }
    }
}

async fn query_member(api: &AdminApi, node: NodeId, target: &EnforcementTarget, remaining: Duration) -> Enforcement {
    let revision = target.revision;
    // The member waits for only half of the deadline, so that it responds before the call times out.
    let deadline = limits::PEER_DEADLINE.min(remaining.max(limits::RETRY_DELAY));
    let request = EnforcedRequest {
        revision,
        wait_millis: u64::try_from((deadline / 2).as_millis()).unwrap_or(0),
    };
    match api.node.call(node, ENFORCED, &request, deadline).await {
        Ok(report) => evaluate(&report, target),
        Err(CallError::Rejected(reason)) => Enforcement::Failed(reason),
        Err(CallError::Unreachable(reason)) => Enforcement::Unreachable(reason),
        Err(error @ CallError::Message(..)) => Enforcement::Failed(error.to_string()),
    }
}

fn evaluate(report: &EnforcementReport, target: &EnforcementTarget) -> Enforcement {
    if report.revision < target.revision {
        return Enforcement::Pending(format!("has only enforced revision {}", report.revision));
    }

    let failures = report
        .failures
        .iter()
        .filter(|(object, _)| target.objects.contains(*object));
    let mut failures: Vec<_> = failures.map(|(object, reason)| format!("{object}: {reason}")).collect();

    for object in &target.objects {
        let Some(name) = object.strip_prefix("storage/") else {
            continue;
        };

        let is_behind = report.storages_revision.is_some_and(|probed| probed < target.revision);
        let storage = report.storages.get(name);
        if is_behind || storage.is_some_and(|storage| storage.state == StorageState::Pending) {
            return Enforcement::Pending(format!("{object}: the probe has not finished"));
        }

        let failed = storage.filter(|storage| storage.state.is_failure());
        let reason = failed.and_then(|storage| storage.reason.as_ref());
        failures.extend(reason.map(|reason| format!("{object}: {reason}")));
    }

    let is_affected = |service: &Name| target.objects.contains(&format!("service/{service}"));
    let concerns_gateways = |object: &String| {
        ["service/", "ban/", "gateway/"]
            .iter()
            .any(|kind| object.starts_with(kind))
    };

    if target.objects.iter().any(concerns_gateways) {
        for (name, gateway) in &report.gateways {
            let is_changed = target.objects.contains(&format!("gateway/{name}"));
            // Wait for a changed gateway only if it is enrolled. The token of a new gateway is in the response, so it
            // cannot be running yet.
            let is_needed = if is_changed {
                gateway.enrolled
            } else {
                gateway.services.iter().any(is_affected)
            };

            match &gateway.error {
                Some(error) if is_needed && failures.is_empty() => {
                    return Enforcement::Pending(format!("gateway/{name}: {error}"));
                }
                None if gateway.statement.revision < target.revision => {
                    return Enforcement::Pending(format!("gateway/{name} has not applied the change yet"));
                }
                _ => {}
            }

            let failed = gateway
                .statement
                .failures
                .iter()
                .filter(|(service, _)| is_changed || is_affected(service));
            failures.extend(failed.map(|(_, reason)| format!("gateway/{name}: {reason}")));
        }
    }

    if failures.is_empty() {
        Enforcement::Enforced
    } else {
        Enforcement::Failed(failures.join("; "))
    }
}
