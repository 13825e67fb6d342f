//! `argosy alert ...`: lists what keeps files from moving, tries it again, and dismisses it.

use argosy_api::alerts::{
    Alert, AlertFilter, AlertSelection, AlertState, Alerts, Cause, DismissAlerts, Explanation, ListAlerts,
    RemedyAction, RetryAlerts,
};
use argosy_api::files::TrackedFile;
use argosy_model::catalog::{Kind, Partner};
use argosy_model::ids::Name;
use argosy_util::text::plural;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::error::{CliError, Exit};
use crate::output::{self, Format, describe, format_time, one_line};
use crate::resource::edit::{Target, WriteArgs};
use crate::resource::nested::set_items;
use crate::{Context, Run, parse};

const CAUSES: &[&str] = &[
    "login-refused",
    "untrusted",
    "unreachable",
    "full",
    "blocked",
    "in-doubt",
    "failed",
    "unknown-key",
    "not-removed",
    "late",
    "misconfigured",
    "infected",
    "refused",
    "unmatched",
    "incomplete",
    "interrupted",
    "temporary-name",
    "login-failed",
    "held",
    "paused",
    "manual",
    "uncollected",
    "unread",
    "evicted",
];

const STATES: &[&str] = &["open", "waiting", "dismissed"];

/// Subcommands of `argosy alert`.
#[derive(Debug, Subcommand)]
pub enum AlertCommand {
    /// List the alerts by cause, with what happens next and what you can do
    ///
    /// An open alert needs a person. A waiting one may still end without one.
    List {
        #[command(flatten)]
        group: AlertGroup,
        /// Only alerts in this state; by default, open and waiting ones
        #[arg(long, value_name = "STATE", ignore_case = true, value_parser = parse::one_of::<AlertState>(STATES))]
        state: Option<AlertState>,
    },
    /// Try the servers and the failed files of alerts again now
    ///
    /// A server is tested, and its transfers continue with the files that wait. No scheduled transfer starts a run, and no
    /// file that is in doubt is sent. An AS2 partner that has refused our login gets the file argosy-test.txt.
    Retry(Selection),
    /// Give an identifier to a partner
    ///
    /// The partner then gets the files that wait with that key.
    Assign {
        /// The key that `argosy alert list` shows
        identifier: String,
        /// The partner for whom those files are meant
        partner: Name,
        #[command(flatten)]
        write: WriteArgs,
    },
    /// Dismiss alerts, so that they no longer count for the health of partners
    ///
    /// Their files stay where they are. An alert opens again if a further file is affected.
    Dismiss(Selection),
}

/// The conditions that select a group of alerts.
#[derive(Debug, Args)]
pub struct AlertGroup {
    /// Only alerts that affect this partner
    #[arg(long, value_name = "NAME")]
    partner: Option<Name>,
    /// Only alerts with this cause
    #[arg(long, value_name = "CAUSE", ignore_case = true, value_parser = parse::one_of::<Cause>(CAUSES))]
    cause: Option<Cause>,
}

/// The alerts that a command acts on.
#[derive(Debug, Args)]
pub struct Selection {
    /// IDs from `argosy alert list`, or their first digits
    #[arg(
        value_name = "ID",
        value_parser = parse::name,
        required_unless_present_any = ["partner", "cause"],
        conflicts_with_all = ["partner", "cause"]
    )]
    ids: Vec<String>,
    #[command(flatten)]
    group: AlertGroup,
}

impl AlertGroup {
    async fn list(&self, context: &Context, state: Option<AlertState>) -> Result<Alerts, CliError> {
        let partner = self.partner.clone();
        let filter = AlertFilter { partner, state };
        let mut found = context.call(ListAlerts { filter }).await?.value;
        found.gaps.iter().for_each(output::warn);

        found
            .alerts
            .retain(|alert| self.cause.is_none_or(|cause| alert.cause == cause));
        Ok(found)
    }
}

impl Selection {
    /// Returns the selected alerts. A group has only those that `applies` accepts, and no dismissed ones.
    async fn resolve(&self, context: &Context, applies: fn(&Alert) -> bool) -> Result<Vec<Alert>, CliError> {
        let mut alerts = self.group.list(context, None).await?.alerts;
        if self.ids.is_empty() {
            alerts.retain(applies);
            return Ok(alerts);
        }

        alerts.extend(self.group.list(context, Some(AlertState::Dismissed)).await?.alerts);
        self.ids.iter().map(|id| find(&alerts, id).cloned()).collect()
    }
}

