//! Tracked files, their counts, and the files that are expected. Reading works without a quorum.

use argosy_events::filter::{Filter, FilterError};
pub use argosy_events::tracking::{Delivery, Direction, LocationRole, TrackedFile, TrackedFiles, TrackingState};
use argosy_model::catalog::ObjectId;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use jiff::tz::TimeZone;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::options::Paging;

operations! {
    /// List the files that have arrived on any node, the newest first.
    ListFiles: GET "/api/v1/files", Auditor + Tenants {
        Query filter: TrackingFilter, Query period: Period, Query page: Paging,
    } -> TrackedFiles;

    /// Get a file by its tracking ID.
    GetFile: GET "/api/v1/files/{id}", Auditor + Tenants { Path id: String } -> TrackedFile;

    /// Get a signed statement of where a file was delivered, and when it was collected.
    GetProof: GET "/api/v1/files/{id}/proof", Auditor + Tenants { Path id: String, Query filter: ProofFilter } -> Proof;

    /// Deliver files again, from the source or the archive.
    ///
    /// The deliveries are durably queued when the request returns. Each file has its own result.
    ResendFiles: POST "/api/v1/resends", Operator + Tenants { Body selection: ResendSelection } -> Resends;

    /// Count the files of today, of the last 24 hours and of the last 30 days.
    GetFileCounts: GET "/api/v1/file-counts", Viewer + Tenants {} -> FileCounts;

    /// List the due times of expected files.
    ///
    /// The period starts today by default. Without an end, it includes the next due time of each `expected-file`.
    ListDeadlines: GET "/api/v1/deadlines", Viewer + Tenants { Query filter: AccountFilter, Query period: Period } -> DueTimes;
}

/// What a proof of delivery covers.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProofFilter {
    /// Only the deliveries to this partner, so that it learns nothing about others.
    pub partner: Option<Name>,
}

/// A proof of delivery.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Proof {
    /// A page of text that says how to verify it, followed by its signature with an SSH host key.
    pub text: String,
}

/// Maximum number of files in one request to send them again.
pub const MAX_RESENT_FILES: usize = 100;

/// A period.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Period {
    /// The start: RFC 3339, a date, `today`, `yesterday`, or a duration before now such as `7d`.
    pub since: Option<String>,
    /// The end, in the same forms. A date includes that day.
    pub until: Option<String>,
}

impl Period {
    /// Returns a filter that has only the period. Durations count back from `now`, and days start in `zone`.
    pub fn parse(&self, now: UnixMillis, zone: &TimeZone) -> Result<Filter, FilterError> {
        let bounds = [("since", &self.since), ("until", &self.until)];
        Filter::parse(
            bounds
                .into_iter()
                .filter_map(|(name, value)| Some((name, value.as_deref()?))),
            now,
            zone,
        )
    }
}

/// The conditions that a file must all meet. Case is ignored.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TrackingFilter {
    /// The account that sent or downloaded the file.
    #[schemars(length(min = 1, max = 1024))]
    pub account: Option<String>,
    /// The name or ID of a partner from or to which the file goes.
    #[schemars(length(min = 1, max = 1024))]
    pub partner: Option<String>,
    /// Whether it comes from a partner or goes to one. With `partner`, this concerns that one.
    pub direction: Option<Direction>,
    /// A transfer that handles the file.
    #[schemars(length(min = 1, max = 1024))]
    pub transfer: Option<String>,
    /// The file has one of these states.
    #[schemars(length(max = 16))]
    pub state: Vec<TrackingState>,
    /// A part of the file's name, a glob for all of it, or its tracking ID.
    #[schemars(length(min = 1, max = 255))]
    pub name: Option<String>,
}

/// Returns `files` as CSV (RFC 4180), with a header.
pub fn to_csv(files: &[TrackedFile], gaps: &[String]) -> String {
    const HEADER: &str = "id,arrived,direction,partners,sender,name,size,sha256,state,delivered";
    let mut text = format!("{HEADER}\r\n");
    for file in files {
        let cells = [
            file.id.clone(),
            file.arrived_at.to_rfc3339(),
            file.direction()
                .map(|direction| direction.to_string())
                .unwrap_or_default(),
            Vec::from_iter(file.partners.iter().map(Name::as_str)).join(" "),
            file.sender.clone().unwrap_or_default(),
            file.name.clone(),
            file.size.to_string(),
            file.sha256.clone().unwrap_or_default(),
            file.state.to_string(),
            file.delivered_at().map(UnixMillis::to_rfc3339).unwrap_or_default(),
        ];
        text += &cells.map(|cell| argosy_events::csv::cell(&cell)).join(",");
        text += "\r\n";
    }

    for gap in gaps {
        text += &argosy_events::csv::statement_row(HEADER, &format!("Gap: {gap}"));
        text += "\r\n";
    }
    text
}

