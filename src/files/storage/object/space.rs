//! Keeps the reserve free on the disks of a Garage cluster.
//!
//! Garage acknowledges a write that its disk had no room for, so a node must stop before that. Garage's admin API
//! reports the free space of every server, but only as it was up to [`REPORT_DELAY`] earlier. For the time since then,
//! each node may use an equal share of the free space, so that no message between the nodes is needed. Files and parts
//! are begun only within a share of the space above the reserve. Some clients drop the error of a close, so data counts
//! from the write that buffers it, and is accepted while three quarters of the reserve stay free. Sending it can use half of
//! the reserve. The other half remains for deletions, which are never refused.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use argosy_net::outbound::PooledClient;
use argosy_util::error::explained;
use argosy_util::text::format_size;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout};
use zeroize::Zeroizing;

use super::Coordinator;
use super::request::RawRequest;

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
/// Time allowed for each admin endpoint.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a write waits for this node's share of the space.
const SHARE_TIMEOUT: Duration = Duration::from_secs(60);
const SHARE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// What a write is taken to add to the metadata.
const METADATA_BYTES: u64 = 16 * 1024;

/// Why there is no room for a write.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpaceError {
    /// The sizes are in bytes.
    #[error("the fullest disk of Garage has {} free, and the `reserve` is {}",
        format_size(*free),
        format_size(*reserve))]
    #[hint("delete files, whose space Garage frees 10 minutes later, or enlarge the disks")]
    Full { free: u64, reserve: u64 },
    #[error("the free space of Garage is unknown, so uploads are refused: {0}")]
    #[hint(transparent)]
    Unknown(ReportError),
}

/// Why an admin endpoint gave no report. No message contains the token.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReportError {
    #[error("its admin API cannot be reached ({cause})")]
    #[hint("check `garage.admin_endpoints`")]
    Request { cause: String },
    #[error("its admin API refuses the token")]
    #[hint("`garage.admin_token` is wrong or lacks the scope GetClusterStatus")]
    Denied,
    #[error("its admin API responded with {0}")]
    #[hint("check `garage.admin_endpoints`, which needs Garage 2")]
    Status(StatusCode),
    #[error("the response of its admin API names no disk")]
    #[hint("check `garage.admin_endpoints`")]
    NoDisks,
}

