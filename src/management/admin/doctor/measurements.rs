//! What each node measures for the doctor, in addition to its status.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use argosy_audit::forecast::Forecast;
use argosy_model::catalog::{PassiveAddress, Service, ServiceKind, Storage};
use argosy_model::ids::Name;
use argosy_node::peers::PeerRoute;
use serde::{Deserialize, Serialize};

/// Has a member take its measurements.
pub const MEASURE: PeerRoute<(), Measurements> = PeerRoute::new("doctor").waiting();
/// Time after which a node abandons the measurements that have not finished.
pub const MEASURE_TIMEOUT: Duration = Duration::from_secs(7);
/// Time to wait for a member, which may first have to finish the measurements for another request.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// The measurements of one node. A time is the best of several samples.
#[derive(Clone, Serialize, Deserialize)]
pub struct Measurements {
    /// The `site` of its configuration.
    pub site: Option<String>,
    /// Whether it runs as root.
    pub is_root: bool,
    /// Whether it is a build for another system than Linux.
    pub is_portable: bool,
    /// Where its peer port listens.
    pub peer_listen: SocketAddr,
    /// Where its admin port listens.
    pub admin_listen: SocketAddr,
    /// The machine's source addresses on its default routes.
    pub own_addresses: Vec<IpAddr>,
    /// The disk of its data directory.
    pub disk: Disk,
    /// The growth of its audit log, once that has a day of events.
    pub audit_log: Option<Forecast>,
    /// The other members that it has reached, by name.
    pub links: BTreeMap<String, Link>,
    /// The storages that are healthy on the node, and [measured](is_measured).
    pub storages: BTreeMap<Name, StorageSample>,
    /// The IPv4 address of each passive address that is a host name and can be resolved.
    pub resolved: BTreeMap<String, IpAddr>,
    /// The test of the mail server, if the node knows one.
    pub mail: Option<MailTest>,
}

/// The result of writing to a data directory.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Disk {
    /// A small file was written and synced.
    Synced {
        /// The time that it took.
        time: Duration,
        /// Whether the file system is on a local disk.
        is_local: bool,
    },
    /// That failed, for this reason.
    Failed(String),
}

/// The connection to another member.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Link {
    /// The time for a request and its response.
    pub round_trip: Duration,
    /// The smallest difference of the two system clocks that explains the response.
    pub clock_difference: Duration,
}

/// The measurements of a storage. One that has failed is `None`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct StorageSample {
    /// The time to write a small file.
    pub write_time: Option<Duration>,
    /// The free bytes of a folder's file system, or of the fullest disk of Garage.
    pub free: Option<u64>,
}

/// The result of logging in to the mail server.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MailTest {
    /// The server accepts the login and the sender.
    Passed,
    /// It does not, for this reason.
    Failed(String),
}

/// Returns whether the doctor may write to `storage`.
pub fn is_measured(storage: &Storage) -> bool {
    !storage.read_only && !storage.is_remote()
}

/// Returns the address that `node` announces to most clients, if it serves FTP for `service`.
pub fn passive_address<'a>(service: &'a Service, node: &str) -> Option<&'a PassiveAddress> {
    let is_ftp = matches!(
        service.kind,
        ServiceKind::Ftp | ServiceKind::Ftps | ServiceKind::FtpsImplicit
    );
    if !is_ftp || !service.is_enabled_on(node) {
        return None;
    }
    let own = service
        .nodes
        .get(node)
        .and_then(|overrides| overrides.passive_address.as_ref());
    Some(own.unwrap_or(&service.ftp.passive_address))
}
