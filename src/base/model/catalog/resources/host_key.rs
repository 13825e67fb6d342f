//! The `host-key` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::{KindMetadata, Resource, Rotation, Secret};
use crate::clock::UnixMillis;

/// An SSH host key that all nodes present.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HostKey {
    /// The SSH algorithm name, such as `ssh-ed25519` or `rsa-sha2-512`.
    #[schemars(extend("x-filter" = true))]
    pub algorithm: String,
    /// The public key as `algorithm base64`, as in a `.pub` file.
    #[schemars(extend("readOnly" = true))]
    pub public_key: String,
    /// The private key in OpenSSH PEM format.
    pub private_key: Secret,
    /// A host certificate as `algorithm base64`, which is presented in addition to the key.
    pub certificate: Option<String>,
    /// When the key was generated or imported.
    #[schemars(extend("readOnly" = true))]
    pub created_at: UnixMillis,
    /// The prepared or the old key during a rotation.
    #[serde(default, skip_serializing_if = "Rotation::is_unused")]
    #[schemars(skip)]
    pub rotation: Rotation<HostKey>,
}

impl Resource for HostKey {
    const METADATA: KindMetadata = KindMetadata {
        command: "service host-key",
        is_credential: true,
        columns: &[
            ("NAME", "name"),
            ("ALGORITHM", "spec.algorithm"),
            ("FINGERPRINT", "spec.fingerprint"),
            ("CREATED", "spec.created_at"),
        ],
        example: "\
The private key is encrypted before it is stored, and is never shown.

Examples:
  argosy service host-key create main
  argosy service host-key create old-server --private-key-file /etc/ssh/ssh_host_ed25519_key",
        ..KindMetadata::new("host-key", "host-keys", "Manage SSH host keys")
    };
}
