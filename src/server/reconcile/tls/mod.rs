//! Maintains the TLS configuration of each service.
//!
//! Private keys are unsealed once per change, and a configuration is rebuilt when any of its inputs changes.
//! Established connections are not affected; `sessions` revalidates their client certificates.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use argosy_model::catalog::{Certificate, Kind, SETTINGS_NAME, Secret, Service, ServiceKind, TlsSettings, View};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_net::TlsSource;
use argosy_net::tls::{Identity, ServiceTlsConfig, SharedSecret, TlsConfigError, TlsConfigParams};
use tokio::time::Instant;

use super::host_keys::{LoadKeyError, UnsealFn};
use super::limits;
use crate::admin::tls::CustomIdentity;

/// The TLS configuration of each service that uses TLS, or the error from building it.
type ConfigsByService = BTreeMap<Name, Result<Arc<rustls::ServerConfig>, TlsConfigError>>;

/// The inputs of a configuration: service kind, TLS settings, and the names and revisions of its certificates and CAs.
type ConfigInputs = (ServiceKind, TlsSettings, Vec<(Name, u64)>, Vec<(Name, u64)>);

struct LoadedIdentity {
    revision: u64,
    identity: Arc<Identity>,
}

struct BuiltConfig {
    inputs: ConfigInputs,
    result: Result<ServiceTlsConfig, TlsConfigError>,
}

/// Cache of TLS identities and per-service configurations that follows the view.
pub struct TlsConfigCache {
    unseal: UnsealFn,
    secret: SharedSecret,
    clock: Clock,
    identities: BTreeMap<Name, LoadedIdentity>,
    /// The revision of each certificate for which a load failure has been logged.
    failed: BTreeMap<Name, u64>,
    configs: BTreeMap<Name, BuiltConfig>,
    current: Arc<ArcSwap<ConfigsByService>>,
    admin: CustomIdentity,
}

impl TlsConfigCache {
    /// Creates an empty cache. `secret` derives the session ticket keys.
    pub fn new(unseal: UnsealFn, secret: SharedSecret, clock: Clock) -> Self {
        Self {
            unseal,
            secret,
            clock,
            identities: BTreeMap::new(),
            failed: BTreeMap::new(),
            configs: BTreeMap::new(),
            current: Arc::default(),
            admin: Arc::default(),
        }
    }

    /// Returns the source from which each handshake of `service` gets its configuration.
    pub fn source(&self, service: &Name) -> TlsSource {
        let current = self.current.clone();
        let service = service.clone();
        Arc::new(move || match current.load().get(&service) {
            Some(Ok(config)) => Ok(config.clone()),
            Some(Err(reason)) => Err(reason.clone()),
            None => Err(TlsConfigError::NoCertificate),
        })
    }

    /// Returns the cell that holds the custom certificate of the admin port.
    pub(crate) fn admin_identity(&self) -> CustomIdentity {
        self.admin.clone()
    }

    /// Publishes the custom certificate of the admin port. Returns a failure if no client would ever get it.
    fn publish_admin_identity(&self, view: &View) -> Option<(String, String)> {
        let selected = view.settings().admin_certificate;
        let loaded = selected.as_ref().and_then(|name| self.identities.get(name.name()));
        self.admin.store(loaded.map(|loaded| loaded.identity.clone()));
        let name = selected.as_ref()?.name();
        if loaded.is_some_and(|loaded| loaded.identity.has_dns_name()) {
            return None;
        }
        let reason =
            format!("the admin port does not use certificate `{name}`, which must be signed and have a DNS name");
        Some((format!("settings/{SETTINGS_NAME}"), reason))
    }

    /// Loads new and changed keys, rebuilds the affected configurations, and returns the failures.
    pub async fn pass(&mut self, view: &View) -> BTreeMap<String, String> {
        let mut failures = self.load_all(view).await;
        failures.extend(self.publish_admin_identity(view));

        self.configs
            .retain(|name, _| view.services.get(name).is_some_and(|service| uses_tls(&service.spec)));
        let mut changed = false;

        for (name, object) in view.services.iter() {
            if !uses_tls(&object.spec) {
                continue;
            }

            let inputs = self.config_inputs(&object.spec, view);
            if self.configs.get(name).is_none_or(|entry| entry.inputs != inputs) {
                let result = self.build(name, &object.spec, view);
                if let Err(reason) = &result {
                    tracing::error!(service = %name, %reason, "failed to configure TLS for service");
                }
                self.configs.insert(name.clone(), BuiltConfig { inputs, result });
                changed = true;
            }

            if let Some(Err(reason)) = self.configs.get(name).map(|entry| &entry.result) {
                failures.insert(format!("service/{name}"), reason.to_string());
            }
        }

        if changed || self.configs.len() != self.current.load().len() {
            self.publish();
        }

        failures
    }

