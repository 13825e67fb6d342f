//! The replicated usage of folders that have a quota, and the reservations of the nodes that write to them.
//!
//! It is operational state. A node writes to a folder only within its reservation, and reports its changes in batches.
//! Reservations are granted here, in log order, so that together with the usage they stay within the limit.

use std::collections::BTreeMap;
use std::ops::{Add, Sub};
use std::sync::Arc;

use argosy_state_machine::Change;
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::{Quota, StoragePath};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// Time without a report after which a reservation is void, in milliseconds.
pub const RESERVATION_TTL_MILLIS: i64 = 30_000;

/// A number of bytes and of files, or a change of them. Arithmetic saturates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    /// The total size of the files.
    pub bytes: i64,
    /// The number of files.
    pub files: i64,
}

impl Amount {
    /// No bytes and no files.
    pub const ZERO: Self = Self { bytes: 0, files: 0 };

    /// Returns `bytes` without a file.
    pub fn bytes(bytes: u64) -> Self {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        Self { bytes, files: 0 }
    }

    /// Returns one file of `size` bytes.
    pub fn file(size: u64) -> Self {
        Self {
            files: 1,
            ..Self::bytes(size)
        }
    }

    /// Returns the lower of each part.
    #[must_use]
    pub fn min(self, other: Self) -> Self {
        self.combine(other, i64::min)
    }

    /// Returns the higher of each part.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        self.combine(other, i64::max)
    }

    /// Returns one of `count` equal shares, rounded down. A negative part counts as zero.
    #[must_use]
    pub fn share(self, count: usize) -> Self {
        let count = i64::try_from(count).unwrap_or(i64::MAX).max(1);
        self.combine(Self::ZERO, |part, zero| part.max(zero) / count)
    }

    /// Returns whether each positive part is at most that of `room`.
    pub fn fits(self, room: Self) -> bool {
        self.bytes <= room.bytes.max(0) && self.files <= room.files.max(0)
    }

    fn combine(self, other: Self, combine: impl Fn(i64, i64) -> i64) -> Self {
        Self {
            bytes: combine(self.bytes, other.bytes),
            files: combine(self.files, other.files),
        }
    }
}

impl Add for Amount {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, i64::saturating_add)
    }
}

impl Sub for Amount {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.combine(other, i64::saturating_sub)
    }
}

/// The quota of a folder as it is listed. Writers are limited by their own configuration, not by this copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaLabel {
    /// The limits.
    pub limit: Quota,
    /// The account, as `NAME` or `PROVIDER/NAME`, or `None` if the folder is shared.
    pub account: Option<String>,
    /// The tenant whose `max_size` applies to the folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Name>,
    /// Whether the folder is a destination from which other programs take the files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_handed_over: bool,
}

impl QuotaLabel {
    /// Returns whether the folder is known from the session of an external user, and not from the catalog.
    pub fn is_external(&self) -> bool {
        self.account.as_ref().is_some_and(|account| account.contains('/'))
    }
}

/// What one node may add to a folder without asking.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// The reserved amount, which includes the node's uploads in progress.
    pub amount: Amount,
    /// The time of the node's last report.
    pub renewed_at: UnixMillis,
}

impl Reservation {
    /// Returns whether the node has stopped reporting.
    pub fn is_expired(&self, now: UnixMillis) -> bool {
        now.0.saturating_sub(self.renewed_at.0) > RESERVATION_TTL_MILLIS
    }
}

/// How soon a folder must be scanned.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ScanNeed {
    /// At the regular interval.
    Periodic,
    /// When nobody writes to it, because it changed during the last scan.
    WhenIdle,
    /// Now.
    #[default]
    Now,
}

/// The usage of one folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderUsage {
    /// The folder.
    pub folder: StoragePath,
    /// Its quota and account.
    pub label: QuotaLabel,
    /// The result of the last scan, plus the changes that have been reported since.
    pub used: Amount,
    /// By the random ID of a node's process.
    pub reservations: BTreeMap<u64, Reservation>,
    /// The revision of the last change to `used` or request for a scan.
    pub changed_revision: u64,
    /// The time of the last report, or of the creation of this record.
    pub active_at: UnixMillis,
    /// When the last scan ended, or `None` before the first one.
    pub scanned_at: Option<UnixMillis>,
    /// The revision that recorded the last scan.
    pub scanned_revision: u64,
    /// How soon the next scan is due.
    pub scan: ScanNeed,
}

impl Row for FolderUsage {
    type Key = StoragePath;
    const PREFIX: &str = "quota/";
}

impl FolderUsage {
    /// Returns the sum of the reservations that are valid at `now`, except that of `holder`.
    pub fn reserved(&self, except: Option<u64>, now: UnixMillis) -> Amount {
        let others = self.reservations.iter().filter(|(holder, _)| Some(**holder) != except);
        let valid = others.filter(|(_, reservation)| !reservation.is_expired(now));
        valid.fold(Amount::ZERO, |sum, (_, reservation)| sum + reservation.amount)
    }

