//! The Activity page: searches, follows and exports the events of all nodes.

use argosy_api::Operation;
use argosy_api::audit::{EventFilter, EventOrder, EventPage, FollowEvents, Order, SearchEvents};
use argosy_api::options::Resume;
use argosy_events::prose::{self, Audience};
use argosy_events::{EVENT_NAMES, Event, EventType, FileVerb, Outcome, ReasonCode, RecordedEvent, csv, summary};
use argosy_util::text::sanitize;
use axum::body::Body;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::header;
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

use crate::filters::Chip;
use crate::html::{cause, label, sentence, text};
use crate::prelude::*;

/// Number of events on a page.
const PAGE_SIZE: usize = 50;
/// Maximum number of searches that fill a page whose events are mostly hidden or folded.
const MAX_SEARCHES: usize = 8;
/// Number of events that an export holds in memory.
const EXPORT_PAGE_SIZE: usize = 1000;
/// Lengths at which a word is searched for as part of a file name. The index and the size of a glob set the bounds.
const NAME_PART_BYTES: std::ops::RangeInclusive<usize> = 3..=254;
/// Maximum number of events that the live view renders from one batch; the newest are kept.
const MAX_LIVE_BATCH: usize = 500;

/// The fields of the query that have a control of their own.
const MAIN_FILTERS: [&str; 9] = [
    "path", "partner", "account", "transfer", "type", "since", "until", "routine", "of",
];
/// The parameter, label and placeholder of the other filters.
const MORE_FILTERS: [(&str, &str, &str); 10] = [
    ("outcome", "Outcome", "denied,error"),
    ("severity", "Lowest severity", "warning"),
    ("address", "Address or network", "10.0.0.0/8"),
    ("actor", "Administrator", ""),
    ("provider", "Identity provider", ""),
    ("node", "Node", ""),
    ("session", "Session ID", ""),
    ("sha256", "SHA-256", ""),
    ("tracking_id", "Tracking ID", ""),
    ("id", "Event ID", ""),
];
/// The events that are listed only on request, because they repeat another one or are routine.
const ROUTINE: &[EventType] = &[
    EventType::File(FileVerb::Hashed),
    EventType::File(FileVerb::Listed),
    EventType::File(FileVerb::AttributesSet),
    EventType::SessionEnded,
    EventType::TransferCompleted,
    EventType::StorageListed,
    EventType::FileFound,
    EventType::PasswordRehashed,
    EventType::NodeStarted,
    EventType::NodeStopped,
    EventType::ServiceOpened,
    EventType::ServiceClosed,
    EventType::LeaderChanged,
    EventType::PeerDown,
    EventType::PeerUp,
];
/// The filters that ask for routine events too.
const SPECIFIC_FILTERS: [&str; 10] = [
    "routine",
    "type",
    "actor",
    "id",
    "address",
    "outcome",
    "severity",
    "session",
    "sha256",
    "tracking_id",
];
/// The label, `type` and `outcome` of each quick filter.
const QUICK_FILTERS: [(&str, &[EventType], &str); 6] = [
    ("Highlights", &[], ""),
    ("Problems", &[], "denied,error,aborted"),
    ("Logins", &[EventType::LoginAccepted, EventType::AdminLogin], ""),
    (
        "Failed logins",
        &[EventType::LoginFailed, EventType::AdminLoginFailed],
        "",
    ),
    (
        "Uploads",
        &[
            EventType::File(FileVerb::Arrived),
            EventType::File(FileVerb::UploadStored),
            EventType::File(FileVerb::UploadAborted),
            EventType::AdminFileUploaded,
            EventType::FileFound,
        ],
        "",
    ),
    (
        "Downloads",
        &[
            EventType::File(FileVerb::Downloaded),
            EventType::File(FileVerb::DownloadAborted),
            EventType::AdminFileDownloaded,
            EventType::TransferDelivered,
        ],
        "",
    ),
];
/// The reasons for which a connection ends before its login, as when a browser does not trust the certificate. The filter
/// "Problems" has these events.
const ROUTINE_DISCONNECTS: [ReasonCode; 3] = [
    ReasonCode::HandshakeFailed,
    ReasonCode::LoginAbandoned,
    ReasonCode::Timeout,
];

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/activity", get(search))
        .route("/console/activity/event", get(event_details))
        .route("/console/activity/live", get(follow))
        .route("/console/activity/export", get(export))
}

