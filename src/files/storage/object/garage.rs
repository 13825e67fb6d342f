//! Recognizes Garage, and reads its version and free space from its admin API.

use std::collections::HashSet;
use std::time::Duration;

use argosy_util::error::explained;
use bytes::Bytes;
use http::StatusCode;
use http::header::AUTHORIZATION;
use serde::Deserialize;
use tokio::time::{Instant, timeout};
use zeroize::Zeroizing;

use super::request::RawResponse;
use super::transport::Endpoint;

/// Garage writes a smaller object to its database in one step.
pub const MIN_BLOCK_BYTES: usize = 3072;
/// Earlier versions acknowledge a block that they have failed to write.
const MIN_VERSION: [u32; 2] = [2, 3];
/// The number of copies that tolerates the failure of one.
const COPIES: usize = 3;
/// Time allowed for each admin endpoint.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns whether the response to a PUT is from Garage, which does not name itself. Its version IDs are 32 bytes in hexadecimal.
pub fn has_sent(response: &RawResponse) -> bool {
    hex::decode(response.header("x-amz-version-id")).is_ok_and(|id| id.len() == 32)
}

/// Returns whether a read has failed because the content of the current version is gone. Garage has no error code for that.
pub fn reports_discarded_content(status: StatusCode, response: &RawResponse) -> bool {
    status == StatusCode::INTERNAL_SERVER_ERROR && response.text().contains("version is deleted")
}

/// Why there is no usable report. No message contains the token.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReportError {
    #[error("its version is unknown, and one before 2.3 loses files on a full disk")]
    #[hint(
        "set `--garage-admin-endpoint` and `--garage-admin-token-file`; see docs/operations/garage.md#use-a-garage-of-your-own"
    )]
    NotConfigured,
    #[error("a server reports the version `{0}`, which is not a release from 2.3 on")]
    #[hint("upgrade every server, because earlier releases lose files; `garage status` lists their versions")]
    Version(String),
    #[error("its admin API cannot be reached ({cause})")]
    #[hint("check `garage.admin_endpoints`, and `api_bind_addr` under `[admin]` in garage.toml")]
    Request { cause: String },
    #[error("its admin API refuses the token")]
    #[hint("`garage.admin_token` is wrong or lacks the scope GetClusterStatus")]
    Denied,
    #[error("its admin API responded with {0}")]
    #[hint("check `garage.admin_endpoints`, and that Garage is 2.3 or later")]
    Status(StatusCode),
    #[error("the response of its admin API names no disk")]
    #[hint("check `garage.admin_endpoints`")]
    NoDisks,
}

/// The state of a cluster whose running servers all have a supported version.
#[derive(Clone, Copy)]
pub struct Report {
    /// The bytes for which enough servers have room.
    pub free: u64,
    /// The free bytes on the fullest disk.
    pub least_free: u64,
    pub requested_at: Instant,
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
    garage_version: Option<String>,
    role: Option<Role>,
    data_partition: Option<Partition>,
    metadata_partition: Option<Partition>,
}

#[derive(Deserialize)]
struct Role {
    zone: String,
    /// `None` for a gateway, which stores nothing.
    capacity: Option<u64>,
}

#[derive(Deserialize)]
struct Partition {
    available: u64,
}

impl Server {
    /// Returns `None` if the server stores nothing.
    fn zone(&self) -> Option<&str> {
        let role = self.role.as_ref()?;
        role.capacity.and(Some(&role.zone))
    }

    /// Returns `None` if the server is down, or has yet to announce its state.
    fn free(&self) -> Option<u64> {
        let partitions = self.data_partition.iter().chain(&self.metadata_partition);
        let free = partitions.map(|partition| partition.available).min()?;
        self.is_up.then_some(free)
    }
}

/// Returns the major and minor number of a version such as `v2.3.0`, `cargo:2.5.0` or `git:v2.3.0-4-g1a2b3c`.
fn parse_version(version: &str) -> Option<[u32; 2]> {
    let mut numbers = version.rsplit(':').next()?.trim_start_matches('v').split('.');
    Some([numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?])
}