/// The response to `GetClusterStatus` of Garage's admin API, version 2.
#[derive(Deserialize)]
struct ClusterStatus {
    nodes: Vec<Server>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Server {
    is_up: bool,
    role: Option<Role>,
    data_partition: Option<Partition>,
    metadata_partition: Option<Partition>,
}

#[derive(Deserialize)]
struct Role {
    /// `None` for a gateway, which stores nothing.
    capacity: Option<u64>,
}

#[derive(Deserialize)]
struct Partition {
    available: u64,
}

impl ClusterStatus {
    /// Returns the free bytes on the fullest disk that receives writes.
    fn least_free(&self) -> Option<u64> {
        let stores_data =
            |server: &&Server| server.is_up && server.role.as_ref().is_some_and(|role| role.capacity.is_some());
        let servers = self.nodes.iter().filter(stores_data);
        let partitions = servers.flat_map(|server| server.data_partition.iter().chain(&server.metadata_partition));
        partitions.map(|partition| partition.available).min()
    }
}

#[derive(Clone, Copy)]
struct Report {
    free: u64,
    requested_at: Instant,
}

/// An admin endpoint of Garage.
pub struct AdminEndpoint {
    pub url: String,
    pub pool: PooledClient,
}

/// The free space of one Garage cluster.
pub struct FreeSpace {
    endpoints: Vec<AdminEndpoint>,
    token: Zeroizing<String>,
    reserve: u64,
    latest: Mutex<Option<Report>>,
    /// Held while a report is requested. Contains the latest failure, unless a request has succeeded since.
    failure: tokio::sync::Mutex<Option<(Instant, ReportError)>>,
}

impl FreeSpace {
    pub fn new(endpoints: Vec<AdminEndpoint>, token: Zeroizing<String>, reserve: u64) -> Self {
        Self {
            endpoints,
            token,
            reserve,
            latest: Mutex::default(),
            failure: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the free bytes on the fullest disk, if they are known. Sends no request.
    pub fn free(&self) -> Option<u64> {
        self.report_within(MAX_REPORT_AGE).map(|report| report.free)
    }

    /// Fails if the reserve is not free, and keeps the report new enough that no write has to ask for one.
    pub async fn probe(&self) -> Result<(), SpaceError> {
        let report = self.refresh(PROBE_REFRESH_AFTER).await?;
        if report.free < self.reserve {
            return Err(self.full(report));
        }
        Ok(())
    }

    /// Waits until this node may begin a file, a part or a folder. Fails if `size` more bytes would not leave the reserve free.
    pub async fn check_reserve(&self, size: u64, coordinator: &Coordinator) -> Result<(), SpaceError> {
        let floor = self.reserve.saturating_add(size);
        self.take_share(0, floor, coordinator, Usage::Buffer).await.map(drop)
    }

    /// Waits until this node may hold `bytes` of an upload that it will send later, and raises `buffered` to that.
    pub async fn admit_buffered(&self, bytes: u64, buffered: &mut Buffered) -> Result<(), SpaceError> {
        let more = (bytes + METADATA_BYTES).saturating_sub(buffered.bytes);
        let floor = self.reserve - self.reserve / 4;
        let coordinator = &buffered.coordinator;
        let mut share = self.take_share(more, floor, coordinator, Usage::Buffer).await?;
        buffered.bytes += share.move_to_buffer();
        Ok(())
    }

    fn full(&self, report: Report) -> SpaceError {
        SpaceError::Full {
            free: report.free,
            reserve: self.reserve,
        }
    }

    /// Waits until this node may send `request`, which counts as in flight until the result is dropped.
    pub async fn admit<'a>(
        &self,
        request: &RawRequest,
        coordinator: &'a Coordinator,
    ) -> Result<Option<InFlight<'a>>, SpaceError> {
        // Deleting the last file of a folder writes the folder's marker.
        let is_needed_to_delete = request.method == Method::DELETE || request.key.ends_with('/');
        if request.method.is_safe() || is_needed_to_delete {
            return Ok(None);
        }
        let bytes = request.body.content_length() as u64 + METADATA_BYTES;
        self.take_share(bytes, self.reserve / 2, coordinator, Usage::Request)
            .await
            .map(Some)
    }

    /// Waits until `bytes` fit into this node's share of the free space above `floor`.
    async fn take_share<'a>(
        &self,
        bytes: u64,
        floor: u64,
        coordinator: &'a Coordinator,
        usage: Usage,
    ) -> Result<InFlight<'a>, SpaceError> {
        let deadline = Instant::now() + SHARE_TIMEOUT;
        loop {
            let report = self.report().await?;
            let share = report.free.saturating_sub(floor) / coordinator.node_count();
            // Buffered data will be stored, so waiting cannot make room beside it.
            let promised = coordinator.sent.0.lock().promised(usage);
            let is_exhausted = report.free < floor.saturating_add(promised).saturating_add(bytes);
            if is_exhausted || share < bytes || Instant::now() >= deadline {
                return Err(self.full(report));
            }
            let unreported_time = report.requested_at.elapsed() + REPORT_DELAY;
            if let Some(in_flight) = coordinator.sent.try_add(bytes, unreported_time, share, usage) {
                return Ok(in_flight);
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
            _ => match self.request_report().await {
                Ok(report) => {
                    *failure = None;
                    *self.latest.lock() = Some(report);
                    return Ok(report);
                }
                Err(error) => {
                    *failure = Some((Instant::now(), error.clone()));
                    error
                }
            },
        };
        self.report_within(MAX_REPORT_AGE).ok_or(SpaceError::Unknown(error))
    }

