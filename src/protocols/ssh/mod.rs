//! SSH with the SFTP subsystem and scp, on russh: one object per service, live in its settings and host keys.
//!
//! Accepting connections is left to `listener`, proofs to `auth`, SFTP itself to `sftp`, programs to `scp`.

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
mod limits;
mod rejected_channels;
mod socket;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use argosy_auth::ssh_algorithms::may_show;
use argosy_auth::{HostIdentity, Missing};
use argosy_model::catalog::{Object, Service};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_net::{Accepted, AdmissionPolicy, LogLimiter, Serve, ServeError, Serving};
use argosy_service::ServiceContext;
use russh::keys::{Algorithm, Certificate, PrivateKey};
use russh::server::Config;
use russh::{Limits, MethodKind, MethodSet, SshId};

use super::sftp::flow::{NodeFlow, WINDOW_FULL};
use algorithms::Offer;

/// Gives the host keys that are shown now, one of each algorithm at most; read at each accept.
pub type HostKeySource = Arc<dyn Fn() -> Arc<Vec<Arc<HostIdentity>>> + Send + Sync>;

/// One service of the kind `sftp`.
pub struct SshService {
    name: Name,
    node: ServiceContext,
    /// What all connections hold; one for all services.
    flow: Arc<NodeFlow>,
    host_keys: HostKeySource,
    ready: ArcSwapOption<Ready>,
    refusals: LogLimiter,
    refused_logins: LogLimiter,
    /// [`limits::CHANNELS_ENDED_MANY`]
    channels_ended_many: usize,
    /// [`limits::CHANNELS_ENDED_MAX`]
    channels_ended_max: usize,
}

/// What new connections start from, made once per change of the settings or the host keys. Connections that run keep
/// theirs: a change disturbs none of them.
struct Ready {
    settings: Arc<Object<Service>>,
    host_keys: Arc<Vec<Arc<HostIdentity>>>,
    /// When a certificate among them ends, after which it is shown no more.
    until: Option<UnixMillis>,
    offer: Offer,
    config: Arc<Config>,
    /// Why no connection can be served.
    unfit: Option<String>,
}

impl Ready {
    fn new(settings: Arc<Object<Service>>, host_keys: Arc<Vec<Arc<HostIdentity>>>, now: UnixMillis) -> Self {
        // One that may sign with nothing is left out: russh would else keep its algorithm from users' keys too.
        let may_sign = |identity: &&Arc<HostIdentity>| may_show(&settings.spec.ssh, identity.algorithm().as_str());
        let shown: Vec<_> = host_keys.iter().filter(may_sign).cloned().collect();
        let algorithms: Vec<_> = shown.iter().map(|identity| identity.algorithm()).collect();
        let offer = Offer::new(&settings.spec.ssh, &algorithms);
        let is_current = |identity: &&Arc<HostIdentity>| identity.certified_until().is_none_or(|end| now < end);
        for ended in shown.iter().filter(|identity| !is_current(identity)) {
            let (service, algorithm) = (&settings.name, ended.algorithm());
            tracing::warn!(%service, %algorithm, "a host key's certificate has ended and is not shown; sign the key again");
        }
        let certificates = shown.iter().filter(is_current);
        let mut config = config(&settings.spec);
        config.keys = shown.iter().map(|identity| identity.key.clone()).collect();
        config.certificates = certificates
            .filter_map(|identity| identity.certificate.clone())
            .collect();
        config.preferred = offer.preferred.clone();
        if hides_ed25519(&config) {
            tracing::warn!(
                service = %settings.name,
                "another host key has a certificate and the Ed25519 one has none: OpenSSH clients that know only that one \
                 are shut out; have it signed too"
            );
        }
        let ends = shown.iter().filter_map(|identity| identity.certified_until());
        let listed: Vec<_> = host_keys.iter().map(|identity| identity.algorithm()).collect();
        let names: Vec<&str> = listed.iter().map(|algorithm| algorithm.as_str()).collect();
        let unfit = if names.is_empty() {
            Some("the service has no host key".to_owned())
        } else {
            let checked = argosy_auth::ssh_algorithms::check(&settings.spec.ssh, &names).err();
            checked.map(|unfit| format!("the service's `ssh.{}` {}", unfit.field, unfit.reason))
        };
        Self {
            unfit,
            until: ends.filter(|end| now < *end).min(),
            config: Arc::new(config),
            settings,
            host_keys,
            offer,
        }
    }

    /// The settings that these connections have.
    fn service(&self) -> &Service {
        &self.settings.spec
    }
}

impl SshService {
    /// The service `name` of the catalog; its settings are read from the view at each accept.
    pub fn new(name: Name, node: ServiceContext, flow: Arc<NodeFlow>, host_keys: HostKeySource) -> Arc<Self> {
        Arc::new(Self {
            name,
            node,
            flow,
            host_keys,
            ready: ArcSwapOption::empty(),
            refusals: LogLimiter::default(),
            refused_logins: LogLimiter::default(),
            channels_ended_many: limits::CHANNELS_ENDED_MANY,
            channels_ended_max: limits::CHANNELS_ENDED_MAX,
        })
    }

