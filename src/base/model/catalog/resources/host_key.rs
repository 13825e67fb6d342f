//! The `host-key` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::{KindMetadata, Resource, Secret};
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
  argosy service host-key create old-server --private-key-file /etc/ssh/ssh_host_ed25519_key

To announce a new key to partners before a service presents it:
  argosy service host-key create next
  argosy service host-key show next               send `public_key` and `fingerprint` to partners
  argosy service set sftp --host-key next         on the agreed day; list every key to present",
        ..KindMetadata::new("host-key", "host-keys", "Manage SSH host keys")
    };
}
