//! SSH server with the SFTP subsystem and SCP, built on russh.
//!
//! Each service has one [`SshService`], which picks up changes to its settings and host keys without a restart.
//! Connections are accepted by `argosy_net`, and credentials are verified by `argosy_auth`. `sftp` implements the
//! subsystem, and `scp` implements the built-in programs.

pub mod algorithms;
mod auth;
mod auth_state;
mod backlog;
mod batches;
mod channel;
mod channel_input;
mod channel_output;
mod connection;
mod exec;
mod handler;
mod host_keys;

mod limits;
mod rejected_channels;
mod socket;
mod window;

use std::sync::Arc;
use std::time::Duration;

use algorithms::OfferedAlgorithms;
use arc_swap::ArcSwapOption;
use argosy_auth::{HostIdentity, MissingMethod};
use argosy_model::catalog::{Object, Service};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::ssh_algorithms::allows_host_key;
use argosy_net::{
    AcceptedConnection, AdmissionPolicy, BUSY_MESSAGE, BusyReply, LogLimiter, Security, Serve, ServeError, ServeFuture,
};
use argosy_protocol_core::ServiceContext;
use argosy_protocol_core::limits::MAX_LOGIN_ATTEMPTS;
use russh::keys::{Algorithm, Certificate, PrivateKey};
use russh::server::Config;
use russh::{Limits, MethodKind, MethodSet, SshId};

pub use self::host_keys::HostKeys;
use super::sftp::flow::{INITIAL_WINDOW, NodeFlowControl};

/// Returns the current host keys. Called for each accepted connection.
pub type HostKeySource = Arc<dyn Fn() -> Arc<HostKeys> + Send + Sync>;

/// A service of type `sftp`.
pub struct SshService {
    name: Name,
    node: ServiceContext,
    /// Node-wide accounting of buffered bytes, shared by all services.
    flow: Arc<NodeFlowControl>,
    host_keys: HostKeySource,
    prepared: ArcSwapOption<PreparedConfig>,
    rejected_connection_log: LogLimiter,
    failed_login_log: LogLimiter,
    /// [`limits::CLOSED_CHANNELS_SOFT_LIMIT`], except in tests.
    closed_channels_soft_limit: usize,
    /// [`limits::MAX_CLOSED_CHANNELS`], except in tests.
    max_closed_channels: usize,
    /// [`limits::REKEY`], except in tests.
    rekey: Limits,
}

/// The configuration for new connections, rebuilt when the settings or the host keys change. Established connections
/// keep the one that they started with.
struct PreparedConfig {
    settings: Arc<Object<Service>>,
    host_keys: Arc<HostKeys>,
    /// The earliest expiry of a host certificate in use. The configuration must then be rebuilt without that
    /// certificate.
    valid_until: Option<UnixMillis>,
    offer: OfferedAlgorithms,
    config: Arc<Config>,
    /// The misconfiguration that prevents serving connections, if any.
    config_error: Option<String>,
}