    /// Asks the endpoints in order. If all fail, returns the error of the first.
    async fn request_report(&self) -> Result<Report, ReportError> {
        let mut first_error = None;
        for endpoint in &self.endpoints {
            let requested_at = Instant::now();
            match self.ask(endpoint).await {
                Ok(free) => return Ok(Report { free, requested_at }),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or(ReportError::NoDisks))
    }

    async fn ask(&self, endpoint: &AdminEndpoint) -> Result<u64, ReportError> {
        let request = http::Request::get(format!("{}/v2/GetClusterStatus", endpoint.url))
            .header(AUTHORIZATION, format!("Bearer {}", self.token.as_str()))
            .body(Bytes::new())
            .map_err(|_| ReportError::Denied)?;
        let response = timeout(REPORT_TIMEOUT, endpoint.pool.send(request))
            .await
            .map_err(|_| ReportError::Request {
                cause: "timed out".to_owned(),
            })?
            .map_err(|error| ReportError::Request {
                cause: error.to_string(),
            })?;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => return Err(ReportError::Denied),
            status => return Err(ReportError::Status(status)),
        }
        let status: ClusterStatus = serde_json::from_slice(response.body()).map_err(|_| ReportError::NoDisks)?;
        status.least_free().ok_or(ReportError::NoDisks)
    }
}

/// What a share of the space is for.
#[derive(Clone, Copy)]
enum Usage {
    /// Data from a client, which must fit beside all other buffered data.
    Buffer,
    /// A request, whose data may have been counted as buffered.
    Request,
}

/// The bytes that an upload has accepted and not yet sent. They count against the free space until this is dropped.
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
        self.coordinator.sent.0.lock().buffered -= self.bytes;
    }
}

/// What a node has recently sent to Garage. One count serves all its storages, because they may share disks.
#[derive(Default)]
pub struct SentBytes(Mutex<Sent>);

#[derive(Default)]
struct Sent {
    buffered: u64,
    in_flight: u64,
    /// The bytes of finished requests, oldest first. Each entry holds those that finished in the second before its time.
    finished: VecDeque<(Instant, u64)>,
}

impl Sent {
    /// Returns the buffered bytes that have precedence over `usage`.
    fn promised(&self, usage: Usage) -> u64 {
        match usage {
            Usage::Buffer => self.buffered,
            Usage::Request => 0,
        }
    }
}

impl SentBytes {
    /// Counts `bytes` as in flight, unless they would bring the bytes of the last `period` above `limit`.
    fn try_add(&self, bytes: u64, period: Duration, limit: u64, usage: Usage) -> Option<InFlight<'_>> {
        let mut sent = self.0.lock();
        let recent = sent.finished.iter().filter(|(time, _)| time.elapsed() < period);
        let recent_bytes: u64 = recent.map(|(_, bytes)| bytes).sum();
        if recent_bytes + sent.in_flight + sent.promised(usage) + bytes > limit {
            return None;
        }
        sent.in_flight += bytes;
        Some(InFlight { sent: self, bytes })
    }
}

/// A request that is being sent.
pub struct InFlight<'a> {
    sent: &'a SentBytes,
    bytes: u64,
}

