//! The identity provider of the type `http`.

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::limits::MAX_MOUNTS;
use crate::catalog::{ClientTls, FieldError, HttpUrl, Mount, Ref, Secret, Storage};
use crate::path::VirtualPath;

/// An HTTP service that decides each login.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["url"]))]
pub struct HttpProvider {
    /// The URL to post credentials to. An `http://` URL must lead to a private or loopback address.
    #[schemars(length(max = 2048), extend("x-endpoint" = true))]
    pub url: HttpUrl,
    /// Allow private and loopback addresses. Link-local and cloud metadata addresses are never allowed.
    pub allow_private_network: bool,
    /// The format of requests and responses.
    pub api_format: HttpApiFormat,
    /// The types of credential to send. List only those that the service verifies.
    #[default(vec![HttpCredentialType::Password])]
    #[schemars(length(min = 1, max = 3), extend("uniqueItems" = true, "x-comma" = true))]
    pub credential_types: Vec<HttpCredentialType>,
    /// The folders within which a response may place a home or a mount.
    #[schemars(length(max = MAX_MOUNTS))]
    pub allowed_folders: Vec<AllowedFolder>,
    /// Headers with credentials, such as `Authorization: Bearer TOKEN`, one per line.
    #[schemars(extend("x-multiline" = true))]
    pub secret_headers: Option<Secret>,
    /// The CAs that verify the server, and a client certificate.
    pub tls: ClientTls,
}

/// The format of the requests to an HTTP provider and of its responses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum HttpApiFormat {
    /// Argosy's own format.
    #[default]
    Argosy,
    /// The HTTP authentication API of SFTPPlus.
    Sftpplus,
}

/// A type of credential that an HTTP provider verifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HttpCredentialType {
    /// Passwords.
    Password,
    /// SSH public keys.
    SshKey,
    /// TLS client certificates whose issuer the service trusts.
    ClientCertificate,
}

/// A folder that the responses of an HTTP provider may use, with everything below it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AllowedFolder {
    /// The storage that holds the files.
    pub storage: Ref<Storage>,
    /// The folder within the storage; `/` is the entire storage.
    pub folder: VirtualPath,
    /// The path that stands for this folder in responses of the format `sftpplus`, such as `/srv/partners`.
    #[serde(default)]
    #[schemars(length(min = 1, max = 4096))]
    pub server_path: Option<String>,
}

impl HttpProvider {
    /// Returns whether a response may contain `mount`.
    pub fn allows(&self, mount: &Mount) -> bool {
        let mut allowed = self.allowed_folders.iter();
        allowed.any(|allowed| allowed.storage == mount.storage && mount.folder.is_within(&allowed.folder))
    }

    /// Checks the rules that the schema cannot express.
    pub(super) fn validate(&mut self) -> Result<(), FieldError> {
        if !self.url.is_https() && !self.allow_private_network {
            let reason = Message::hinted(
                "would carry passwords unencrypted",
                "use `https://`, or set `allow_private_network` to true for a service on this machine or a private \
                 network",
            );
            return Err(FieldError::new("url", reason));
        }
        if !self.url.is_https() && self.tls != ClientTls::default() {
            return Err(FieldError::new("tls", "requires an `https://` URL"));
        }
        let needs_path = self.api_format == HttpApiFormat::Sftpplus;
        let is_wrong = |allowed: &AllowedFolder| allowed.server_path.is_some() != needs_path;
        if let Some(index) = self.allowed_folders.iter().position(is_wrong) {
            let reason = "must be set if `api_format` is `sftpplus`, and only then";
            return Err(FieldError::new(format!("allowed_folders[{index}].server_path"), reason));
        }
        self.tls.validate().map_err(|error| error.within("tls"))
    }
}