    /// Returns the current inputs of a service's configuration. A certificate that failed to load counts with the
    /// revision still in use.
    fn config_inputs(&self, service: &Service, view: &View) -> ConfigInputs {
        let settings = &service.tls;
        let certificates = settings.certificates.iter();
        let certificates =
            certificates.filter_map(|name| Some((name.name().clone(), self.identities.get(name.name())?.revision)));
        let authorities = settings.authorities.iter();
        let authorities =
            authorities.filter_map(|name| Some((name.name().clone(), view.authorities.get(name.name())?.revision)));
        let certificates = certificates.collect();
        let authorities = authorities.collect();
        (service.kind, settings.clone(), certificates, authorities)
    }

    fn build(&self, name: &Name, service: &Service, view: &View) -> Result<ServiceTlsConfig, TlsConfigError> {
        let settings = &service.tls;
        let service_identities = settings.certificates.iter();
        let service_identities =
            service_identities.filter_map(|name| Some(self.identities.get(name.name())?.identity.clone()));
        let authorities = settings.authorities.iter();
        let params = TlsConfigParams {
            service: name,
            alpn_protocols: alpn_protocols(service.kind),
            settings,
            identities: service_identities.collect(),
            authorities: authorities
                .filter_map(|name| Some(&view.authorities.get(name.name())?.spec))
                .collect(),
            secret: self.secret.clone(),
            clock: self.clock.clone(),
        };
        let previous = self.configs.get(name).and_then(|entry| entry.result.as_ref().ok());
        ServiceTlsConfig::new(params, previous)
    }

    fn publish(&self) {
        let config = |entry: &BuiltConfig| {
            entry
                .result
                .as_ref()
                .map(|config| config.config.clone())
                .map_err(Clone::clone)
        };
        let all = self.configs.iter().map(|(name, entry)| (name.clone(), config(entry)));
        self.current.store(Arc::new(all.collect()));
    }

    /// Loads new and changed certificates and returns the failures.
    ///
    /// If a certificate fails to load, its previous version stays in use. All certificates share one deadline, so
    /// several slow ones delay a pass no longer than one.
    async fn load_all(&mut self, view: &View) -> BTreeMap<String, String> {
        let deadline = Instant::now() + limits::UNSEAL_TIMEOUT;

        self.identities.retain(|name, _| view.certificates.contains_key(name));
        self.failed.retain(|name, _| view.certificates.contains_key(name));

        let mut failures = BTreeMap::new();
        for (name, object) in view.certificates.iter() {
            let loaded_revision = self.identities.get(name).map(|loaded| loaded.revision);
            if object.spec.issued.is_none() || loaded_revision == Some(object.revision) {
                continue;
            }

            match self.load(name, &object.spec, deadline).await {
                Ok(identity) => {
                    let loaded = LoadedIdentity {
                        revision: object.revision,
                        identity: Arc::new(identity),
                    };
                    self.identities.insert(name.clone(), loaded);
                }
                Err(reason) => {
                    if self.failed.insert(name.clone(), object.revision) != Some(object.revision) {
                        tracing::error!(certificate = %name, %reason, "failed to load certificate");
                    }
                    failures.insert(format!("certificate/{name}"), reason.to_string());
                }
            }
        }

        failures
    }

    async fn load(&self, name: &Name, certificate: &Certificate, deadline: Instant) -> Result<Identity, LoadKeyError> {
        let Some(issued) = &certificate.issued else {
            return Err(LoadKeyError::NotIssued);
        };
        let unsealing = (self.unseal)(
            Secret::context(Kind::Certificate, name),
            issued.key.private.sealed.clone(),
        );
        let secret = match tokio::time::timeout_at(deadline, unsealing).await {
            Ok(result) => result?,
            Err(_) => return Err(LoadKeyError::Timeout),
        };
        Ok(Identity::load(&issued.chain, &secret)?)
    }
}

/// Returns the ALPN protocols of a service kind.
///
/// The handshake fails if a client offers only other protocols, and succeeds if it offers none. This prevents a
/// cross-protocol attack in which a browser is redirected to an FTP data port that shares the web site's certificate,
/// and its request, including cookies, is stored as an upload.
fn alpn_protocols(kind: ServiceKind) -> &'static [&'static [u8]] {
    match kind {
        ServiceKind::Https => &[b"h2", b"http/1.1"],
        // Data connections use the configuration of their control connection.
        ServiceKind::Ftp | ServiceKind::Ftps | ServiceKind::FtpsImplicit => &[b"ftp", b"ftp-data"],
        ServiceKind::Sftp | ServiceKind::Http => &[],
    }
}

/// Returns whether a service uses TLS. For plain FTP it is optional and enabled by configuring a certificate.
fn uses_tls(service: &Service) -> bool {
    match service.kind {
        ServiceKind::Sftp | ServiceKind::Http => false,
        ServiceKind::Ftp => !service.tls.certificates.is_empty(),
        ServiceKind::Ftps | ServiceKind::FtpsImplicit | ServiceKind::Https => true,
    }
}

#[cfg(test)]
mod tests;
