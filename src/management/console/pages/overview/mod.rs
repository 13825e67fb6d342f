//! The overview: the trend, today's files, what needs attention, and the health of the cluster.

mod chart;

use std::collections::BTreeMap;

use argosy_api::files::{AccountFilter, DeadlineState, DueTime, GetFileCounts, ListDeadlines, Period, Totals};
use argosy_api::objects::GetObject;
use argosy_api::options::Consistency;
use argosy_api::status::{GetStatus, NodeState, NodeStatus, Severity};
use argosy_api::usage::GetTraffic;
use argosy_model::catalog::ObjectKey;
use argosy_model::clock::UnixMillis;
use jiff::tz::TimeZone;

use self::chart::{RANGES, Range, Trend};
use super::cluster::Health;
use crate::objects::list_local;
use crate::prelude::*;

/// Maximum number of items that need attention to list.
const MAX_ATTENTION_ITEMS: usize = 30;

/// Maximum number of change requests among them.
const MAX_REQUESTS: usize = 5;
/// Maximum number of due times to list. The most urgent come first.
const MAX_DUE_TIMES: usize = 8;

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
    groups: Vec<Group>,
    /// The number of further items that need attention.
    omitted: usize,
    /// The charts that have something to show.
    trends: Vec<Trend>,
    zone: String,
    range: &'static Range,
    /// `None` while the audit log cannot be read.
    today: Option<Totals>,
    late: usize,
    deadlines: Vec<DueTime>,
    /// What the counts and the charts lack.
    gaps: Vec<String>,
}

/// What needs attention for one partner, or for none.
struct Group {
    partner: Option<String>,
    items: Vec<Attention>,
}

/// Something that an administrator should look at.
struct Attention {
    /// The object that it is about.
    subject: Option<ObjectKey>,
    severity: Severity,
    since: Option<UnixMillis>,
    affects: Vec<String>,
    message: String,
    href: String,
}

impl Attention {
    fn warning(message: String, href: String) -> Self {
        Self {
            subject: None,
            severity: Severity::Warning,
            since: None,
            affects: Vec::new(),
            message,
            href,
        }
    }
}

