//! The identity provider of the type `ldap`.

use std::fmt;

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::fields::USERNAME_PLACEHOLDER;
use crate::catalog::{ClientTls, FieldError, Secret, is_loopback_host, split_host_port};

const MAX_DN_CHARS: usize = 1_024;

/// An LDAP directory or Active Directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["preset", "servers", "base_dn"]))]
pub struct LdapProvider {
    /// The kind of directory, which determines the attributes of users and groups.
    #[schemars(extend("x-label" = "Directory"))]
    pub preset: LdapPreset,
    /// Replicas of the directory, as `ldaps://HOST[:PORT]` or `ldap://HOST[:PORT]`. The next one is used during an outage.
    #[schemars(length(max = 8), inner(length(max = 300)), extend("uniqueItems" = true, "x-endpoint" = true))]
    pub servers: Vec<String>,
    /// Whether `ldap://` servers are contacted with StartTLS. By default they are, except on loopback addresses. With
    /// `false`, passwords cross the network unencrypted.
    #[schemars(extend("x-label" = "Use STARTTLS", "x-endpoint" = true))]
    pub start_tls: Option<bool>,
    /// How the servers are verified.
    pub tls: ClientTls,
    /// The DN below which users are searched, such as `dc=example,dc=com`.
    #[schemars(length(max = MAX_DN_CHARS))]
    pub base_dn: String,
    /// The DN or user principal name of a service account that can read users and groups.
    #[schemars(length(min = 1, max = MAX_DN_CHARS), extend("x-label" = "Service account"))]
    pub bind_dn: Option<String>,
    /// The password of the service account.
    #[schemars(extend("x-label" = "Password of the service account"))]
    pub bind_password: Option<Secret>,
    /// Instead of a service account, the name that users bind with: `uid={username},ou=people,dc=example,dc=com` or
    /// `{username}@example.com`. SSH keys and rechecks of running sessions then do not work.
    #[schemars(length(max = MAX_DN_CHARS))]
    pub bind_template: Option<String>,
    /// An LDAP filter that users must also match, such as `(employeeType=partner)`.
    #[schemars(length(max = 1_024))]
    pub user_filter: Option<String>,
    /// The attribute that holds the user name. By default `sAMAccountName` or `uid`.
    #[schemars(length(min = 1, max = 64))]
    pub username_attribute: Option<String>,
    /// The attribute that holds SSH public keys. By default `sshPublicKey`. Needs a service account.
    #[schemars(length(min = 1, max = 64))]
    pub ssh_key_attribute: Option<String>,
    /// The DN below which groups are searched. By default the `dc` components of `base_dn`.
    #[schemars(length(max = MAX_DN_CHARS))]
    pub group_base_dn: Option<String>,
}

/// The schema of a directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LdapPreset {
    /// Active Directory or Samba.
    ActiveDirectory,
    /// OpenLDAP, or another directory with the standard schemas.
    #[default]
    Openldap,
}

/// The address of an LDAP server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LdapServer {
    /// A DNS name or an IP address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// How the connection is protected.
    pub transport: LdapTransport,
}

/// The protection of an LDAP connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LdapTransport {
    /// TLS from the first byte (`ldaps://`).
    Tls,
    /// TLS after the StartTLS operation.
    StartTls,
    /// None.
    Plain,
}

impl LdapServer {
    fn parse(url: &str, start_tls: Option<bool>) -> Option<Self> {
        let (scheme, authority) = url.strip_suffix('/').unwrap_or(url).split_once("://")?;
        let (host, port) = split_host_port(authority)?;
        let (transport, default_port) = match scheme {
            "ldaps" => (LdapTransport::Tls, 636),
            "ldap" if start_tls.unwrap_or(!is_loopback_host(host)) => (LdapTransport::StartTls, 389),
            "ldap" => (LdapTransport::Plain, 389),
            _ => return None,
        };
        Some(Self {
            host: host.to_owned(),
            port: port.unwrap_or(default_port),
            transport,
        })
    }
}

impl fmt::Display for LdapServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.transport == LdapTransport::Tls {
            "ldaps"
        } else {
            "ldap"
        };
        if self.host.contains(':') {
            write!(f, "{scheme}://[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{scheme}://{}:{}", self.host, self.port)
        }
    }
}

impl LdapProvider {
    /// Parses `servers`.
    pub fn addresses(&self) -> Result<Vec<LdapServer>, FieldError> {
        let parse = |(index, url): (usize, &String)| {
            let reason = "must be `ldaps://HOST[:PORT]` or `ldap://HOST[:PORT]`";
            LdapServer::parse(url, self.start_tls).ok_or_else(|| FieldError::new(format!("servers[{index}]"), reason))
        };
        self.servers.iter().enumerate().map(parse).collect()
    }

