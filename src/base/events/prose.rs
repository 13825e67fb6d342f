//! Describes an event in words, for mail and for the history of a file.

use argosy_model::clock::UnixMillis;
use argosy_util::text::{excerpt, format_size};
use serde_json::Value;

use crate::filter::file_name;
use crate::summary::{self, plain};

/// Maximum length of a value, in characters.
const MAX_VALUE_CHARS: usize = 1000;

/// Who reads the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// Sees every field.
    Administrator,
    /// The event's account. It sees no storage, transfer, node, error message or other account.
    Account,
}

/// An event, what it says to an administrator, and what to its account. `{file}` is the name of the file, and `{user}` the
/// administrator or the account. The sentence for the usual outcome of an operation is not used when that has failed.
#[rustfmt::skip]
const SENTENCES: &[(&str, &str, &str)] = &[
    ("file-arrived", "{file} has arrived from {user}", "We have received {file}"),
    ("file-uploaded", "{user} uploaded {file}", "You uploaded {file}"),
    ("file-downloaded", "{user} downloaded {file}", "{file} was downloaded"),
    ("file-deleted", "{user} deleted {file}", "{file} was deleted"),
    ("renamed", "{user} renamed {file} to {target}", "{file} was renamed"),
    ("file-moved", "{user} renamed the folder of {file}", "{file} was moved"),
    ("upload-aborted", "The upload of {file} by {user} failed", "Your upload of {file} failed"),
    ("file-open-failed", "{user} could not open {file}", "{file} could not be opened"),
    ("file-infected", "{file} from {user} contains {threat}", "{file} was rejected because it contains malware"),
    ("file-found", "Transfer {transfer} found {file}", "We have received {file}"),
    ("transfer-step", "Transfer {transfer} ran the step {step} on {file}", "{file} was processed"),
    ("transfer-delivered", "Transfer {transfer} delivered {file}", "{file} has been delivered"),
    ("transfer-completed", "Transfer {transfer} is done with {file} and has {action} it", "{file} has been processed"),
    ("transfer-skipped", "Transfer {transfer} skipped {file}", "{file} was not delivered"),
    ("transfer-retrying", "Transfer {transfer} will try {file} again", "The delivery of {file} is delayed"),
    ("transfer-failed", "Transfer {transfer} failed to deliver {file}", "{file} could not be delivered"),
    ("transfer-in-doubt", "Transfer {transfer} may not have delivered {file}", "{file} may not have been delivered"),
    ("transfer-resending", "Transfer {transfer} is sending {file} again", "{file} is being delivered again"),
    ("resend-requested", "{user} asked to send a file again", "A file is being delivered again"),
    ("transfer-blocked", "Transfer {transfer} is blocked", ""),
    ("transfer-recovered", "Transfer {transfer} works again", ""),
    ("deadline-warning", "The files for {deadline} have not arrived yet", "We expect your files by {due}"),
    ("deadline-missed", "The files for {deadline} are overdue", "Your files were due at {due} and have not arrived"),
    ("deadline-recovered", "The files for {deadline} have arrived late", "Your overdue files have arrived"),
    ("deadline-met", "The files for {deadline} have arrived on time", "Your files have arrived on time"),
    ("login-accepted", "{user} logged in from {peer}", "Your account logged in from {peer}"),
    ("login-failed", "A login as {user} from {peer} failed", "A login to your account from {peer} failed"),
    ("credential-expiring", "{credential} {expires} at {expires_at}", "Your {kind} {expires} at {expires_at}"),
    ("quota-nearly-full", "{storage}:{folder} uses {percent}% of its quota", "You use {percent}% of your quota"),
    ("catalog-changed", "{user} changed the configuration", ""),
    ("as2-received", "{file} was received from AS2 partner {partner}", "We have received {file}"),
    ("as2-rejected", "An AS2 request from {peer} was refused", ""),
    ("as2-sent", "A message was sent to AS2 partner {partner}", ""),
    ("as2-receipt-received", "AS2 partner {partner} sent a receipt", ""),
    ("as2-receipt-sent", "A receipt was sent to AS2 partner {partner}", ""),
    ("change-requested", "{user} asked for approval of change request {change_request}", ""),
    ("change-request-closed", "{user} has {state} change request {change_request} of {requested_by}", ""),
    ("approval-overridden", "{user} made change {revision} without approval", ""),
    ("approval-mailed", "A mail about an approval was sent to {email}", ""),
    ("peer-down", "{node} cannot reach {target}", ""),
    ("gateway-enrolled", "Gateway {gateway} was enrolled", ""),
    ("gateway-down", "{node} cannot reach gateway {gateway}", ""),
    ("gateway-up", "{node} can reach gateway {gateway} again", ""),
    ("storage-unhealthy", "Storage {storage} is failing on {node}", ""),
    ("storage-recovered", "Storage {storage} works again on {node}", ""),
    ("storage-tested", "{user} tested storage {storage}", ""),
    ("file-undecryptable", "{storage}:{path} could not be decrypted", ""),
    ("storage-migrated", "The migration of storage {storage} has ended", ""),
    ("storage-listed", "{user} browsed {storage}:{folder}", ""),
    ("as2-partner-tested", "{user} tested AS2 partner {partner}", ""),
    ("scanner-tested", "{user} tested scanner {scanner}", ""),
    ("smtp-server-tested", "{user} tested SMTP server {smtp_server}", ""),
    ("provider-tested", "{user} tested identity provider {provider}", ""),
    ("provider-unavailable", "{node} cannot use identity provider {provider}", ""),
    ("provider-recovered", "Identity provider {provider} works again on {node}", ""),
    ("handler-tested", "{user} tested event handler {handler}", ""),
    ("handler-failed", "Event handler {handler} is failing", ""),
    ("handler-recovered", "Event handler {handler} works again", ""),
    ("handler-dead-letter", "Event handler {handler} gave up on an event", ""),
    ("download-aborted", "The download of {file} by {user} did not finish", ""),
    ("folder-created", "{user} created the folder {file}", ""),
    ("folder-removed", "{user} deleted the folder {file}", ""),
    ("account-folder-created", "{user} created the folder {path} for {owner}", ""),
    ("session-ended", "A session of {user} ended", ""),
    ("connection-rejected", "A connection from {peer} to {service} ended before a login", ""),
    ("connection-banned", "A connection from the banned address {peer} was refused", ""),
    ("admin-login", "Administrator {user} signed in", ""),
    ("admin-logout", "Administrator {user} signed out", ""),
    ("admin-login-failed", "A sign-in as an administrator from {peer} failed", ""),
    ("admin-link-created", "{user} created a sign-in link for the console", ""),
    ("admin-request-denied", "A request of {user} was denied", ""),
    ("change-rejected", "A change by {user} was rejected", ""),
    ("audit-read", "{user} read the audit log", ""),
    ("credential-changed", "{user} changed a password, key or token", ""),
    ("invitation-sent", "An invitation for {account} was sent to {email}", ""),
    ("reminder-sent", "A reminder for {account} was sent to {email}", ""),
    ("share-created", "{account} created a link to {path}", ""),
    ("share-revoked", "A link of {account} to {path} was revoked", ""),
    ("share-denied", "The use of a link of {account} was refused", ""),
    ("share-mailed", "A {content} from {account} was sent to {email}", ""),
    ("share-confirmed", "{email} confirmed the code for a link of {account}", ""),
    ("quota-exceeded", "{user} has reached the quota of {storage}:{folder}", ""),
    ("ban-started", "{node} is enforcing a ban on {target}", ""),
    ("ban-ended", "The ban on {target} has ended on {node}", ""),
    ("transfer-requested", "{user} asked transfer {transfer} to {action}", ""),
    ("transfer-run-finished", "A run of transfer {transfer} finished with {files} completed and {failed} failed", ""),
    ("job-failed", "The job {job} failed", ""),
    ("service-opened", "Service {service} is listening on {address}", ""),
    ("service-closed", "Service {service} has stopped listening on {address}", ""),
    ("service-failed", "Service {service} cannot listen on {address}", ""),
    ("node-started", "{node} started with version {version}", ""),
    ("node-stopped", "{node} stopped", ""),
    ("drain-requested", "{user} asked to {action} {target}", ""),
    ("leader-changed", "{leader} is the leader", ""),
    ("quorum-lost", "{node} has lost contact with the quorum", ""),
    ("quorum-regained", "{node} has contact with the quorum again", ""),
    ("peer-up", "{node} can reach {target} again", ""),
    ("folder-listed", "{user} listed {path}", ""),
    ("attributes-set", "{user} set the attributes of {file}", ""),
    ("file-not-scanned", "{file} from {user} could not be scanned", ""),
];

