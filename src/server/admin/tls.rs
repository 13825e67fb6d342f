//! Selects the certificate of the admin port.
//!
//! The certificate in the settings is presented only to clients that request one of its names. All others get one from
//! the cluster CA, so no setting can prevent an administrator from connecting by IP address.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use argosy_catalog::Catalog;
use argosy_cluster::{Cluster, ClusterCertificates};
use argosy_events::metrics::Samples;
use argosy_net::tls::{Identity, TlsConfigError};
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::ServerName;

use crate::config::NodeConfig;

/// The loaded form of `admin_certificate` in the settings.
pub type CustomIdentity = Arc<ArcSwapOption<Identity>>;

/// The TLS configuration of the admin port.
pub struct AdminTls {
    cluster: Cluster<Catalog>,
    names: Vec<String>,
    custom: CustomIdentity,
    issued: Mutex<Option<Issued>>,
}

/// A certificate from the cluster CA, with the state that it was issued for.
#[derive(Clone)]
struct Issued {
    issued_for: ClusterCertificates,
    key: Arc<CertifiedKey>,
    config: Arc<ServerConfig>,
}

impl AdminTls {
    /// Creates the configuration. The certificate is issued on first use, because a joining node does not have the CA
    /// key yet.
    pub fn new(cluster: Cluster<Catalog>, config: &NodeConfig, custom: CustomIdentity) -> Self {
        Self {
            cluster,
            names: subject_alt_names(config),
            custom,
            issued: Mutex::default(),
        }
    }

    /// Returns the configuration for a handshake.
    pub fn server_config(&self) -> Result<Arc<ServerConfig>, TlsConfigError> {
        self.current().map(|issued| issued.config)
    }

    /// Returns the certificate, after issuing a new one if the CA or its overlap has changed.
    fn current(&self) -> Result<Issued, TlsConfigError> {
        let mut issued = self.issued.lock();
        let certificates = self.cluster.certificates();
        if let Some(issued) = issued.as_ref().filter(|issued| issued.issued_for == certificates) {
            return Ok(issued.clone());
        }
        let key = self.cluster.issue_server_certificate(self.names.clone());
        let key = Arc::new(key.map_err(|error| TlsConfigError::Issue(Arc::new(error)))?);
        let resolver = Resolver {
            custom: self.custom.clone(),
            fallback: key.clone(),
        };
        let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(TlsConfigError::Versions)?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(resolver));
        let new = Issued {
            issued_for: certificates,
            key,
            config: Arc::new(config),
        };
        Ok(issued.insert(new).clone())
    }

    /// Reports the expiry times of the certificates that the cluster CA has issued, and of the CA.
    pub fn report_metrics(&self, samples: &mut Samples) {
        if let Ok(issued) = self.current() {
            let admin = issued.key.cert.first().map_or(&[][..], |leaf| &leaf[..]);
            argosy_certificates::metrics::report_internal(samples, &issued.issued_for, admin);
        }
    }
}

#[derive(Debug)]
struct Resolver {
    custom: CustomIdentity,
    fallback: Arc<CertifiedKey>,
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let custom = self.custom.load_full().zip(hello.server_name());
        let custom = custom.and_then(|(identity, name)| identity.key_for(name));
        Some(custom.unwrap_or_else(|| self.fallback.clone()))
    }
}

/// Returns every name and address by which a client might connect to the admin port.
fn subject_alt_names(config: &NodeConfig) -> Vec<String> {
    let mut names = Vec::from(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    names.extend([config.name.clone(), config.peer_address.host()]);
    names.extend(rustix::system::uname().nodename().to_str().ok().map(str::to_owned));
    names.extend(config.admin_names.iter().cloned());
    let addresses = [config.admin_address.ip(), config.service_address];
    let addresses = addresses.into_iter().filter(|address| !address.is_unspecified());
    names.extend(addresses.map(|address| address.to_string()));
    // A node name or host name may not be valid in a certificate.
    names.retain(|name| ServerName::try_from(name.as_str()).is_ok());
    names.sort();
    names.dedup();
    names
}