    /// Checks the rules that the schema cannot express.
    pub(super) fn validate(&mut self) -> Result<(), FieldError> {
        const NOT_A_DN: &str = "must be a DN, such as `dc=example,dc=com`";
        const NOT_AN_ATTRIBUTE: &str = "must be the name of an attribute";

        let violates =
            |value: &Option<String>, rule: fn(&str) -> bool| value.as_deref().is_some_and(|text| !rule(text));
        let is_attribute = |name: &str| is_word(name, "-");
        let has_account = self.bind_dn.is_some();
        let has_template = self.bind_template.is_some();
        let lacks_domain = self.preset == LdapPreset::ActiveDirectory && !self.base_dn.to_lowercase().contains("dc=");

        let rules = [
            (
                self.addresses()?.is_empty(),
                "servers",
                Message::new("must list a server, such as `ldaps://ldap.example.com`"),
            ),
            (
                !self.base_dn.contains('=') || lacks_domain,
                "base_dn",
                Message::new(NOT_A_DN),
            ),
            (
                violates(&self.group_base_dn, |dn| dn.contains('=')),
                "group_base_dn",
                Message::new(NOT_A_DN),
            ),
            (
                !has_account && !has_template,
                "bind_dn",
                Message::hinted(
                    "is missing",
                    "name a service account, or set `bind_template` and do without SSH keys and rechecks of running \
                     sessions",
                ),
            ),
            (
                has_account && has_template,
                "bind_template",
                Message::hinted("is not used with a service account", "remove it or `bind_dn`"),
            ),
            (
                has_account != self.bind_password.is_some(),
                "bind_password",
                Message::new("must be set together with `bind_dn`"),
            ),
            (
                violates(&self.bind_template, |template| template.contains(USERNAME_PLACEHOLDER)),
                "bind_template",
                Message::new("must contain `{username}`"),
            ),
            (
                has_template && self.ssh_key_attribute.is_some(),
                "ssh_key_attribute",
                Message::hinted(
                    "needs a service account",
                    "set `bind_dn` and `bind_password` instead of `bind_template`",
                ),
            ),
            (
                violates(&self.user_filter, is_filter),
                "user_filter",
                Message::new("must be one LDAP filter in parentheses, such as `(employeeType=partner)`"),
            ),
            (
                violates(&self.user_filter, |filter| {
                    !filter.contains(USERNAME_PLACEHOLDER) && !filter.contains("%s")
                }),
                "user_filter",
                Message::new("must not contain the user name, which is matched against `username_attribute`"),
            ),
            (
                violates(&self.username_attribute, is_attribute),
                "username_attribute",
                Message::new(NOT_AN_ATTRIBUTE),
            ),
            (
                violates(&self.ssh_key_attribute, is_attribute),
                "ssh_key_attribute",
                Message::new(NOT_AN_ATTRIBUTE),
            ),
        ];

        match rules.into_iter().find(|(is_violated, ..)| *is_violated) {
            Some((_, field, reason)) => Err(FieldError::new(field, reason)),
            None => self.tls.validate().map_err(|error| error.within("tls")),
        }
    }
}

fn is_word(text: &str, punctuation: &str) -> bool {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || punctuation.contains(character);
    !text.is_empty() && text.chars().all(is_allowed)
}

/// Returns whether `text` starts with a parenthesis that its last character closes.
fn is_filter(text: &str) -> bool {
    let mut depth = 0;
    let end = text.bytes().position(|byte| {
        depth += i32::from(byte == b'(') - i32::from(byte == b')');
        depth <= 0
    });
    text.starts_with('(') && text.contains('=') && end == Some(text.len() - 1)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_loopback_or_a_setting_disables_tls() {
        use LdapTransport::{Plain, StartTls, Tls};
        for (url, start_tls, expected) in [
            (
                "ldaps://dc.example.com",
                Some(false),
                Some(("dc.example.com", 636, Tls)),
            ),
            ("ldap://dc.example.com/", None, Some(("dc.example.com", 389, StartTls))),
            ("ldap://10.0.0.1:3268", Some(false), Some(("10.0.0.1", 3268, Plain))),
            (
                "ldap://127.0.0.1.example.com",
                None,
                Some(("127.0.0.1.example.com", 389, StartTls)),
            ),
            ("ldap://[::1]", None, Some(("::1", 389, Plain))),
            ("ldap://[::1]:1", Some(true), Some(("::1", 1, StartTls))),
            ("dc.example.com", None, None),
            ("https://dc.example.com", None, None),
            ("ldap://", None, None),
            ("ldap://dc:0", None, None),
            ("ldap://user:secret@dc", None, None),
            ("ldap://dc/dc=example", None, None),
        ] {
            let server = LdapServer::parse(url, start_tls);
            let parts = server
                .as_ref()
                .map(|server| (server.host.as_str(), server.port, server.transport));
            assert_eq!(parts, expected, "{url}");
        }
    }

    #[test]
    fn validation_names_the_field() {
        for (field, value, rejected) in [
            ("user_filter", json!("(&(a=b)(c=d))"), None),
            ("user_filter", json!("(a=b))(|(c=d)"), Some("user_filter")),
            ("user_filter", json!("(uid={username})"), Some("user_filter")),
            ("username_attribute", json!("uid=*)(cn"), Some("username_attribute")),
            ("servers", json!([]), Some("servers")),
            ("servers", json!(["ldap://a", "b"]), Some("servers[1]")),
            ("base_dn", json!("example.com"), Some("base_dn")),
            ("bind_template", json!(null), Some("bind_dn")),
            ("bind_template", json!("uid=alice"), Some("bind_template")),
            ("bind_dn", json!("cn=argosy"), Some("bind_template")),
            ("ssh_key_attribute", json!("sshPublicKey"), Some("ssh_key_attribute")),
        ] {
            let mut spec = json!({"servers": ["ldaps://a"], "base_dn": "dc=a", "bind_template": "uid={username},dc=a"});
            spec[field] = value;
            let mut provider: LdapProvider = serde_json::from_value(spec).unwrap();
            let path = provider.validate().err().map(|error| error.path);
            assert_eq!(path.as_deref(), rejected, "{provider:?}");
        }
    }
}
