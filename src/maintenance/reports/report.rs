//! Produces the rows of each report.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use argosy_api::files::{AccountFilter, DeadlineState, Totals};
use argosy_api::reports::{Report, ReportName};
use argosy_audit::tracking::{QUARTER, Scope};
use argosy_audit::{AuditIndex, Search, SearchError};
use argosy_cluster::{CodecError, ReadError};
use argosy_events::filter::Filter;
use argosy_events::partners::PartnerFilter;
use argosy_events::prose::format_time;
use argosy_events::summary::{self, plain};
use argosy_events::{ChangeStep, Event, EventType, Record};
use argosy_model::catalog::{Kind, ObjectId, TenantIds, TenantSet, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use argosy_node::NodeHandle;
use argosy_util::task::blocking;
use futures_util::future::BoxFuture;
use serde_json::{Map, Value, json};

use crate::access::{self, Selection, Span};
use crate::credentials::{self, Credential};
use crate::deadlines;
use crate::summary::Summary;

/// Maximum size of the rows of a report as JSON, in bytes.
const MAX_REPORT_BYTES: usize = 16 << 20;

/// Number of events that are read at once.
const PAGE_SIZE: usize = 1000;

/// Maximum number of gaps of one kind that a report lists.
const MAX_GAPS: usize = 50;

/// The events that say that others are missing or were altered.
const GAP_EVENTS: &[EventType] = &[
    EventType::EventsLost,
    EventType::AuditConflict,
    EventType::AuditVerificationFailed,
];

/// How to read the rows of the report `access`.
const ACCESS_NOTE: &str =
    "A row applies to its folder and everything below it, unless the account has a row for a subfolder.";

/// A failure to produce a report.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ReportError {
    #[error(transparent)]
    Search(#[from] SearchError),
    #[error("failed to read the history: {0}")]
    ReadHistory(#[from] ReadError),
    #[error("failed to read the history: {0}")]
    DecodeHistory(#[from] CodecError),
    #[error("failed to restore an earlier version of an object: {0}")]
    Restore(#[from] serde_json::Error),
    #[error("the report was interrupted: {0}")]
    Interrupted(#[from] std::io::Error),
}

/// What to report.
pub struct ReportRequest {
    /// The report.
    pub name: ReportName,
    /// The period, or `None` for a report of the configuration in `view`.
    pub period: Option<Range<UnixMillis>>,
    /// Selects rows.
    pub filter: AccountFilter,
    /// The configuration, as far as `tenants` see it.
    pub view: Arc<View>,
    /// The tenants to which the report is limited.
    pub tenants: Option<TenantSet>,
    /// The current time.
    pub now: UnixMillis,
}

struct Builder {
    request: ReportRequest,
    /// The period of the request, which is empty if it has none.
    period: Range<UnixMillis>,
    partner: Option<PartnerFilter>,
    index: Arc<AuditIndex>,
    report: Report,
    summary: Summary,
    bytes: usize,
}

/// The files of a partner, account or storage.
struct Volume {
    /// Its name in the totals of the index.
    subject: String,
    name: String,
    kind: &'static str,
    sum: Totals,
}

/// Produces a report from this node's copies of the audit log and of the history of changes.
pub fn produce(
    node: NodeHandle,
    index: Arc<AuditIndex>,
    request: ReportRequest,
) -> BoxFuture<'static, Result<Report, ReportError>> {
    Box::pin(async move {
        let name = request.name;
        let view = request.view.clone();
        let is_dated = request.period.is_some();
        let period = request.period.clone().unwrap_or(request.now..request.now);

        let mut report = Report {
            report: name,
            organization: view.settings().organization,
            created_at: request.now,
            since: is_dated.then_some(period.start),
            until: is_dated.then_some(period.end),
            revision: view.revision,
            gaps: Vec::new(),
            notes: Vec::from_iter(
                request
                    .filter
                    .account
                    .iter()
                    .map(|account| format!("Only the account {account}.")),
            ),
            totals: Vec::new(),
            chart: Default::default(),
            columns: Vec::new(),
            rows: Vec::new(),
        };

        let partner = request.filter.partner.as_deref();
        report
            .notes
            .extend(partner.map(|partner| format!("Only what belongs to the partner {partner}.")));
        let partner = partner.map(|partner| PartnerFilter::new(partner, &view));

        let summary = Summary::new(name, &period, &view.settings().time_zone, request.now);
        let mut builder = Builder {
            request,
            period,
            partner,
            index,
            report,
            summary,
            bytes: 0,
        };

        let mut presented = Vec::new();
        let mut spans = Vec::new();
        if is_dated {
            builder.find_gaps().await?;
        }
        match name {
            ReportName::Volume => builder.volume().await?,
            ReportName::Deadlines => builder.deadlines().await?,
            ReportName::Changes => builder.changes().await?,
            ReportName::Credentials => presented = credentials::presented(&builder.index, &view).await?,
            ReportName::Access if is_dated => spans = builder.find_spans(&node).await?,
            ReportName::DormantAccounts | ReportName::Access => {}
        }

        // These decode every account.
        let finish = move || {
            match name {
                ReportName::DormantAccounts => builder.dormant_accounts(),
                ReportName::Access if is_dated => builder.past_access(spans),
                ReportName::Access => builder.access(),
                ReportName::Credentials => builder.credentials(presented),
                ReportName::Volume | ReportName::Deadlines | ReportName::Changes => {}
            }

            if builder.bytes > MAX_REPORT_BYTES {
                builder
                    .report
                    .gaps
                    .push("the report is too long, and was cut off; choose one account or a shorter period".to_owned());
            }

            builder.summary.write_to(&mut builder.report);
            builder.report
        };

        Ok(blocking(finish).await?)
    })
}

impl Builder {
    fn begin(&mut self, columns: &str, note: &str) {
        self.report.columns = columns.split(' ').map(str::to_owned).collect();
        self.report.notes.push(note.to_owned());
    }

    /// Adds a row, which is an array with a value for each column.
    fn push(&mut self, row: Value) {
        self.bytes += row.to_string().len() + self.report.columns.iter().map(|name| name.len() + 3).sum::<usize>();
        let Value::Array(cells) = row else { return };
        let row: Map<String, Value> = self.report.columns.iter().cloned().zip(cells).collect();
        self.summary.add_row(&row);
        if self.bytes <= MAX_REPORT_BYTES {
            self.report.rows.push(row);
        }
    }

    fn search(&self, types: &[EventType], limit: usize) -> Search {
        let mut filter = Filter::default();
        filter.since = self.report.since;
        filter.until = self.report.until;
        filter.set_types(types);
        Search {
            filter,
            oldest_first: true,
            after: None,
            limit,
        }
    }

    /// Returns whether an object belongs to the partner of the filter, if there is one.
    fn accepts_partner_of(&self, kind: Kind, name: &str) -> bool {
        let Some(wanted) = &self.partner else { return true };
        let partner = self.request.view.partner_of(kind, name);
        partner.is_some_and(|partner| wanted.selects(partner))
    }

    fn accounts(&self) -> Vec<Name> {
        let names = self.request.view.objects(Kind::Account).names(None);
        names
            .filter(|name| self.request.filter.accepts(name) && self.accepts_partner_of(Kind::Account, name))
            .filter_map(|name| Name::parse(name).ok())
            .collect()
    }

    /// States the parts of the period for which the report can attest nothing. Every report with a period passes here.
    async fn find_gaps(&mut self) -> Result<(), SearchError> {
        let now = self.request.now;
        if self.period.start.max(self.period.end) > now {
            let gap = format!("the time after {} is in the future", format_time(now));
            self.report.gaps.push(gap);
        }

        // That report is based on the history of changes, whose start is found when it is read.
        if self.request.name == ReportName::Access {
            return Ok(());
        }

        let page = self.index.search(self.search(GAP_EVENTS, MAX_GAPS)).await?;
        let unrecorded = self.unrecorded_start(page.expired_until).await?;

        let gaps = &mut self.report.gaps;
        gaps.extend(unrecorded);
        gaps.extend(page.missing.iter().map(ToString::to_string));

        for record in &page.events {
            let time = record.time().map(format_time).unwrap_or_default();
            let journal = record.journal();
            let node = journal.node();
            gaps.push(match record.decode().map(|recorded| recorded.event) {
                Some(Event::EventsLost { count, reason, .. }) => match count {
                    Some(count) => format!("{node} lost {count} events before {time}: {reason}"),
                    None => format!("{node} may have lost events before {time}: {reason}"),
                },
                _ => format!(
                    "{node} found the audit log altered at {time}; see the event {}",
                    record.id()
                ),
            });
        }

        gaps.extend(
            page.next
                .map(|_| format!("there may be more; search for `{}`", EventType::EventsLost.name())),
        );

        Ok(())
    }

    /// Returns a gap if the period starts before the events that the audit log has.
    async fn unrecorded_start(&self, expired_until: Option<UnixMillis>) -> Result<Option<String>, SearchError> {
        if let Some(time) = expired_until {
            let gap = format!("the events up to {} have expired", format_time(time));
            return Ok((self.period.start <= time).then_some(gap));
        }

        let oldest = Search {
            filter: Filter::default(),
            oldest_first: true,
            after: None,
            limit: 1,
        };
        let page = self.index.search(oldest).await?;

        let first = page.events.first().and_then(|record| record.time());
        let first = first.unwrap_or(self.request.now);
        let gap = format!("the audit log has nothing from before {}", format_time(first));
        Ok((self.period.start < first).then_some(gap))
    }

    async fn volume(&mut self) -> Result<(), SearchError> {
        self.begin(
            "partner type received received_bytes delivered downloaded downloaded_bytes rejected failures \
             still_failed",
            "Files from no partner count for their account, or for the storage on which a transfer found them. \
             Delivered files count for both ends. Failures include files that were delivered later.",
        );

        let volumes = self.volumes(self.period.clone()).await?;
        for volume in &volumes {
            self.push_volume(&volume.name, volume.kind, &volume.sum);
        }

        let periods = self.summary.intervals.clone();
        let mut times = Vec::from_iter(periods.iter().map(|period| period.start));
        times.push(self.period.end);

        // A delivery counts for both its ends, so the sum over all partners would be too high.
        let subjects = Vec::from_iter(volumes.into_iter().map(|volume| volume.subject));
        let (scope, names) = if self.request.filter.account.is_some() {
            (Scope::Account, subjects)
        } else if self.partner.is_some() {
            (Scope::Partner, subjects)
        } else {
            (Scope::Cluster, vec![String::new()])
        };
        let intervals = self.index.intervals_of(scope, names, times, self.tenant_ids()).await?;

        for (period, interval) in periods.into_iter().zip(intervals) {
            let delivered = interval.totals.delivered.files;
            let failed = interval.totals.failed.files;
            let mut received = interval.totals.arrived.files;

            // The totals of the cluster are by quarter of an hour, which the first and last interval can divide.
            let divides_quarter = period.start.0 % QUARTER != 0 || period.end.0 % QUARTER != 0;
            if scope == Scope::Cluster && divides_quarter {
                let volumes = self.volumes(period).await?;
                received = volumes.iter().map(|volume| volume.sum.arrived.files).sum();
            }

            self.summary.add("delivered", delivered);
            self.summary.add("still_failed", failed);
            self.summary.plot(interval.start, &[received, delivered, failed]);
        }

        Ok(())
    }

    fn tenant_ids(&self) -> Option<TenantIds> {
        let names = self.request.tenants.as_ref()?;
        Some(self.request.view.tenant_ids(names))
    }

    async fn volumes(&self, period: Range<UnixMillis>) -> Result<Vec<Volume>, SearchError> {
        let tenants = self.tenant_ids();
        let index = &self.index;
        let mut volumes = Vec::new();

        if self.request.filter.account.is_some() {
            for (name, sum) in index.totals(Scope::Account, period, tenants).await? {
                if self.request.filter.accepts(&name) && self.accepts_partner_of(Kind::Account, &name) {
                    volumes.push(Volume {
                        subject: name.clone(),
                        name,
                        kind: "account",
                        sum,
                    });
                }
            }
            return Ok(volumes);
        }

        for (subject, sum) in index.totals(Scope::Partner, period.clone(), tenants.clone()).await? {
            if let Some((name, id)) = subject.split_once('/')
                && let Some(id) = ObjectId::parse(id)
                && self.partner.as_ref().is_none_or(|wanted| wanted.matches(id, name))
            {
                let exists = self.request.view.objects(Kind::Partner).id(name) == Some(id);
                volumes.push(Volume {
                    subject: subject.clone(),
                    name: name.to_owned(),
                    kind: if exists { "partner" } else { "former partner" },
                    sum,
                });
            }
        }

        if self.partner.is_some() {
            return Ok(volumes);
        }

        for (scope, kind) in [(Scope::Account, "account"), (Scope::Storage, "storage")] {
            for (name, sum) in index
                .totals_without_partners(scope, period.clone(), tenants.clone())
                .await?
            {
                volumes.push(Volume {
                    subject: name.clone(),
                    name,
                    kind,
                    sum,
                });
            }
        }

        Ok(volumes)
    }

    fn push_volume(&mut self, name: &str, kind: &str, sum: &Totals) {
        self.push(json!([
            name,
            kind,
            sum.arrived.files,
            sum.arrived.bytes,
            sum.delivered.files,
            sum.downloaded.files,
            sum.downloaded.bytes,
            sum.rejected.files,
            sum.failures.files,
            sum.failed.files
        ]));
    }

    async fn deadlines(&mut self) -> Result<(), SearchError> {
        self.begin(
            "partner deadline account transfer due on_time late missed percent_on_time",
            "Late files arrived after their due time. Missed files had not arrived by the next one, or by now.",
        );

        let ReportRequest {
            view,
            now,
            filter,
            tenants,
            ..
        } = &self.request;
        let outcomes = [DeadlineState::OnTime, DeadlineState::Late, DeadlineState::Missed];
        let mut counts = BTreeMap::<_, [u64; 3]>::new();

        // One query could not return the due times of thousands of partners for a month.
        for interval in self.summary.intervals.clone() {
            let period = interval.start..interval.end.min(*now);
            let mut found = deadlines::list(&self.index, view, tenants.as_ref(), period, *now).await?;
            found.gaps.retain(|gap| !self.report.gaps.contains(gap));
            self.report.gaps.extend(found.gaps);
            deadlines::retain(&mut found.deadlines, filter, view);

            for due in found.deadlines {
                let values = outcomes.map(|state| u64::from(state == due.state));
                self.summary.plot(due.due, &values);

                let key = (due.partner, due.partner_id, due.deadline, due.account, due.transfer);
                for (count, value) in counts.entry(key).or_default().iter_mut().zip(values) {
                    *count += value;
                }
            }
        }

        for ((partner, _, deadline, account, transfer), [on_time, late, missed]) in counts {
            let due = on_time + late + missed;
            self.push(json!([
                partner,
                deadline,
                account,
                transfer,
                due,
                on_time,
                late,
                missed,
                100 * on_time / due.max(1)
            ]));
        }

        Ok(())
    }

    async fn changes(&mut self) -> Result<(), SearchError> {
        self.begin(
            "administrator time address revision objects changes approved_by reason",
            "The history of changes has the old and new values of each revision.",
        );

        let mut search = self.search(&[EventType::CatalogChanged], PAGE_SIZE);
        search.filter.partners.extend(self.partner.clone());
        if let Some(tenants) = &self.request.tenants {
            search.filter.limit_to(tenants, &self.request.view);
        }

        loop {
            let page = self.index.search(search.clone()).await?;
            self.report.gaps.extend(
                page.damaged
                    .iter()
                    .take(MAX_GAPS)
                    .map(|id| format!("the event {id} was changed or removed")),
            );

            for record in &page.events {
                self.add_change(record);
            }

            search.after = page.next;
            if search.after.is_none() {
                break;
            }
        }

        self.report
            .rows
            .sort_by_cached_key(|row| row.get("administrator").map(plain));
        Ok(())
    }

    fn add_change(&mut self, record: &Record) {
        let Some(Event::CatalogChanged {
            requester,
            revision,
            objects,
            object_count,
            changes,
            requested_by,
            justification,
            ..
        }) = record.decode().map(|recorded| recorded.event)
        else {
            return;
        };

        let filter = &self.request.filter;
        let mut keys = objects.iter().filter_map(ChangeStep::object);
        if filter.account.is_some() && !keys.any(|key| key.kind == Kind::Account && filter.accepts(key.name.as_str())) {
            // The event of a large change lists only its first objects.
            if objects.len() < object_count && self.report.gaps.len() < MAX_GAPS {
                let gap = format!("revision {revision} may also have changed the account; see its history");
                self.report.gaps.push(gap);
            }
            return;
        }

        let approved_by = if justification.emergency_override {
            Some("nobody (emergency override)")
        } else {
            justification.approved_by.as_deref()
        };
        let address = requester.peer.map(|peer| peer.ip().to_canonical().to_string());
        self.push(json!([
            requested_by.unwrap_or(requester.actor),
            record.time(),
            address.unwrap_or_default(),
            revision,
            object_count,
            summary::describe_steps(&objects, &changes).replace('`', ""),
            approved_by,
            justification.reason
        ]));
    }

    fn dormant_accounts(&mut self) {
        self.begin(
            "account last_login enabled expires_at changed_at email description",
            "These local accounts have not logged in since the start of the period. Logins are tracked in whole days.",
        );

        let view = self.request.view.clone();
        let day = TimeSpan::days(1).signed_millis();
        for name in self.accounts() {
            let last = view
                .last_used
                .get(&name)
                .map(|last| UnixMillis(i64::from(last.0) * day));
            if last.is_none_or(|last| last.0 + day <= self.period.start.0)
                && let Some(account) = view.accounts.get(&name)
            {
                let last = last.map_or("never".to_owned(), |last| {
                    last.to_timestamp().strftime("%F").to_string()
                });
                let spec = &account.spec;
                self.push(json!([
                    name,
                    last,
                    view.is_account_enabled(spec),
                    spec.expires_at,
                    account.changed_at,
                    spec.email,
                    spec.description.replace('\n', " ")
                ]));
            }
        }
    }

    fn selection(&self) -> Selection {
        Selection {
            filter: self.request.filter.clone(),
            partner: self.partner.clone(),
            tenants: self.tenant_ids(),
        }
    }

    fn access(&mut self) {
        self.begin(
            "storage folder account path permissions exceptions enabled expires_at",
            ACCESS_NOTE,
        );

        let view = self.request.view.clone();
        let selection = self.selection();
        for user in selection.users(&view).chain(selection.links(&view, self.request.now)) {
            let account = &user.account.spec;
            for permission in user.permissions(&view) {
                self.push(json!([
                    permission.storage,
                    permission.folder,
                    permission.account,
                    permission.path,
                    permission.operations,
                    permission.exceptions,
                    view.is_account_enabled(account),
                    account.expires_at
                ]));
            }
        }

        self.report
            .rows
            .sort_by_cached_key(|row| ["storage", "folder"].map(|column| row.get(column).map(plain)));
    }

    async fn find_spans(&mut self, node: &NodeHandle) -> Result<Vec<Span>, ReportError> {
        let past = self.period.start..self.period.end.min(self.request.now);
        let (spans, gaps) = access::during(node, self.selection(), past).await?;
        self.report.gaps.extend(gaps);
        Ok(spans)
    }

    fn past_access(&mut self, spans: Vec<Span>) {
        self.begin(
            "storage folder account path permissions exceptions from until",
            ACCESS_NOTE,
        );
        let note = "From and until are within the period. A disabled or expired account has no access. \
            Share links are not listed; each stays within the permissions of its account.";
        self.report.notes.push(note.to_owned());

        for Span {
            permission,
            from,
            until,
        } in spans
        {
            self.push(json!([
                permission.storage,
                permission.folder,
                permission.account,
                permission.path,
                permission.operations,
                permission.exceptions,
                from,
                until
            ]));
        }
    }

    fn credentials(&mut self, mut all: Vec<Credential>) {
        self.begin(
            "kind owner name algorithm created_at expires_at partner",
            "The client certificates of accounts are those with which they have logged in.",
        );

        let view = self.request.view.clone();
        all.retain(|credential| self.request.filter.accepts(credential.owner.name.as_str()));
        if self.request.filter.account.is_none() {
            all.extend([credentials::of_administrators(&view), credentials::of_cluster(&view)].concat());
        }
        all.extend(
            self.accounts()
                .iter()
                .filter_map(|name| view.accounts.get(name))
                .flat_map(|account| credentials::of_account(&view, &account)),
        );

        all.retain(|credential| self.accepts_partner_of(credential.owner.kind, credential.owner.name.as_str()));
        all.sort_by_key(|credential| credential.expires_at.unwrap_or(UnixMillis(i64::MAX)));

        for Credential {
            owner,
            kind,
            name,
            algorithm,
            created_at,
            expires_at,
        } in all
        {
            let partner = view.partner_of(owner.kind, owner.name.as_str());
            self.push(json!([
                kind,
                format!("{} {}", owner.kind, owner.name),
                name,
                algorithm,
                created_at,
                expires_at,
                partner.map(|partner| &partner.name)
            ]));
        }
    }
}
