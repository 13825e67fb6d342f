//! The overview: the health of the cluster, what needs attention, and the traffic of the last hour.

mod chart;

use std::collections::BTreeMap;

use argosy_api::status::{GetStatus, NodeState, NodeStatus, Severity};
use argosy_api::usage::GetTraffic;

use self::chart::Chart;
use super::cluster::Health;
use crate::objects::list_local;
use crate::prelude::*;

/// Maximum number of items that need attention to list.
const MAX_ATTENTION_ITEMS: usize = 30;

/// Returns the route of the overview.
pub fn routes() -> Router {
    Router::new().route("/console", get(overview))
}

#[derive(Template)]
#[template(path = "overview/page.html")]
struct OverviewPage<'a> {
    ctx: &'a Context,
    health: Health,
    nodes: &'a [NodeStatus],
    /// Whether the cluster has nothing that moves files yet.
    is_empty: bool,
    attention: Vec<Attention>,
    /// The number of further items that need attention.
    omitted: usize,
    charts: [Chart; 3],
    /// The nodes that are missing from the charts.
    unreachable: String,
}

/// Something that an administrator should look at.
struct Attention {
    is_problem: bool,
    message: String,
    href: String,
}

impl Attention {
    fn warning(message: String, href: String) -> Self {
        Self {
            is_problem: false,
            message,
            href,
        }
    }
}

async fn overview(ctx: Context) -> Result {
    let (status, traffic) = tokio::try_join!(ctx.call(GetStatus {}), ctx.call(GetTraffic {}))?;
    let mut is_empty = true;
    for kind in [Kind::Account, Kind::IdentityProvider, Kind::Transfer] {
        is_empty = is_empty && !has_any(&ctx, kind).await?;
    }
    let findings = status.findings.iter().map(|finding| {
        let subject = finding.subject.as_deref().unwrap_or_default();
        Attention {
            is_problem: finding.severity == Severity::Problem,
            // A message about a node begins with its name.
            message: if subject.starts_with("node/") {
                finding.message.clone()
            } else {
                crate::html::capitalize(&finding.message)
            },
            href: link(subject),
        }
    });
    let mut attention: Vec<_> = findings.chain(storage_warnings(&status.nodes)).collect();
    if !is_empty && !has_any(&ctx, Kind::BackupSchedule).await? {
        let message = "No backups of the configuration are scheduled".to_owned();
        let href = "/console/resources/backup-schedules".to_owned();
        attention.push(Attention::warning(message, href));
    }
    let omitted = attention.len().saturating_sub(MAX_ATTENTION_ITEMS);
    attention.truncate(MAX_ATTENTION_ITEMS);
    let reports = status.nodes.iter().flat_map(|node| &node.report);
    let sessions = reports.map(|report| report.sessions as u64).sum();
    render(&OverviewPage {
        ctx: &ctx,
        health: Health::new(&status),
        is_empty,
        attention,
        omitted,
        charts: chart::all(&traffic.minutes, sessions),
        unreachable: traffic.unreachable.join(", "),
        nodes: &status.nodes,
    })
}

/// Returns whether this node knows an object of a kind. It does not wait for a leader.
async fn has_any(ctx: &Context, kind: Kind) -> Result<bool> {
    Ok(!ctx.call(list_local(kind, first(1))).await?.objects.is_empty())
}

/// Returns the page for the subject of a finding.
fn link(subject: &str) -> String {
    let (kind, name) = subject.split_once('/').unwrap_or_default();
    let (kind, name) = match (kind, name.split_once('/')) {
        ("job", Some(("backup", name))) => ("backup-schedule", name),
        ("job", Some(job)) => job,
        _ => (kind, name),
    };
    match Kind::parse(kind) {
        Some(kind) => crate::navigation::object_url(kind, name),
        None => "/console/cluster".to_owned(),
    }
}

/// Returns the storages that are full, or whose failure is not a problem of a node, such as a partner's server.
fn storage_warnings(nodes: &[NodeStatus]) -> Vec<Attention> {
    let mut affected = BTreeMap::<_, Vec<_>>::new();
    for node in nodes {
        for (name, storage) in &node.storages {
            let (state, prefix) = (&storage.state, format!("storage/{name}: "));
            let mut failures = node.report.iter().flat_map(|report| &report.failures);
            let is_problem = failures.any(|failure| failure.starts_with(&prefix));
            if !is_problem && !matches!(state.as_str(), "healthy" | "pending" | "unknown") {
                affected
                    .entry((name, state))
                    .or_default()
                    .push(node.member.name.as_str());
            }
        }
    }
    let warnings = affected.into_iter().map(|((name, state), nodes)| {
        let message = format!("Storage {name} is {} on {}", state.replace('-', " "), nodes.join(", "));
        Attention::warning(message, link(&format!("storage/{name}")))
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_findings_to_their_subjects() {
        for (subject, expected) in [
            ("", "/console/cluster"),
            ("node/n1", "/console/cluster"),
            ("job/transfer/a?b", "/console/transfers/a%3Fb"),
            ("job/backup/daily", "/console/resources/backup-schedules/daily"),
            ("event-handler/mail", "/console/handlers/mail"),
            ("host-key/main", "/console/resources/host-keys/main"),
        ] {
            assert_eq!(link(subject), expected);
        }
    }

    #[test]
    fn reports_each_storage_once() {
        let node = |name| {
            let storages =
                json!({ "a": { "state": "full" }, "b": { "state": "unreachable" }, "c": { "state": "healthy" } });
            let node = json!({
                "id": 1, "name": name, "peer_address": "", "fingerprint": "", "voter": true, "permanent_learner": false,
                "leader": false, "state": "unhealthy", "role": "voter", "services": {}, "storages": storages,
                "version": "", "sessions": 0, "enforced": 0, "lag": 0, "clock_offset_seconds": 0,
                "failures": ["storage/b: unhealthy"],
            });
            serde_json::from_value(node).unwrap()
        };
        let warnings = storage_warnings(&[node("n1"), node("n2")]);
        let messages: Vec<_> = warnings.iter().map(|warning| warning.message.as_str()).collect();
        assert_eq!(messages, ["Storage a is full on n1, n2"]);
    }
}