    /// Removes the reservations that have expired, and returns whether there were any.
    fn reclaim(&mut self, now: UnixMillis) -> bool {
        let count = self.reservations.len();
        self.reservations.retain(|_, reservation| !reservation.is_expired(now));
        self.reservations.len() < count
    }
}

/// What a node has done in a folder since its last report, and what it wants to reserve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageReport {
    /// The random ID of the node's process.
    pub holder: u64,
    /// The quota of the last writer that had one. It limits the reservation.
    pub label: QuotaLabel,
    /// The net change.
    pub change: Amount,
    /// The node's revision at the first of these changes, if there were any.
    pub changed_since: Option<u64>,
    /// What the uploads in progress have written. It is reserved even if that exceeds the limit.
    pub in_use: Amount,
    /// The reservation that the node asks for, or `None` if it has stopped writing.
    pub wanted: Option<Amount>,
    /// Whether the node has made a change whose size it does not know.
    pub needs_scan: bool,
}

/// A change to the usage of one folder. An unknown folder is ignored, unless the change names a quota for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum QuotaOp {
    /// Starts to count the folder, or updates its label.
    Track(QuotaLabel),
    /// Stops counting the folder.
    Forget,
    /// Adds a node's changes and replaces its reservation.
    Report(UsageReport),
    /// Requests a scan.
    Rescan,
    /// Records a scan. Changes that were reported while it ran are added to its result.
    Scanned {
        /// What the scan found.
        found: Amount,
        /// The usage when it started.
        used_before: Amount,
        /// The revision at which it started.
        started_revision: u64,
    },
}

/// The usage of all folders that have a quota. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QuotaUsage {
    /// The usage by folder.
    pub folders: Table<FolderUsage, Arc<FolderUsage>>,
}

impl QuotaUsage {
    /// Applies `operation` at log index `revision`, and returns the changed row.
    pub fn apply(
        &mut self,
        folder: &StoragePath,
        operation: &QuotaOp,
        revision: u64,
        at: UnixMillis,
    ) -> Option<Change> {
        let mut usage = match (self.folders.get(folder), operation) {
            (Some(usage), _) => FolderUsage::clone(usage),
            (None, QuotaOp::Track(label) | QuotaOp::Report(UsageReport { label, .. })) if label.limit.is_set() => {
                FolderUsage {
                    folder: folder.clone(),
                    label: label.clone(),
                    used: Amount::ZERO,
                    reservations: BTreeMap::new(),
                    changed_revision: revision,
                    active_at: at,
                    scanned_at: None,
                    scanned_revision: 0,
                    scan: ScanNeed::Now,
                }
            }
            (None, _) => return None,
        };

        match operation {
            QuotaOp::Track(label) => usage.label = label.clone(),
            QuotaOp::Forget => return Some(self.folders.delete(folder)),
            QuotaOp::Report(report) => apply_report(&mut usage, report, revision, at),
            QuotaOp::Rescan => {
                usage.scan = ScanNeed::Now;
                usage.changed_revision = revision;
            }
            QuotaOp::Scanned {
                found,
                used_before,
                started_revision,
            } => {
                usage.reclaim(at);
                usage.used = (*found + (usage.used - *used_before)).max(Amount::ZERO);

                let has_changed = usage.changed_revision > *started_revision;
                usage.scan = if has_changed {
                    ScanNeed::WhenIdle
                } else {
                    ScanNeed::Periodic
                };
                usage.scanned_at = Some(at);
                usage.scanned_revision = revision;
            }
        }

        Some(self.folders.put(folder.clone(), usage))
    }
}

fn apply_report(usage: &mut FolderUsage, report: &UsageReport, revision: u64, at: UnixMillis) {
    usage.reservations.remove(&report.holder);
    usage.active_at = at;

    // A node that has stopped reporting may have used its reservation.
    if usage.reclaim(at) || report.needs_scan {
        usage.scan = ScanNeed::Now;
        usage.changed_revision = revision;
    }

    if let Some(since) = report.changed_since {
        let used = usage.used + report.change;
        usage.used = used.max(Amount::ZERO);
        // A deletion was reported before the file's creation on another node, and would otherwise be lost.
        if usage.used != used {
            usage.scan = ScanNeed::Now;
        }

        usage.changed_revision = revision;
        // The last scan may have counted these changes already.
        if since < usage.scanned_revision {
            usage.scan = usage.scan.max(ScanNeed::WhenIdle);
        }
    }

    if usage.label.is_external() && usage.label.account == report.label.account {
        usage.label.limit = report.label.limit;
    }

    if let Some(wanted) = report.wanted {
        let free = report.label.limit.amount() - usage.used - usage.reserved(None, at);
        let reservation = Reservation {
            amount: wanted.min(free).max(report.in_use),
            renewed_at: at,
        };
        usage.reservations.insert(report.holder, reservation);
    }
}
