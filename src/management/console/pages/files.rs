//! The list of files, the page of one file, and the due times of expected files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_api::alerts::Cause;
use argosy_api::files::{
    AccountFilter, Delivery, DueTime, DueTimes, GetFile, ListDeadlines, ListFiles, LocationRole, Period, ResendFiles,
    ResendSelection, Resends, TrackedFile, TrackedFiles, TrackingFilter, TrackingState,
};
use argosy_api::transfers::{GetTransferStatus, TransferStatus};
use argosy_events::prose::{Audience, headline};
use argosy_model::catalog::{Transfer, TransferDestination};
use argosy_model::ids::Name;
use argosy_util::text::{plural, visible};

use super::alerts::Panel;
use super::file_queue;
use super::timeline::{Entry, Timeline};
use crate::filters::Chip;
use crate::html::{self, cause};
use crate::places::{Labels, Places};
use crate::prelude::*;

/// Files per page, and so per selection.
const PAGE_SIZE: usize = 50;

/// Maximum number of files that are exported or sent again at once.
const MAX_LISTED_FILES: usize = 10_000;

/// Maximum number of due times on a page.
const MAX_ROWS: usize = 200;

/// The label and `state` of each chip of Files.
const STATES: [(&str, &str); 4] = [
    ("All", ""),
    ("Failed", "failed,in-doubt,rejected"),
    ("Waiting", "waiting"),
    ("Delivered", "delivered,collected"),
];

/// The label and `state` of each chip of the expected files.
const DUE_STATES: [(&str, &str); 4] = [
    ("All", ""),
    ("Late or missed", "late,missed"),
    ("Expected", "expected"),
    ("On time", "on-time"),
];

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/files", get(list).post(resend))
        .route("/console/files/{id}", get(show))
        .route("/console/resend", get(preview_resend))
        .route("/console/expected", get(expected))
}

/// Returns the URL of a file's page.
pub fn href(id: impl ToString) -> String {
    format!("/console/files/{}", encode(id.to_string()))
}

/// Returns the URL of a copy of `file`, unless that is among the files of a deleted partner.
fn copy_href(file: &TrackedFile, copy: &argosy_model::catalog::StoragePath) -> Option<String> {
    use argosy_model::catalog::archive::ARCHIVE_FOLDER;
    use argosy_model::catalog::tables::removals::REMOVED_FOLDER;

    let is_in = |folder: &str| copy.path.components().any(|name| name == folder.as_bytes());
    if is_in(REMOVED_FOLDER) {
        None
    } else if is_in(ARCHIVE_FOLDER) {
        Some(super::archive::href(&file.id))
    } else {
        Some(super::folders::file_href(copy))
    }
}

/// Returns the URL of the `expected-file` that a due time belongs to.
pub fn deadline_href(due: &DueTime) -> String {
    crate::navigation::object_url(Kind::ExpectedFile, due.deadline.as_str())
}

/// The state of a file as it is shown.
pub struct Badge {
    /// The text.
    pub label: String,
    /// The CSS class.
    pub tone: &'static str,
}

/// Returns the badge of a file. One that cannot move on never looks as if it were done.
pub fn badge(file: &TrackedFile) -> Badge {
    let cause = file.explanation.as_ref().and_then(|explanation| explanation.cause);
    match file.state {
        TrackingState::Arrived | TrackingState::Delivered | TrackingState::Collected if cause.is_some() => Badge {
            label: "Needs attention".to_owned(),
            tone: "warning",
        },
        state => Badge {
            label: html::label(state),
            tone: super::transfers::tone(state),
        },
    }
}

/// Says in one line why a file waits or has failed.
pub fn summary(file: &TrackedFile) -> Option<String> {
    match &file.explanation {
        Some(explanation) => Some(explanation.summary.clone()),
        None => file.reason.as_ref().map(cause),
    }
}

/// Returns the period in the query.
pub fn period(query: &Fields) -> Period {
    Period {
        since: query.trimmed("since"),
        until: query.trimmed("until"),
    }
}

/// Why a file cannot be sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Obstacle {
    #[error("its transfer no longer exists")]
    NoTransfer,
    #[error("its transfer delivers only whole batches")]
    Batch,
    #[error("its transfer no longer has that destination")]
    NoDestination,
    #[error("the partner is disabled")]
    PartnerDisabled,
    #[error("no copy of the original remains")]
    NoCopy,
    #[error("it is still waiting for its delivery")]
    Waiting,
}

