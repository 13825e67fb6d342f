//! The numbers and sizes of files over time.
//!
//! `totals` has one row for each name and day in UTC. `total_parts` divides such a row by the time of day, and is read
//! only for a day that a period covers in part.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use argosy_api::files::{Interval, Totals};
use argosy_events::partners::PartnerRole;
use argosy_events::tracking::{TrackedFile, TrackingState};
use argosy_events::{Event, EventOutcome, RecordedEvent};
use argosy_model::catalog::tables::change_requests::ADMINISTRATOR_SENDER;
use argosy_model::catalog::{ObjectId, TenantIds};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use rusqlite::{Connection, params};

use super::codec::{decode, encode};
use super::state::FileRow;
use super::transfer_subject;
use crate::{AuditIndex, IndexError, SearchError};

/// A quarter of an hour in milliseconds. In every time zone, a day starts at a multiple of it.
pub const QUARTER: i64 = 900_000;

const DAY: i64 = 86_400_000;

/// What the totals are about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// All files, by quarter of an hour.
    Cluster,
    /// The deliveries and failures of each transfer under its ID, by quarter of an hour.
    Transfer,
    /// The files of each account, to the millisecond.
    Account,
    /// The files without a sender on each storage, to the millisecond.
    Storage,
    /// The files from and to each partner as `NAME/ID`, to the millisecond.
    Partner,
}

/// The fields of [`Totals`], in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Counter {
    Arrived,
    Delivered,
    Downloaded,
    Rejected,
    Failed,
    Failures,
}

/// The numbers of files and bytes for each [`Counter`].
type Sums = [[i64; 2]; 6];

/// The key of a row of `totals`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RowKey {
    scope: Scope,
    day: i64,
    /// Whether a partner's row has the same files.
    has_partner: bool,
    name: String,
    tenant: String,
}

/// Numbers of files and bytes, by millisecond of the day and counter.
type Parts = BTreeMap<(i64, Counter), [i64; 2]>;

/// What is to be added to the rows of `totals`.
#[derive(Default)]
pub(super) struct Changes(BTreeMap<RowKey, Parts>);

/// Something that has happened to a file of a size at a time.
#[derive(Clone, Copy)]
struct Occurrence {
    tenant: Option<ObjectId>,
    /// Whether its account or storage belonged to a partner.
    has_partner: bool,
    counter: Counter,
    time: UnixMillis,
    size: u64,
    /// -1 to take it back.
    times: i64,
}

impl Changes {
    fn add(
        &mut self,
        scope: Scope,
        name: &str,
        Occurrence {
            tenant,
            has_partner,
            counter,
            time,
            size,
            times,
        }: Occurrence,
    ) {
        let time = time.0 - if scope < Scope::Account { time.0 % QUARTER } else { 0 };
        let key = RowKey {
            scope,
            day: time / DAY,
            has_partner,
            name: name.to_owned(),
            tenant: tenant.map(|id| id.to_string()).unwrap_or_default(),
        };

        let [files, bytes] = self.0.entry(key).or_default().entry((time % DAY, counter)).or_default();
        *files += times;
        // A sparse file can have any size, and must not make a sum overflow.
        *bytes += times * size.min(1 << 44).cast_signed();
    }

    fn add_for_source(&mut self, account: Option<&str>, storage: Option<&Name>, occurrence: Occurrence) {
        self.add(Scope::Cluster, "", occurrence);
        match account {
            Some(account) => self.add(Scope::Account, account, occurrence),
            None => self.add(Scope::Storage, storage.map_or("", |name| name.as_str()), occurrence),
        }
    }

    fn add_for_partner(&mut self, id: ObjectId, name: &Name, occurrence: Occurrence) {
        self.add(Scope::Partner, &format!("{name}/{id}"), occurrence);
    }