impl PreparedConfig {
    fn new(settings: Arc<Object<Service>>, host_keys: Arc<HostKeys>, rekey: Limits, now: UnixMillis) -> Self {
        // Omit host keys that have no enabled signature algorithm. Otherwise russh would exclude their algorithm for
        // user keys too.
        let is_allowed =
            |identity: &&Arc<HostIdentity>| allows_host_key(&settings.spec.ssh, identity.algorithm().as_str());
        let allowed_keys: Vec<_> = host_keys.presented.iter().filter(is_allowed).cloned().collect();

        let algorithms: Vec<_> = allowed_keys.iter().map(|identity| identity.algorithm()).collect();
        let offer = OfferedAlgorithms::new(&settings.spec.ssh, &algorithms);

        let is_unexpired =
            |identity: &&Arc<HostIdentity>| identity.certificate_expires_at().is_none_or(|expiry| now < expiry);
        for expired in allowed_keys.iter().filter(|identity| !is_unexpired(identity)) {
            let service = &settings.name;
            let algorithm = expired.algorithm();
            tracing::warn!(%service, %algorithm, "host certificate has expired and is not presented; renew it");
        }
        let certificates = allowed_keys.iter().filter(is_unexpired);

        let mut config = base_config(&settings.spec);
        config.limits = rekey;
        config.keys = allowed_keys.iter().map(|identity| identity.key.clone()).collect();
        config.certificates = certificates
            .filter_map(|identity| identity.certificate.clone())
            .collect();
        config.preferred = offer.preferred.clone();

        if hides_ed25519(&config) {
            tracing::warn!(
                service = %settings.name,
                "the Ed25519 host key has no certificate but another host key has one, so OpenSSH clients that know \
                 only the Ed25519 key cannot connect; get a certificate for it too"
            );
        }

        let expiries = allowed_keys
            .iter()
            .filter_map(|identity| identity.certificate_expires_at());
        let all_algorithms: Vec<_> = host_keys
            .presented
            .iter()
            .map(|identity| identity.algorithm())
            .collect();
        let names: Vec<&str> = all_algorithms.iter().map(|algorithm| algorithm.as_str()).collect();
        let config_error = if names.is_empty() {
            Some("the service has no host key".to_owned())
        } else {
            let error = argosy_model::ssh_algorithms::check(&settings.spec.ssh, &names).err();
            error.map(|error| format!("the service's `ssh.{}` {}", error.field, error.reason))
        };

        Self {
            config_error,
            valid_until: expiries.filter(|expiry| now < *expiry).min(),
            config: Arc::new(config),
            settings,
            host_keys,
            offer,
        }
    }

    /// Returns the service settings that this configuration was built from.
    fn service(&self) -> &Service {
        &self.settings.spec
    }
}

impl SshService {
    /// Creates the server for the catalog service `name`. Its settings are read from the latest view for each new
    /// connection.
    pub fn new(name: Name, node: ServiceContext, flow: Arc<NodeFlowControl>, host_keys: HostKeySource) -> Arc<Self> {
        Arc::new(Self {
            name,
            node,
            flow,
            host_keys,
            prepared: ArcSwapOption::empty(),
            rejected_connection_log: LogLimiter::default(),
            failed_login_log: LogLimiter::default(),
            closed_channels_soft_limit: limits::CLOSED_CHANNELS_SOFT_LIMIT,
            max_closed_channels: limits::MAX_CLOSED_CHANNELS,
            rekey: limits::REKEY,
        })
    }

    /// Returns the configuration for a new connection, or `None` if the service has been removed.
    fn current_config(&self) -> Option<Arc<PreparedConfig>> {
        let settings = self.node.settings(&self.name)?;
        let host_keys = (self.host_keys)();
        let now = self.node.clock.now();
        if let Some(prepared) = &*self.prepared.load()
            && Arc::ptr_eq(&prepared.settings, &settings)
            && Arc::ptr_eq(&prepared.host_keys, &host_keys)
            && prepared.valid_until.is_none_or(|expiry| now < expiry)
        {
            return Some(prepared.clone());
        }
        let prepared = Arc::new(PreparedConfig::new(settings, host_keys, self.rekey.clone(), now));
        self.prepared.store(Some(prepared.clone()));
        Some(prepared)
    }
}

impl Serve for SshService {
    fn admission_policy(&self) -> Result<AdmissionPolicy, ServeError> {
        let prepared = self.current_config().ok_or(ServeError::Removed)?;
        if let Some(reason) = &prepared.config_error {
            return Err(ServeError::Misconfigured(reason.clone()));
        }
        Ok(self.node.admission_policy(prepared.service()))
    }

    fn busy_reply(&self) -> Option<BusyReply> {
        // Clients hide text that precedes the identification string, but show the description in SSH_MSG_DISCONNECT
        // (RFC 4253, section 11.1), which may be sent before the key exchange.
        const SSH_MSG_DISCONNECT: u8 = 1;
        let payload = [
            &[SSH_MSG_DISCONNECT][..],
            &(russh::Disconnect::TooManyConnections as u32).to_be_bytes(),
            &(BUSY_MESSAGE.len() as u32).to_be_bytes(),
            BUSY_MESSAGE.as_bytes(),
            // An empty language tag.
            &[0; 4],
        ]
        .concat();

        // At least 4 bytes, so that the packet with its 5 bytes of lengths is a multiple of 8.
        let padding = 4 + (8 - (payload.len() + 9) % 8) % 8;
        let mut message = format!("{SERVER_ID}\r\n").into_bytes();
        message.extend(((1 + payload.len() + padding) as u32).to_be_bytes());
        message.push(padding as u8);
        message.extend(payload);
        message.resize(message.len() + padding, 0);

        Some(BusyReply {
            security: Security::Plain,
            message,
        })
    }