/// Returns the only alert whose ID starts with `prefix`.
fn find<'a>(alerts: &'a [Alert], prefix: &str) -> Result<&'a Alert, CliError> {
    let prefix = prefix.to_lowercase();
    let found = Vec::from_iter(alerts.iter().filter(|alert| alert.id.starts_with(&prefix)));

    match found[..] {
        [only] => Ok(only),
        [] => {
            let error = CliError::failed(format!("alert `{prefix}` does not exist, or has ended"));
            Err(error.with_hint("see `argosy alert list`"))
        }
        _ => Err(CliError::usage(format!("several alerts start with `{prefix}`")).with_hint("give more digits")),
    }
}

fn selection_of(alerts: &[Alert]) -> AlertSelection {
    AlertSelection {
        ids: alerts.iter().map(|alert| alert.id.clone()).collect(),
    }
}

impl Run for AlertCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::List { group, state } => {
                let found = group.list(context, state).await?;
                match context.format {
                    Format::Table if found.alerts.is_empty() => output::emit("no alerts\n"),
                    Format::Table => output::emit(&render_by_cause(&found.alerts)),
                    format => output::print_value(format, &json!(found)),
                }
            }
            Self::Retry(selection) => retry(context, &selection).await,
            Self::Assign {
                identifier,
                partner,
                write,
            } => {
                let add = &mut |spec: &mut Value| {
                    set_items(&mut spec[field!(Partner, identifiers)], &[json!(identifier)], true);
                    Ok(())
                };
                let outcome = format!("has the identifier {}", one_line(&identifier));
                Target { name: partner, write }
                    .modify(context, Kind::Partner, &outcome, add)
                    .await
            }
            Self::Dismiss(selection) => {
                let alerts = selection.resolve(context, |_| true).await?;

                let mut count = 0;
                if !alerts.is_empty() {
                    let selection = selection_of(&alerts);
                    count = context.call(DismissAlerts { selection }).await?.count;
                }
                context.print(
                    &format!("{} dismissed", plural(count, "alert")),
                    &json!({ "count": count }),
                )
            }
        }
    }
}

async fn retry(context: &Context, selection: &Selection) -> Result<(), CliError> {
    let can_retry = |alert: &Alert| alert.cause.is_outage() || matches!(alert.cause, Cause::Failed | Cause::NotRemoved);
    let alerts = selection.resolve(context, can_retry).await?;
    if alerts.is_empty() {
        return context.print(
            "no such alert is about a server or a failed file",
            &json!({ "alerts": [] }),
        );
    }

    let selection = selection_of(&alerts);
    let reply = context.call(RetryAlerts { selection }).await?;

    let mut lines = Vec::new();
    for result in &reply.alerts {
        let alert = alerts.iter().find(|alert| alert.id == result.id);
        let subject = alert.map(|alert| alert.subject.to_string()).unwrap_or_default();
        let outcome = result.error.as_deref().unwrap_or("tried again");
        lines.push(one_line(&format!("{}  {subject}: {outcome}", result.id)));
    }
    context.print(&lines.join("\n"), &reply.json)?;

    let failed = reply.alerts.iter().filter(|result| result.error.is_some()).count();
    if failed == 0 {
        return Ok(());
    }

    let message = format!("the attempt failed for {}", plural(failed as u64, "alert"));
    if failed < reply.alerts.len() {
        return Err(CliError::new(Exit::Partial, message));
    }
    Err(CliError::failed(message))
}

/// Renders one section for each cause, in the order of their most urgent alerts.
fn render_by_cause(alerts: &[Alert]) -> String {
    let mut causes = Vec::new();
    for alert in alerts {
        if !causes.contains(&alert.cause) {
            causes.push(alert.cause);
        }
    }

    let section = |cause: Cause| {
        let group = alerts.iter().filter(|alert| alert.cause == cause);
        let heading = format!("{} ({cause}):\n", cause.heading());
        heading + &String::from_iter(group.map(render))
    };
    Vec::from_iter(causes.into_iter().map(section)).join("\n")
}

