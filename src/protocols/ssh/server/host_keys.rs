//! The host keys of a service, and their announcement to clients with `UpdateHostKeys`.

use std::sync::Arc;

use argosy_auth::HostIdentity;
use russh::host_keys::Challenge;
use russh::server::Session;

/// The clients that store announced keys. Several libraries without the extension fail when they receive it.
const UPDATING_CLIENTS: [&str; 3] = ["SSH-2.0-OpenSSH", "SSH-2.0-AsyncSSH", "SSH-2.0-APACHE-SSHD"];

/// The host keys of a service.
#[derive(Clone, Default)]
pub struct HostKeys {
    /// The keys for the key exchange, at most one per algorithm.
    pub presented: Vec<Arc<HostIdentity>>,
    /// All keys that clients should know, including those of a rotation. Clients forget every other key, so the list is
    /// either complete or empty.
    pub announced: Vec<Arc<HostIdentity>>,
}

impl HostKeys {
    /// Returns whether both have the same instances of the same keys.
    pub fn is_same(&self, other: &Self) -> bool {
        let addresses = |keys: &[Arc<HostIdentity>]| Vec::from_iter(keys.iter().map(Arc::as_ptr));
        addresses(&self.presented) == addresses(&other.presented)
            && addresses(&self.announced) == addresses(&other.announced)
    }
}

/// The state of the announcement on one connection.
#[derive(Default)]
pub(super) struct Announcement {
    is_sent: bool,
    /// The keys that the client can still have proved. Each is proved once, which bounds the cost of signing.
    unproved: Vec<Arc<HostIdentity>>,
}

impl Announcement {
    /// Announces `keys`, unless that has been done.
    ///
    /// Call it only after the client's first message since the login, because russh starts to compress then.
    pub fn send(&mut self, keys: &HostKeys, russh: &mut Session) -> Result<(), russh::Error> {
        let is_updating = UPDATING_CLIENTS
            .iter()
            .any(|name| russh.remote_sshid().starts_with(name.as_bytes()));
        if self.is_sent || !is_updating || keys.announced.is_empty() {
            return Ok(());
        }
        self.is_sent = true;
        let mut public_keys = Vec::new();
        for identity in &keys.announced {
            let public_key = identity.key.public_key().to_bytes()?;
            // OpenSSH rejects a list that has a key twice.
            if !public_keys.contains(&public_key) {
                public_keys.push(public_key);
                self.unproved.push(identity.clone());
            }
        }
        russh.announce_host_keys(&public_keys)
    }

    /// Returns a signature for each of the encoded `public_keys`, or `None` if one is unknown or was proved before.
    pub async fn prove(&mut self, public_keys: &[Vec<u8>], challenge: Challenge) -> Option<Vec<Vec<u8>>> {
        let mut signers = Vec::new();
        for wanted in public_keys {
            let is_wanted =
                |identity: &Arc<HostIdentity>| identity.key.public_key().to_bytes().is_ok_and(|key| key == *wanted);
            let index = self.unproved.iter().position(is_wanted)?;
            signers.push(self.unproved.swap_remove(index));
        }
        if signers.is_empty() {
            return None;
        }
        let sign = move || {
            signers
                .iter()
                .map(|identity| challenge.sign(&identity.key).ok())
                .collect()
        };
        argosy_util::task::blocking(sign).await.ok()?
    }
}
