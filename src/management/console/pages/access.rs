//! The access check, and the explanation of failed logins.

use argosy_api::accounts::{AccessDecision, AccessQuery, AccessReport, CheckAccess};
use argosy_api::audit::{EventFilter, Order};
use argosy_events::EventType;
use argosy_model::catalog::Operation;
use jiff::Timestamp;

use super::accounts::account_url;
use super::activity::{self, EventRow};
use crate::navigation::form_url;
use crate::prelude::*;

/// Number of login attempts that are shown.
const MAX_ATTEMPTS: usize = 20;
/// The events of a client that was turned away before it sent a user name.
const CONNECTION_EVENTS: &[EventType] = &[EventType::ConnectionRejected, EventType::ConnectionBanned];
/// The events of attempts to log in.
const LOGIN_EVENTS: &[EventType] = &[EventType::LoginFailed, EventType::LoginAccepted];

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/access", get(check))
        .route("/console/access/logins", get(logins))
}

/// Returns whether the page is shown as a tab of an account.
fn is_account_tab(ctx: &Context) -> bool {
    ctx.query.is("of", "account") && ctx.query.trimmed("account").is_some()
}

fn operation_label(operation: Operation) -> &'static str {
    match operation {
        Operation::Read => "Download a file",
        Operation::List => "List a folder",
        Operation::Write => "Upload a new file",
        Operation::Overwrite => "Replace a file",
        Operation::Append => "Append to a file",
        Operation::Rename => "Rename",
        Operation::Delete => "Delete a file",
        Operation::MakeFolder => "Create a folder",
        Operation::RemoveFolder => "Remove a folder",
        Operation::SetAttributes => "Change mode or times",
        Operation::Links => "Create a link",
    }
}

/// Returns whether the services do not all decide by the same rule.
fn services_differ(report: &AccessReport) -> bool {
    report
        .services
        .iter()
        .any(|row| row.decision.rule != report.decision.rule)
}

/// Returns the rule of a decision for display.
fn rule(decision: &AccessDecision) -> String {
    crate::html::capitalize(decision.rule.replace('`', "\""))
}

/// Separates an error in the form's input, which is shown next to the form, from other failures.
fn input_error(error: Error) -> Result<String> {
    match error.status.as_u16() {
        400 | 404 | 422 => Ok(error.to_string()),
        _ => Err(error),
    }
}

async fn check_access(ctx: &Context, account: &str, query: AccessQuery) -> Result<AccessReport> {
    let name = account.parse()?;
    ctx.call(CheckAccess { name, query }).await
}

#[derive(Template)]
#[template(path = "access/check.html")]
struct CheckPage<'a> {
    ctx: &'a Context,
    /// The name and label of each operation, and whether it is selected.
    operations: Vec<(&'static str, &'static str, bool)>,
    report: Option<AccessReport>,
    error: String,
}

async fn check(ctx: Context) -> Result {
    let query = AccessQuery {
        path: ctx.query.trimmed("path"),
        operation: ctx.query.trimmed("operation"),
        address: ctx.query.trimmed("address"),
        service: None,
    };

    let mut report = None;
    let mut error = String::new();
    if let Some(account) = ctx.query.trimmed("account") {
        match check_access(&ctx, &account, query).await {
            Ok(checked) => report = Some(checked),
            Err(failure) => error = input_error(failure)?,
        }
    }

    let option = |operation: Operation| {
        let name = operation.as_str();
        (name, operation_label(operation), name == ctx.query.get("operation"))
    };
    let operations = Operation::ALL.map(option).into();

    render(&CheckPage {
        ctx: &ctx,
        operations,
        report,
        error,
    })
}

#[derive(Template)]
#[template(path = "access/logins.html")]
struct LoginsPage<'a> {
    ctx: &'a Context,
    /// Newest first.
    attempts: &'a [EventRow<'a>],
    /// The newest attempt that failed.
    failure: Option<&'a EventRow<'a>>,
    /// The result of a check of the same login now.
    now: Option<AccessReport>,
    /// Whether the events of some node are missing.
    is_incomplete: bool,
    is_search: bool,
    error: String,
}