impl InFlight<'_> {
    /// Counts the bytes as buffered instead, and returns their number.
    fn move_to_buffer(&mut self) -> u64 {
        let mut sent = self.sent.0.lock();
        sent.in_flight -= self.bytes;
        sent.buffered += self.bytes;
        std::mem::take(&mut self.bytes)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut sent = self.sent.0.lock();
        sent.in_flight -= self.bytes;
        sent.finished
            .retain(|(time, _)| time.elapsed() < MAX_REPORT_AGE + REPORT_DELAY);
        match sent.finished.back_mut() {
            Some((time, bytes)) if now <= *time => *bytes += self.bytes,
            _ => sent.finished.push_back((now + Duration::from_secs(1), self.bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const MIB: u64 = 1024 * 1024;

    #[test]
    fn only_servers_that_receive_writes_count() {
        let server = |is_up: bool, capacity: Option<u64>, data: u64, metadata: u64| {
            json!({
                "isUp": is_up,
                "role": {"capacity": capacity},
                "dataPartition": {"available": data},
                "metadataPartition": {"available": metadata},
            })
        };
        let nodes = json!([
            server(true, Some(1), 50, 60),
            server(true, Some(1), 70, 40),
            server(false, Some(1), 1, 1),
            server(true, None, 2, 2),
            {"isUp": true, "role": null},
        ]);
        let status: ClusterStatus = serde_json::from_value(json!({ "nodes": nodes })).unwrap();
        assert_eq!(status.least_free(), Some(40));
    }

    fn report(space: &FreeSpace, free: u64) {
        let requested_at = Instant::now();
        *space.latest.lock() = Some(Report { free, requested_at });
    }

    fn put(bytes: u64) -> RawRequest {
        RawRequest::new(Method::PUT, "file").body(vec![0; bytes as usize])
    }

    #[tokio::test(start_paused = true)]
    async fn writes_wait_until_a_report_includes_the_earlier_ones() {
        let space = FreeSpace::new(Vec::new(), Zeroizing::default(), 8 * MIB);
        let coordinator = Coordinator::default();
        report(&space, 9 * MIB);
        drop(space.admit(&put(4 * MIB), &coordinator).await.unwrap());
        assert!(
            timeout(REPORT_DELAY / 2, space.check_reserve(0, &coordinator))
                .await
                .is_err()
        );
        let request = put(2 * MIB);
        let mut waiting = std::pin::pin!(space.admit(&request, &coordinator));
        assert!(timeout(REPORT_DELAY, &mut waiting).await.is_err());
        report(&space, 9 * MIB);
        assert!(waiting.await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn every_write_that_was_accepted_can_be_sent() {
        let space = FreeSpace::new(Vec::new(), Zeroizing::default(), 8 * MIB);
        let coordinator = Arc::<Coordinator>::default();
        report(&space, 10 * MIB);
        let mut open_files = Vec::new();
        for _ in 0..20 {
            let mut buffered = Buffered::new(coordinator.clone());
            if space.admit_buffered(MIB, &mut buffered).await.is_ok() {
                open_files.push(buffered);
            }
        }
        assert_eq!(open_files.len(), 3);
        for _buffered in open_files {
            space.admit(&put(MIB), &coordinator).await.unwrap();
        }
        assert_eq!(coordinator.sent.0.lock().buffered, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn reserve_is_for_files_that_were_begun_and_for_deletions() {
        let space = FreeSpace::new(Vec::new(), Zeroizing::default(), 8 * MIB);
        let coordinator = Coordinator::default();
        let delete = RawRequest::new(Method::DELETE, "file");
        let marker = RawRequest::new(Method::PUT, "folder/");
        let admit = async |request| space.admit(request, &coordinator).await.map(drop);
        let small = put(MIB);

        report(&space, 7 * MIB);
        assert!(matches!(
            space.check_reserve(0, &coordinator).await,
            Err(SpaceError::Full { .. })
        ));
        assert_eq!(admit(&small).await, Ok(()));
        report(&space, 4 * MIB);
        assert!(matches!(admit(&small).await, Err(SpaceError::Full { .. })));

        report(&space, 100 * MIB);
        assert_eq!(space.check_reserve(50 * MIB, &coordinator).await, Ok(()));
        assert!(space.check_reserve(95 * MIB, &coordinator).await.is_err());
        sleep(MAX_REPORT_AGE / 2).await;
        assert_eq!(admit(&small).await, Ok(()));
        sleep(MAX_REPORT_AGE).await;
        assert!(matches!(admit(&small).await, Err(SpaceError::Unknown(_))));
        assert_eq!(admit(&delete).await, Ok(()));
        assert_eq!(admit(&marker).await, Ok(()));
    }
}