/// Renders the section of a status that has its alerts, unless there are none.
pub fn section(alerts: &[Alert]) -> String {
    if alerts.is_empty() {
        return String::new();
    }
    format!("\nAlerts:\n{}", String::from_iter(alerts.iter().map(render)))
}

fn render(alert: &Alert) -> String {
    let explanation = &alert.explanation;
    let title = one_line(&format!("{}  {}  {}", alert.id, alert.state, explanation.summary));

    let mut lines = Vec::from_iter(alert.files.iter().map(|file| match &file.key {
        Some(key) => ("File", one_line(&format!("{}, for {key}", file.location))),
        None => ("File", one_line(&file.location.to_string())),
    }));
    lines.extend(details(explanation));
    format!("  {title}\n{}", describe::align(&lines, "    "))
}

/// Returns what follows the summary of an explanation, as labels and values.
pub fn details(explanation: &Explanation) -> Vec<(&'static str, String)> {
    let mut lines = Vec::from_iter(explanation.since.map(|time| ("Since", format_time(time))));
    lines.extend(explanation.detail.iter().map(|detail| ("Detail", one_line(detail))));
    lines.push(("Next", next_step(explanation)));

    // Every alert can be dismissed, so that is offered only where nothing else is.
    let has_choice = explanation.remedies.len() > 1;
    for remedy in &explanation.remedies {
        if remedy.action != RemedyAction::Dismiss || !has_choice {
            lines.push(("Remedy", one_line(&format!("{}: {}", remedy.label, remedy.command))));
        }
    }
    lines
}

/// Returns in one sentence why a file has its state.
pub fn reason_of(file: &TrackedFile) -> Option<String> {
    let Some(explanation) = &file.explanation else {
        return file.reason.clone();
    };

    // The error of an outage is long, and is the same for every file.
    let is_outage = explanation.cause.is_some_and(Cause::is_outage);
    match &file.reason {
        Some(reason) if !is_outage => Some(format!("{}: {reason}", explanation.summary)),
        _ => Some(explanation.summary.clone()),
    }
}

/// Returns what happens next, with its time.
pub fn next_step(explanation: &Explanation) -> String {
    let time = explanation.next_at.map(|time| format!(" at {}", format_time(time)));
    one_line(&explanation.next) + &time.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::UnixMillis;

    use super::*;

    fn alert(id: &str, cause: &str) -> Alert {
        let subject = json!({ "kind": "storage", "name": "bank" });
        let remedy =
            json!({ "action": "retry", "object": subject, "label": "Try", "command": "argosy alert retry ab" });
        let explanation = json!({
            "summary": "Bank\u{1b} refused", "since": UnixMillis(0), "next": "It is tried", "next_at": UnixMillis(60_000),
            "remedies": [remedy],
        });
        let alert = json!({
            "id": id, "cause": cause, "state": "open", "subject": subject, "count": 0, "files": [],
            "explanation": explanation,
        });
        serde_json::from_value(alert).unwrap()
    }

    #[test]
    fn abbreviated_id_must_select_one_alert() {
        let alerts = [alert("ab12", "full"), alert("ab34", "full")];
        for (prefix, expected) in [("AB1", Ok("ab12")), ("ab", Err(Exit::Usage)), ("c", Err(Exit::Failed))] {
            let found = find(&alerts, prefix).map(|alert| alert.id.as_str());
            assert_eq!(found.map_err(|error| error.exit), expected, "{prefix}");
        }
    }

    #[test]
    fn list_is_grouped_by_cause_and_sanitized() {
        let text = render_by_cause(&[alert("a", "full"), alert("b", "late"), alert("c", "full")]);
        assert!(
            text.contains("(full):\n  a  open  Bank") && text.find("  c  ") < text.find("(late)"),
            "{text}"
        );
        assert!(!text.contains('\u{1b}'), "{text}");
        for expected in ["It is tried at 1970-01-01 00:01:00 UTC", "Try: argosy alert retry ab"] {
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn flag_offers_every_cause() {
        for name in CAUSES {
            assert_ne!(serde_json::from_value::<Cause>(json!(name)).unwrap(), Cause::Unknown);
        }
        assert_eq!(CAUSES.len(), Cause::Unknown as usize);
    }
}
