//! The storages of the types `sftp`, `ftp`, `smb`, `webdav` and `http`, whose files are on another server.

use argosy_util::crypto::sha256;
use argosy_util::error::Message;
use aws_lc_rs::digest::SHA256;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use encoding_rs::Encoding;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use super::{ApiSettings, UploadMethod};
use crate::catalog::{ClientTls, FieldError, Host, HttpUrl, Secret, split_host_port};
use crate::ids::Name;
use crate::path::windows;
use crate::units::TimeSpan;

/// The settings that all remote storages have.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RemoteSettings {
    /// The folder on the server that holds the files. Unless it begins with `/`, it is relative to the login folder.
    /// With a `url` or a `share`, it is always relative to that.
    #[schemars(length(max = 1024), extend("x-label" = "Root folder"))]
    pub root: String,
    /// The user name on the server. SFTP and SMB require one; the other types log in anonymously without it.
    /// A Windows domain user is `DOMAIN\user`.
    #[schemars(length(min = 1, max = 256))]
    pub username: Option<String>,
    /// The password on the server.
    pub password: Option<Secret>,
    /// Gateways through which the server is reached, in order of preference. The node then never connects directly.
    // Plain names, so that a compromised gateway can be deleted at once.
    #[schemars(length(max = 8), extend("uniqueItems" = true, "x-names" = "gateway"))]
    pub gateways: Vec<Name>,
    /// Let the storage of a tenant connect to private and loopback addresses. Other storages always can.
    pub allow_private_network: bool,
    /// The proxy through which the server is reached: `socks5://HOST:PORT` or `http://HOST:PORT`, with `USER@` before the host
    /// if it requires a login.
    #[schemars(length(min = 1, max = 600), extend("x-endpoint" = true))]
    pub proxy: Option<String>,
    /// The password on the proxy.
    #[schemars(extend("x-sent-to" = ["proxy"]))]
    pub proxy_password: Option<Secret>,
    /// The most connections that each node opens to the server.
    #[default(8)]
    #[schemars(range(min = 1, max = 256))]
    pub max_connections: u32,
    /// Time allowed for connecting, and for each response of the server.
    #[default(TimeSpan::secs(30))]
    #[schemars(extend("x-min" = "1s", "x-max" = "10m"))]
    pub timeout: TimeSpan,
    /// The server reports the size and type of a single file. Turn this off to look files up in listings instead.
    #[default(true)]
    #[schemars(extend("x-label" = "Look up single files (stat)"))]
    pub stat: bool,
    /// The server allows renaming. Turn this off to upload directly to the final name, where the partner can see an
    /// incomplete file.
    #[default(true)]
    pub rename: bool,
    /// The server allows each file to be read only once, from start to end.
    pub read_once: bool,
    /// Transfers do not rely on the sizes that the server reports, because they are missing or wrong. Each file is then
    /// downloaded to the node's disk first.
    pub ignore_sizes: bool,
    /// Ignore the modification times that the server reports, because they change by themselves.
    pub ignore_times: bool,
}

/// A folder on an SFTP server.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["host"]))]
pub struct SftpStorage {
    /// The server's DNS name or IP address.
    #[schemars(length(min = 1, max = 253), extend("x-endpoint" = true))]
    pub host: Host,
    /// The TCP port. The default is 22 for SFTP, 21 for FTP, 990 for FTP with implicit TLS and 445 for SMB.
    #[schemars(range(min = 1), extend("x-endpoint" = true))]
    pub port: Option<u16>,
    /// The host keys that the server may present, each as a fingerprint (`SHA256:...`) or a public key. Without one,
    /// the storage never logs in.
    #[schemars(length(max = 16), inner(length(max = 4096)))]
    #[schemars(extend("x-hint" = "The fingerprints (`SHA256:...`) or public keys that the server may present. \
        If you do not have them, choose Test, which shows the server's key."))]
    pub host_keys: Vec<String>,
    /// The private key with which to log in.
    // The server learns nothing that it can use, and a generated key cannot be given again.
    #[schemars(extend("x-sent-to" = [], "x-multiline" = true))]
    pub private_key: Option<Secret>,
    /// The public half of `private_key`, for the server's `authorized_keys`.
    #[schemars(extend("readOnly" = true))]
    pub public_key: Option<String>,
    /// Also offer CBC ciphers, and key exchanges and MACs with SHA-1, for a server that supports nothing else.
    pub legacy_algorithms: bool,
    /// The character set of file names on the server, such as `windows-1252` or `shift_jis`. By default, UTF-8.
    #[schemars(length(min = 1, max = 32), extend("x-since" = 2, "x-label" = "Character set of names"))]
    pub name_charset: Option<String>,
    /// The settings that all remote storages have.
    #[serde(flatten)]
    pub remote: RemoteSettings,
}