async fn overview(ctx: Context) -> Result {
    let due_today = ListDeadlines {
        filter: AccountFilter::default(),
        period: Period {
            since: None,
            until: Some("today".to_owned()),
        },
    };
    let (status, counts, deadlines) =
        tokio::join!(ctx.call(GetStatus {}), ctx.call(GetFileCounts {}), ctx.call(due_today));
    let status = status?;
    let mut deadlines = deadlines.unwrap_or_default().deadlines;
    let late = deadlines.iter().filter(|due| due.state <= DeadlineState::Late).count();
    deadlines.sort_by_key(|due| due.state);
    deadlines.truncate(MAX_DUE_TIMES);

    let mut is_empty = true;
    for kind in [Kind::Account, Kind::IdentityProvider, Kind::Transfer] {
        is_empty = is_empty && !has_any(&ctx, kind).await?;
    }
    let findings = status.findings.iter().map(|finding| {
        let subject = finding.subject.as_deref().unwrap_or_default();
        Attention {
            subject: object_of(subject),
            severity: finding.severity,
            since: finding.since,
            affects: finding.affects.clone(),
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
    // A transfer does not report the files that it has moved to its error folder.
    let today = counts.as_ref().ok().and_then(|counts| Some(counts.days.last()?.totals));
    if let Some(failed @ 1..) = today.map(|today| today.failed.files) {
        let href = "/console/files?state=failed,in-doubt".to_owned();
        attention.push(Attention::warning(
            format!("{failed} of today’s files could not be delivered"),
            href,
        ));
    }
    for request in super::approvals::pending(&ctx, MAX_REQUESTS).await? {
        let message = format!(
            "{} asks for approval of a change to {}",
            request.requested_by,
            request.subject()
        );
        attention.push(Attention {
            since: Some(request.requested_at),
            ..Attention::warning(message, format!("/console/approvals/{}", request.id))
        });
    }
    if !is_empty && !ctx.is_limited() && !has_any(&ctx, Kind::BackupSchedule).await? {
        let message = "No backups of the configuration are scheduled".to_owned();
        let href = "/console/resources/backup-schedules".to_owned();
        attention.push(Attention::warning(message, href));
    }
    let omitted = attention.len().saturating_sub(MAX_ATTENTION_ITEMS);
    attention.truncate(MAX_ATTENTION_ITEMS);
    let reports = status.nodes.iter().flat_map(|node| &node.report);
    let sessions = reports.map(|report| report.sessions as u64).sum();
    let mut range = RANGES
        .iter()
        .find(|range| ctx.query.is("tab", range.name))
        .unwrap_or(&RANGES[0]);
    let mut gaps = counts
        .as_ref()
        .map_or_else(|error| vec![error.to_string()], |counts| counts.gaps.clone());
    let zone_name = counts.as_ref().map_or("UTC", |counts| counts.time_zone.as_str());
    let zone = TimeZone::get(zone_name).unwrap_or(TimeZone::UTC);
    let trends = match &counts {
        Ok(counts) if range.name != "hour" || ctx.is_limited() => chart::of_files(
            if range.name == "month" {
                &counts.days
            } else {
                &counts.hours
            },
            range,
            &zone,
        ),
        _ => {
            let traffic = if ctx.is_limited() {
                Default::default()
            } else {
                ctx.call(GetTraffic {}).await?
            };
            gaps.extend(
                traffic
                    .unreachable
                    .iter()
                    .map(|node| format!("the charts lack the traffic of {node}")),
            );
            range = &RANGES[2];
            chart::all(&traffic.minutes, sessions, &zone)
        }
    };
    let mut health = Health::new(&status);
    if health.tone == "ok"
        && status
            .findings
            .iter()
            .any(|finding| finding.severity == Severity::Urgent)
    {
        health = Health {
            tone: "warning",
            headline: "Files are held up or missing".to_owned(),
            detail: format!("The nodes are working. {}", health.detail),
        };
    }
    let groups = by_partner(&ctx, attention).await;
    render(&OverviewPage {
        ctx: &ctx,
        health,
        is_empty,
        groups,
        omitted,
        trends: trends.into_iter().filter(|trend| trend.chart.total() > 0).collect(),
        zone: zone_name.to_owned(),
        range,
        today,
        late,
        deadlines,
        gaps,
        nodes: &status.nodes,
    })
}

/// Returns whether this node knows an object of a kind. It does not wait for a leader.
async fn has_any(ctx: &Context, kind: Kind) -> Result<bool> {
    Ok(!ctx.call(list_local(kind, first(1))).await?.objects.is_empty())
}

/// Groups the items. The group of the first, most severe item comes first.
async fn by_partner(ctx: &Context, items: Vec<Attention>) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    for item in items {
        let mut partner = partner_of(ctx, item.subject.clone()).await;
        if partner.is_none()
            && let [account] = item.affects.as_slice()
        {
            partner = partner_of(ctx, object_of(&format!("account/{account}"))).await;
        }
        match groups.iter_mut().find(|group| group.partner == partner) {
            Some(group) => group.items.push(item),
            None => groups.push(Group {
                partner,
                items: vec![item],
            }),
        }
    }
    groups
}

/// Returns the partner of an object. It does not wait for a leader.
async fn partner_of(ctx: &Context, key: Option<ObjectKey>) -> Option<String> {
    let ObjectKey { kind, name } = key?;
    if kind == Kind::Partner {
        return Some(name.to_string());
    }
    if !kind.metadata().allows_partner {
        return None;
    }
    let mut request = GetObject {
        kind,
        name,
        read: Default::default(),
    };
    request.read.consistency = Consistency::Local;
    let object = ctx.call(request).await.ok()?;
    crate::navigation::partner_of(&object).map(str::to_owned)
}

fn object_of(subject: &str) -> Option<ObjectKey> {
    let (kind, name) = split_subject(subject);
    Some(ObjectKey {
        kind: Kind::parse(kind)?,
        name: name.parse().ok()?,
    })
}

/// Returns the kind and the name in the subject of a finding.
fn split_subject(subject: &str) -> (&str, &str) {
    let (kind, name) = subject.split_once('/').unwrap_or_default();
    match (kind, name.split_once('/')) {
        ("job", Some(("backup", name))) => ("backup-schedule", name),
        ("job", Some(("migration", name))) => ("storage", name),
        ("job", Some(("notifications", name))) => ("settings", name),
        ("job", Some(job)) => job,
        _ => (kind, name),
    }
}

/// Returns the page for the subject of a finding.
fn link(subject: &str) -> String {
    let (kind, name) = split_subject(subject);
    match Kind::parse(kind) {
        Some(Kind::ExpectedFile) => "/console/expected?since=7d".to_owned(),
        None if kind == "report" => url("/console/reports", &[("tab", name)]),
        Some(kind) => crate::navigation::object_url(kind, name),
        None => "/console/cluster".to_owned(),
    }
}

/// Returns the storages that are full, or whose failure is not a problem of a node, such as a partner's server.
fn storage_warnings(nodes: &[NodeStatus]) -> Vec<Attention> {
    let mut affected = BTreeMap::<_, Vec<_>>::new();
    for node in nodes {
        for (name, storage) in &node.storages {
            let state = &storage.state;
            let subject = Some(format!("storage/{name}"));
            let mut failures = node.report.iter().flat_map(|report| &report.failures);
            let is_problem = failures.any(|failure| failure.subject == subject);
            if !is_problem && !matches!(state.as_str(), "healthy" | "disabled" | "pending" | "unknown") {
                affected
                    .entry((name, state))
                    .or_default()
                    .push(node.member.name.as_str());
            }
        }
    }

    let warnings = affected.into_iter().map(|((name, state), nodes)| {
        let message = format!("Storage {name} is {} on {}", state.replace('-', " "), nodes.join(", "));
        let subject = format!("storage/{name}");
        Attention {
            subject: object_of(&subject),
            ..Attention::warning(message, link(&subject))
        }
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
                "failures": [{ "subject": "storage/b", "reason": "unhealthy" }],
            });
            serde_json::from_value(node).unwrap()
        };
        let warnings = storage_warnings(&[node("n1"), node("n2")]);
        let messages: Vec<_> = warnings.iter().map(|warning| warning.message.as_str()).collect();
        assert_eq!(messages, ["Storage a is full on n1, n2"]);
    }
}
