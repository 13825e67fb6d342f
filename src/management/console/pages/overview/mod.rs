//! The overview: what needs attention, the trend, today's files, and the health of the cluster.

mod attention;
mod chart;

use std::collections::BTreeSet;

use argosy_api::alerts::{Alert, AlertFilter, AlertState, ListAlerts};
use argosy_api::files::{AccountFilter, DeadlineState, DueTime, GetFileCounts, ListDeadlines, Period, Totals};
use argosy_api::status::{GetStatus, NodeState, NodeStatus, Severity, Status};
use argosy_api::usage::GetTraffic;
use argosy_model::health::StorageState;
use argosy_model::ids::Name;
use jiff::tz::TimeZone;

use self::attention::{Group, Item};
use self::chart::{RANGES, Range, Trend};
use super::cluster::Health;
use crate::objects::list_local;
use crate::prelude::*;

/// Maximum number of change requests to read.
const MAX_REQUESTS: usize = 20;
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
    /// The alerts that do not need a person yet.
    waiting: Option<Group>,
    /// Why alerts may be missing.
    alert_gaps: Vec<String>,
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

async fn overview(ctx: Context) -> Result {
    let due_today = ListDeadlines {
        filter: AccountFilter::default(),
        period: Period {
            since: None,
            until: Some("today".to_owned()),
        },
    };
    let filter = AlertFilter::default();
    let (status, alerts, counts, deadlines) = tokio::join!(
        ctx.call(GetStatus {}),
        ctx.call(ListAlerts { filter }),
        ctx.call(GetFileCounts {}),
        ctx.call(due_today)
    );
    let status = status?;
    let alerts = alerts?;

    let mut deadlines = deadlines.unwrap_or_default().deadlines;
    let late = deadlines.iter().filter(|due| due.state <= DeadlineState::Late).count();
    deadlines.sort_by_key(|due| due.state);
    deadlines.truncate(MAX_DUE_TIMES);

    let mut is_empty = true;
    for kind in [Kind::Account, Kind::IdentityProvider, Kind::Transfer] {
        is_empty = is_empty && !has_any(&ctx, kind).await?;
    }

    let findings = status.findings.iter().filter(|finding| finding.alert.is_none());
    let mut findings = Vec::from_iter(findings.map(Item::of_finding));
    findings.extend(full_storages(&status.nodes));
    if !is_empty && !ctx.is_limited() && !has_any(&ctx, Kind::BackupSchedule).await? {
        let message = "No backups of the configuration are scheduled".to_owned();
        let href = "/console/resources/backup-schedules".to_owned();
        findings.push(Item::warning(message, href));
    }
    let requests = super::approvals::pending(&ctx, MAX_REQUESTS).await?;

    let today = counts.as_ref().ok().and_then(|counts| Some(counts.days.last()?.totals));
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

    render(&OverviewPage {
        ctx: &ctx,
        health: health(&status, &alerts.alerts),
        is_empty,
        groups: attention::groups(&ctx, &alerts.alerts, &requests, findings),
        waiting: attention::waiting(&ctx, &alerts.alerts),
        alert_gaps: alerts.gaps,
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

/// Returns the health of the cluster, which is not good while files need a person.
fn health(status: &Status, alerts: &[Alert]) -> Health {
    let nodes = Health::new(status);
    let has_open_alert = alerts.iter().any(|alert| alert.state == AlertState::Open);
    let is_urgent = status.findings.iter().any(|found| found.severity == Severity::Urgent);

    if nodes.tone == "ok" && (has_open_alert || is_urgent) {
        return Health {
            tone: "warning",
            headline: "Files are held up or missing".to_owned(),
            detail: format!("The nodes are working. {}", nodes.detail),
        };
    }
    nodes
}

/// Returns our own storages that are full. That is no problem of a node, and raises an alert only once a file is refused.
fn full_storages(nodes: &[NodeStatus]) -> Vec<Item> {
    let storages = nodes.iter().flat_map(|node| &node.storages);
    let full = storages.filter(|(_, storage)| !storage.remote && storage.state == StorageState::Full.as_str());
    let names = BTreeSet::from_iter(full.map(|(name, _)| name));

    let warning = |name: &Name| {
        let href = crate::navigation::object_url(Kind::Storage, name.as_str());
        Item::warning(format!("Storage {name} is full"), href)
    };
    names.into_iter().map(warning).collect()
}

/// Returns whether this node knows an object of a kind. It does not wait for a leader.
async fn has_any(ctx: &Context, kind: Kind) -> Result<bool> {
    Ok(!ctx.call(list_local(kind, first(1))).await?.objects.is_empty())
}
