//! Field types that resources are built from.

mod account_token;
mod after_download;
mod allow_list;
mod boxed_default;
mod client_tls;
mod cron;
mod host;
mod http_url;
mod mount;
mod name_template;
mod network;
mod operation;
pub mod pattern;
mod quota;
mod reference;
mod restrictions;
mod secret;
mod sharing;
mod temporary_credential;
mod temporary_names;

pub use account_token::{AccountToken, CredentialKind, TokenAccess, TokenScope};
pub use after_download::{AfterDownload, DownloadAction};
pub use allow_list::{ANY, AllowList};
pub use boxed_default::{BoxedDefault, StaticDefault};
pub(crate) use client_tls::parse_pem;
pub use client_tls::{ClientTls, TlsTrust};
pub use cron::{CronError, CronSchedule};
pub use host::{Host, HostError};
pub(crate) use host::{is_loopback_host, normalize_host, split_host_port};
pub use http_url::{HttpUrl, HttpUrlError};
pub use mount::{Grant, GrantFields, GrantScope, Mount, MountFields, USERNAME_PLACEHOLDER};
pub(super) use mount::{Home, validate_mounts};
pub use name_template::{NameTemplate, NameTemplateError, NameValues};
pub use network::{Network, NetworkError};
pub use operation::{Operation, Operations};
pub use pattern::Pattern;
pub use quota::Quota;
pub use reference::Ref;
pub(super) use restrictions::{FilePattern, deserialize_patterns, serialize_patterns, validate_patterns};
pub use restrictions::{Hours, Restrictions};
pub use secret::{PasswordHash, Secret};
pub use sharing::{AllowedShares, Sharing};
pub use temporary_credential::TemporaryCredential;
pub use temporary_names::TemporaryNames;

/// Serializes bytes as base64. Use it with `#[serde(with = "base64_bytes")]`.
pub(crate) mod base64_bytes {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(bytes))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(deserializer)?;
        STANDARD.decode(text).map_err(de::Error::custom)
    }
}

/// Stores an X.509 type as DER in base64. The bytes are not parsed when they are decoded.
macro_rules! impl_der_serde {
    ($type:ty) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                base64_bytes::serialize(self.der(), serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                base64_bytes::deserialize(deserializer).map(|der| Self::from_stored(&der))
            }
        }
    };
}

impl_der_serde!(crate::x509::Certificate);
impl_der_serde!(crate::x509::RevocationList);
