//! The `smtp-server` resource.

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::{ClientTls, FieldError, Host, HttpUrl, KindMetadata, Resource, Secret};

/// A mail server through which the cluster sends e-mail.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["host", "from"]))]
pub struct SmtpServer {
    /// The server's DNS name or IP address.
    #[schemars(length(min = 1, max = 253), extend("x-endpoint" = true))]
    pub host: Host,
    /// The TCP port. The default is 587 for `starttls`, 465 for `tls` and 25 for `none`.
    #[schemars(range(min = 1), extend("x-endpoint" = true))]
    pub port: Option<u16>,
    /// How the connection is encrypted.
    #[schemars(extend("x-label" = "Encryption", "x-endpoint" = true))]
    pub security: SmtpSecurity,
    /// The sender's address.
    #[schemars(length(max = 254), extend("format" = "email", "x-label" = "Sender address"))]
    pub from: String,
    /// The sender's display name.
    #[schemars(length(min = 1, max = 100), extend("x-label" = "Sender name"))]
    pub from_name: Option<String>,
    /// The user name for authentication. Without one, mail is sent anonymously.
    #[schemars(length(min = 1, max = 254))]
    pub username: Option<String>,
    /// The password for authentication.
    pub password: Option<Secret>,
    /// The token endpoint of OAuth 2.0. With it, `username` logs in with XOAUTH2 instead of a password.
    #[schemars(length(max = 2048), extend("x-endpoint" = true))]
    pub oauth_token_url: Option<HttpUrl>,
    /// The ID of the application, for the client credentials grant of Microsoft 365.
    #[schemars(length(min = 1, max = 254))]
    pub oauth_client_id: Option<String>,
    /// The secret of that application.
    pub oauth_client_secret: Option<Secret>,
    /// Instead of a client ID and secret, the JSON key of a service account of Google Workspace.
    #[schemars(extend("x-multiline" = true))]
    pub oauth_service_account_key: Option<Secret>,
    /// The scope of the token. The default is the one that Microsoft 365 needs or, with a key, Google Workspace.
    #[schemars(length(min = 1, max = 1024))]
    pub oauth_scope: Option<String>,
    /// The CAs that verify the server and the token endpoint, and a client certificate.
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

    /// Returns the password, client secret or key that the login needs.
    pub fn credential(&self) -> Option<&Secret> {
        let oauth = self
            .oauth_client_secret
            .as_ref()
            .or(self.oauth_service_account_key.as_ref());
        self.password.as_ref().or(oauth)
    }

    fn validate_login(&self) -> Result<(), FieldError> {
        let has_secret = self.oauth_client_secret.is_some();
        let has_key = self.oauth_service_account_key.is_some();

        let Some(url) = &self.oauth_token_url else {
            if has_secret || has_key || self.oauth_client_id.is_some() || self.oauth_scope.is_some() {
                let reason = Message::hinted(
                    "is required for OAuth",
                    "to do without, also set `oauth_client_id`, `oauth_client_secret`, `oauth_service_account_key` \
                     and `oauth_scope` to none",
                );
                return Err(FieldError::new("oauth_token_url", reason));
            }
            if self.username.is_some() != self.password.is_some() {
                return Err(FieldError::new("username", "and `password` must be given together"));
            }
            return Ok(());
        };

        let has_id = self.oauth_client_id.is_some();
        let rules = [
            (
                !url.starts_with("https://"),
                "oauth_token_url",
                Message::new("must start with `https://`"),
            ),
            (
                self.security == SmtpSecurity::None,
                "security",
                Message::new("must be `starttls` or `tls` with OAuth"),
            ),
            (
                self.username.is_none(),
                "username",
                Message::hinted("is required with OAuth", "it is the mailbox that sends"),
            ),
            (
                self.password.is_some(),
                "password",
                Message::hinted(
                    "and OAuth cannot both be used",
                    "set `password` or `oauth_token_url` to none",
                ),
            ),
            (
                has_id != has_secret,
                "oauth_client_id",
                Message::new("and `oauth_client_secret` must be given together"),
            ),
            (
                has_secret == has_key,
                "oauth_client_secret",
                Message::new("or `oauth_service_account_key` is required, but not both"),
            ),
        ];

        let broken = rules.into_iter().find(|(is_broken, ..)| *is_broken);
        broken.map_or(Ok(()), |(_, field, reason)| Err(FieldError::new(field, reason)))
    }
}

impl Resource for SmtpServer {
    const METADATA: KindMetadata = KindMetadata {
        command: "settings smtp-server",
        columns: &[
            ("NAME", "name"),
            ("HOST", "spec.host"),
            ("SECURITY", "spec.security"),
            ("USERNAME", "spec.username"),
            ("FROM", "spec.from"),
        ],
        example: "\
Example:
  argosy settings smtp-server create mail --host smtp.example.org --from mft@example.org --username mft \
  --password-file smtp.txt",
        ..KindMetadata::new(
            "smtp-server",
            "smtp-servers",
            "Manage the mail servers that send notifications",
        )
    };

    fn validate(&mut self) -> Result<(), FieldError> {
        if !self.from.is_ascii() {
            return Err(FieldError::new(
                "from",
                Message::hinted("must be in ASCII", "write an international domain as Punycode"),
            ));
        }
        self.validate_login()?;
        if self.security == SmtpSecurity::None && self.tls != ClientTls::default() {
            return Err(FieldError::new("tls", "has no effect with `security: none`"));
        }
        self.tls.validate().map_err(|error| error.within("tls"))
    }
}
