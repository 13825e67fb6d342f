//! The storages of the types `s3`, `azure` and `gcs`.

use std::collections::BTreeMap;

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use super::DEFAULT_RESERVE;
use crate::catalog::unused::{UnusedFields, refuse_unused};
use crate::catalog::{FieldError, HttpUrl, Secret, TlsTrust};
use crate::ids::Name;
use crate::units::ByteSize;

/// Leaves most of the 1,024 bytes of a key for the path.
const MAX_PREFIX_CHARS: usize = 256;

/// A bucket of Amazon S3 or a compatible service.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["bucket"]))]
pub struct S3Storage {
    /// The name of the bucket, which must exist.
    #[schemars(length(min = 1, max = 255))]
    pub bucket: String,
    /// The region of the bucket.
    #[default("us-east-1")]
    #[schemars(length(min = 1, max = 64))]
    pub region: String,
    /// The ID of the access key.
    #[schemars(length(min = 1, max = 256))]
    pub access_key_id: Option<String>,
    /// The secret of the access key.
    pub secret_access_key: Option<Secret>,
    /// The server-side encryption to request for new objects. By default, that of the bucket applies.
    pub server_side_encryption: Option<S3Encryption>,
    /// The ID or ARN of the key for the encryption `kms`. By default, the key that AWS manages.
    #[schemars(length(min = 1, max = 2048))]
    pub kms_key_id: Option<String>,
    /// The folder within the bucket that holds the files, such as `argosy/files`. By default, the whole bucket.
    #[schemars(length(max = MAX_PREFIX_CHARS))]
    pub prefix: String,
    /// The URL of the service, if it is not the provider's public one.
    #[schemars(length(max = 2048), extend("x-endpoint" = true))]
    pub endpoint: Option<HttpUrl>,
    /// The URL that each node prefers to `endpoint`, by the name of the node. A node whose URL fails uses the others. All
    /// of them must lead to the same data.
    #[schemars(extend("maxProperties" = 32, "additionalProperties" = {"type": "string", "format": "http-url", "maxLength": 2048}))]
    #[schemars(extend("x-endpoint" = true))]
    pub node_endpoints: BTreeMap<String, HttpUrl>,
    /// Instead of a key, use the credentials that each node gets from its environment variables or its cloud platform.
    #[schemars(extend("x-label" = "Use the node's own cloud credentials"))]
    pub ambient_credentials: bool,
    /// The CAs that verify the server.
    pub tls: TlsTrust,
    /// Reject uploads unless Garage has this much free space at all sites but one. Requires `garage`.
    #[default(DEFAULT_RESERVE)]
    #[schemars(extend("x-label" = "Space to keep free"))]
    pub reserve: ByteSize,
    /// The admin API of Garage, which reports its version and free space. Uploads to Garage need it.
    #[schemars(title = "Garage", extend("x-flag-prefix" = "garage"))]
    pub garage: GarageAdmin,
}

/// The admin API of Garage, which reports its version and free space.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct GarageAdmin {
    /// The URLs of Garage's admin API, such as `http://127.0.0.1:3903`. They are tried in order.
    #[schemars(
        length(max = 4),
        extend(
            "x-comma" = true,
            "items" = {"type": "string", "format": "http-url", "maxLength": 2048},
        )
    )]
    #[schemars(extend("x-endpoint" = true))]
    pub admin_endpoints: Vec<HttpUrl>,
    /// A token for Garage's admin API with the scope `GetClusterStatus`.
    pub admin_token: Option<Secret>,
}

impl GarageAdmin {
    fn validate(&mut self) -> Result<(), FieldError> {
        for url in &mut self.admin_endpoints {
            normalize_url("admin_endpoints", url, &TlsTrust::default())?;
        }
        match (self.admin_endpoints.first(), &self.admin_token) {
            (Some(_), None) => Err(FieldError::new(
                "admin_token",
                Message::hinted(
                    "is missing",
                    "create one with `garage admin-token create --scope GetClusterStatus argosy`",
                ),
            )),
            (None, Some(_)) => Err(FieldError::new(
                "admin_endpoints",
                Message::hinted("is missing", "give the URL of Garage's admin API, or remove the token"),
            )),
            _ => Ok(()),
        }
    }
}

/// A type of server-side encryption in S3.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum S3Encryption {
    /// With keys that the service manages (SSE-S3).
    Aes256,
    /// With a key of the key management service (SSE-KMS).
    Kms,
}

/// A container of Azure Blob Storage.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["account", "container"]))]
pub struct AzureStorage {
    /// The name of the storage account.
    #[schemars(length(min = 1, max = 255), extend("x-endpoint" = true))]
    pub account: String,
    /// The name of the container, which must exist.
    #[schemars(length(min = 1, max = 255))]
    pub container: String,
    /// An access key of the storage account, in base64.
    pub access_key: Option<Secret>,
    /// The folder within the bucket that holds the files, such as `argosy/files`. By default, the whole bucket.
    #[schemars(length(max = MAX_PREFIX_CHARS))]
    pub prefix: String,
    /// The URL of the service, if it is not the provider's public one.
    #[schemars(length(max = 2048), extend("x-endpoint" = true))]
    pub endpoint: Option<HttpUrl>,
    /// Instead of a key, use the credentials that each node gets from its environment variables or its cloud platform.
    #[schemars(extend("x-label" = "Use the node's own cloud credentials"))]
    pub ambient_credentials: bool,
    /// The CAs that verify the server.
    pub tls: TlsTrust,
}

