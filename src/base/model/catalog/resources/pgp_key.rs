//! The `pgp-key` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::{KindMetadata, Partner, Ref, Resource, Rotation, Secret, Tenant};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// An OpenPGP key for the steps of transfers: a partner's public key, or a key pair of this cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PgpKey {
    /// The tenant that it belongs to.
    #[serde(default)]
    pub tenant: Option<Ref<Tenant>>,
    /// The partner that it belongs to.
    #[serde(default)]
    pub partner: Option<Ref<Partner>>,
    /// The public key with its subkeys, in ASCII armor.
    pub public_key: String,
    /// The private key in ASCII armor, without a passphrase.
    pub private_key: Option<Secret>,
    /// The fingerprint of the primary key in hexadecimal.
    #[schemars(extend("readOnly" = true))]
    pub fingerprint: String,
    /// The primary user ID, such as `Example Ltd <mft@example.com>`.
    pub user_id: String,
    /// When the primary key was generated.
    #[schemars(extend("readOnly" = true))]
    pub created_at: UnixMillis,
    /// When the key stops being usable for encryption or for signing, whichever is earlier.
    #[schemars(extend("readOnly" = true))]
    pub expires_at: Option<UnixMillis>,
    /// Whether the owner has revoked the key.
    #[schemars(extend("readOnly" = true))]
    pub revoked: bool,
    /// The prepared or the old key during a rotation.
    #[serde(default, skip_serializing_if = "Rotation::is_unused")]
    #[schemars(skip)]
    pub rotation: Rotation<PgpKey>,
}

impl Resource for PgpKey {
    const METADATA: KindMetadata = KindMetadata {
        allows_tenant: true,
        allows_partner: true,
        is_credential: true,
        columns: &[
            ("NAME", "name"),
            ("USER ID", "spec.user_id"),
            ("FINGERPRINT", "spec.fingerprint"),
            ("PRIVATE KEY", "spec.private_key_set"),
            ("EXPIRES", "spec.expires_at"),
            ("REVOKED", "spec.revoked"),
        ],
        example: "\
The private key is encrypted before it is stored, and is never shown.

Examples:
  argosy pgp-key create ours --user-id 'Example Ltd <mft@example.com>'
  argosy pgp-key create acme --public-key-file acme.asc
  argosy pgp-key create old-server --private-key-file secret.asc --passphrase-file passphrase.txt",
        ..KindMetadata::new("pgp-key", "pgp-keys", "Manage the OpenPGP keys of transfers")
    };

    fn partner(&self) -> Option<&Name> {
        self.partner.as_deref()
    }

    fn tenant(&self) -> Option<&Name> {
        self.tenant.as_deref()
    }
}