fn summarize(mut servers: Vec<Server>, requested_at: Instant) -> Result<Report, ReportError> {
    servers.retain(|server| server.zone().is_some());
    servers.sort_by_key(Server::free);

    for server in servers.iter().filter(|server| server.free().is_some()) {
        let version = server.garage_version.as_deref().unwrap_or("unknown");
        if parse_version(version) < Some(MIN_VERSION) {
            return Err(ReportError::Version(
                format!("{version:.40}").escape_debug().to_string(),
            ));
        }
    }

    // A write needs two of its three copies, so the worst zone does not count. With fewer zones, that holds for one server.
    let zones: HashSet<_> = servers.iter().map(Server::zone).collect();
    let others = servers.iter().skip(usize::from(servers.len() >= COPIES));
    let mut needed = others.filter(|server| zones.len() < COPIES || server.zone() != servers[0].zone());

    let least_free = servers.iter().find_map(Server::free).ok_or(ReportError::NoDisks)?;
    Ok(Report {
        free: needed.find_map(Server::free).unwrap_or(least_free),
        least_free,
        requested_at,
    })
}

/// The admin API of one cluster.
#[derive(Default)]
pub struct AdminApi {
    pub endpoints: Vec<Endpoint>,
    pub token: Zeroizing<String>,
}

impl AdminApi {
    /// Asks the endpoints in order. If all fail, returns the error of the first.
    pub async fn report(&self) -> Result<Report, ReportError> {
        let mut first_error = None;
        for endpoint in &self.endpoints {
            match self.ask(endpoint).await {
                result @ (Ok(_) | Err(ReportError::Version(_))) => return result,
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or(ReportError::NoDisks))
    }

    async fn ask(&self, endpoint: &Endpoint) -> Result<Report, ReportError> {
        let requested_at = Instant::now();
        let request = http::Request::get(format!("{}/v2/GetClusterStatus", endpoint.url))
            .header(AUTHORIZATION, format!("Bearer {}", self.token.as_str()))
            .body(Bytes::new())
            .map_err(|_| ReportError::Denied)?;

        let failed = |cause| ReportError::Request { cause };
        let response = timeout(REPORT_TIMEOUT, endpoint.pool.send(request))
            .await
            .map_err(|_| failed("timed out".to_owned()))?
            .map_err(|error| failed(error.to_string()))?;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => return Err(ReportError::Denied),
            status => return Err(ReportError::Status(status)),
        }

        let status: ClusterStatus = serde_json::from_slice(response.body()).map_err(|_| ReportError::NoDisks)?;
        summarize(status.nodes, requested_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_needs_a_fixed_version_and_ignores_one_site() {
        // A server is its zone and its free bytes. It is down with `-`, and a gateway in zone `g`.
        for (servers, version, expected) in [
            ("a1 b5 c7 g0", "v2.3.0", Some(5)),
            ("a1 b2 c7", "cargo:2.10.0", Some(2)),
            ("a1 b- c7", "git:v3.0.0-4-g1a2b3c", Some(1)),
            ("a1 a2 b5 c7", "2.5.0", Some(5)),
            ("a1 a2 b5", "2.5.0", Some(2)),
            ("a1 b5", "2.5.0", Some(1)),
            ("a5", "v2.2.9", None),
            ("a5", "git:31a2b3c", None),
        ] {
            let parsed = servers.split(' ').map(|server| {
                let (zone, free) = server.split_at(1);
                let server = serde_json::json!({
                    "isUp": free != "-",
                    "garageVersion": version,
                    "role": {"zone": zone, "capacity": (zone != "g").then_some(1)},
                    "dataPartition": {"available": 9},
                    "metadataPartition": {"available": free.parse().unwrap_or(9)},
                });
                serde_json::from_value(server).unwrap()
            });

            let report = summarize(parsed.collect(), Instant::now());
            assert_eq!(report.ok().map(|report| report.free), expected, "{servers} {version}");
        }
    }
}