/// The fields that come first, with their labels. An account sees only the first [`ACCOUNT_FIELDS`] of them.
const FIELDS: [(&str, &str); 13] = [
    ("time", "Time"),
    ("account", "Account"),
    ("expected_in", "Folder"),
    ("expected_names", "Names"),
    ("expected", "Expected"),
    ("arrived", "Arrived"),
    ("tracking_id", "Tracking ID"),
    ("size", "Size"),
    ("sha256", "SHA-256"),
    ("reason", "Reason"),
    ("path", "Path"),
    ("peer", "Address"),
    ("id", "Event ID"),
];
const ACCOUNT_FIELDS: usize = 9;

/// The fields that say nothing more to a person.
const OMITTED: &str = "number hash prev_hash reason_code severity outcome bytes duration_us session members pending changes days reminder reminders receipt";

/// Turns a name such as `storage_path` into `Storage path`.
pub fn label(name: &str) -> String {
    let (first, rest) = name.split_at_checked(1).unwrap_or(("", name));
    first.to_uppercase() + &rest.replace(['_', '-'], " ")
}

fn text(value: &Value) -> String {
    match value {
        Value::Array(items) => Vec::from_iter(items.iter().map(text)).join(", "),
        Value::Object(fields) => {
            Vec::from_iter(fields.iter().map(|(name, value)| format!("{name} {}", text(value)))).join(", ")
        }
        _ => {
            let text = plain(value);
            UnixMillis::from_rfc3339(&text).map_or(text, format_time)
        }
    }
}

