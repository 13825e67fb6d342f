//! Unseals the catalog's host keys into memory, once per change, and selects the keys that a service presents.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use argosy_auth::HostIdentity;
use argosy_cluster::NodeError;
use argosy_model::catalog::{HostKey, Kind, Ref, Rotatable, Secret, Service, View};
use argosy_model::ids::Name;
use argosy_ssh::server::HostKeys;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::limits;

/// A failure to unseal and load a host key or TLS key.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum LoadKeyError {
    #[error(transparent)]
    Unseal(#[from] NodeError),
    #[error("timed out waiting for the data key from other members")]
    Timeout,
    #[error("the unsealed key is not valid UTF-8")]
    NotUtf8,
    #[error("the unsealed key {0}")]
    HostKey(#[source] argosy_auth::host_identity::HostIdentityError),
    #[error(transparent)]
    Tls(#[from] argosy_net::tls::TlsIdentityError),
    #[error("the certificate has not been issued yet")]
    NotIssued,
}

/// Function that decrypts a sealed secret, given its context and the sealed bytes.
pub type UnsealFn = Arc<
    dyn Fn(Vec<u8>, Vec<u8>) -> Pin<Box<dyn Future<Output = Result<Zeroizing<Vec<u8>>, NodeError>> + Send>>
        + Send
        + Sync,
>;

/// Unsealed host keys by name: the current key, and then the other one of a rotation.
pub type LoadedHostKeys = BTreeMap<Name, Vec<Arc<HostIdentity>>>;

/// Returns the host keys of `service`. None is announced unless all are loaded.
pub fn service_keys(view: &View, service: &Service, loaded: &LoadedHostKeys) -> HostKeys {
    let all: Option<Vec<_>> = service
        .host_keys
        .iter()
        .map(|key| loaded.get(key.name()).cloned())
        .collect();
    HostKeys {
        presented: presented_keys(view, service, loaded),
        announced: all.unwrap_or_default().concat(),
    }
}

/// Returns the host keys that `service` presents: the first listed key of each algorithm, if it is loaded.
///
/// A later key of the same algorithm is staged for rotation and is never presented, because clients would report a host
/// key mismatch. This applies even if the first key fails to load, and even if the later key has a certificate, which
/// OpenSSH would prefer to the plain key that it knows.
fn presented_keys(view: &View, service: &Service, loaded: &LoadedHostKeys) -> Vec<Arc<HostIdentity>> {
    let mut algorithms = BTreeSet::new();
    let is_first = |name: &&Name| {
        let key = view.host_keys.get(*name);
        key.is_none_or(|key| algorithms.insert(key.spec.algorithm.clone()))
    };
    let first = service.host_keys.iter().map(Ref::name).filter(is_first);
    first.filter_map(|name| loaded.get(name)?.first().cloned()).collect()
}

/// Cache of unsealed host keys that follows the view.
pub struct HostKeyCache {
    unseal: UnsealFn,
    loaded: LoadedHostKeys,
    revisions: BTreeMap<Name, u64>,
    /// The revision of each key for which a load failure has been logged.
    failed: BTreeMap<Name, u64>,
}

impl HostKeyCache {
    /// Creates an empty cache.
    pub fn new(unseal: UnsealFn) -> Self {
        Self {
            unseal,
            loaded: LoadedHostKeys::new(),
            revisions: BTreeMap::new(),
            failed: BTreeMap::new(),
        }
    }

    /// Returns the keys that are loaded.
    pub fn loaded(&self) -> &LoadedHostKeys {
        &self.loaded
    }

    /// Loads new and changed keys, drops removed ones, and returns the failures.
    ///
    /// If a key fails to load, its previous version stays in use. All keys share one deadline, so several slow keys
    /// delay a pass no longer than one.
    pub async fn pass(&mut self, view: &View) -> BTreeMap<String, String> {
        let deadline = Instant::now() + limits::UNSEAL_TIMEOUT;

        self.loaded.retain(|name, _| view.host_keys.contains_key(name));
        self.revisions.retain(|name, _| view.host_keys.contains_key(name));
        self.failed.retain(|name, _| view.host_keys.contains_key(name));

        let mut failures = BTreeMap::new();
        for (name, object) in view.host_keys.iter() {
            if self.revisions.get(name) == Some(&object.revision) {
                continue;
            }

            match self.load_versions(name, &object.spec, deadline).await {
                Ok(keys) => {
                    self.loaded.insert(name.clone(), keys);
                    self.revisions.insert(name.clone(), object.revision);
                }
                Err(reason) => {
                    if self.failed.insert(name.clone(), object.revision) != Some(object.revision) {
                        tracing::error!(host_key = %name, %reason, "failed to load host key");
                    }
                    failures.insert(format!("host-key/{name}"), reason.to_string());
                }
            }
        }

        failures
    }

    async fn load_versions(
        &self,
        name: &Name,
        key: &HostKey,
        deadline: Instant,
    ) -> Result<Vec<Arc<HostIdentity>>, LoadKeyError> {
        let mut keys = Vec::new();
        for version in key.versions() {
            keys.push(Arc::new(self.load(name, version, deadline).await?));
        }
        Ok(keys)
    }

    async fn load(&self, name: &Name, key: &HostKey, deadline: Instant) -> Result<HostIdentity, LoadKeyError> {
        let unsealing = (self.unseal)(Secret::context(Kind::HostKey, name), key.private_key.sealed.clone());
        let secret = match tokio::time::timeout_at(deadline, unsealing).await {
            Ok(result) => result?,
            Err(_) => return Err(LoadKeyError::Timeout),
        };
        let text = std::str::from_utf8(&secret).map_err(|_| LoadKeyError::NotUtf8)?;
        HostIdentity::parse(text, key.certificate.as_deref()).map_err(LoadKeyError::HostKey)
    }
}

#[cfg(test)]
mod tests {
    use argosy_crypto::host_key::{HostKeyAlgorithm, KeyPair, generate_host_key};
    use argosy_model::catalog::testing::object;
    use argosy_model::clock::UnixMillis;

    use super::*;

    #[test]
    fn staged_key_does_not_replace_unloadable_key() {
        let mut view = View::default();
        let mut all = LoadedHostKeys::new();
        let mut service = Service::sftp(22, Vec::new());
        for (key_name, algorithm) in [
            ("present", "ssh-ed25519"),
            ("other", "ecdsa-sha2-nistp256"),
            ("next", "ssh-ed25519"),
        ] {
            let KeyPair { public, private, .. } =
                generate_host_key(HostKeyAlgorithm::from_name(algorithm).unwrap()).unwrap();
            let key = HostKey {
                algorithm: algorithm.to_owned(),
                public_key: public,
                private_key: Default::default(),
                certificate: None,
                created_at: UnixMillis(0),
                rotation: Default::default(),
            };
            let name = Name::parse(key_name).unwrap();
            view.host_keys.insert(name.clone(), object(key_name, key));
            all.insert(
                name.clone(),
                vec![Arc::new(HostIdentity::parse(&private, None).unwrap())],
            );
            service.host_keys.push(name.into());
        }
        for (unloaded, expected) in [("", &["present", "other"][..]), ("present", &["other"])] {
            let mut loaded = all.clone();
            loaded.retain(|name, _| name.as_str() != unloaded);
            let name_of = |key| all.iter().find(|(_, known)| Arc::ptr_eq(&known[0], key)).unwrap().0;
            let HostKeys { presented, announced } = service_keys(&view, &service, &loaded);
            assert_eq!(announced.len(), if unloaded.is_empty() { 3 } else { 0 });
            let names: Vec<&str> = presented.iter().map(|key| name_of(key).as_str()).collect();
            assert_eq!(names, expected, "not loaded: {unloaded}");
        }
    }
}
