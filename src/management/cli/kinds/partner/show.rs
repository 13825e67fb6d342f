//! `argosy partner show`, and the health in `argosy partner list`.

use std::collections::BTreeMap;

use argosy_api::alerts::AlertState;
use argosy_api::files::TrackedFile;
use argosy_api::objects::Object;
use argosy_api::partners::{GetPartnerStatus, ListPartnerHealth, PartnerActivity, PartnerHealth, PartnerStatus};
use argosy_events::prose::format_time;
use argosy_model::catalog::{Kind, Partner};
use argosy_model::ids::Name;
use argosy_util::text::format_size;
use serde_json::{Value, json};

use super::{contacts, test};
use crate::error::CliError;
use crate::output::one_line;
use crate::resource::read;
use crate::{Context, alert};

/// Adds the health to the objects of a list, with one request.
pub async fn add_health(context: &Context, partners: &mut [Value]) -> Result<(), CliError> {
    let all = context.call(ListPartnerHealth {}).await?;
    let by_name = BTreeMap::from_iter(all.partners.iter().map(|summary| (summary.name.as_str(), summary)));
    for partner in partners {
        let name = partner[field!(Object, name)].as_str().unwrap_or_default();
        let status = json!(by_name.get(name));
        partner[field!(Object, status)] = status;
    }
    Ok(())
}

/// Prints a partner with its status.
pub async fn show(context: &Context, name: Name, mut object: Value) -> Result<(), CliError> {
    let status = context.call(GetPartnerStatus { name: name.clone() }).await?;
    let text = describe(&name, object.clone(), &status);
    object[field!(Object, status)] = status.json;
    context.print(text.trim_end(), &object)
}

/// Formats lines under a heading, unless there are none.
fn section(heading: &str, lines: Vec<String>) -> String {
    if lines.is_empty() {
        return String::new();
    }
    let lines = lines.iter().map(|line| format!("  {}\n", one_line(line)));
    format!("\n{heading}:\n{}", String::from_iter(lines))
}

/// Returns how many alerts need attention, or else the health as a sentence.
fn health_summary(status: &PartnerStatus) -> String {
    let health = status.health;
    let is_enabled = health != PartnerHealth::Disabled;
    let open = status.alerts.iter().filter(|alert| alert.state == AlertState::Open);

    match open.count() {
        1 if is_enabled => "1 alert needs attention.".to_owned(),
        count @ 2.. if is_enabled => format!("{count} alerts need attention."),
        _ => health.verdict().to_owned(),
    }
}

fn describe(name: &Name, mut object: Value, status: &PartnerStatus) -> String {
    let mut text = format!("{name}: {}. {}\n", status.health, health_summary(status));
    if let Some(end) = status.pause {
        text += &format!("Paused {}.\n", crate::pause::describe(end));
    }
    text.extend(
        status
            .last_file
            .map(|time| format!("Last file: {}\n", format_time(time))),
    );
    text.extend(status.problems.iter().map(test::describe));
    text += &alert::section(&status.alerts);

    let mut routes = Vec::new();
    for route in &status.routes {
        let shared = if route.shared { "shared " } else { "" };
        let state = route.state.map(|state| format!(", {state}")).unwrap_or_default();
        for path in &route.paths {
            routes.push(format!("{}  ({shared}{}{state})", path.join(" → "), route.object));
        }
    }
    text += &section("Routes", routes);

    let due_times = status
        .expected_files
        .iter()
        .map(|due| format!("{}  {}: {}", format_time(due.due), due.deadline, due.state));
    text += &section("Expected files", due_times.collect());
    text.extend(status.activity.as_ref().map(describe_activity));

    let credentials = status.credentials.iter().map(|credential| {
        let expiry = credential.expires_at.map_or("no expiry".to_owned(), |time| {
            format!("valid until {}", format_time(time))
        });
        format!(
            "{}: {} {}, {expiry}",
            credential.object, credential.credential_type, credential.name
        )
    });
    text += &section("Credentials", credentials.collect());

    let spec = &mut object[field!(Object, spec)];
    spec[field!(Partner, paused)].take();
    spec[field!(Partner, paused_until)].take();
    if let Some(all) = decode_field!(spec, Partner, contacts) {
        text += &section("Contacts", all.iter().map(contacts::describe).collect());
        spec[field!(Partner, contacts)] = json!([]);
    }

    text += &section("Objects", status.objects.iter().map(ToString::to_string).collect());
    text += &section("Incomplete", status.gaps.clone());
    format!("{text}\n{}", read::describe(Kind::Partner, &object))
}

fn describe_activity(activity: &PartnerActivity) -> String {
    let logins = activity.logins.iter().map(|login| {
        let result = login
            .error
            .as_ref()
            .map_or("logged in".to_owned(), |reason| format!("failed: {reason}"));
        let time = format_time(login.time);
        format!(
            "{time}  {} from {} on {} {result}",
            login.account, login.address, login.service
        )
    });
    let mut text = section(
        "Failed files",
        activity.failed_files.iter().map(describe_file).collect(),
    );
    text += &section(
        "Latest files that wait until it is enabled",
        activity.waiting_files.iter().map(describe_file).collect(),
    );
    text += &section(
        "Latest files of today",
        activity.files_today.iter().map(describe_file).collect(),
    );
    text + &section("Recent logins", logins.collect())
}

fn describe_file(file: &TrackedFile) -> String {
    let time = format_time(file.arrived_at);
    let reason = alert::reason_of(file).map(|reason| format!(": {reason}"));
    let reason = reason.unwrap_or_default();
    format!(
        "{time}  {} ({}) {}{reason}",
        file.name,
        format_size(file.size),
        file.state
    )
}