    /// Counts what follows from the state of a file.
    pub fn add_file(&mut self, file: &TrackedFile, row: &FileRow, tenant: Option<ObjectId>, times: i64) {
        let first = if file.state == TrackingState::Rejected {
            Counter::Rejected
        } else {
            Counter::Arrived
        };

        let held = file.deliveries.iter().filter(|delivery| delivery.state.is_held());
        let failed_at = held.map(|delivery| delivery.changed_at).max();

        for (counter, time) in [
            (first, Some(file.arrived_at)),
            (Counter::Delivered, file.delivered_at()),
            (Counter::Failed, failed_at),
        ] {
            let Some(time) = time else { continue };

            let occurrence = Occurrence {
                tenant,
                has_partner: row.sending_partner().is_some(),
                counter,
                time,
                size: file.size,
                times,
            };
            self.add_for_source(file.sender.as_deref(), file.storage.as_ref(), occurrence);

            let mut partners = Vec::from_iter(row.sending_partner());
            if counter == Counter::Failed {
                partners = row.partners.iter().collect();
                partners.sort_by_key(|partner| (partner.id, partner.tenant != tenant));
                partners.dedup_by_key(|partner| partner.id);
            }

            for partner in partners {
                // A tenant learns neither the partners nor the state of another one.
                let tenant = if partner.tenant == tenant { tenant } else { None };
                self.add_for_partner(partner.id, &partner.name, Occurrence { tenant, ..occurrence });
            }
        }
    }

    /// Counts what follows from one event.
    pub fn add_event(&mut self, RecordedEvent { event, attribution }: &RecordedEvent, time: UnixMillis) {
        let has_partner = match event {
            Event::FileOperation(_) => attribution.partner_id.is_some(),
            _ => attribution.partner_in_role(PartnerRole::Sender).is_some(),
        };

        let once = |counter, size| Occurrence {
            tenant: attribution.tenant_id,
            has_partner,
            counter,
            time,
            size,
            times: 1,
        };

        match event {
            Event::TransferDelivered { file } if !file.partial => {
                let transfer = transfer_subject(&file.transfer, attribution);
                self.add(Scope::Transfer, &transfer, once(Counter::Delivered, file.size));
                if let Some(partner) = attribution.partner_in_role(PartnerRole::Recipient) {
                    self.add_for_partner(partner.id, &partner.name, once(Counter::Delivered, file.size));
                }
            }
            Event::TransferFailed { file, .. } => {
                let failure = once(Counter::Failures, file.size);
                let sender = event.tracking().and_then(|tracking| tracking.sender.as_deref());
                self.add(Scope::Transfer, &transfer_subject(&file.transfer, attribution), failure);
                self.add_for_source(sender, Some(&file.storage), failure);
                for partner in attribution.partners() {
                    self.add_for_partner(partner.id, &partner.name, failure);
                }
            }
            Event::FileOperation(operation) if operation.is_complete_download() => {
                let download = once(Counter::Downloaded, operation.details.size.unwrap_or_default());
                self.add_for_source(Some(&operation.user().to_string()), None, download);
                if let Some(partner) = attribution.main_partner() {
                    self.add_for_partner(partner.id, &partner.name, download);
                }
            }
            Event::AdminFileDownloaded { request, file } if request.outcome == EventOutcome::Success => {
                let administrator = format!("{ADMINISTRATOR_SENDER}{}", request.requester.actor);
                let download = once(Counter::Downloaded, file.size.unwrap_or_default());
                self.add_for_source(
                    Some(&administrator),
                    None,
                    Occurrence {
                        has_partner: false,
                        ..download
                    },
                );
            }
            _ => {}
        }
    }

    pub fn write(self, db: &Connection) -> Result<(), IndexError> {
        let mut add_part = db.prepare_cached(
            "INSERT INTO total_parts VALUES (?1, ?2, ?3, ?4, ?5)
             ON CONFLICT DO UPDATE SET files = files + ?4, bytes = CAST(bytes + ?5 AS INTEGER)",
        )?;
        let mut replace = db.prepare_cached("INSERT OR REPLACE INTO totals VALUES (?, ?, ?, ?, ?, ?, ?)")?;

        for (key, mut parts) in self.0 {
            parts.retain(|_, change| *change != [0; 2]);
            if parts.is_empty() {
                continue;
            }

            let (number, mut sums) = load(db, &key)?;
            for ((time, counter), [files, bytes]) in parts {
                add_part.execute([number, time, counter as i64, files, bytes])?;
                add_part_to(&mut sums, counter as usize, [files, bytes]);
            }

            let body = encode(&sums)?;
            replace.execute(params![
                key.scope as u8,
                key.day,
                key.has_partner,
                key.name,
                key.tenant,
                number,
                body
            ])?;
        }

        Ok(())
    }
}

