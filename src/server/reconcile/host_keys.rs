//! Opens the catalog's sealed host keys into memory, once per change, and says which of them a service shows.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use argosy_auth::HostIdentity;
use argosy_cluster::NodeError;
use argosy_model::catalog::{HostKey, Kind, Ref, Secret, Service, View};
use argosy_model::ids::Name;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::limits;

/// A failure to unseal and load a host key or TLS key.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum OpenKeyError {
    #[error(transparent)]
    Unseal(#[from] NodeError),
    #[error("no answer in time from the members that hold its data key")]
    Timeout,
    #[error("the opened key is no text")]
    NotUtf8,
    #[error("the opened key {0}")]
    HostKey(#[source] argosy_auth::host_identity::HostIdentityError),
    #[error(transparent)]
    Tls(#[from] argosy_net::tls::TlsIdentityError),
    #[error("nobody has signed it yet")]
    NotIssued,
}

/// Opens what the cluster has sealed: context and sealed bytes to secret, or why not.
pub type Unseal = Arc<
    dyn Fn(Vec<u8>, Vec<u8>) -> Pin<Box<dyn Future<Output = Result<Zeroizing<Vec<u8>>, NodeError>> + Send>>
        + Send
        + Sync,
>;

/// Host keys in use, by name.
pub type Opened = BTreeMap<Name, Arc<HostIdentity>>;

/// What `service` shows: the first key of each algorithm in its list, where that is open. A later one waits for its turn,
/// also where the first cannot be opened, and also with a certificate, which OpenSSH asks for before the plain key that
/// it knows: clients would take the node for an impostor.
pub fn shown(view: &View, service: &Service, opened: &Opened) -> Vec<Arc<HostIdentity>> {
    let mut seen = BTreeSet::new();
    let is_first = |name: &&Name| {
        let key = view.host_keys.get(*name);
        key.is_none_or(|key| seen.insert(key.spec.algorithm.clone()))
    };
    let first = service.host_keys.iter().map(Ref::name).filter(is_first);
    first.filter_map(|name| opened.get(name).cloned()).collect()
}

/// Keeps opened keys as the view has them.
pub struct HostKeys {
    unseal: Unseal,
    opened: Opened,
    revisions: BTreeMap<Name, u64>,
    /// The revisions of which it was told that they cannot be opened.
    failed: BTreeMap<Name, u64>,
}

impl HostKeys {
    /// With no key opened yet.
    pub fn new(unseal: Unseal) -> Self {
        Self {
            unseal,
            opened: Opened::new(),
            revisions: BTreeMap::new(),
            failed: BTreeMap::new(),
        }
    }

    /// The keys that are open.
    pub fn opened(&self) -> &Opened {
        &self.opened
    }

    /// Opens new and changed keys, drops removed ones; gives what failed. A key that fails to open keeps its former
    /// form in use until it does; all together hold up a pass no longer than one.
    pub async fn pass(&mut self, view: &View) -> BTreeMap<String, String> {
        let until = Instant::now() + limits::UNSEAL_WAIT;
        self.opened.retain(|name, _| view.host_keys.contains_key(name));
        self.revisions.retain(|name, _| view.host_keys.contains_key(name));
        self.failed.retain(|name, _| view.host_keys.contains_key(name));
        let mut failures = BTreeMap::new();
        for (name, object) in &view.host_keys {
            if self.revisions.get(name) == Some(&object.revision) {
                continue;
            }
            match self.open(name, &object.spec, until).await {
                Ok(key) => {
                    self.opened.insert(name.clone(), Arc::new(key));
                    self.revisions.insert(name.clone(), object.revision);
                }
                Err(reason) => {
                    if self.failed.insert(name.clone(), object.revision) != Some(object.revision) {
                        tracing::error!(host_key = %name, %reason, "a host key cannot be opened");
                    }
                    failures.insert(format!("host-key/{name}"), reason.to_string());
                }
            }
        }
        failures
    }

    async fn open(&self, name: &Name, key: &HostKey, until: Instant) -> Result<HostIdentity, OpenKeyError> {
        let opening = (self.unseal)(Secret::context(Kind::HostKey, name), key.private.sealed.clone());
        let secret = match tokio::time::timeout_at(until, opening).await {
            Ok(opened) => opened?,
            Err(_) => return Err(OpenKeyError::Timeout),
        };
        let text = std::str::from_utf8(&secret).map_err(|_| OpenKeyError::NotUtf8)?;
        HostIdentity::parse(text, key.certificate.as_deref()).map_err(OpenKeyError::HostKey)
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::testing::object;
    use argosy_model::clock::UnixMillis;

    use super::*;

    #[test]
    fn a_key_that_waits_for_its_turn_is_not_shown_in_the_place_of_one_that_cannot_be_opened() {
        let (mut view, mut all) = (View::default(), Opened::new());
        let mut service = Service::sftp(22, Vec::new());
        for (word, algorithm) in [
            ("present", "ssh-ed25519"),
            ("other", "ecdsa-sha2-nistp256"),
            ("next", "ssh-ed25519"),
        ] {
            let (public, private) = argosy_auth::generate_host_key(algorithm).unwrap();
            let key = HostKey {
                algorithm: algorithm.to_owned(),
                public,
                private: Default::default(),
                certificate: None,
                created_at: UnixMillis(0),
            };
            let name = Name::parse(word).unwrap();
            view.host_keys.insert(name.clone(), object(word, key));
            all.insert(name.clone(), Arc::new(HostIdentity::parse(&private, None).unwrap()));
            service.host_keys.push(name.into());
        }
        for (closed, expected) in [("", &["present", "other"][..]), ("present", &["other"])] {
            let mut opened = all.clone();
            opened.retain(|name, _| name.as_str() != closed);
            let name_of = |key| all.iter().find(|(_, known)| Arc::ptr_eq(known, key)).unwrap().0;
            let shown = shown(&view, &service, &opened);
            let names: Vec<&str> = shown.iter().map(|key| name_of(key).as_str()).collect();
            assert_eq!(names, expected, "closed: {closed}");
        }
    }
}