/// A folder on an FTP server.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["host"]))]
pub struct FtpStorage {
    /// The server's DNS name or IP address.
    #[schemars(length(min = 1, max = 253), extend("x-endpoint" = true))]
    pub host: Host,
    /// The TCP port. The default is 22 for SFTP, 21 for FTP, 990 for FTP with implicit TLS and 445 for SMB.
    #[schemars(range(min = 1), extend("x-endpoint" = true))]
    pub port: Option<u16>,
    /// How the control and data connections are encrypted.
    #[schemars(extend("x-label" = "Encryption", "x-endpoint" = true))]
    pub security: FtpSecurity,
    /// The argument of the `ACCT` command, for a server that requires one after the password.
    #[schemars(extend("x-label" = "FTP account (ACCT)"))]
    pub acct: Option<Secret>,
    /// Upload and download in ASCII mode, in which the server converts text to and from its own form, such as EBCDIC
    /// records. It damages files that are not text. Implies `ignore_sizes`.
    #[schemars(extend("x-label" = "ASCII mode"))]
    pub ascii: bool,
    /// The character set of file names on the server, such as `windows-1252` or `shift_jis`. By default, UTF-8.
    #[schemars(length(min = 1, max = 32), extend("x-since" = 2, "x-label" = "Character set of names"))]
    pub name_charset: Option<String>,
    /// Accept a data connection that ends without the `close_notify` of TLS. A download must then have the size that the
    /// server reports. A listing cannot be verified.
    #[schemars(extend("x-since" = 2, "x-label" = "Allow a missing close_notify"))]
    pub allow_missing_close_notify: bool,
    /// The CAs that verify the server, and a client certificate.
    pub tls: ClientTls,
    /// The settings that all remote storages have.
    #[serde(flatten)]
    pub remote: RemoteSettings,
}

/// How the connections to an FTP server are encrypted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FtpSecurity {
    /// Upgrade with `AUTH TLS`, and do not log in if the server rejects it.
    #[default]
    Explicit,
    /// TLS from the first byte.
    Implicit,
    /// No encryption, even for the password.
    None,
}

/// A folder in a share of a Windows or Samba server.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["host", "share"]))]
pub struct SmbStorage {
    /// The server's DNS name or IP address.
    #[schemars(length(min = 1, max = 253), extend("x-endpoint" = true))]
    pub host: Host,
    /// The TCP port. The default is 22 for SFTP, 21 for FTP, 990 for FTP with implicit TLS and 445 for SMB.
    #[schemars(range(min = 1), extend("x-endpoint" = true))]
    pub port: Option<u16>,
    /// The name of the share, without the server and without a folder.
    #[schemars(length(min = 1, max = 80), extend("x-endpoint" = true))]
    pub share: String,
    /// Refuse a server that cannot encrypt the connection. Otherwise such a connection is only signed.
    pub require_encryption: bool,
    /// The settings that all remote storages have.
    #[serde(flatten)]
    pub remote: RemoteSettings,
}

/// A folder on a WebDAV or plain HTTP server.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["url"]))]
pub struct HttpStorage {
    /// The URL of the folder on the server, or of the API.
    #[schemars(length(max = 2048), extend("x-endpoint" = true))]
    pub url: HttpUrl,
    /// A bearer token to send instead of a user name and password.
    pub bearer_token: Option<Secret>,
    /// The settings of an API.
    #[serde(flatten)]
    pub api: Box<ApiSettings>,
    /// The CAs that verify the server, and a client certificate.
    pub tls: ClientTls,
    /// The settings that all remote storages have.
    #[serde(flatten)]
    pub remote: RemoteSettings,
}

