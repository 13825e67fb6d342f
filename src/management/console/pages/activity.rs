//! The Activity page: searches, follows and exports the events of all nodes.

use argosy_api::Operation;
use argosy_api::audit::{EventFilter, EventOrder, EventPage, FollowEvents, Order, SearchEvents};
use argosy_api::options::Resume;
use argosy_events::prose::{self, Audience};
use argosy_events::{EVENT_NAMES, Event, EventType, FileVerb, Outcome, RecordedEvent, csv, summary};
use argosy_util::text::sanitize;
use axum::body::Body;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::header;
use jiff::Timestamp;
use serde::Deserialize;

use crate::html::{label, sentence, text};
use crate::prelude::*;

/// Number of events on a page.
const PAGE_SIZE: usize = 50;
/// Number of events that an export holds in memory.
const EXPORT_PAGE_SIZE: usize = 1000;
/// Lengths at which a word is searched for as part of a file name. The index and the size of a glob set the bounds.
const NAME_PART_BYTES: std::ops::RangeInclusive<usize> = 3..=254;
/// Maximum number of events that the live view renders from one batch; the newest are kept.
const MAX_LIVE_BATCH: usize = 500;

/// The filters that are always shown.
const MAIN_FILTERS: [&str; 6] = ["path", "partner", "account", "type", "since", "routine"];
/// The parameter, label and placeholder of the filters that are folded away.
const MORE_FILTERS: [(&str, &str, &str); 12] = [
    ("until", "Until", "2027-01-31 or 1h"),
    ("outcome", "Outcome", "denied,error"),
    ("severity", "Lowest severity", "warning"),
    ("address", "Address or network", "10.0.0.0/8"),
    ("transfer", "Transfer", ""),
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
    EventType::File(FileVerb::Arrived),
    EventType::File(FileVerb::Hashed),
    EventType::File(FileVerb::Listed),
    EventType::File(FileVerb::AttributesSet),
    EventType::SessionEnded,
    EventType::TransferCompleted,
    EventType::StorageListed,
    EventType::NodeStarted,
    EventType::NodeStopped,
    EventType::ServiceOpened,
    EventType::ServiceClosed,
    EventType::LeaderChanged,
    EventType::PeerDown,
    EventType::PeerUp,
];
/// The filters that ask for routine events too.
const SPECIFIC_FILTERS: [&str; 6] = ["routine", "outcome", "severity", "session", "sha256", "tracking_id"];
/// The label, `type` and `outcome` of each quick filter.
const QUICK_FILTERS: [(&str, &[EventType], &str); 8] = [
    ("All", &[], ""),
    (
        "Uploads",
        &[
            EventType::File(FileVerb::Uploaded),
            EventType::File(FileVerb::UploadAborted),
        ],
        "",
    ),
    (
        "Downloads",
        &[
            EventType::File(FileVerb::Downloaded),
            EventType::File(FileVerb::DownloadAborted),
        ],
        "",
    ),
    ("Logins", &[EventType::LoginAccepted, EventType::AdminLogin], ""),
    (
        "Failed logins",
        &[EventType::LoginFailed, EventType::AdminLoginFailed],
        "",
    ),
    (
        "Deliveries",
        &[
            EventType::TransferDelivered,
            EventType::TransferRetrying,
            EventType::TransferFailed,
            EventType::TransferInDoubt,
        ],
        "",
    ),
    (
        "Configuration",
        &[EventType::CatalogChanged, EventType::ChangeRejected],
        "",
    ),
    ("Problems", &[], "denied,error,aborted"),
];

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/activity", get(search))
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
}

impl<'a> EventRow<'a> {
    /// Reads one of the [`records`] of a search.
    pub fn new(record: &'a Value) -> Self {
        let event = Deserialize::deserialize(record).unwrap_or_default();
        Self { event, record }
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
        let changes = summary::changed_objects(self.record)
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
            sentence(changes),
            after("attempt", field("attempts")),
            sentence(field("reason")),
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
    if filter.types.is_empty() && filter.actor.is_empty() && filter.id.is_none() {
        filter.exclude_type.push(EventType::AuditRead.name().to_owned());
        if !SPECIFIC_FILTERS.iter().any(|name| query.has(name)) {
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
        self.records.iter().map(EventRow::new).collect()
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

    /// Returns the label and URL of each quick filter, and whether it is the current one.
    fn tabs(&self) -> Vec<(&'static str, String, bool)> {
        let query = &self.ctx.query;
        let tabs = QUICK_FILTERS.map(|(label, types, outcomes)| {
            let types = EventType::join(types);
            let changes = [
                ("type", types.as_str()),
                ("outcome", outcomes),
                ("live", query.get("live")),
            ];
            let is_current = query.get("type") == types && query.get("outcome") == outcomes;
            (label, self.link("", &changes), is_current)
        });
        tabs.into()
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

    fn is_filtered(&self) -> bool {
        !filters(self.ctx).is_empty()
    }

    fn has_more_filters(&self) -> bool {
        let is_quick = self.tabs().iter().any(|tab| tab.2);
        let mut names = MORE_FILTERS.iter().map(|filter| filter.0);
        names.any(|name| self.ctx.query.has(name) && !(is_quick && name == "outcome"))
    }
}

async fn search(ctx: Context) -> Result {
    let started = Timestamp::now();
    let (found, error) = match find(&ctx, list_filter(&ctx.query), Order::Newest, ctx.paging(PAGE_SIZE)).await {
        Ok(found) => (found, None),
        Err(error) if error.code == Some(ProblemCode::Malformed) => (EventPage::default(), Some(error)),
        Err(error) => return Err(error),
    };
    render(&SearchPage {
        ctx: &ctx,
        records: records(&found)?,
        found,
        error,
        started,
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
    let frames = frames.map_ok(|frame| render_frame(&String::from_utf8_lossy(&frame)));
    Ok(([(header::CONTENT_TYPE, "text/event-stream")], Body::from_stream(frames)).into_response())
}

fn render_frame(frame: &str) -> String {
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
        let html = event.and_then(|event| EventRow::new(&event).render().ok());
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
    let rows = events.map(|event| sanitize(&csv::row(event.clone())) + "\r\n");
    Ok((rows.collect(), page.next))
}