/// Decides which files can be sent again.
struct Resending {
    /// The transfers of the files, with `None` for a deleted one. Those that could not be read are missing.
    transfers: BTreeMap<Name, Option<Typed<Transfer>>>,
    places: Arc<Places>,
}

impl Resending {
    async fn load(ctx: &Context, files: &[TrackedFile], places: Arc<Places>) -> Self {
        let mut names = BTreeSet::new();
        for file in files {
            names.extend(file.deliveries.iter().map(|delivery| delivery.transfer.clone()));
        }
        let mut transfers = BTreeMap::new();
        for name in names {
            let found = ctx.read::<Transfer>(name.as_str()).await;
            if found
                .as_ref()
                .err()
                .is_none_or(|error| error.status == StatusCode::NOT_FOUND)
            {
                transfers.insert(name, found.ok());
            }
        }
        Self { transfers, places }
    }

    fn has_transfer(&self, delivery: &Delivery) -> bool {
        self.route_obstacle(delivery) != Some(Obstacle::NoTransfer)
    }

    /// Returns why the destination of `delivery` can get no file again.
    fn route_obstacle(&self, delivery: &Delivery) -> Option<Obstacle> {
        let Some(found) = self.transfers.get(&delivery.transfer)? else {
            return Some(Obstacle::NoTransfer);
        };
        let transfer = &found.spec.resource;
        if transfer.batch.zip.is_some() || transfer.destinations.iter().any(TransferDestination::has_batch_marker) {
            return Some(Obstacle::Batch);
        }
        match transfer
            .destinations
            .iter()
            .find(|to| to.has_label(&delivery.destination))
        {
            Some(to) => self
                .places
                .is_disabled(transfer, to)
                .then_some(Obstacle::PartnerDisabled),
            None => Some(Obstacle::NoDestination),
        }
    }

    fn obstacle(&self, file: &TrackedFile, delivery: &Delivery) -> Option<Obstacle> {
        if let Some(obstacle) = self.route_obstacle(delivery) {
            return Some(obstacle);
        }

        let cause = file.explanation.as_ref().and_then(|explanation| explanation.cause);
        if cause == Some(Cause::Held) && delivery.state == TrackingState::Waiting {
            return Some(Obstacle::Waiting);
        }

        // After a failed attempt, a request starts the next one at once.
        if delivery.state == TrackingState::Waiting && delivery.reason.is_none() {
            return Some(Obstacle::Waiting);
        }
        let has_copy = file
            .copies
            .iter()
            .any(|copy| copy.role != LocationRole::Delivered || copy.location == delivery.source.location);
        (!has_copy).then_some(Obstacle::NoCopy)
    }

    /// Returns whether a request for all destinations can work. One disabled partner fails it.
    fn is_possible(&self, file: &TrackedFile) -> bool {
        let obstacles = Vec::from_iter(file.deliveries.iter().map(|delivery| self.obstacle(file, delivery)));
        obstacles.contains(&None) && !obstacles.contains(&Some(Obstacle::PartnerDisabled))
    }

    /// Returns why no destination can get the file again, if it has any.
    fn refusal(&self, file: &TrackedFile) -> Option<Obstacle> {
        if file
            .deliveries
            .iter()
            .any(|delivery| self.obstacle(file, delivery).is_none())
        {
            return None;
        }
        self.obstacle(file, file.deliveries.first()?)
    }
}

/// The names of the senders and places of the files on a page.
struct FilePlaces {
    owners: Arc<Places>,
    labels: Labels,
}

impl FilePlaces {
    fn new(owners: Arc<Places>, files: &[TrackedFile]) -> Self {
        let mut locations = Vec::new();
        for file in files {
            if file.sender.is_none() {
                locations.push(source_folder(file));
            }
            locations.extend(file.deliveries.iter().map(|delivery| delivery.destination.clone()));
        }

        let labels = owners.labels(locations);
        Self { owners, labels }
    }
}

/// Returns the folder from which a file was taken, or else the root of its storage.
fn source_folder(file: &TrackedFile) -> String {
    let Some(delivery) = file.deliveries.first() else {
        return format!("{}:/", html::text(&file.storage));
    };

    let location = delivery.source.location.to_string();
    let folder = location.rsplit_once('/').map_or("", |(folder, _)| folder);
    format!("{folder}/")
}