/// The protocol of a proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyProtocol {
    /// SOCKS version 5 (RFC 1928).
    Socks5,
    /// The HTTP method `CONNECT` (RFC 9110, section 9.3.6).
    Http,
}

/// The parsed URL of a proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProxyAddress<'a> {
    /// The protocol.
    pub protocol: ProxyProtocol,
    /// The user name on the proxy.
    pub username: Option<&'a str>,
    /// A DNS name, or an IP address without brackets.
    pub host: &'a str,
    /// The TCP port.
    pub port: u16,
}

impl RemoteSettings {
    /// Returns the address of the proxy, if there is one.
    ///
    /// # Errors
    /// Fails if `proxy` is malformed, which validation prevents.
    pub fn proxy_address(&self) -> Result<Option<ProxyAddress<'_>>, FieldError> {
        fn parse(url: &str) -> Option<ProxyAddress<'_>> {
            let (protocol, address) = match url.split_once("://")? {
                ("socks5", address) => (ProxyProtocol::Socks5, address),
                ("http", address) => (ProxyProtocol::Http, address),
                _ => return None,
            };

            let (username, address) = match address.rsplit_once('@') {
                Some((username, address)) => (Some(username), address),
                None => (None, address),
            };

            // SOCKS allows 255 bytes. A colon would start a password, which must be stored as a secret.
            if username.is_some_and(|name| !(1..=255).contains(&name.len()) || name.contains(':')) {
                return None;
            }

            let (host, port) = split_host_port(address.trim_end_matches('/'))?;
            Some(ProxyAddress {
                protocol,
                username,
                host,
                port: port?,
            })
        }

        let reason = Message::hinted(
            "must be `socks5://[USER@]HOST:PORT` or `http://[USER@]HOST:PORT`",
            "a password goes in `proxy_password`",
        );
        let address = self.proxy.as_deref().map(parse);
        address
            .map(|address| address.ok_or_else(|| FieldError::new("proxy", reason)))
            .transpose()
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        let parts: Vec<_> = self.root.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
        if parts.contains(&"..") {
            return Err(FieldError::new("root", "must not contain `..`"));
        }
        let start = if self.root.starts_with('/') { "/" } else { "" };
        self.root = format!("{start}{}", parts.join("/"));
        if self.password.is_some() && self.username.is_none() {
            return Err(FieldError::new("password", "requires a `username`"));
        }
        let username = self.proxy_address()?.and_then(|address| address.username);
        if username.is_some() != self.proxy_password.is_some() {
            let reason = "and a user name in `proxy`, as in `http://USER@HOST:PORT`, must be given together";
            return Err(FieldError::new("proxy_password", reason));
        }
        Ok(())
    }
}

impl SftpStorage {
    /// Returns the configured port, or 22.
    pub fn port(&self) -> u16 {
        self.port.unwrap_or(22)
    }

    /// Returns whether the host key with this fingerprint (`SHA256:...`) is pinned.
    pub fn is_pinned(&self, fingerprint: &str) -> bool {
        let mut pinned = self.host_keys.iter().filter_map(|pin| pin_fingerprint(pin));
        pinned.any(|pinned| pinned == fingerprint)
    }

    pub(super) fn validate(&mut self) -> Result<(), FieldError> {
        if self.remote.username.is_none() {
            return Err(FieldError::new("username", "is missing"));
        }
        if let Some(index) = self.host_keys.iter().position(|pin| pin_fingerprint(pin).is_none()) {
            let reason = Message::hinted(
                "must be a fingerprint (`SHA256:...`) or a public key (`ssh-ed25519 AAAA...`)",
                "`argosy storage test` shows the server's fingerprint",
            );
            return Err(FieldError::new(format_args!("host_keys[{index}]"), reason));
        }
        check_charset(self.name_charset.as_deref())?;
        self.remote.validate()
    }
}

/// Returns the character set with this label, if names can be in it.
pub(super) fn find_charset(label: &str) -> Option<&'static Encoding> {
    Encoding::for_label(label.as_bytes()).filter(|charset| charset.is_ascii_compatible())
}