/// Formats a time for display: `2027-01-31 12:00:00 UTC`.
pub fn format_time(time: UnixMillis) -> String {
    time.to_timestamp().strftime("%F %T UTC").to_string()
}

/// Returns the field `name` for display.
pub fn field(event: &Value, name: &str) -> String {
    match name {
        "file" if event["sent_name"].is_string() => plain(&event["sent_name"]),
        "expires" => if event["days"] == 0 { "expired" } else { "expires" }.to_owned(),
        "credential" => match ["kind", "name", "account"].map(|name| field(event, name)) {
            [kind, name, _] if kind == "password" => format!("The password of {name}"),
            [kind, name, account] if kind == "account" || account.is_empty() => format!("The {kind} {name}"),
            [kind, name, account] => format!("The {kind} {name} of account {account}"),
        },
        "file" => file_name(&plain(event.get("path").unwrap_or(&event["storage_path"]))).to_owned(),
        "user" if event["after_download"] == true => "The rule for downloaded files".to_owned(),
        "user" if event["share"].is_string() && event["protocol"].is_string() || event["method"] == "share-link" => {
            format!("a share link of {}", summary::user(event))
        }
        "user" => summary::user(event),
        "peer" => summary::address(event),
        "size" => event[name].as_u64().map(format_size).unwrap_or_default(),
        _ => excerpt(&text(&event[name]), MAX_VALUE_CHARS),
    }
}

/// Says in one line what happened.
pub fn headline(event: &Value, audience: Audience) -> String {
    let name = plain(&event["event"]);
    let can_fail = matches!(
        &*name,
        "file-downloaded"
            | "file-deleted"
            | "renamed"
            | "transfer-step"
            | "resend-requested"
            | "folder-created"
            | "folder-removed"
            | "account-folder-created"
            | "admin-link-created"
            | "invitation-sent"
            | "reminder-sent"
            | "share-mailed"
            | "folder-listed"
            | "attributes-set"
    );
    let has_failed = event["outcome"] != "success";
    let known = SENTENCES
        .iter()
        .find(|(known, ..)| *known == name && !(can_fail && has_failed));
    let sentence = known.map(|(_, administrator, account)| {
        if audience == Audience::Account {
            account
        } else {
            administrator
        }
    });
    let Some(sentence) = sentence.filter(|sentence| !sentence.is_empty()) else {
        let outcome = if has_failed {
            format!(" ({})", plain(&event["outcome"]))
        } else {
            String::new()
        };
        let about: &[_] = match audience {
            Audience::Account => &["file"],
            Audience::Administrator => &["file", "name", "handler", "job", "transfer", "user", "node"],
        };
        let about = about
            .iter()
            .map(|name| field(event, name))
            .find(|text| !text.is_empty());
        return label(&name) + &outcome + &about.map(|about| format!(": {about}")).unwrap_or_default();
    };
    let parts = sentence.split(['{', '}']).enumerate();
    parts
        .map(|(index, part)| {
            if index % 2 == 0 {
                part.to_owned()
            } else {
                field(event, part)
            }
        })
        .collect()
}

/// Returns the headline, followed by a line for each detail.
pub fn message(event: &Value, audience: Audience) -> String {
    let mut fields = Vec::from(FIELDS.map(|(name, label)| (name, label.to_owned())));
    let is_other = |name: &&String| {
        FIELDS
            .iter()
            .map(|(name, _)| *name)
            .chain(OMITTED.split(' '))
            .all(|known| known != *name)
    };
    match audience {
        // After the steps of a transfer, the size and the hash are not those that the account knows.
        Audience::Account => fields.truncate(if event["transfer"].is_string() {
            ACCOUNT_FIELDS - 2
        } else {
            ACCOUNT_FIELDS
        }),
        Audience::Administrator => fields.extend(
            event
                .as_object()
                .into_iter()
                .flat_map(|all| all.keys())
                .filter(is_other)
                .map(|name| (name.as_str(), label(name))),
        ),
    }
    let lines = fields
        .into_iter()
        .map(|(name, label)| (label, field(event, name)))
        .filter(|(_, value)| !value.is_empty());
    format!(
        "{}.\n\n{}",
        headline(event, audience),
        String::from_iter(lines.map(|(label, value)| format!("{label}: {value}\n")))
    )
}