/// Names the destination of a delivery.
fn destination(places: &FilePlaces, delivery: &Delivery) -> String {
    places.labels.get(&delivery.destination)
}

/// Names the destinations of `deliveries`, each once.
fn destinations<'a>(places: &FilePlaces, deliveries: impl Iterator<Item = &'a Delivery>) -> String {
    const MAX_NAMED: usize = 5;
    let mut names = Vec::from_iter(BTreeSet::from_iter(
        deliveries.map(|delivery| destination(places, delivery)),
    ));
    if names.len() > MAX_NAMED {
        let others = names.split_off(MAX_NAMED - 1).len();
        names.push(format!("and {others} more"));
    }
    html::text(names)
}

/// Counts the deliveries in each state, the most urgent first.
fn count_states(file: &TrackedFile) -> BTreeMap<TrackingState, usize> {
    let mut counts = BTreeMap::new();
    for delivery in &file.deliveries {
        *counts.entry(delivery.state).or_default() += 1;
    }
    counts
}

/// Returns the deliveries in the order of their time. Of many, those that are stuck come first.
fn listed_deliveries(file: &TrackedFile) -> Vec<&Delivery> {
    let mut deliveries = Vec::from_iter(&file.deliveries);
    if deliveries.len() > MAX_UNFOLDED {
        deliveries.sort_by_key(|delivery| (delivery.state, &delivery.destination));
    }
    deliveries
}

/// Number of partners, copies or downloads above which a file's page folds their list.
const MAX_UNFOLDED: usize = 10;

/// Says from where to where a file goes: `Acme → ERP`.
fn route(places: &FilePlaces, file: &TrackedFile) -> String {
    let origin = match &file.sender {
        Some(sender) => places.owners.account(sender),
        None => places.labels.get(&source_folder(file)),
    };
    if file.deliveries.is_empty() {
        return format!("From {origin}");
    }
    format!("{origin} → {}", destinations(places, file.deliveries.iter()))
}

/// Returns the size of a file and its latest copies, one on each line.
fn tooltip(file: &TrackedFile) -> String {
    let mut lines = vec![html::size(file.size)];
    lines.extend(file.copies.iter().take(3).map(|copy| visible(&copy.location)));
    lines.join("\n")
}

/// Returns the chips that remove a filter. The state is among them unless it is one of `states`.
fn active_chips(ctx: &Context, states: &[(&str, &str)]) -> Vec<Chip> {
    let mut filters = vec![
        ("name", "Name"),
        ("partner", "Partner"),
        ("direction", "Direction"),
        ("account", "Account"),
        ("transfer", "Transfer"),
    ];
    if !states.iter().any(|(_, state)| ctx.query.is("state", state)) {
        filters.push(("state", "State"));
    }
    ctx.active_filters(&filters)
}

#[derive(Template)]
#[template(path = "files/list.html")]
struct ListPage<'a> {
    ctx: &'a Context,
    page: Result<TrackedFiles>,
    places: FilePlaces,
    resending: Resending,
    /// The queue of the transfer by which the list is filtered.
    queue_url: Option<String>,
    /// The number of files that this transfer has failed to deliver.
    held: u64,
}

impl ListPage<'_> {
    fn states(&self) -> Vec<Chip> {
        self.ctx.chips("state", &STATES)
    }

    fn active(&self) -> Vec<Chip> {
        active_chips(self.ctx, &STATES)
    }

    /// Returns the link that sends the files of this search again, once it is limited to one direction and a period.
    fn resend_url(&self) -> Option<String> {
        let query = &self.ctx.query;
        let is_limited = query.trimmed("direction").is_some() && query.trimmed("since").is_some();
        let (_, search) = self.ctx.here().split_once('?')?;
        (is_limited && self.ctx.can_operate()).then(|| format!("/console/resend?{search}"))
    }

    fn has_selection(&self) -> bool {
        let mut files = self.page.iter().flat_map(|page| &page.files);
        self.ctx.can_operate() && files.any(|file| self.resending.is_possible(file))
    }
}

/// Returns the status of the transfer in the query, if that exists.
async fn transfer_status(ctx: &Context) -> Option<TransferStatus> {
    let name: Name = ctx.query.trimmed("transfer")?.parse().ok()?;
    ctx.call(GetTransferStatus { name }).await.ok()
}