/// One event as a line that expands to all its fields.
#[derive(Template)]
#[template(path = "activity/event.html")]
pub struct EventRow<'a> {
    /// The fields that events have in common.
    pub event: argosy_events::Fields<'a>,
    /// All fields, including those that depend on the type of the event.
    pub record: &'a Value,
    /// The times of the equal events that are folded into this one, the newest first.
    repeats: Vec<String>,
}

impl<'a> EventRow<'a> {
    /// Reads one of the [`records`] of a search.
    pub fn new(record: &'a Value) -> Self {
        let event = Deserialize::deserialize(record).unwrap_or_default();
        Self {
            event,
            record,
            repeats: Vec::new(),
        }
    }

    fn is_noise(&self) -> bool {
        if self.event.event == FileVerb::Arrived.name() {
            return matches!(self.decode(), Some(Event::FileOperation(arrival)) if arrival.is_indirect_arrival());
        }
        let has_code = |code: ReasonCode| self.event.reason_code == code.as_str();
        self.event.event == EventType::ConnectionRejected.name() && ROUTINE_DISCONNECTS.into_iter().any(has_code)
    }

    /// Returns whether the two rows would differ only in their time.
    fn is_like(&self, other: &Self) -> bool {
        self.event.event == other.event.event
            && self.event.tracking_id == other.event.tracking_id
            && self.event.account == other.event.account
            && self.event.node == other.event.node
            && self.record["changes"] == other.record["changes"]
            && self.address() == other.address()
            && self.title() == other.title()
            && self.details() == other.details()
    }

    /// Returns the search that lists the folded events.
    fn repeats_url(&self) -> Option<String> {
        let since = self.repeats.last()?;
        let newest: Timestamp = self.event.time.parse().ok()?;
        let until = format!("{:.3}", newest + SignedDuration::from_millis(1));
        let address = self.address();
        let query = [
            ("routine", "1"),
            ("type", &*self.event.event),
            ("address", address.as_str()),
            ("since", since.as_str()),
            ("until", until.as_str()),
        ];
        Some(url("/console/activity", &query))
    }

    /// Returns whether the outcome is `success`.
    pub fn is_success(&self) -> bool {
        self.event.outcome == Outcome::Success.as_str()
    }

    /// Returns `None` for an event that this release does not know.
    fn decode(&self) -> Option<Event> {
        RecordedEvent::decode(&self.record.to_string()).map(|recorded| recorded.event)
    }

    fn credential(&self) -> Option<String> {
        match self.decode()? {
            Event::LoginAccepted { credential, .. } => Some(credential),
            _ => None,
        }
    }