/// Selects what concerns one account or partner.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AccountFilter {
    /// Only what concerns this account. Case is ignored.
    pub account: Option<String>,
    /// Only what concerns the partner with this name or ID.
    #[schemars(length(min = 1, max = 1024))]
    pub partner: Option<String>,
}

impl AccountFilter {
    /// Returns whether `account` is selected.
    pub fn accepts(&self, account: &str) -> bool {
        self.account
            .as_ref()
            .is_none_or(|wanted| wanted.to_lowercase() == account.to_lowercase())
    }
}

/// The files to send again.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ResendSelection {
    /// Their tracking IDs.
    #[schemars(length(min = 1, max = MAX_RESENT_FILES), inner(length(min = 1, max = 64)))]
    pub ids: Vec<String>,
    /// Only through this transfer.
    #[serde(default)]
    pub transfer: Option<Name>,
    /// Only to this `destination` of a file's deliveries. By default, to all.
    #[serde(default)]
    #[schemars(length(min = 1, max = 8192))]
    pub destination: Option<String>,
    /// Only to this partner, where a file went to several.
    #[serde(default)]
    pub partner: Option<Name>,
}

/// The results of a request to send files again.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Resends {
    /// One result for each file.
    pub files: Vec<Resend>,
}

/// The result for one file.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Resend {
    /// The tracking ID.
    pub id: String,
    /// The name of the file, or else its ID.
    pub name: String,
    /// The destinations that will get it.
    pub destinations: Vec<String>,
    /// Why a transfer will not send it, such as that no copy remains.
    pub error: Option<String>,
    /// What to do about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

/// A number of files, and their size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Amount {
    /// The number of files.
    pub files: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

/// What happened to files in a period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Totals {
    /// The files that were uploaded, or that a transfer found.
    pub arrived: Amount,
    /// The files that reached their last destination.
    pub delivered: Amount,
    /// The complete downloads.
    pub downloaded: Amount,
    /// The uploads that were refused.
    pub rejected: Amount,
    /// The files that failed or came to be in doubt, and still are.
    pub failed: Amount,
    /// The times that a transfer gave up on a file, even if it was delivered later.
    pub failures: Amount,
}

/// The totals of an hour or a day.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Interval {
    /// Its start.
    pub start: UnixMillis,
    /// The totals.
    pub totals: Totals,
}

/// The totals of the whole cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FileCounts {
    /// The time zone in which days start.
    pub time_zone: String,
    /// The last 24 hours, up to the current one.
    pub hours: Vec<Interval>,
    /// The last 30 days, up to today.
    pub days: Vec<Interval>,
    /// Why files may be missing.
    pub gaps: Vec<String>,
}

/// Due times, the latest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct DueTimes {
    /// The due times.
    pub deadlines: Vec<DueTime>,
    /// Why some may be missing.
    pub gaps: Vec<String>,
}

/// One due time of an `expected-file`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DueTime {
    /// The name of the `expected-file`.
    pub deadline: Name,
    /// Its partner, or else that of its account or transfer.
    #[serde(default)]
    pub partner: Option<Name>,
    /// The ID of that partner. It is known only within a node.
    #[serde(skip)]
    pub partner_id: Option<ObjectId>,
    /// The account that it names.
    pub account: Option<Name>,
    /// The transfer that it names.
    pub transfer: Option<Name>,
    /// When the files are due.
    pub due: UnixMillis,
    /// Whether they came in time.
    #[serde(default)]
    pub state: DeadlineState,
    /// The number of files that are expected.
    pub expected: u32,
    /// The number that had arrived when the state last changed; null while they are expected.
    pub arrived: Option<u32>,
    /// When the last of those arrived.
    pub arrived_at: Option<UnixMillis>,
}

/// Whether expected files came in time. The most urgent state comes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DeadlineState {
    /// They are overdue.
    Missed,
    /// They arrived after the due time.
    Late,
    /// They are not due yet.
    #[default]
    Expected,
    /// They arrived by the due time.
    OnTime,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

display_as_serialized!(DeadlineState);