fn filter_in(fields: &Fields) -> Result<TrackingFilter> {
    let states = fields.get("state").split_terminator(',');
    let direction = serde_json::from_value(json!(fields.trimmed("direction")));

    Ok(TrackingFilter {
        account: fields.trimmed("account"),
        partner: fields.trimmed("partner"),
        direction: direction.map_err(|_| Error::invalid_filter("direction"))?,
        transfer: fields.trimmed("transfer"),
        name: fields.trimmed("name"),
        state: serde_json::from_value(states.collect()).map_err(|_| Error::invalid_filter("state"))?,
    })
}

/// Returns the files of all pages, the newest first.
async fn all_files(ctx: &Context, filter: TrackingFilter, period: Period) -> Result<TrackedFiles> {
    let mut files = Vec::new();
    let mut after = None;

    while files.len() <= MAX_LISTED_FILES {
        let request = ListFiles {
            filter: filter.clone(),
            period: period.clone(),
            page: argosy_api::options::Paging {
                limit: Some(1000),
                after,
            },
        };
        let page = ctx.call(request).await?;
        files.extend(page.files);
        after = page.next.clone();
        if after.is_none() {
            return Ok(TrackedFiles { files, ..page });
        }
    }
    Err(Error::invalid(format!(
        "more than {MAX_LISTED_FILES} files match; choose a shorter period"
    )))
}

#[derive(Template)]
#[template(path = "files/resend.html")]
struct ResendPage<'a> {
    ctx: &'a Context,
    files: Vec<TrackedFile>,
    places: FilePlaces,
}

impl ResendPage<'_> {
    fn count(&self) -> String {
        plural(self.files.len() as u64, "file")
    }
}

/// Shows the delivered files of a search, which are sent again once that is confirmed.
async fn preview_resend(ctx: Context) -> Result {
    let filter = TrackingFilter {
        state: vec![TrackingState::Delivered, TrackingState::Collected],
        ..filter_in(&ctx.query)?
    };
    let mut files = all_files(&ctx, filter, period(&ctx.query)).await?.files;
    files.retain(|file| !file.deliveries.is_empty());
    files.reverse();

    let places = FilePlaces::new(Places::load(&ctx).await, &files);
    render(&ResendPage {
        ctx: &ctx,
        files,
        places,
    })
}

async fn list(ctx: Context) -> Result {
    if ctx.query.has("queue") {
        return file_queue::show(&ctx).await;
    }

    let query = &ctx.query;
    let filter = filter_in(query)?;
    if query.is("format", "csv") {
        let all = all_files(&ctx, filter, period(query)).await?;
        let csv = argosy_api::files::to_csv(&all.files, &all.gaps);
        let headers = [
            (http::header::CONTENT_TYPE, "text/csv; charset=utf-8"),
            (http::header::CONTENT_DISPOSITION, "attachment; filename=\"files.csv\""),
        ];
        return Ok((headers, csv).into_response());
    }

    let page = keep_form(
        ctx.call(ListFiles {
            filter,
            period: period(query),
            page: ctx.paging(PAGE_SIZE),
        })
        .await,
    )?;

    let files = page.as_ref().map(|page| page.files.as_slice()).unwrap_or_default();
    let places = Places::load(&ctx).await;
    let resending = Resending::load(&ctx, files, places.clone()).await;
    let places = FilePlaces::new(places, files);

    let status = transfer_status(&ctx).await;
    let queue_url = status
        .as_ref()
        .map(|status| file_queue::href(status.name.as_str(), file_queue::UNFINISHED));
    let report = status.and_then(|status| status.report).unwrap_or_default();

    render(&ListPage {
        ctx: &ctx,
        page,
        places,
        resending,
        queue_url,
        held: report.failed + report.retrying + report.in_doubt,
    })
}

/// Separates the errors that a page shows below its filters from those that replace the page.
pub fn keep_form<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(error) if matches!(error.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Err(error),
        other => Ok(other),
    }
}

#[derive(Template)]
#[template(path = "files/show.html")]
struct FilePage<'a> {
    ctx: &'a Context,
    file: TrackedFile,
    /// Why it waits or needs a person.
    panel: Option<Panel>,
    entries: Vec<Entry<'a>>,
    places: FilePlaces,
    resending: Resending,
}