    /// Returns the authentication method of a login.
    pub fn login_method(&self) -> Option<&'static str> {
        match self.decode()? {
            Event::LoginAccepted { method, .. }
            | Event::LoginFailed { method, .. }
            | Event::AdminLogin { method, .. }
            | Event::AdminLoginFailed { method, .. } => Some(method),
            _ => None,
        }
    }

    /// Returns the fingerprint of the key that a failed login offered.
    pub fn offered_key(&self) -> Option<String> {
        match self.decode()? {
            Event::LoginFailed { fingerprint, .. } => fingerprint,
            _ => None,
        }
    }

    /// Returns whether the event contains an AS2 receipt.
    pub fn has_receipt(&self) -> bool {
        matches!(
            self.decode(),
            Some(Event::As2Received { receipt: Some(_), .. } | Event::As2ReceiptReceived { .. })
        )
    }

    fn title(&self) -> String {
        prose::headline(self.record, Audience::Administrator)
    }

    /// Returns the client's IP address, or an empty string.
    pub fn address(&self) -> String {
        summary::address(self.record)
    }

    /// Returns the CSS class for its severity.
    pub fn tone(&self) -> &'static str {
        match &*self.event.severity {
            "error" | "critical" => "danger",
            "info" if self.is_success() => "",
            _ => "warning",
        }
    }

    /// Describes what the event is about.
    pub fn details(&self) -> String {
        let field = |name| prose::field(self.record, name);
        let after = |word: &str, text: String| {
            if text.is_empty() {
                text
            } else {
                format!("{word} {text}")
            }
        };

        let target = Some(field("target_storage"))
            .filter(|storage| !storage.is_empty())
            .map(|storage| format!("{storage}:{}", field("target")));
        // The changed fields appear when the row is opened.
        let changes = summary::changed_objects(&json!({ "objects": self.record["objects"] }))
            .replace("put ", "saved ")
            .replace("delete ", "deleted ");
        let protocol = if self.event.account.is_some() {
            label(field("protocol"))
        } else {
            String::new()
        };

        let mut parts = vec![
            field("path"),
            after("to", target.unwrap_or_default()),
            field("size"),
            after("over", protocol),
            after("with", text(self.credential())),
            field("detail"),
            after("decided by", field("skipped_by")),
            sentence(changes),
            after("attempt", field("attempts")),
            sentence(cause(field("reason"))),
        ];

        parts.retain(|part| !part.is_empty());
        parts.join(" · ")
    }

    fn fields(&self) -> Vec<(&'a str, String)> {
        let fields = self.record.as_object().into_iter().flatten();
        fields
            .filter(|(name, value)| !value.is_null() && !["number", "prev_hash", "hash"].contains(&name.as_str()))
            .map(|(name, value)| (name.as_str(), text(value)))
            .collect()
    }

    /// Returns the label and URL of each related search.
    fn searches(&self) -> Vec<(&'static str, String)> {
        let related = [
            ("Same session", "session", text(&self.event.session)),
            ("Same partner", "partner", text(&self.event.partner)),
            ("Same account", "account", text(&self.event.account)),
            ("Same transfer", "transfer", text(&self.event.transfer)),
            ("Same path", "path", text(&self.event.storage_path)),
            ("Same address", "address", self.address()),
        ];
        let related = related.into_iter().filter(|(_, _, value)| !value.is_empty());
        related
            .map(|(label, name, value)| (label, url("/console/activity", &[(name, &value)])))
            .collect()
    }

    fn timeline(&self) -> Option<String> {
        self.event.tracking_id.as_ref().map(super::files::href)
    }
}

/// Returns whether the query asks for nothing that routine events answer.
fn hides_routine(query: &Fields) -> bool {
    !SPECIFIC_FILTERS.iter().any(|name| query.has(name))
}

/// Returns the rows for `records`. Unless the query asks for everything, consecutive repeats are one row.
fn fold<'a>(records: &'a [Value], query: &Fields) -> Vec<EventRow<'a>> {
    let mut rows: Vec<EventRow<'a>> = Vec::new();
    for row in records.iter().map(EventRow::new) {
        if row.is_noise() && hides_routine(query) {
            continue;
        }
        match rows.last_mut() {
            Some(last) if !query.has("routine") && last.is_like(&row) => last.repeats.push(row.event.time.into_owned()),
            _ => rows.push(row),
        }
    }
    rows
}

/// Returns the chips that Activity shares with the lists of changes and sessions. A viewer gets only those two.
pub fn views(ctx: &Context) -> Vec<Chip> {
    let page = |label: &str, path: &str, query: &[(&str, &str)]| Chip {
        label: label.to_owned(),
        url: url(path, query),
        is_current: ctx.uri.path() == path,
    };
    let events = |label: &str, query: &[(&str, &str)]| {
        if ctx.uri.path() == "/console/activity" {
            ctx.chip(label, query)
        } else {
            page(label, "/console/activity", query)
        }
    };

    let mut chips = Vec::new();
    if ctx.is_auditor() {
        for (label, types, outcomes) in QUICK_FILTERS {
            let types = EventType::join(types);
            chips.push(events(
                label,
                &[("type", types.as_str()), ("outcome", outcomes), ("routine", "")],
            ));
        }
        chips.push(events("Everything", &[("type", ""), ("outcome", ""), ("routine", "1")]));
    }

    let kind = ctx.query.get("of");
    let name = ctx.subject_name();
    chips.push(page("Changes", "/console/changes", &[("kind", kind), ("name", name)]));

    // Outside the history of an object, the sessions have a tab.
    if matches!(ctx.subject_kind(), Some(Kind::Account | Kind::Partner)) {
        chips.push(page("Sessions", "/console/sessions", &[(kind, name)]));
    }

    chips
}

