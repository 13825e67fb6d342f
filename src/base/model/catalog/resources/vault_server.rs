//! The `vault-server` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::{ClientTls, FieldError, HttpUrl, KindMetadata, Resource, Secret};

/// A server of HashiCorp Vault or OpenBao, whose transit engine wraps storage keys. A node needs it when it starts.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["url"]))]
pub struct VaultServer {
    /// The address, such as `https://vault.example.org:8200`. Plain HTTP works only within a private network.
    #[schemars(length(max = 2048), extend("x-endpoint" = true))]
    pub url: HttpUrl,
    /// A token that may encrypt and decrypt with the transit key. The nodes renew it. A Vault proxy needs none.
    pub access_token: Option<Secret>,
    /// The path of the transit engine, after that of its namespace if it has one.
    #[default("transit")]
    #[schemars(length(min = 1, max = 256))]
    pub mount: String,
    /// The name of the key in the transit engine.
    #[default("argosy")]
    #[schemars(length(min = 1, max = 256))]
    pub transit_key: String,
    /// TLS settings.
    pub tls: ClientTls,
}

impl Resource for VaultServer {
    const METADATA: KindMetadata = KindMetadata {
        command: "storage vault",
        columns: &[
            ("NAME", "name"),
            ("URL", "spec.url"),
            ("TRANSIT KEY", "spec.transit_key"),
        ],
        example: "\
Examples:
  argosy storage vault create corp --url https://vault.example.org:8200 --access-token-file vault.token",
        ..KindMetadata::new(
            "vault-server",
            "vault-servers",
            "Manage the Vault servers that wrap storage keys",
        )
    };

    fn validate(&mut self) -> Result<(), FieldError> {
        self.url.trim_final_slashes();
        self.mount = self.mount.trim_matches('/').to_owned();
        self.tls.validate().map_err(|error| error.within("tls"))
    }
}

impl VaultServer {
    /// Returns the URL of `operation` on the transit key, such as `encrypt`.
    pub fn transit_url(&self, operation: &str) -> String {
        format!("{}/v1/{}/{operation}/{}", self.url, self.mount, self.transit_key)
    }
}