impl FilePage<'_> {
    /// Returns the tracking ID of the file that this one repeats.
    fn original(&self) -> Option<&str> {
        self.file
            .deliveries
            .iter()
            .find_map(|delivery| delivery.original.as_deref())
    }

    /// Says what went wrong, for a file that has a `reason` but no explanation.
    fn verdict(&self) -> String {
        let state = self.file.state;
        let affected = self.file.deliveries.iter().filter(|delivery| delivery.state == state);
        let to = destinations(&self.places, affected);
        match state {
            TrackingState::Rejected => "The upload was refused.".to_owned(),
            _ if to.is_empty() => String::new(),
            TrackingState::Failed => format!("This file did not reach {to}."),
            TrackingState::InDoubt => format!("It is unknown whether this file reached {to}."),
            TrackingState::Waiting => format!("This file has not reached {to} yet."),
            TrackingState::Skipped => format!("This file was not sent to {to}."),
            TrackingState::Delivered | TrackingState::Collected => format!("This file has reached {to}."),
            _ => String::new(),
        }
    }
}

async fn show(ctx: Context, Path(id): Path<String>) -> Result {
    let timeline = Timeline::load(&ctx, &id).await?;

    let file = match ctx.call(GetFile { id: id.clone() }).await {
        // It has never had more than a temporary name.
        Err(error) if error.status == StatusCode::NOT_FOUND && !timeline.is_empty() => {
            return Ok(ctx.redirect(&url("/console/activity", &[("tracking_id", &id)]), ""));
        }
        file => file?,
    };

    let places = Places::load(&ctx).await;
    let resending = Resending::load(&ctx, std::slice::from_ref(&file), places.clone()).await;
    let places = FilePlaces::new(places, std::slice::from_ref(&file));

    render(&FilePage {
        ctx: &ctx,
        panel: Panel::of_file(&ctx, &file),
        file,
        entries: timeline.entries(),
        places,
        resending,
    })
}

#[derive(Template)]
#[template(path = "files/resent.html")]
struct ResentPage<'a> {
    ctx: &'a Context,
    reply: Resends,
}

/// Sends the file `only` again, or else each `id`.
async fn resend(ctx: Context) -> Result {
    let ids = Vec::from_iter(
        ctx.form
            .all(if ctx.form.has("only") { "only" } else { "id" })
            .into_iter()
            .map(str::to_owned),
    );
    if ids.is_empty() {
        return Err(Error::invalid("select the files first"));
    }

    let mut reply = Resends { files: Vec::new() };
    for ids in ids.chunks(argosy_api::files::MAX_RESENT_FILES) {
        let selection = ResendSelection {
            ids: ids.to_vec(),
            transfer: ctx.form.choice("transfer")?,
            destination: ctx.form.optional("destination"),
            partner: None,
        };
        reply.files.extend(ctx.call(ResendFiles { selection }).await?.files);
    }

    match &reply.files[..] {
        [file] if file.error.is_none() => Ok(ctx.redirect(
            &href(&file.id),
            &format!(
                "Queued {} for {}",
                visible(&file.name),
                plural(file.destinations.len() as u64, "destination")
            ),
        )),
        _ => render(&ResentPage { ctx: &ctx, reply }),
    }
}

#[derive(Template)]
#[template(path = "files/expected.html")]
struct ExpectedPage<'a> {
    ctx: &'a Context,
    found: Result<DueTimes>,
    states: Vec<Chip>,
    active: Vec<Chip>,
}

async fn expected(ctx: Context) -> Result {
    let mut found = keep_form(
        ctx.call(ListDeadlines {
            filter: AccountFilter {
                account: ctx.query.trimmed("account"),
                partner: ctx.query.trimmed("partner"),
            },
            period: period(&ctx.query),
        })
        .await,
    )?;

    if let Ok(DueTimes { deadlines, gaps }) = &mut found {
        deadlines.retain(|due| {
            !ctx.query.has("state")
                || ctx
                    .query
                    .get("state")
                    .split(',')
                    .any(|state| state == due.state.to_string())
        });
        gaps.extend(
            (deadlines.len() > MAX_ROWS)
                .then(|| format!("only the last {MAX_ROWS} due times are shown; narrow the search")),
        );
        deadlines.truncate(MAX_ROWS);
    }

    render(&ExpectedPage {
        ctx: &ctx,
        found,
        states: ctx.chips("state", &DUE_STATES),
        active: active_chips(&ctx, &DUE_STATES),
    })
}
