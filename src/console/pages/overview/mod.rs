//! The overview: the health of the cluster, what needs attention, and the traffic of the last hour.

mod chart;

use std::collections::BTreeMap;

use self::chart::Chart;
use super::cluster::Health;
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
    status: Value,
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
    let (status, traffic) = tokio::try_join!(ctx.get("/status"), ctx.get("/traffic"))?;
    let mut is_empty = true;
    for plural in ["accounts", "identity-providers", "transfers"] {
        is_empty = is_empty && !has_any(&ctx, plural).await?;
    }
    let findings = status.items("findings").iter().map(|finding| Attention {
        is_problem: finding["severity"] == "problem",
        // A message about a node begins with its name.
        message: match finding.text("subject").starts_with("node/") {
            true => finding.text("message"),
            false => crate::html::capitalize(finding.text("message")),
        },
        href: link(&finding.text("subject")),
    });
    let mut attention: Vec<_> = findings.chain(storage_warnings(&status)).collect();
    if !is_empty && !has_any(&ctx, "backup-schedules").await? {
        let message = "No backups of the configuration are scheduled".to_owned();
        let href = "/console/resources/backup-schedules".to_owned();
        attention.push(Attention::warning(message, href));
    }
    let omitted = attention.len().saturating_sub(MAX_ATTENTION_ITEMS);
    attention.truncate(MAX_ATTENTION_ITEMS);
    let sessions = status.items("nodes").iter().map(|node| node.number("sessions")).sum();
    render(&OverviewPage {
        ctx: &ctx,
        health: Health::new(&status),
        is_empty,
        attention,
        omitted,
        charts: chart::all(traffic.items("minutes"), sessions),
        unreachable: traffic.text("unreachable"),
        status,
    })
}

/// Returns whether this node knows an object of a kind. It does not wait for a leader.
async fn has_any(ctx: &Context, plural: &str) -> Result<bool> {
    let path = format!("/{plural}?limit=1&consistency=local");
    let page = ctx.call(Method::GET, &path, &[], None).await?;
    Ok(!page.items("objects").is_empty())
}

/// Returns the page for the subject of a finding.
fn link(subject: &str) -> String {
    let (kind, name) = subject.split_once('/').unwrap_or_default();
    let (kind, name) = match (kind, name.split_once('/')) {
        ("job", Some(("backup", name))) => ("backup-schedule", name),
        ("job", Some(job)) => job,
        _ => (kind, name),
    };
    match Kind::ALL.into_iter().find(|known| known.to_string() == kind) {
        Some(kind) => crate::navigation::object_url(kind, name),
        None => "/console/cluster".to_owned(),
    }
}

/// Returns the storages that are full, or whose failure is not a problem of a node, such as a partner's server.
fn storage_warnings(status: &Value) -> Vec<Attention> {
    let mut affected = BTreeMap::<_, Vec<_>>::new();
    for node in status.items("nodes") {
        for (name, storage) in node["storages"].as_object().into_iter().flatten() {
            let (state, prefix) = (storage.text("state"), format!("storage/{name}: "));
            let mut failures = node.items("failures").iter();
            let is_problem = failures.any(|failure| failure.text("").starts_with(&prefix));
            if !is_problem && !matches!(state.as_str(), "healthy" | "pending" | "unknown") {
                affected.entry((name, state)).or_default().push(node.text("name"));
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
            json!({ "name": name, "storages": storages, "failures": ["storage/b: unhealthy"] })
        };
        let warnings = storage_warnings(&json!({ "nodes": [node("n1"), node("n2")] }));
        let messages: Vec<_> = warnings.iter().map(|warning| warning.message.as_str()).collect();
        assert_eq!(messages, ["Storage a is full on n1, n2"]);
    }
}