    fn serve(self: Arc<Self>, accepted: AcceptedConnection) -> ServeFuture {
        Box::pin(async move {
            if let Some(prepared) = self.current_config() {
                connection::serve(self, prepared, accepted).await;
            }
        })
    }
}

/// Returns `true` if another key's certificate would be negotiated instead of an uncertified Ed25519 host key.
///
/// An OpenSSH client that knows the host's Ed25519 key prefers certificates of any algorithm to that key, and then does
/// not recognize the key that it is presented.
fn hides_ed25519(config: &Config) -> bool {
    let is_ed25519 = |algorithm| algorithm == Algorithm::Ed25519;
    let mut certified = config.certificates.iter().map(Certificate::algorithm);
    config.keys.iter().map(PrivateKey::algorithm).any(is_ed25519)
        && !config.certificates.is_empty()
        && !certified.any(is_ed25519)
}

/// Returns the authentication methods to offer: all of them at first, or those for the `missing` credential after a
/// partial success.
fn auth_methods(missing: Option<MissingMethod>) -> MethodSet {
    let all = [
        MethodKind::PublicKey,
        MethodKind::Password,
        MethodKind::KeyboardInteractive,
    ];
    MethodSet::from(match missing {
        None => &all[..],
        Some(MissingMethod::Key) => &all[..1],
        Some(MissingMethod::Password) => &all[1..],
    })
}

/// Returns the minimum window to grant a client with this SSH identification string.
///
/// Apache MINA SSHD up to 2022 sends only full packets. With a smaller window it would stall and never receive a larger
/// one. Its data in flight is then limited by how fast the socket is read.
fn min_window(version: &[u8]) -> u32 {
    let name = b"APACHE-SSHD";
    let needs_full_packets = version.windows(name.len()).any(|part| part == name);
    if needs_full_packets {
        limits::FULL_PACKET_WINDOW
    } else {
        0
    }
}

/// Builds the part of the russh configuration that does not depend on the host keys.
fn base_config(settings: &Service) -> Config {
    let idle = settings.idle_timeout.non_zero();
    let keepalive = settings.keepalive.non_zero();
    let keepalive_precedes_idle = keepalive.is_some_and(|keepalive| idle.is_some_and(|idle| keepalive < idle));

    let mut config = Config::default();
    config.server_id = SshId::Standard(SERVER_ID.into());
    config.methods = auth_methods(None);

    // Argosy applies its own delay after failed attempts, per address and account.
    config.auth_rejection_time = Duration::ZERO;
    config.auth_rejection_time_initial = Some(Duration::ZERO);

    config.window_size = INITIAL_WINDOW;
    config.maximum_packet_size = limits::MAX_PACKET_BYTES;
    config.event_buffer_size = limits::MAX_QUEUED_MESSAGES;

    // russh also counts the initial `none` request and offered keys. The handler limits the real attempts.
    config.max_auth_attempts = MAX_LOGIN_ATTEMPTS as usize + 1 + limits::MAX_KEY_OFFERS;

    // `connection` enforces the exact idle timeout. This timeout also ends a write that the peer never reads. It is set
    // only if keepalives are sent in time, because without their replies it would also end a long-running request.
    config.inactivity_timeout = if keepalive_precedes_idle {
        idle.map(|idle| idle + Duration::from_secs(5))
    } else {
        None
    };

    config.keepalive_interval = keepalive;
    // Missing replies never close the connection, because a single-threaded client reads nothing while it is idle. The
    // idle timeout and TCP detect a peer that is gone.
    config.keepalive_max = 0;
    config.nodelay = true;

    config
}

/// The identification string (RFC 4253, section 4.2).
const SERVER_ID: &str = "SSH-2.0-Argosy";
/// The protocol name recorded for logins, and for sessions and events until the client requests another protocol.
const PROTOCOL: &str = "sftp";

#[cfg(test)]
mod tests;