/// Returns the number and the sums of a row, which may be new.
fn load(db: &Connection, key: &RowKey) -> Result<(i64, Sums), IndexError> {
    let mut select = db.prepare_cached(
        "SELECT number, body FROM totals WHERE scope = ? AND day = ? AND has_partner = ? AND name = ? AND tenant = ?",
    )?;
    let mut rows = select.query(params![key.scope as u8, key.day, key.has_partner, key.name, key.tenant])?;
    if let Some(row) = rows.next()? {
        return Ok((row.get(0)?, decode(row, 1)?));
    }

    // Every row has a part.
    let mut next = db.prepare_cached("SELECT coalesce(max(total), 0) + 1 FROM total_parts")?;
    let number = next.query_row([], |row| row.get(0))?;
    Ok((number, Sums::default()))
}

fn add_part_to(sums: &mut Sums, counter: usize, [files, bytes]: [i64; 2]) {
    if let Some(sum) = sums.get_mut(counter) {
        *sum = [sum[0] + files, sum[1].saturating_add(bytes)];
    }
}

fn add_sums_to(totals: &mut Totals, sums: Sums) {
    let amounts = [
        &mut totals.arrived,
        &mut totals.delivered,
        &mut totals.downloaded,
        &mut totals.rejected,
        &mut totals.failed,
        &mut totals.failures,
    ];
    for (amount, [files, bytes]) in amounts.into_iter().zip(sums) {
        amount.files += u64::try_from(files).unwrap_or(0);
        amount.bytes = amount.bytes.saturating_add(u64::try_from(bytes).unwrap_or(0));
    }
}

/// Removes the totals of the days before that of the millisecond `time`.
pub(super) fn remove_before(db: &Connection, time: i64) -> Result<(), IndexError> {
    let expired = "FROM totals WHERE scope = ? AND day < ?";
    for scope in [
        Scope::Cluster,
        Scope::Transfer,
        Scope::Account,
        Scope::Storage,
        Scope::Partner,
    ] {
        let parameters = [scope as i64, time / DAY];
        db.execute(
            &format!("DELETE FROM total_parts WHERE total IN (SELECT number {expired})"),
            parameters,
        )?;
        db.execute(&format!("DELETE {expired}"), parameters)?;
    }
    Ok(())
}

/// Adds up the parts of the row `number` from the milliseconds `times` of its day.
fn sum_parts(db: &Connection, number: i64, times: &Range<i64>) -> Result<Sums, IndexError> {
    let mut select =
        db.prepare_cached("SELECT counter, files, bytes FROM total_parts WHERE total = ? AND time >= ? AND time < ?")?;
    let mut rows = select.query([number, times.start, times.end])?;

    let mut sums = Sums::default();
    while let Some(row) = rows.next()? {
        add_part_to(&mut sums, usize::from(row.get::<_, u8>(0)?), [row.get(1)?, row.get(2)?]);
    }
    Ok(sums)
}

/// The rows that a sum covers.
struct Selection {
    scope: Scope,
    /// Whether to include the files that a partner's row also has.
    with_partners: bool,
    tenants: Option<Vec<String>>,
}

impl Selection {
    fn new(scope: Scope, tenants: Option<TenantIds>) -> Self {
        Self {
            scope,
            with_partners: true,
            tenants: tenants.map(|ids| Vec::from_iter(ids.iter().map(ObjectId::to_string))),
        }
    }