async fn logins(ctx: Context) -> Result {
    let account = ctx.query.trimmed("account");
    let address = ctx.query.trimmed("address");
    let is_search = account.is_some() || address.is_some();
    let searches = [
        is_search.then(|| (LOGIN_EVENTS, account.clone())),
        address.is_some().then_some((CONNECTION_EVENTS, None)),
    ];

    let mut records = Vec::new();
    let mut is_incomplete = false;
    let mut error = String::new();
    for (types, account) in searches.into_iter().flatten() {
        let filter = EventFilter {
            types: vec![EventType::join(types)],
            account: Vec::from_iter(account),
            address: address.clone(),
            ..EventFilter::default()
        };
        match activity::find(&ctx, filter, Order::Newest, first(MAX_ATTEMPTS)).await {
            Ok(found) => {
                records.extend(activity::records(&found)?);
                is_incomplete |= !found.missing.is_empty();
            }
            Err(failure) => error = input_error(failure)?,
        }
    }

    let mut attempts: Vec<_> = records.iter().map(EventRow::new).collect();
    attempts.sort_by_key(|row| std::cmp::Reverse(row.event.time.parse::<Timestamp>().ok()));
    attempts.truncate(MAX_ATTEMPTS);

    let failure = attempts.iter().find(|row| !row.is_success());
    let mut now = None;
    if let Some(failure) = failure
        && let Some(name) = failure.event.account.as_deref().or(account.as_deref())
    {
        let query = AccessQuery {
            address: Some(failure.address()).filter(|address| !address.is_empty()),
            service: failure.event.service.as_ref().and_then(|service| service.parse().ok()),
            ..AccessQuery::default()
        };
        // Unknown and external users cannot be checked.
        now = check_access(&ctx, name, query).await.ok();
    }

    render(&LoginsPage {
        ctx: &ctx,
        attempts: &attempts,
        failure,
        now,
        is_incomplete,
        is_search,
        error,
    })
}

/// Says what to do about a failed login.
fn advice(reason_code: &str) -> &'static str {
    match reason_code {
        "unknown-account" | "invalid-name" => "Ask the user to check the user name, including its case.",
        "wrong-password" => "Ask the user to check the password, or generate a new one on the account's page.",
        "unknown-key" => "Compare the offered key with the account's keys. The client may be using another key file.",
        "credential-expired" => "Replace the key, certificate or token, or extend its expiry.",
        "password-change-required" => "The user must change the password in the web client or with an SSH client.",
        "method-not-allowed" => {
            "Have the client use the required method, or change the account's or service's setting."
        }
        "wrong-code" | "code-reused" => "Ask the user to wait for the next code, and to check the device's clock.",
        "second-factor-required" => "The user must enroll an authenticator app and enter its code.",
        "account-disabled" => "Enable the account if it should have access.",
        "account-expired" => "Extend the account's expiry if it should have access.",
        "partner-disabled" => "Enable the partner of the account if it should have access.",
        "account-inactive" => "Save the account again to reactivate it.",
        "network-not-allowed" => "Add the address to the allowed networks if it belongs to the user.",
        "outside-hours" => "The user must connect during the allowed hours, unless you extend them.",
        "service-not-allowed" => "Add the account or one of its groups to the service.",
        "banned" | "throttled" => "Correct the cause of the earlier failures, then lift the ban or wait until it ends.",
        "invalid-certificate" | "certificate-revoked" => "Issue a new certificate from a CA that the service trusts.",
        "provider-denied" | "account-locked" => "Check the user's state and groups in the identity provider.",
        "provider-unavailable" => "Test the connection to the identity provider.",
        "handshake-failed" | "protocol-error" => "Check the client's protocol, port and algorithms.",
        "limit" | "busy" => "Close unused sessions, or raise the limit.",
        "login-abandoned" | "timeout" => {
            "The client gave up. It may have rejected the host key, or have no credential."
        }
        _ => "Check the state of the cluster and the node's log.",
    }
}