/// Returns the chips that remove a filter from the list of changes.
pub fn change_filters(ctx: &Context) -> Vec<Chip> {
    ctx.active_filters(&[("name", "Name"), ("kind", "Kind"), ("actor", "Changed by")])
}

/// Returns the chips that remove a filter from the list of sessions.
pub fn session_filters(ctx: &Context) -> Vec<Chip> {
    ctx.active_filters(&[
        ("account", "Account"),
        ("partner", "Partner"),
        ("service", "Service"),
        ("node", "Node"),
    ])
}

/// Returns the names of the fields under "More filters", separated by spaces.
fn dialog_fields() -> String {
    format!(
        "partner account transfer type {}",
        MORE_FILTERS.map(|filter| filter.0).join(" ")
    )
}

/// Returns the fields of the page's query that are filters.
fn filters(ctx: &Context) -> Vec<(&str, &str)> {
    let is_filter = |name: &str| MAIN_FILTERS.contains(&name) || MORE_FILTERS.iter().any(|filter| filter.0 == name);
    let fields = ctx.query.0.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    fields
        .filter(|(name, value)| is_filter(name) && !value.is_empty())
        .collect()
}

/// Returns the page's filters for the API. A `path` that is a plain word matches any part of a file name.
fn event_filter(query: &Fields) -> EventFilter {
    let all = |name| {
        let values = query.all(name).into_iter().filter(|value| !value.is_empty());
        values.map(str::to_owned).collect()
    };
    let path = query.optional("path").map(|path| {
        let is_part = NAME_PART_BYTES.contains(&path.len()) && !path.contains(['/', '*', '?', '[', '{', '}']);
        if is_part { format!("*{path}*") } else { path }
    });

    EventFilter {
        since: query.optional("since"),
        until: query.optional("until"),
        types: all("type"),
        exclude_type: Vec::new(),
        tenant: all("tenant"),
        outcome: all("outcome"),
        severity: all("severity"),
        account: all("account"),
        partner: all("partner"),
        provider: all("provider"),
        actor: all("actor"),
        transfer: all("transfer"),
        address: query.optional("address"),
        path,
        sha256: all("sha256"),
        node: all("node"),
        session: all("session"),
        tracking_id: query.optional("tracking_id"),
        id: query.optional("id"),
    }
}

/// Returns [`event_filter`] for the list of events. Every search records an `audit-read`, which would soon fill that list.
fn list_filter(query: &Fields) -> EventFilter {
    let mut filter = event_filter(query);
    if filter.types.is_empty() && filter.actor.is_empty() && filter.id.is_none() && !query.has("routine") {
        filter.exclude_type.push(EventType::AuditRead.name().to_owned());
        if hides_routine(query) {
            filter
                .exclude_type
                .extend(ROUTINE.iter().map(|routine| routine.name().to_owned()));
        }
    }
    filter
}

/// Searches the events of all nodes.
pub async fn find(ctx: &Context, filter: EventFilter, order: Order, page: Paging) -> Result<EventPage> {
    let order = EventOrder { order };
    Box::pin(ctx.call(SearchEvents { filter, order, page })).await
}

/// Parses the records that a search has found.
pub fn records(page: &EventPage) -> Result<Vec<Value>> {
    let records = page
        .events
        .iter()
        .map(|record| record.get().parse().map_err(Error::internal));
    records.collect()
}

#[derive(Template)]
#[template(path = "activity/search.html")]
struct SearchPage<'a> {
    ctx: &'a Context,
    /// The API's response.
    found: EventPage,
    records: Vec<Value>,
    /// Why the filters are invalid.
    error: Option<Error>,
    /// The time before the search, from which the live view continues.
    started: Timestamp,
}