    /// What a connection that comes now starts from; `None` once the service was removed.
    fn ready(&self) -> Option<Arc<Ready>> {
        let (settings, host_keys, now) = (
            self.node.settings(&self.name)?,
            (self.host_keys)(),
            self.node.clock.now(),
        );
        if let Some(ready) = &*self.ready.load()
            && Arc::ptr_eq(&ready.settings, &settings)
            && Arc::ptr_eq(&ready.host_keys, &host_keys)
            && ready.until.is_none_or(|end| now < end)
        {
            return Some(ready.clone());
        }
        let ready = Arc::new(Ready::new(settings, host_keys, now));
        self.ready.store(Some(ready.clone()));
        Some(ready)
    }
}

impl Serve for SshService {
    fn terms(&self) -> Result<AdmissionPolicy, ServeError> {
        let ready = self.ready().ok_or(ServeError::Removed)?;
        if let Some(reason) = &ready.unfit {
            return Err(ServeError::Misconfigured(reason.clone()));
        }
        Ok(self.node.terms(ready.service()))
    }

    fn serve(self: Arc<Self>, accepted: Accepted) -> Serving {
        Box::pin(async move {
            if let Some(ready) = self.ready() {
                connection::serve(self, ready, accepted).await;
            }
        })
    }
}

/// OpenSSH that knows a host's Ed25519 key asks for certificates of all algorithms before that key, and then does not know
/// the one that it is shown.
fn hides_ed25519(config: &Config) -> bool {
    let is_ed25519 = |algorithm| algorithm == Algorithm::Ed25519;
    let mut certified = config.certificates.iter().map(Certificate::algorithm);
    config.keys.iter().map(PrivateKey::algorithm).any(is_ed25519)
        && !config.certificates.is_empty()
        && !certified.any(is_ed25519)
}

/// The methods that are offered, or after a first proof those of what is missing.
fn methods(missing: Option<Missing>) -> MethodSet {
    let all = [
        MethodKind::PublicKey,
        MethodKind::Password,
        MethodKind::KeyboardInteractive,
    ];
    MethodSet::from(match missing {
        None => &all[..],
        Some(Missing::Key) => &all[..1],
        Some(Missing::Password) => &all[1..],
    })
}

/// The least window that a client with this SSH version is given. Apache's MINA SSHD up to 2022 sends whole packets only:
/// with a smaller window it would stop, and then never hear of a larger one. How much it has under way is then bounded by
/// how much is read.
fn window_min(version: &[u8]) -> u32 {
    let name = b"APACHE-SSHD";
    let is_whole = version.windows(name.len()).any(|part| part == name);
    if is_whole { limits::WINDOW_WHOLE } else { 0 }
}

/// russh's configuration but for what depends on host keys.
fn config(settings: &Service) -> Config {
    // Never more than 1 GiB: so many packets under one key are safe with every cipher that can be chosen.
    let rekey_size = settings.ssh.rekey_size.0.min(limits::REKEY_BYTES_MAX) as usize;
    let (idle, keepalive) = (settings.idle.non_zero(), settings.keepalive.non_zero());
    let asks_in_time = keepalive.is_some_and(|keepalive| idle.is_some_and(|idle| keepalive < idle));
    let mut config = Config::default();
    config.server_id = SshId::Standard("SSH-2.0-Argosy".into());
    config.methods = methods(None);
    // The wait after failed tries is our own, by address and account.
    config.auth_rejection_time = Duration::ZERO;
    config.auth_rejection_time_initial = Some(Duration::ZERO);
    config.limits = Limits {
        rekey_write_limit: rekey_size,
        rekey_read_limit: rekey_size,
        rekey_time_limit: settings.ssh.rekey_interval.0,
    };
    // Never less than is granted later: russh ends a connection on which more than twice this, or twice what is
    // granted, comes between its own word that new keys are due and the client's.
    // On a long line all that was granted does.
    config.window_size = WINDOW_FULL;
    config.maximum_packet_size = limits::PACKET_BYTES;
    config.event_buffer_size = limits::MESSAGES_MAX;
    // The question for the methods (`none`) counts as a try.
    config.max_auth_attempts = settings.max_login_attempts.saturating_add(1) as usize;
    // The exact idle time is kept by `connection`; this one also ends a write that the peer does not take. It would
    // end a long request too, but for answers to keepalives.
    config.inactivity_timeout = idle.filter(|_| asks_in_time).map(|idle| idle + Duration::from_secs(5));
    config.keepalive_interval = keepalive;
    config.keepalive_max = limits::KEEPALIVES_MAX;
    config.nodelay = true;
    config
}

/// The protocol's name in logins, and in sessions and events as long as nothing else was asked for.
const PROTOCOL: &str = "sftp";

#[cfg(test)]
mod tests;
