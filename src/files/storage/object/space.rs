//! Keeps the reserve free on the disks of a Garage cluster.
//!
//! Garage refuses what its disks have no room for, but only when a file is closed, and some clients drop that error. It
//! also needs room to delete. So files are begun only above the reserve, and data is accepted from a client only while
//! three quarters of the reserve stay free.
//!
//! Garage reports its free space as it was up to [`REPORT_DELAY`] earlier. For the time since then, each node may use an
//! equal share, so that no message between the nodes is needed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use argosy_util::error::explained;
use argosy_util::text::format_size;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::Coordinator;
use super::garage::{AdminApi, Report, ReportError};

/// How old the figures in a report can be. Each server measures and announces them every 10 seconds.
const REPORT_DELAY: Duration = Duration::from_secs(25);
/// A probe asks for a new report if the latest one is this old. Each costs Garage the slow hash of the token.
const PROBE_REFRESH_AFTER: Duration = Duration::from_secs(3);
/// The same for a write.
const REFRESH_AFTER: Duration = Duration::from_secs(8);
/// After a failure, writes do not ask again for this long.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Without a report for this long, the free space is unknown.
const MAX_REPORT_AGE: Duration = Duration::from_secs(60);
/// How long a write waits for this node's share of the space.
const SHARE_TIMEOUT: Duration = Duration::from_secs(60);
const SHARE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// What a write is taken to add to the metadata.
const METADATA_BYTES: u64 = 16 * 1024;

/// Why a write is refused.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpaceError {
    /// The sizes are in bytes.
    #[error("Garage has {} free, and the `reserve` is {}", format_size(*free), format_size(*reserve))]
    #[hint("delete files, whose space Garage frees 10 minutes later, or enlarge the disks")]
    Full { free: u64, reserve: u64 },
    #[error("uploads to Garage are refused: {0}")]
    #[hint(transparent)]
    NoReport(ReportError),
}

/// The free space of one Garage cluster.
pub struct FreeSpace {
    api: AdminApi,
    reserve: u64,
    latest: Mutex<Option<Report>>,
    /// Held while a report is requested. Contains the latest failure, unless a request has succeeded since.
    failure: tokio::sync::Mutex<Option<(Instant, ReportError)>>,
}

