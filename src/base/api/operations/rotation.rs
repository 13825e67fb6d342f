//! The rotation of host keys, certificates and OpenPGP keys.

use argosy_crypto::certificates::limits::MAX_PKCS12_BASE64_BYTES;
use argosy_model::catalog::{Kind, Rotatable};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::changes::{Changed, Planned};
use crate::objects::Preconditions;
use crate::options::{DryRun, Idempotency, ReadOptions, WriteOptions};

operations! {
    /// Show the rotation of one {kind}, who uses it, and the text to send them.
    GetRotation: GET "/api/v1/{kind}/{name}/rotation", Viewer + Tenants {
        Path kind: Kind, Path name: Name, Query read: ReadOptions,
    } -> RotationStatus;
    /// Take a step in the rotation of one {kind}.
    ///
    /// Without a body, it prepares a key like the current one.
    RotateKey: POST "/api/v1/{kind}/{name}/rotation", WriteRole + Tenants {
        Path kind: Kind, Path name: Name, Query write: WriteOptions, Query dry_run: DryRun,
        Headers idempotency: Idempotency, Headers preconditions: Preconditions, OptionalBody options: RotationOptions,
    } -> Changed<Planned>;
}

/// A step of a rotation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RotationStep {
    /// Generate or import the new key. It is announced and decrypts, but is not presented and does not sign.
    #[default]
    Prepare,
    /// Use the new key from `switch_at`, or now. The old one still decrypts.
    Switch,
    /// Discard the prepared key. After the switch, return to the old key and keep the new one prepared.
    Cancel,
    /// Delete the old key.
    Retire,
}

/// What to do with a key.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RotationOptions {
    /// The step.
    pub step: RotationStep,
    /// When the cluster switches to the new key. For `prepare` and `switch`.
    pub switch_at: Option<UnixMillis>,
    /// How the new key differs from the current one. For `prepare`.
    pub key: NewKey,
}

/// A key to generate or import. What is omitted is as in the current key.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewKey {
    /// The type of key to generate.
    #[schemars(length(max = 64))]
    pub algorithm: Option<String>,
    /// The common name of a generated certificate, or the user ID of a generated OpenPGP key.
    #[schemars(length(max = 200))]
    pub subject: Option<String>,
    /// The DNS names and IP addresses of a generated certificate.
    #[schemars(length(max = 100))]
    pub names: Vec<String>,
    /// The validity period of a generated certificate or OpenPGP key.
    pub valid_for: Option<TimeSpan>,
    /// A private key to import, in PEM format or ASCII armor.
    #[schemars(length(max = 65_536), extend("x-verbatim" = true, "writeOnly" = true))]
    pub private_key: Option<String>,
    /// A certificate with its issuers, in PEM format. Without a private key, it is for that of the signing request.
    #[schemars(length(max = 262_144), extend("x-verbatim" = true))]
    pub chain: Option<String>,
    /// A PKCS#12 file with a certificate and its key, in base64.
    #[schemars(length(max = MAX_PKCS12_BASE64_BYTES), extend("x-verbatim" = true, "writeOnly" = true))]
    pub pkcs12: Option<String>,
    /// The password of the PKCS#12 file or of the OpenPGP key. It is not stored.
    #[schemars(length(max = 1024), extend("x-verbatim" = true, "writeOnly" = true))]
    pub password: Option<String>,
}

/// Returns the types of key that can be generated for `kind`.
pub fn algorithms(kind: Kind) -> Vec<&'static str> {
    match kind {
        Kind::HostKey => argosy_crypto::host_key::HostKeyAlgorithm::NAMES.to_vec(),
        Kind::Certificate => argosy_crypto::certificates::issue::ALGORITHMS.to_vec(),
        Kind::PgpKey => vec!["ed25519", "rsa-3072", "rsa-4096"],
        _ => Vec::new(),
    }
}

/// The fields that show a rotation in the spec of a response.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RotationFields {
    /// The fingerprint of the key that a rotation has prepared.
    pub next_fingerprint: Option<String>,
    /// When the cluster switches to the prepared key.
    pub switch_at: Option<UnixMillis>,
    /// The fingerprint of the key that a rotation has replaced, until it is retired.
    pub previous_fingerprint: Option<String>,
}

impl RotationFields {
    /// Describes the rotation of `spec`.
    pub fn of<T: Rotatable>(spec: &T) -> Self {
        let rotation = spec.rotation();
        Self {
            next_fingerprint: rotation.next.as_deref().map(T::fingerprint),
            switch_at: rotation.switch_at,
            previous_fingerprint: rotation.previous.as_deref().map(T::fingerprint),
        }
    }
}

/// The state of a rotation.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RotationStatus {
    /// The revision of the object.
    pub revision: u64,
    /// The key that is presented and signs.
    pub current: PublicKey,
    /// The prepared key, until the switch.
    pub next: Option<PublicKey>,
    /// When the cluster switches to it.
    pub switch_at: Option<UnixMillis>,
    /// The old key, from the switch until it is retired.
    pub previous: Option<PublicKey>,
    /// Who must be notified.
    pub users: KeyUsers,
    /// The text to send them, during a rotation.
    pub announcement: Option<String>,
    /// What to correct before the switch.
    pub warnings: Vec<String>,
}

/// The public part of a key or certificate.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PublicKey {
    /// The algorithm, subject or user ID.
    pub description: String,
    /// The fingerprint as clients show it.
    pub fingerprint: String,
    /// When it expires.
    pub expires_at: Option<UnixMillis>,
    /// The key or certificate in the format that partners import.
    pub text: String,
}

/// Those who may have pinned a key. Users of identity providers are not known.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct KeyUsers {
    /// The services that present it.
    pub services: Vec<Name>,
    /// The transfers that use it.
    pub transfers: Vec<Name>,
    /// The partners.
    pub partners: Vec<KeyUser>,
    /// The accounts that belong to no partner.
    pub accounts: Vec<KeyUser>,
    /// The number of partners and accounts that are left out, because there are too many.
    pub omitted: usize,
}

/// A partner or account that may have pinned a key.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct KeyUser {
    /// Its name.
    pub name: Name,
    /// The e-mail addresses at which it is reached.
    pub contacts: Vec<String>,
}
