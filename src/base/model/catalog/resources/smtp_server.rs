//! The `smtp-server` resource.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::{ClientTls, FieldError, KindMetadata, Resource, Secret};
use crate::units::TimeSpan;

/// A mail server through which the cluster sends e-mail.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["host", "from"]))]
pub struct SmtpServer {
    /// The server's DNS name or IP address.
    #[schemars(length(min = 1, max = 253))]
    pub host: String,
    /// The TCP port. The default is 587 for `starttls`, 465 for `tls` and 25 for `none`.
    #[schemars(range(min = 1))]
    pub port: Option<u16>,
    /// How the connection is encrypted.
    pub security: SmtpSecurity,
    /// The sender's address.
    #[schemars(length(max = 254), extend("format" = "email"))]
    pub from: String,
    /// The sender's display name.
    #[schemars(length(min = 1, max = 100))]
    pub from_name: Option<String>,
    /// The user name for authentication. Without one, mail is sent anonymously.
    #[schemars(length(min = 1, max = 254))]
    pub username: Option<String>,
    /// The password for authentication.
    pub password: Option<Secret>,
    /// Time allowed for sending one message.
    #[default(TimeSpan::mins(1))]
    #[schemars(extend("x-min" = "1s", "x-max" = "10m"))]
    pub timeout: TimeSpan,
    /// The CAs that verify the server, and a client certificate.
    #[schemars(title = "TLS")]
    pub tls: ClientTls,
}

/// How a connection to a mail server is encrypted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SmtpSecurity {
    /// Upgrade with STARTTLS, and send nothing if the server does not offer it.
    #[default]
    Starttls,
    /// Implicit TLS from the first byte.
    Tls,
    /// No encryption, even for the password.
    None,
}

impl SmtpServer {
    /// Returns the configured port, or the usual one for `security`.
    pub fn port(&self) -> u16 {
        self.port.unwrap_or(match self.security {
            SmtpSecurity::Starttls => 587,
            SmtpSecurity::Tls => 465,
            SmtpSecurity::None => 25,
        })
    }
}

impl Resource for SmtpServer {
    const METADATA: KindMetadata = KindMetadata {
        columns: &[
            ("NAME", "name"),
            ("HOST", "spec.host"),
            ("SECURITY", "spec.security"),
            ("USERNAME", "spec.username"),
            ("FROM", "spec.from"),
        ],
        example:
            "\
Example:
  argosy smtp-server create mail --host smtp.example.org --from mft@example.org --username mft --password-file smtp.txt",
        ..KindMetadata::new(
            "smtp-server",
            "smtp-servers",
            "Manage the mail servers that send notifications",
        )
    };

    fn validate(&mut self) -> Result<(), FieldError> {
        if self.host.parse::<IpAddr>().is_err() && rustls_pki_types::DnsName::try_from(self.host.as_str()).is_err() {
            return Err(FieldError::new(
                "host",
                "must be a DNS name or an IP address, without a port",
            ));
        }
        if !self.from.is_ascii() {
            return Err(FieldError::new(
                "from",
                "must be in ASCII; write an international domain as Punycode",
            ));
        }
        if self.username.is_some() != self.password.is_some() {
            return Err(FieldError::new("username", "and `password` must be given together"));
        }
        if self.security == SmtpSecurity::None && self.tls != ClientTls::default() {
            return Err(FieldError::new("tls", "has no effect with `security: none`"));
        }
        self.tls.validate().map_err(|error| error.within("tls"))
    }
}