fn check_charset(label: Option<&str>) -> Result<(), FieldError> {
    if label.is_some_and(|label| find_charset(label).is_none()) {
        let reason = Message::hinted(
            "is not a known character set",
            "use a name such as `windows-1252`, `windows-1250`, `iso-8859-15`, `shift_jis`, `euc-kr`, `gbk` or `big5`",
        );
        return Err(FieldError::new("name_charset", reason));
    }
    Ok(())
}

/// Returns the fingerprint of a pin, which is a fingerprint or `algorithm base64 [comment]`.
fn pin_fingerprint(pin: &str) -> Option<String> {
    let hash = match pin.strip_prefix("SHA256:") {
        Some(hash) => STANDARD_NO_PAD.decode(hash.trim_end_matches('=')).ok()?,
        None => {
            let mut words = pin.split_whitespace();
            let algorithm = words.next()?;
            let key = STANDARD.decode(words.next()?).ok()?;
            // The encoded key begins with the length and the name of its algorithm (RFC 4253, section 6.6).
            key.get(4..).filter(|rest| rest.starts_with(algorithm.as_bytes()))?;
            sha256(&key).to_vec()
        }
    };
    (hash.len() == SHA256.output_len()).then(|| format!("SHA256:{}", STANDARD_NO_PAD.encode(hash)))
}

impl FtpStorage {
    /// Returns the configured port, or the usual one for `security`.
    pub fn port(&self) -> u16 {
        self.port.unwrap_or(match self.security {
            FtpSecurity::Explicit | FtpSecurity::None => 21,
            FtpSecurity::Implicit => 990,
        })
    }

    pub(super) fn validate(&mut self) -> Result<(), FieldError> {
        if self.security == FtpSecurity::None && self.tls != ClientTls::default() {
            return Err(FieldError::new("tls", "has no effect with `security: none`"));
        }
        check_charset(self.name_charset.as_deref())?;
        self.tls.validate().map_err(|error| error.within("tls"))?;
        self.remote.validate()
    }
}

impl SmbStorage {
    /// Returns the configured port, or 445.
    pub fn port(&self) -> u16 {
        self.port.unwrap_or(445)
    }

    pub(super) fn validate(&mut self) -> Result<(), FieldError> {
        if self.remote.username.is_none() {
            return Err(FieldError::new("username", "is missing"));
        }
        if self.share.contains(['/', '\\']) {
            let reason = Message::hinted("must be only the name of the share", "a folder in it goes in `root`");
            return Err(FieldError::new("share", reason));
        }

        self.remote.root = self.remote.root.replace('\\', "/").trim_start_matches('/').to_owned();
        self.remote.validate()?;

        match self.remote.root.split('/').find_map(windows::obstacle) {
            Some(reason) => Err(FieldError::new(
                "root",
                Message::new(format!("has a name that {reason}")),
            )),
            None => Ok(()),
        }
    }
}

impl HttpStorage {
    /// Returns whether each file is posted to `url`.
    pub fn is_api(&self) -> bool {
        self.api.method == UploadMethod::Post
    }

    pub(super) fn validate(&mut self) -> Result<(), FieldError> {
        self.api
            .validate(self.bearer_token.is_some() || self.remote.username.is_some())?;
        if !self.is_api() {
            if self.url.contains(['?', '#']) {
                return Err(FieldError::new("url", "must not have a query or a fragment"));
            }
            self.url.trim_final_slashes();
        } else if !self.remote.root.is_empty() {
            return Err(FieldError::new(
                "root",
                "has no effect with `method: post`; put the whole path in `url`",
            ));
        }

        if !self.url.is_https() && self.tls != ClientTls::default() {
            return Err(FieldError::new("tls", "requires an `https://` URL"));
        }
        if self.bearer_token.is_some() && self.remote.username.is_some() {
            let reason = Message::hinted("cannot be combined with `username`", "remove one of them");
            return Err(FieldError::new("bearer_token", reason));
        }
        self.tls.validate().map_err(|error| error.within("tls"))?;
        self.remote.root = self.remote.root.trim_start_matches('/').to_owned();
        self.remote.validate()
    }
}