impl SearchPage<'_> {
    fn rows(&self) -> Vec<EventRow<'_>> {
        fold(&self.records, &self.ctx.query)
    }

    /// Returns the URL of `page` with the current filters, apart from those that `changes` replace.
    fn link(&self, page: &str, changes: &[(&str, &str)]) -> String {
        let mut query = filters(self.ctx);
        query.retain(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
        url(&url(&format!("/console/activity{page}"), &query), changes)
    }

    fn export_url(&self) -> String {
        self.link("/export", &[])
    }

    fn is_live(&self) -> bool {
        self.ctx.query.has("live") && self.error.is_none()
    }

    fn toggle_live_url(&self) -> String {
        if self.is_live() {
            self.link("", &[])
        } else {
            self.link("", &[("live", "1"), ("until", "")])
        }
    }

    fn stream_url(&self) -> String {
        self.link("/live", &[("since", &format!("{:.3}", self.started)), ("until", "")])
    }

    /// Returns the label of the query's `type`, if that is not a single event.
    fn other_type(&self) -> Option<&str> {
        let current =
            Some(self.ctx.query.get("type")).filter(|current| !current.is_empty() && !EVENT_NAMES.contains(current))?;
        Some(
            QUICK_FILTERS
                .iter()
                .find(|filter| EventType::join(filter.1) == current)
                .map_or(current, |filter| filter.0),
        )
    }

    /// Returns the chips that remove a filter, apart from the filters of the current view.
    fn active(&self) -> Vec<Chip> {
        let mut names = vec![
            ("path", "File"),
            ("partner", "Partner"),
            ("account", "Account"),
            ("transfer", "Transfer"),
            ("type", "Event"),
        ];
        names.extend(MORE_FILTERS.map(|(name, label, _)| (name, label)));
        if views(self.ctx).iter().any(|view| view.is_current) {
            names.retain(|(name, _)| !["type", "outcome"].contains(name));
        }
        self.ctx.active_filters(&names)
    }
}

async fn search(ctx: Context) -> Result {
    if !ctx.is_auditor() {
        return Ok(ctx.redirect("/console/changes", ""));
    }

    let started = Timestamp::now();
    let (mut found, error) = match find(&ctx, list_filter(&ctx.query), Order::Newest, ctx.paging(PAGE_SIZE)).await {
        Ok(found) => (found, None),
        Err(error) if error.code == Some(ProblemCode::Malformed) => (EventPage::default(), Some(error)),
        Err(error) => return Err(error),
    };

    let mut all = records(&found)?;
    for _ in 1..MAX_SEARCHES {
        // A short page means that the search has ended or has reached its own limit.
        if found.next.is_none() || found.events.len() < PAGE_SIZE || fold(&all, &ctx.query).len() >= PAGE_SIZE / 2 {
            break;
        }
        let page = Paging {
            limit: Some(PAGE_SIZE),
            after: found.next.take(),
        };

        let older = find(&ctx, list_filter(&ctx.query), Order::Newest, page).await?;
        all.extend(records(&older)?);
        found.events = older.events;
        found.next = older.next;
        found.damaged.extend(older.damaged);
        found.expired_until = found.expired_until.or(older.expired_until);
    }

    render(&SearchPage {
        ctx: &ctx,
        records: all,
        found,
        error,
        started,
    })
}

#[derive(Template)]
#[template(path = "activity/details.html")]
struct EventDetails<'a> {
    row: EventRow<'a>,
}

/// Renders the fields of the event `id`, when its row is opened.
async fn event_details(ctx: Context) -> Result {
    let id = ctx.query.optional("id").ok_or_else(Error::not_found)?;
    let filter = EventFilter {
        id: Some(id),
        ..EventFilter::default()
    };
    let found = find(&ctx, filter, Order::Newest, first(1)).await?;
    let record = records(&found)?.pop().ok_or_else(Error::not_found)?;
    render(&EventDetails {
        row: EventRow::new(&record),
    })
}

/// Passes on the API's server-sent events, with each record replaced by its HTML.
async fn follow(ctx: Context) -> Result {
    let last_id = ctx.headers.get("last-event-id").and_then(|id| id.to_str().ok());
    let last_event_id = last_id.map(str::to_owned);
    let filter = list_filter(&ctx.query);
    let resume = Resume { last_event_id };
    let response = ctx.send(&FollowEvents { filter, resume }.to_request()).await?;
    // Within the process, a frame always consists of whole events.
    let frames = response.into_body().into_data_stream();
    let query = ctx.query.clone();
    let frames = frames.map_ok(move |frame| render_frame(&String::from_utf8_lossy(&frame), &query));
    Ok(([(header::CONTENT_TYPE, "text/event-stream")], Body::from_stream(frames)).into_response())
}