impl FreeSpace {
    pub fn new(api: AdminApi, reserve: u64) -> Self {
        Self {
            api,
            reserve,
            latest: Mutex::default(),
            failure: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the free bytes on the fullest disk, if they are known. Sends no request.
    pub fn free(&self) -> Option<u64> {
        self.report_within(MAX_REPORT_AGE).map(|report| report.least_free)
    }

    /// Returns the bytes for which enough servers have room, and the reserve.
    pub async fn free_and_reserve(&self) -> Option<(u64, u64)> {
        Some((self.report().await.ok()?.free, self.reserve))
    }

    /// Fails if the reserve is not free, and keeps the report new enough that no write has to ask for one.
    pub async fn probe(&self) -> Result<(), SpaceError> {
        let report = self.refresh(PROBE_REFRESH_AFTER).await?;
        if report.free < self.reserve {
            return Err(self.full(report));
        }
        Ok(())
    }

    /// Waits until this node may begin a file or a folder. Fails if `size` more bytes would not leave the reserve free.
    pub async fn check_reserve(&self, size: u64, coordinator: &Coordinator) -> Result<(), SpaceError> {
        self.take_share(0, self.reserve.saturating_add(size), coordinator).await
    }

    /// Waits until this node may hold `bytes` of an upload that it will send later, and raises `buffered` to that.
    pub async fn admit_buffered(&self, bytes: u64, buffered: &mut Buffered) -> Result<(), SpaceError> {
        let more = (bytes + METADATA_BYTES).saturating_sub(buffered.bytes);
        let floor = self.reserve - self.reserve / 4;

        self.take_share(more, floor, &buffered.coordinator).await?;
        buffered.bytes += more;
        Ok(())
    }

    fn full(&self, report: Report) -> SpaceError {
        SpaceError::Full {
            free: report.free,
            reserve: self.reserve,
        }
    }

    /// Waits until `bytes` fit into this node's share of the free space above `floor`, and counts them as buffered.
    async fn take_share(&self, bytes: u64, floor: u64, coordinator: &Coordinator) -> Result<(), SpaceError> {
        let deadline = Instant::now() + SHARE_TIMEOUT;
        loop {
            let report = self.report().await?;
            let share = report.free.saturating_sub(floor) / coordinator.cluster.node_count().max(1) as u64;
            // Buffered data will be stored, so waiting cannot make room beside it.
            let promised = coordinator.sent.lock().buffered;
            let is_exhausted = report.free < floor.saturating_add(promised).saturating_add(bytes);
            if is_exhausted || share < bytes || Instant::now() >= deadline {
                return Err(self.full(report));
            }
            let unreported_time = report.requested_at.elapsed() + REPORT_DELAY;
            if coordinator.sent.lock().try_add(bytes, unreported_time, share) {
                return Ok(());
            }
            sleep(SHARE_POLL_INTERVAL).await;
        }
    }

    fn report_within(&self, age: Duration) -> Option<Report> {
        self.latest.lock().filter(|report| report.requested_at.elapsed() < age)
    }

    async fn report(&self) -> Result<Report, SpaceError> {
        if let Some(report) = self.report_within(REFRESH_AFTER) {
            return Ok(report);
        }
        // While the admin API fails, writes do not wait for it as long as an earlier report serves.
        let is_working = self.failure.try_lock().is_ok_and(|failure| failure.is_none());
        match self.report_within(MAX_REPORT_AGE) {
            Some(report) if !is_working => Ok(report),
            _ => self.refresh(REFRESH_AFTER).await,
        }
    }

    /// Requests a report unless there is one within `age`. If that fails, returns an earlier one that is still valid.
    async fn refresh(&self, age: Duration) -> Result<Report, SpaceError> {
        let mut failure = self.failure.lock().await;
        if let Some(report) = self.report_within(age) {
            return Ok(report);
        }
        let error = match failure.clone() {
            Some((failed_at, error)) if failed_at.elapsed() < RETRY_INTERVAL => error,
            _ => match self.api.report().await {
                Ok(report) => {
                    *failure = None;
                    *self.latest.lock() = Some(report);
                    return Ok(report);
                }
                Err(error) => {
                    if let ReportError::Version(_) = error {
                        *self.latest.lock() = None;
                    }
                    *failure = Some((Instant::now(), error.clone()));
                    error
                }
            },
        };
        self.report_within(MAX_REPORT_AGE).ok_or(SpaceError::NoReport(error))
    }
}

/// The bytes that an upload has accepted and not yet sent. They count as sent when this is dropped.
pub struct Buffered {
    coordinator: Arc<Coordinator>,
    bytes: u64,
}

impl Buffered {
    pub fn new(coordinator: Arc<Coordinator>) -> Self {
        Self { coordinator, bytes: 0 }
    }

    /// Moves all but `kept` bytes to the result.
    pub fn split_off(&mut self, kept: u64) -> Self {
        let bytes = self.bytes.saturating_sub(kept);
        self.bytes -= bytes;
        Self {
            coordinator: self.coordinator.clone(),
            bytes,
        }
    }
}

impl Drop for Buffered {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut sent = self.coordinator.sent.lock();
        sent.buffered -= self.bytes;

        sent.finished
            .retain(|(time, _)| time.elapsed() < MAX_REPORT_AGE + REPORT_DELAY);
        match sent.finished.back_mut() {
            Some((time, bytes)) if now <= *time => *bytes += self.bytes,
            _ => sent.finished.push_back((now + Duration::from_secs(1), self.bytes)),
        }
    }
}

/// What a node has recently accepted for Garage. One count serves all its storages, because they may share disks.
#[derive(Default)]
pub struct SentBytes {
    buffered: u64,
    /// The bytes that were sent, oldest first. Each entry holds those of the second before its time.
    finished: VecDeque<(Instant, u64)>,
}

impl SentBytes {
    /// Counts `bytes` as buffered, unless they would bring the bytes of the last `period` above `limit`.
    fn try_add(&mut self, bytes: u64, period: Duration, limit: u64) -> bool {
        let recent = self.finished.iter().filter(|(time, _)| time.elapsed() < period);
        let recent_bytes: u64 = recent.map(|(_, bytes)| bytes).sum();
        if recent_bytes + self.buffered + bytes > limit {
            return false;
        }

        self.buffered += bytes;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    #[tokio::test(start_paused = true)]
    async fn data_is_accepted_only_where_a_recent_report_leaves_room() {
        let space = FreeSpace::new(AdminApi::default(), 8 * MIB);
        let coordinator = Arc::<Coordinator>::default();
        let report = |free| {
            *space.latest.lock() = Some(Report {
                free,
                least_free: 0,
                requested_at: Instant::now(),
            });
        };
        let write = async |bytes| {
            let mut buffered = Buffered::new(coordinator.clone());
            space.admit_buffered(bytes, &mut buffered).await.map(|()| buffered)
        };

        report(10 * MIB);
        let open_file = write(3 * MIB).await.unwrap();
        assert!(matches!(write(MIB).await, Err(SpaceError::Full { .. })));

        // What was sent counts until a report includes it.
        drop(open_file);
        assert!(tokio::time::timeout(REPORT_DELAY * 2, write(MIB)).await.is_err());

        // A quarter of the reserve is for files that were begun.
        report(7 * MIB);
        assert!(space.check_reserve(0, &coordinator).await.is_err());
        sleep(MAX_REPORT_AGE / 2).await;
        assert!(write(MIB / 2).await.is_ok());

        sleep(MAX_REPORT_AGE).await;
        assert!(matches!(write(1).await, Err(SpaceError::NoReport(_))));
    }
}
