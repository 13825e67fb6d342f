//! The list of what needs a person: alerts by cause, changes that wait for approval, and findings about the cluster.

use argosy_api::alerts::{Alert, AlertState};
use argosy_api::approval::ChangeRequest;
use argosy_api::status::{Finding, Severity};
use argosy_model::clock::UnixMillis;

use crate::pages::alerts::Panel;
use crate::pages::alerts::remedies::{self, Button};
use crate::prelude::*;

/// Maximum number of rows of a group, unless the query's field `all` names it.
const MAX_ROWS: usize = 4;

/// The rows of one cause, or of one other subject.
#[derive(Template)]
#[template(path = "overview/group.html")]
pub struct Group {
    /// Its name in URLs.
    pub key: String,
    /// What its rows have in common.
    pub heading: &'static str,
    /// The number of its rows, including those that are left out.
    pub total: usize,
    /// The actions for the whole group.
    pub buttons: Vec<Button>,
    alerts: Vec<Panel>,
    items: Vec<Item>,
    /// The URL of the overview with all rows of this group.
    all_url: String,
}

/// A row that is not an alert.
pub struct Item {
    severity: Severity,
    since: Option<UnixMillis>,
    affects: Vec<String>,
    message: String,
    href: String,
}

impl Item {
    /// Returns a warning that leads to the page `href`.
    pub fn warning(message: String, href: String) -> Self {
        Self {
            severity: Severity::Warning,
            since: None,
            affects: Vec::new(),
            message,
            href,
        }
    }

    /// Describes a finding of the status.
    pub fn of_finding(finding: &Finding) -> Self {
        let subject = finding.subject.as_deref().unwrap_or_default();
        Self {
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
    }

    fn of_request(request: &ChangeRequest) -> Self {
        let message = format!(
            "{} asks for approval of a change to {}",
            request.requested_by,
            request.subject()
        );
        Self {
            since: Some(request.requested_at),
            ..Self::warning(message, format!("/console/approvals/{}", request.id))
        }
    }
}

impl Group {
    fn new(ctx: &Context, key: &str, heading: &'static str, total: usize) -> Self {
        Self {
            key: key.to_owned(),
            heading,
            total,
            buttons: Vec::new(),
            alerts: Vec::new(),
            items: Vec::new(),
            all_url: format!("{}#group-{key}", ctx.url_with("all", key)),
        }
    }

    /// Groups open alerts that have the same cause.
    fn of_cause(ctx: &Context, alerts: &[Alert]) -> Option<Self> {
        let cause = alerts.first()?.cause;
        let key = cause.to_string();
        let shown = &alerts[..shown_rows(ctx, &key, alerts.len())];

        Some(Self {
            buttons: remedies::of_group(ctx, alerts, shown),
            alerts: Panel::of_alerts(ctx, shown),
            ..Self::new(ctx, &key, cause.heading(), alerts.len())
        })
    }

    fn of_items(ctx: &Context, key: &str, heading: &'static str, mut items: Vec<Item>) -> Option<Self> {
        let total = items.len();
        items.truncate(shown_rows(ctx, key, total));

        (total > 0).then(|| Self {
            items,
            ..Self::new(ctx, key, heading, total)
        })
    }

    fn omitted(&self) -> usize {
        self.total - self.alerts.len() - self.items.len()
    }
}

fn shown_rows(ctx: &Context, key: &str, total: usize) -> usize {
    if ctx.query.is("all", key) {
        total
    } else {
        total.min(MAX_ROWS)
    }
}

fn in_state(alerts: &[Alert], state: AlertState) -> Vec<Alert> {
    alerts.iter().filter(|alert| alert.state == state).cloned().collect()
}

/// Returns the groups that have rows, the most urgent first.
pub fn groups(ctx: &Context, alerts: &[Alert], requests: &[ChangeRequest], findings: Vec<Item>) -> Vec<Group> {
    let mut open = in_state(alerts, AlertState::Open);
    open.sort_by_key(|alert| alert.cause);
    let causes = open.chunk_by(|one, other| one.cause == other.cause);
    let mut groups = Vec::from_iter(causes.filter_map(|alerts| Group::of_cause(ctx, alerts)));

    let requests = requests.iter().map(Item::of_request).collect();
    let heading = "Changes that wait for approval";
    groups.extend(Group::of_items(ctx, "approvals", heading, requests));

    // A degraded cluster can be the cause of the alerts.
    let is_degraded = findings.iter().any(|item| item.severity == Severity::Problem);
    if let Some(cluster) = Group::of_items(ctx, "cluster", "Cluster and configuration", findings) {
        let position = if is_degraded { 0 } else { groups.len() };
        groups.insert(position, cluster);
    }

    groups
}

/// Returns the alerts that may still end without a person, if there are any.
pub fn waiting(ctx: &Context, alerts: &[Alert]) -> Option<Group> {
    let waiting = in_state(alerts, AlertState::Waiting);
    let shown = &waiting[..shown_rows(ctx, "waiting", waiting.len())];

    (!waiting.is_empty()).then(|| Group {
        alerts: Panel::of_alerts(ctx, shown),
        ..Group::new(ctx, "waiting", "Alerts that may end by themselves", waiting.len())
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
    fn groups_open_alerts_by_cause_and_acts_on_all_of_a_group() {
        let alert = |id: usize, cause: &str, state: &str| -> Alert {
            let subject = json!({ "kind": "storage", "name": "bank" });
            let retry = json!({ "action": "retry", "object": subject, "label": "Retry", "command": "" });
            let explanation = json!({
                "cause": cause, "alert": id.to_string(), "summary": "<b>", "next": "", "remedies": [retry],
            });
            let alert = json!({
                "id": id.to_string(), "cause": cause, "state": state, "subject": subject, "count": 0, "files": [],
                "explanation": explanation,
            });
            serde_json::from_value(alert).unwrap()
        };
        let mut alerts = Vec::from_iter((0..6).map(|id| alert(id, "unreachable", "open")));
        alerts.extend([alert(6, "in-doubt", "open"), alert(7, "in-doubt", "open")]);
        alerts.push(alert(8, "failed", "waiting"));

        for (page, omitted) in [("/console", 2), ("/console?all=unreachable", 0)] {
            let request = http::Request::get(page).body(()).unwrap();
            let mut ctx = Context::new(Router::new(), &request.into_parts().0);
            ctx.rights = AdminRole::Operator.into();

            let found = groups(&ctx, &alerts, &[], Vec::new());
            assert_eq!(Vec::from_iter(found.iter().map(Group::omitted)), [omitted, 0]);
            assert!(found[0].buttons[0].to_string().contains("0,1,2,3,4,5"));
            assert!(!found[0].to_string().contains("<b>"));
            // Files in doubt are sent again only one by one.
            assert!(found[1].buttons.is_empty());
            assert_eq!(waiting(&ctx, &alerts).unwrap().total, 1);
        }
    }
}