fn render_frame(frame: &str, query: &Fields) -> String {
    let messages: Vec<_> = frame.split_inclusive("\n\n").collect();
    let render = |message: &&str| {
        let record = if message.starts_with("event: record\n") {
            message.split_once("\ndata: ")
        } else {
            None
        };
        let Some((head, data)) = record else {
            return (*message).to_owned();
        };
        let event = serde_json::from_str::<Value>(data).ok();
        let html = fold(event.as_slice(), query).first().and_then(|row| row.render().ok());
        // As a JSON string, the HTML is a single line.
        format!("{head}\ndata: {}\n\n", json!(html.unwrap_or_default()))
    };
    messages[messages.len().saturating_sub(MAX_LIVE_BATCH)..]
        .iter()
        .map(render)
        .collect()
}

/// Streams all matching events as CSV. A failure after the first page aborts the download, so that it cannot pass for
/// a complete one.
async fn export(ctx: Context) -> Result {
    let (first, next) = export_page(&ctx, None).await?;
    let rest = stream::try_unfold((ctx, next), |(ctx, after)| async move {
        if after.is_none() {
            return Ok::<_, Error>(None);
        }
        let (rows, next) = export_page(&ctx, after).await?;
        Ok(Some((rows, (ctx, next))))
    });
    let rows = stream::iter([Ok(format!("{}\r\n{first}", csv::header()))]).chain(rest);
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8"),
        (
            header::CONTENT_DISPOSITION,
            "attachment; filename=\"argosy-events.csv\"",
        ),
    ];
    Ok((headers, Body::from_stream(rows)).into_response())
}

/// Returns the rows of one page, and the cursor of the next.
async fn export_page(ctx: &Context, after: Option<String>) -> Result<(String, Option<String>)> {
    let limit = Some(EXPORT_PAGE_SIZE);
    let page = find(ctx, event_filter(&ctx.query), Order::Newest, Paging { limit, after }).await?;
    let records = records(&page)?;
    let events = records.iter().filter_map(Value::as_object);

    let mut gaps = Vec::from_iter(
        page.damaged
            .iter()
            .map(|id| format!("event {id} was changed or removed")),
    );
    if page.next.is_none() {
        gaps.extend(page.missing.iter().map(ToString::to_string));
        let expired = page.expired_until.map(prose::format_time);
        gaps.extend(expired.map(|time| format!("events up to {time} may be missing, because they have expired")));
    }

    let gaps = gaps
        .iter()
        .map(|gap| csv::statement_row(&csv::header(), &format!("Gap: {gap}")));
    let rows = events.map(|event| csv::row(event.clone())).chain(gaps);
    let rows = rows.map(|row| sanitize(&row) + "\r\n");
    Ok((rows.collect(), page.next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quick_filters_have_every_event_that_moves_a_file() {
        // Each of these comes with one that a filter has.
        let repeats = [
            "as2-received",
            "as2-sent",
            "as2-receipt-received",
            "as2-receipt-sent",
            "file-uploaded",
            "upload-appended",
        ];
        let mails = ["invitation-sent", "reminder-sent", "notification-sent"];
        let filtered = Vec::from_iter(QUICK_FILTERS.iter().flat_map(|filter| filter.1).map(|kind| kind.name()));

        let words = [
            "upload",
            "download",
            "arrived",
            "delivered",
            "found",
            "received",
            "-sent",
        ];
        let mut missing = EVENT_NAMES.to_vec();
        missing.retain(|name| words.iter().any(|word| name.contains(word)));
        missing.retain(|name| !filtered.contains(name) && !repeats.contains(name) && !mails.contains(name));
        assert_eq!(missing, [""; 0]);
    }

    #[test]
    fn hides_handshakes_and_folds_repeats_but_keeps_denials() {
        let records = ["network-not-allowed", "handshake-failed", "network-not-allowed"].map(
            |code| json!({ "event": "connection-rejected", "service": "https", "reason_code": code, "reason": code }),
        );
        for (query, expected) in [
            ("", vec![1]),
            ("routine=1", vec![0, 0, 0]),
            ("outcome=denied,error", vec![0, 0, 0]),
        ] {
            let rows = fold(&records, &Fields::parse(query));
            assert_eq!(Vec::from_iter(rows.iter().map(|row| row.repeats.len())), expected);
        }
    }
}