/// A bucket of Google Cloud Storage.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["bucket"]))]
pub struct GcsStorage {
    /// The name of the bucket, which must exist.
    #[schemars(length(min = 1, max = 255))]
    pub bucket: String,
    /// The key of a service account, in JSON.
    #[schemars(extend("x-multiline" = true))]
    pub service_account_key: Option<Secret>,
    /// The folder within the bucket that holds the files, such as `argosy/files`. By default, the whole bucket.
    #[schemars(length(max = MAX_PREFIX_CHARS))]
    pub prefix: String,
    /// The URL of the service, if it is not the provider's public one.
    #[schemars(length(max = 2048), extend("x-endpoint" = true))]
    pub endpoint: Option<HttpUrl>,
    /// Instead of a key, use the credentials that each node gets from its environment variables or its cloud platform.
    #[schemars(extend("x-label" = "Use the node's own cloud credentials"))]
    pub ambient_credentials: bool,
    /// The CAs that verify the server.
    pub tls: TlsTrust,
}

impl S3Storage {
    pub(super) fn validate(&mut self) -> Result<(), FieldError> {
        check_name("bucket", &self.bucket)?;
        check_name("region", &self.region)?;

        let ambient = self.ambient_credentials;
        check_credential("access_key_id", self.access_key_id.is_some(), ambient)?;
        check_credential("secret_access_key", self.secret_access_key.is_some(), ambient)?;

        if self.kms_key_id.is_some() && self.server_side_encryption != Some(S3Encryption::Kms) {
            return Err(FieldError::new("kms_key_id", "requires `server_side_encryption: kms`"));
        }

        for (field, text) in [("access_key_id", &self.access_key_id), ("kms_key_id", &self.kms_key_id)] {
            if text
                .iter()
                .any(|text| !text.bytes().all(|byte| byte.is_ascii_graphic()))
            {
                return Err(FieldError::new(field, "must be ASCII without spaces"));
            }
        }

        for (node, url) in &mut self.node_endpoints {
            Name::parse(node).map_err(|_| FieldError::new("node_endpoints", "must map the names of nodes to URLs"))?;
            normalize_url("node_endpoints", url, &self.tls)?;
        }

        self.garage.validate().map_err(|error| error.within("garage"))?;
        refuse_unused(&[UnusedFields {
            applies: self.garage.admin_token.is_none(),
            condition: "without `garage`, because only Garage reports its free space",
            hint: "set `garage.admin_endpoints` and `garage.admin_token`, or remove `reserve`",
            fields: &[("reserve", self.reserve != DEFAULT_RESERVE && self.reserve.0 != 0)],
        }])?;

        if self.endpoint.is_none() && !self.node_endpoints.is_empty() {
            return Err(FieldError::new(
                "node_endpoints",
                "requires `endpoint`, for the nodes that are not listed",
            ));
        }

        normalize_prefix(&mut self.prefix)?;
        normalize_endpoint(&mut self.endpoint, &self.tls)
    }
}

impl AzureStorage {
    pub(super) fn validate(&mut self) -> Result<(), FieldError> {
        check_name("account", &self.account)?;
        check_name("container", &self.container)?;
        check_credential("access_key", self.access_key.is_some(), self.ambient_credentials)?;
        normalize_prefix(&mut self.prefix)?;
        normalize_endpoint(&mut self.endpoint, &self.tls)
    }
}

impl GcsStorage {
    pub(super) fn validate(&mut self) -> Result<(), FieldError> {
        check_name("bucket", &self.bucket)?;
        let has_key = self.service_account_key.is_some();
        check_credential("service_account_key", has_key, self.ambient_credentials)?;
        normalize_prefix(&mut self.prefix)?;
        normalize_endpoint(&mut self.endpoint, &self.tls)
    }
}

/// Checks a name that becomes part of a URL.
fn check_name(field: &str, name: &str) -> Result<(), FieldError> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if name.bytes().all(is_valid) && !name.starts_with('.') {
        return Ok(());
    }
    let reason = Message::hinted(
        "must be a plain name of letters, digits, `-`, `_` and `.`",
        "a folder goes in `prefix`, and a URL in `endpoint`",
    );
    Err(FieldError::new(field, reason))
}

/// A node's own credentials are never used merely because a key was forgotten.
fn check_credential(field: &str, is_set: bool, ambient: bool) -> Result<(), FieldError> {
    let reason = match (is_set, ambient) {
        (false, false) => Message::hinted(
            "is missing",
            "set it, or set `ambient_credentials` to true to use each node's own credentials",
        ),
        (true, true) => Message::hinted("cannot be combined with `ambient_credentials`", "remove one of them"),
        _ => return Ok(()),
    };
    Err(FieldError::new(field, reason))
}

fn normalize_prefix(prefix: &mut String) -> Result<(), FieldError> {
    let parts: Vec<_> = prefix.split('/').filter(|part| !part.is_empty()).collect();
    if parts.iter().any(|part| matches!(*part, "." | ".." | ".argosy-staging")) {
        let reason = "must not contain `.`, `..` or `.argosy-staging`";
        return Err(FieldError::new("prefix", reason));
    }
    *prefix = parts.join("/");
    Ok(())
}

fn normalize_endpoint(endpoint: &mut Option<HttpUrl>, tls: &TlsTrust) -> Result<(), FieldError> {
    if let Some(url) = endpoint {
        normalize_url("endpoint", url, tls)?;
    }
    tls.validate().map_err(|error| error.within("tls"))
}

fn normalize_url(field: &str, url: &mut HttpUrl, tls: &TlsTrust) -> Result<(), FieldError> {
    if url.contains(['?', '#']) {
        return Err(FieldError::new(field, "must not have a query or a fragment"));
    }
    url.trim_final_slashes();
    if !url.is_https() && *tls != TlsTrust::default() {
        return Err(FieldError::new("tls", "requires an `https://` endpoint"));
    }
    Ok(())
}