    /// Calls `visit` with the name and the sums of each row in `period` that has files, for one name or for all.
    fn visit(
        &self,
        db: &Connection,
        name: Option<&str>,
        period: &Range<UnixMillis>,
        mut visit: impl FnMut(String, Sums),
    ) -> Result<(), IndexError> {
        let mut next_day = db.prepare_cached("SELECT min(day) FROM totals WHERE scope = ? AND day > ?")?;
        let mut select = db.prepare_cached(
            "SELECT name, tenant, number, body FROM totals
             WHERE scope = ? AND day = ? AND has_partner IN (0, ?) AND name BETWEEN ? AND ?",
        )?;

        let scope = self.scope as i64;
        let first = name.unwrap_or("");
        let last = name.unwrap_or("\u{10ffff}");
        let mut previous = period.start.0 / DAY - 1;

        while let Some(day) = next_day.query_row([scope, previous], |row| row.get::<_, Option<i64>>(0))?
            && day * DAY < period.end.0
        {
            let times = period.start.0.max(day * DAY) - day * DAY..period.end.0 - day * DAY;
            let is_whole_day = times.start == 0 && times.end >= DAY;

            let mut rows = select.query(params![scope, day, self.with_partners, first, last])?;
            while let Some(row) = rows.next()? {
                if let Some(tenants) = &self.tenants
                    && !tenants.contains(&row.get(1)?)
                {
                    continue;
                }

                let sums: Sums = if is_whole_day {
                    decode(row, 3)?
                } else {
                    sum_parts(db, row.get(2)?, &times)?
                };
                if sums.iter().any(|[files, _]| *files > 0) {
                    visit(row.get(0)?, sums);
                }
            }

            previous = day;
        }

        Ok(())
    }

    fn by_name(&self, db: &Connection, period: &Range<UnixMillis>) -> Result<BTreeMap<String, Totals>, IndexError> {
        let mut totals = BTreeMap::<String, Totals>::new();
        self.visit(db, None, period, |name, sums| {
            add_sums_to(totals.entry(name).or_default(), sums);
        })?;
        Ok(totals)
    }
}

impl AuditIndex {
    /// Returns the totals of `period` for each name in `scope`, of the whole cluster or of `tenants`.
    pub async fn totals(
        self: &Arc<Self>,
        scope: Scope,
        period: Range<UnixMillis>,
        tenants: Option<TenantIds>,
    ) -> Result<BTreeMap<String, Totals>, SearchError> {
        let selection = Selection::new(scope, tenants);
        self.read(move |db| selection.by_name(db, &period)).await
    }

    /// Like [`totals`](Self::totals), without what [`Scope::Partner`] has under the partner of an account or storage.
    pub async fn totals_without_partners(
        self: &Arc<Self>,
        scope: Scope,
        period: Range<UnixMillis>,
        tenants: Option<TenantIds>,
    ) -> Result<BTreeMap<String, Totals>, SearchError> {
        let selection = Selection {
            with_partners: false,
            ..Selection::new(scope, tenants)
        };
        self.read(move |db| selection.by_name(db, &period)).await
    }

    /// Returns the totals of the cluster or of `tenants` between each two of `times`, which are whole quarters of an hour.
    pub async fn intervals(
        self: &Arc<Self>,
        times: Vec<UnixMillis>,
        tenants: Option<TenantIds>,
    ) -> Result<Vec<Interval>, SearchError> {
        self.intervals_of(Scope::Cluster, vec![String::new()], times, tenants)
            .await
    }

    /// Returns the sum over `names` in `scope` between each two of `times`. Other names cost nothing.
    pub async fn intervals_of(
        self: &Arc<Self>,
        scope: Scope,
        names: Vec<String>,
        times: Vec<UnixMillis>,
        tenants: Option<TenantIds>,
    ) -> Result<Vec<Interval>, SearchError> {
        let selection = Selection::new(scope, tenants);
        self.read(move |db| {
            let mut intervals = Vec::new();
            for pair in times.windows(2) {
                let period = pair[0]..pair[1];
                let mut totals = Totals::default();
                for name in &names {
                    selection.visit(db, Some(name.as_str()), &period, |_, sums| {
                        add_sums_to(&mut totals, sums)
                    })?;
                }
                intervals.push(Interval {
                    start: period.start,
                    totals,
                });
            }
            Ok(intervals)
        })
        .await
    }
}
