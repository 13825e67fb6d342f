//! The identity provider of the type `radius`.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::{FieldError, Secret, split_host_port};

const DEFAULT_PORT: u16 = 1812;

/// RADIUS servers that verify passwords with PAP, or provide a second factor.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["servers"]))]
pub struct RadiusProvider {
    /// The servers, as `HOST[:PORT]`. The default port is 1812. The next one is used during an outage.
    #[schemars(length(max = 8), inner(length(max = 300)), extend("uniqueItems" = true, "x-endpoint" = true))]
    pub servers: Vec<String>,
    /// The secret that the servers share with every node.
    pub shared_secret: Option<Secret>,
    /// If set, the provider has no users of its own, and rules for second factors can name it. The value says what the
    /// server is sent as the password.
    #[schemars(extend("x-label" = "Use only as a second factor"))]
    pub second_factor: Option<RadiusFactor>,
    /// The domain that is added to user names, as `user@domain`. Users may type it or leave it out.
    #[schemars(length(min = 1, max = 180))]
    pub domain: Option<String>,
    /// The attribute of an Access-Accept whose values are the user's groups.
    pub group_attribute: RadiusGroupAttribute,
    /// The name by which the servers' policies can recognize Argosy.
    #[default("argosy")]
    #[schemars(length(min = 1, max = 60))]
    pub nas_identifier: String,
    /// Refuse responses without a Message-Authenticator, which an attacker on the network can forge (CVE-2024-3596).
    #[default(true)]
    pub require_message_authenticator: bool,
}

/// What a provider of a second factor is sent as the password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RadiusFactor {
    /// A passcode that the user is asked for.
    Code,
    /// The word `push`, so that the server asks the user to approve.
    Push,
    /// The user's password, which the server verifies again.
    Password,
}

/// An attribute that names groups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RadiusGroupAttribute {
    /// Class (25).
    #[default]
    Class,
    /// Filter-Id (11).
    FilterId,
}

/// Splits `HOST[:PORT]`.
fn parse_server(text: &str) -> Option<(String, u16)> {
    if let Ok(address) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Some((address.to_string(), DEFAULT_PORT));
    }
    let (host, port) = split_host_port(text)?;
    Some((host.to_owned(), port.unwrap_or(DEFAULT_PORT)))
}

fn is_dns_name(text: &str) -> bool {
    rustls_pki_types::DnsName::try_from(text).is_ok()
}

impl RadiusProvider {
    /// Returns the host and the port of each server.
    pub fn addresses(&self) -> Result<Vec<(String, u16)>, FieldError> {
        let parse = |(index, text): (usize, &String)| {
            let address = parse_server(text);
            address.ok_or_else(|| FieldError::new(format!("servers[{index}]"), "must be `HOST` or `HOST:PORT`"))
        };
        self.servers.iter().enumerate().map(parse).collect()
    }

    /// Checks the rules that the schema cannot express.
    pub(super) fn validate(&self) -> Result<(), FieldError> {
        if self.addresses()?.is_empty() {
            return Err(FieldError::new(
                "servers",
                "must list a server, such as `nps.example.com`",
            ));
        }
        if self.shared_secret.is_none() {
            return Err(FieldError::new("shared_secret", "is required"));
        }
        if self.domain.as_deref().is_some_and(|domain| !is_dns_name(domain)) {
            return Err(FieldError::new("domain", "must be a DNS name, such as `example.com`"));
        }
        Ok(())
    }
}
