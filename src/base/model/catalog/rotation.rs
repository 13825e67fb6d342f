//! The replacement of a key that partners have pinned: a host key, a certificate or one of our OpenPGP keys.
//!
//! The object's own fields always describe the key that is presented and signs. The other key is stored in the same
//! object, so no reference changes, and both are sealed, shared and deleted together.

use argosy_util::crypto::sha256;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use serde::{Deserialize, Serialize};

use super::{Certificate, HostKey, Kind, PgpKey, Registered, Service, View};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// Maximum number of retired keys that an object remembers.
const MAX_RETIRED_KEYS: usize = 8;

/// The keys of an object besides its current one. At most one of `next` and `previous` is set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rotation<T> {
    /// The prepared key, until the switch.
    pub next: Option<Box<T>>,
    /// When a job switches to `next`.
    pub switch_at: Option<UnixMillis>,
    /// The old key, from the switch until it is retired.
    pub previous: Option<Box<T>>,
    /// The fingerprints of retired keys, newest first, which an outdated file must not restore.
    pub retired: Vec<String>,
}

impl<T> Default for Rotation<T> {
    fn default() -> Self {
        Self {
            next: None,
            switch_at: None,
            previous: None,
            retired: Vec::new(),
        }
    }
}

impl<T> Rotation<T> {
    /// Returns the prepared or the old key, if a rotation is in progress.
    pub fn other(&self) -> Option<&T> {
        self.next.as_deref().or(self.previous.as_deref())
    }

    /// Returns whether no rotation is in progress or has been completed.
    pub fn is_unused(&self) -> bool {
        self.other().is_none() && self.retired.is_empty()
    }

    /// Returns what a sheet for partners appends to the label of the [other](Self::other) key.
    pub fn label_suffix(&self) -> String {
        match self.switch_at {
            Some(time) => format!(", from {}", time.to_timestamp().strftime("%Y-%m-%d %H:%M UTC")),
            None if self.next.is_some() => ", next".to_owned(),
            None => ", previous".to_owned(),
        }
    }
}

/// A resource whose key can be rotated.
pub trait Rotatable: Registered {
    /// Returns the state of the rotation.
    fn rotation(&self) -> &Rotation<Self>;

    /// Returns the state of the rotation for a change.
    fn rotation_mut(&mut self) -> &mut Rotation<Self>;

    /// Returns the fingerprint of the current key as clients show it, or an empty string if there is none.
    fn fingerprint(&self) -> String;

    /// Copies the fields that belong to the object and not to a key: its tenant and partner.
    fn copy_owner(&mut self, _from: &Self) {}

    /// Returns the current key, and then the prepared or the old one.
    fn versions(&self) -> Vec<&Self> {
        std::iter::once(self).chain(self.rotation().other()).collect()
    }

    /// Makes the prepared key the current one. After a switch, it returns to the old key, and the new one is prepared again.
    fn switch(&mut self) {
        let mut rotation = std::mem::take(self.rotation_mut());
        std::mem::swap(&mut rotation.next, &mut rotation.previous);
        if let Some(other) = rotation.next.as_deref_mut().or(rotation.previous.as_deref_mut()) {
            other.copy_owner(self);
            std::mem::swap(self, other);
        }
        rotation.switch_at = None;
        *self.rotation_mut() = rotation;
    }

    /// Removes the old key.
    fn retire(&mut self) {
        let rotation = self.rotation_mut();
        if let Some(previous) = rotation.previous.take() {
            rotation.retired.insert(0, previous.fingerprint());
            rotation.retired.truncate(MAX_RETIRED_KEYS);
        }
    }
}

impl Rotatable for HostKey {
    fn rotation(&self) -> &Rotation<Self> {
        &self.rotation
    }

    fn rotation_mut(&mut self) -> &mut Rotation<Self> {
        &mut self.rotation
    }

    fn fingerprint(&self) -> String {
        let encoded = self.public_key.split(' ').nth(1);
        let key = encoded.and_then(|encoded| STANDARD.decode(encoded).ok());
        key.map(|key| format!("SHA256:{}", STANDARD_NO_PAD.encode(sha256(&key))))
            .unwrap_or_default()
    }
}

impl Rotatable for Certificate {
    fn rotation(&self) -> &Rotation<Self> {
        &self.rotation
    }

    fn rotation_mut(&mut self) -> &mut Rotation<Self> {
        &mut self.rotation
    }

    fn fingerprint(&self) -> String {
        let leaf = self.issued.as_ref().and_then(|issued| issued.chain.first());
        leaf.map(|leaf| sha256(leaf.der()).map(|byte| format!("{byte:02X}")).join(":"))
            .unwrap_or_default()
    }

    fn copy_owner(&mut self, from: &Self) {
        self.partner.clone_from(&from.partner);
    }
}

impl Rotatable for PgpKey {
    fn rotation(&self) -> &Rotation<Self> {
        &self.rotation
    }

    fn rotation_mut(&mut self) -> &mut Rotation<Self> {
        &mut self.rotation
    }

    fn fingerprint(&self) -> String {
        self.fingerprint.clone()
    }

    fn copy_owner(&mut self, from: &Self) {
        self.tenant.clone_from(&from.tenant);
        self.partner.clone_from(&from.partner);
    }
}

impl Kind {
    /// Returns whether the kind is [`Rotatable`].
    pub fn is_rotatable(self) -> bool {
        matches!(self, Self::HostKey | Self::Certificate | Self::PgpKey)
    }
}

impl View {
    /// Returns the distinct host keys that the clients of `service` should know: the current and prepared ones, and those
    /// that are not retired yet. Each comes with the name of its object, for which its private key is sealed.
    pub fn announced_host_keys(&self, service: &Service) -> Vec<(&Name, &HostKey)> {
        let mut keys: Vec<(&Name, &HostKey)> = Vec::new();
        for object in service
            .host_keys
            .iter()
            .filter_map(|key| self.host_keys.get(key.name()))
        {
            for key in object.spec.versions() {
                if keys.iter().all(|(_, known)| known.public_key != key.public_key) {
                    keys.push((&object.name, key));
                }
            }
        }
        keys
    }
}
