//! The numbers and sizes of files over time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use argosy_api::files::{Interval, Totals};
use argosy_events::partners::PartnerRole;
use argosy_events::tracking::{TrackedFile, TrackingState};
use argosy_events::{Event, RecordedEvent};
use argosy_model::catalog::{ObjectId, TenantIds};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use rusqlite::{Connection, params};

use super::state::FileRow;
use super::transfer_subject;
use crate::{AuditIndex, IndexError, SearchError};

/// A quarter of an hour in milliseconds. In every time zone, a day starts at a multiple of it.
const QUARTER: i64 = 900_000;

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

/// The scope, time, tenant, name and counter of a row, and whether a partner's row has the same files.
type RowKey = (Scope, i64, String, String, Counter, bool);

/// The numbers of files and bytes to add to the rows of `totals`.
#[derive(Default)]
pub(super) struct Changes(BTreeMap<RowKey, [i64; 2]>);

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
        let tenant = tenant.map(|id| id.to_string()).unwrap_or_default();
        let [files, bytes] = self
            .0
            .entry((scope, time, tenant, name.to_owned(), counter, has_partner))
            .or_default();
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
            _ => {}
        }
    }

    pub fn write(self, db: &Connection) -> Result<(), IndexError> {
        let mut add = db.prepare_cached(
            "INSERT INTO totals VALUES (?1, ?2, ?7, ?3, ?4, ?5, ?6, ?8)
             ON CONFLICT DO UPDATE SET files = files + ?5, bytes = CAST(bytes + ?6 AS INTEGER)",
        )?;
        for ((scope, time, tenant, name, counter, has_partner), [files, bytes]) in
            self.0.into_iter().filter(|(_, change)| *change != [0; 2])
        {
            add.execute(params![
                scope as u8,
                time,
                name,
                counter as u8,
                files,
                bytes,
                tenant,
                has_partner
            ])?;
        }
        Ok(())
    }
}

/// Removes the totals before the millisecond `time`.
pub(super) fn remove_before(db: &Connection, time: i64) -> Result<(), IndexError> {
    for (scope, length) in [
        (Scope::Cluster, QUARTER),
        (Scope::Transfer, QUARTER),
        (Scope::Account, 1),
        (Scope::Storage, 1),
        (Scope::Partner, 1),
    ] {
        db.execute(
            "DELETE FROM totals WHERE scope = ? AND time <= ?",
            [scope as i64, time - length],
        )?;
    }
    Ok(())
}

/// The rows of a scope that a sum covers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rows {
    All,
    WithoutPartner,
}

fn sum(
    db: &Connection,
    scope: Scope,
    covered: Rows,
    period: Range<UnixMillis>,
    tenants: Option<&TenantIds>,
) -> Result<BTreeMap<String, Totals>, IndexError> {
    let mut select = db.prepare_cached(
        "SELECT name, counter, files, bytes, tenant, has_partner FROM totals
         WHERE scope = ? AND time >= ? AND time < ? AND files > 0",
    )?;
    let mut rows = select.query([scope as i64, period.start.0, period.end.0])?;

    let tenants = tenants.map(|ids| Vec::from_iter(ids.iter().map(ObjectId::to_string)));
    let mut sums = BTreeMap::new();
    while let Some(row) = rows.next()? {
        if let Some(tenants) = &tenants
            && !tenants.contains(&row.get(4)?)
        {
            continue;
        }
        if covered == Rows::WithoutPartner && row.get::<_, bool>(5)? {
            continue;
        }

        let Totals {
            arrived,
            delivered,
            downloaded,
            rejected,
            failed,
            failures,
        } = sums.entry(row.get(0)?).or_default();
        if let Some(amount) =
            [arrived, delivered, downloaded, rejected, failed, failures].get_mut(usize::from(row.get::<_, u8>(1)?))
        {
            amount.files += row.get::<_, i64>(2)?.unsigned_abs();
            amount.bytes = amount.bytes.saturating_add(row.get::<_, i64>(3)?.unsigned_abs());
        }
    }

    Ok(sums)
}

impl AuditIndex {
    /// Returns the totals of `period` for each name in `scope`, of the whole cluster or of `tenants`.
    pub async fn totals(
        self: &Arc<Self>,
        scope: Scope,
        period: Range<UnixMillis>,
        tenants: Option<TenantIds>,
    ) -> Result<BTreeMap<String, Totals>, SearchError> {
        self.read(move |db| sum(db, scope, Rows::All, period, tenants.as_ref()))
            .await
    }

    /// Like [`totals`](Self::totals), without what [`Scope::Partner`] has under the partner of an account or storage.
    pub async fn totals_without_partners(
        self: &Arc<Self>,
        scope: Scope,
        period: Range<UnixMillis>,
        tenants: Option<TenantIds>,
    ) -> Result<BTreeMap<String, Totals>, SearchError> {
        self.read(move |db| sum(db, scope, Rows::WithoutPartner, period, tenants.as_ref()))
            .await
    }

    /// Returns the totals of the cluster or of `tenants` between each two of `times`, which are whole quarters of an hour.
    pub async fn intervals(
        self: &Arc<Self>,
        times: Vec<UnixMillis>,
        tenants: Option<TenantIds>,
    ) -> Result<Vec<Interval>, SearchError> {
        self.read(move |db| {
            let interval = |pair: &[UnixMillis]| {
                Ok(Interval {
                    start: pair[0],
                    totals: sum(db, Scope::Cluster, Rows::All, pair[0]..pair[1], tenants.as_ref())?
                        .remove("")
                        .unwrap_or_default(),
                })
            };
            times.windows(2).map(interval).collect()
        })
        .await
    }
}
