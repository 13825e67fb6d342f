//! The `service` resource.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use argosy_util::error::Message;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use smart_default::SmartDefault;

use crate::catalog::limits::{
    MAX_ALGORITHMS, MAX_CONNECTION_LIMIT, MAX_MEMBERSHIPS, MAX_NETWORKS, MAX_OVERRIDES, MAX_SERVICE_MEMBERS,
    MAX_TEXT_BYTES,
};
use crate::catalog::unused::{UnusedFields, refuse_unused};
use crate::catalog::{
    AllowList, Authority, Certificate, FieldError, Group, HostKey, IdentityProvider, KindMetadata, Network, Ref,
    Resource, Restrictions,
};
use crate::ids::Name;
use crate::units::TimeSpan;

/// The session limit of a service whose limit follows the machine.
const DEFAULT_MAX_SESSIONS: u32 = 2_000;

/// A protocol that every node serves on a port.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["port"]))]
pub struct Service {
    /// Disabling a service closes its port and its sessions.
    #[default(true)]
    #[schemars(extend("x-filter" = true))]
    pub enabled: bool,
    /// The protocol.
    #[serde(rename = "type")]
    #[schemars(extend("x-label" = "Protocol"))]
    pub kind: ServiceKind,
    /// The TCP port.
    #[schemars(range(min = 1))]
    pub port: u16,
    /// The port that partners connect to, if a load balancer or firewall forwards a different one to `port`. Gateways
    /// listen on it.
    #[schemars(range(min = 1))]
    pub public_port: Option<u16>,
    /// The address to listen on. The default is each node's own service address.
    pub address: Option<IpAddr>,
    /// Gateways on which the service is published, in addition to its port on the nodes.
    // Plain names, so that a compromised gateway can be deleted at once.
    #[schemars(length(max = MAX_MEMBERSHIPS), extend("uniqueItems" = true, "x-names" = "gateway"))]
    pub gateways: Vec<Name>,
    /// Allow publishing the service although it accepts connections without TLS, whose passwords and files a gateway
    /// can read.
    #[schemars(extend("x-label" = "Publish on gateways without TLS"))]
    pub publish_unencrypted: bool,
    /// SSH host keys to present. Of several keys with the same algorithm, only the first is used.
    #[schemars(length(max = 16))]
    #[schemars(extend("x-types" = ["sftp"]))]
    pub host_keys: Vec<Ref<HostKey>>,
    /// Text to show before login. Not for the types `http` and `https`.
    #[schemars(length(max = MAX_TEXT_BYTES), extend("x-multiline" = true))]
    pub banner: String,
    /// Maximum concurrent sessions per node. At the default, a node with enough memory allows up to 15,000. Above the
    /// default, the limits on all connections and on concurrent logins grow with it.
    #[default(DEFAULT_MAX_SESSIONS)]
    #[schemars(range(min = 1, max = MAX_CONNECTION_LIMIT))]
    pub max_sessions: u32,
    /// Maximum connections per node and per gateway from one address. Above the default, the limit on concurrent logins
    /// from one address grows with it.
    #[default(1_000)]
    #[schemars(range(min = 1, max = MAX_CONNECTION_LIMIT))]
    pub max_connections_per_address: u32,
    /// Close a session after this time without traffic; 0 disables the timeout.
    #[default(TimeSpan::mins(15))]
    #[schemars(extend("x-min" = "1s", "x-max" = "7d", "x-allow-zero" = true))]
    pub idle_timeout: TimeSpan,
    /// Time between SSH keepalives, which stop firewalls from dropping an idle connection; 0 disables them.
    #[default(TimeSpan::mins(1))]
    #[schemars(extend("x-min" = "1s", "x-max" = "7d", "x-allow-zero" = true))]
    #[schemars(extend("x-types" = ["sftp"]))]
    pub keepalive: TimeSpan,
    /// Time that running sessions get to finish when the service is disabled or the node stops.
    #[default(TimeSpan::secs(30))]
    #[schemars(extend("x-max" = "7d", "x-label" = "Time to finish when stopping"))]
    pub drain_timeout: TimeSpan,
    /// The networks that may connect.
    #[schemars(length(max = MAX_NETWORKS))]
    pub allowed_networks: AllowList<Network>,
    /// Networks of load balancers. Their connections must start with a PROXY header, and others must not.
    #[schemars(length(max = MAX_NETWORKS))]
    pub proxy_networks: Vec<Network>,
    /// Local accounts that may use the service. `any` admits every user, including those of identity providers.
    // Plain names, so that an account can be deleted while it is listed here.
    #[schemars(length(max = MAX_SERVICE_MEMBERS), extend("uniqueItems" = true, "x-names" = "account"))]
    pub accounts: AllowList<Name>,
    /// Groups whose members may use the service in addition to `accounts`, which must then not be `any`. To admit only
    /// groups, make `accounts` empty (`--account none`).
    #[schemars(length(max = MAX_SERVICE_MEMBERS), extend("uniqueItems" = true))]
    pub groups: Vec<Ref<Group>>,
    /// Identity providers to ask about names that are not local accounts, in order. `any` asks all of them, in the
    /// order of their names.
    #[schemars(length(max = MAX_MEMBERSHIPS), extend("uniqueItems" = true))]
    pub identity_providers: AllowList<Ref<IdentityProvider>>,
    /// Restrictions for all users of the service, in addition to each account's own.
    #[schemars(title = "Restrictions")]
    pub restrictions: Restrictions,
    /// CAs whose SSH user certificates are accepted.
    #[schemars(length(max = MAX_MEMBERSHIPS), extend("uniqueItems" = true))]
    #[schemars(extend("x-types" = ["sftp"]))]
    pub user_authorities: Vec<Ref<Authority>>,
    /// SSH algorithms.
    #[schemars(title = "SSH")]
    #[schemars(extend("x-types" = ["sftp"]))]
    pub ssh: SshSettings,
    /// TLS certificates, versions and algorithms.
    #[schemars(title = "TLS")]
    #[schemars(extend("x-types" = ["ftp", "ftps", "ftps-implicit", "https"]))]
    pub tls: TlsSettings,
    /// FTP data connections and TLS requirements.
    #[schemars(title = "FTP")]
    #[schemars(extend("x-types" = ["ftp", "ftps", "ftps-implicit"]))]
    pub ftp: FtpSettings,
    /// HTTP features and timeouts.
    #[schemars(title = "HTTP")]
    #[schemars(extend("x-types" = ["http", "https"], "x-label" = "Web client"))]
    pub http: HttpSettings,
    /// Overrides for individual nodes, by node name.
    #[schemars(extend("maxProperties" = MAX_OVERRIDES))]
    pub nodes: BTreeMap<String, ServiceOverride>,
}

impl Resource for Service {
    const METADATA: KindMetadata = KindMetadata {
        columns: &[
            ("NAME", "name"),
            ("TYPE", "spec.type"),
            ("PORT", "port"),
            ("NODE", "node.name"),
            ("STATE", "node.state"),
            ("ADDRESS", "node.address"),
            ("REASON", "node.reason"),
        ],
        example: "\
Examples:
  argosy service create partners --port 2222 --host-key ed25519 --wait
  argosy service create ftps --type ftps --port 21 --certificate main --passive-ports 50000-50100",
        ..KindMetadata::new(
            "service",
            "services",
            "Manage the SFTP, FTP and HTTP services, and host keys",
        )
    };

    fn dependent_defaults(spec: &Value) -> Value {
        match spec["type"].as_str() {
            Some("ftp") => json!({ "ftp": { "require_tls_control": false, "require_tls_data": false } }),
            _ => Value::Null,
        }
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        self.restrictions.validate()?;
        self.http.brand_name = self.http.brand_name.trim().to_owned();

        if let Some(error) = self.nodes.keys().find_map(|node| Name::parse(node).err()) {
            return Err(FieldError::new("nodes", format!("has an invalid node name: {error}")));
        }

        let (field, reason) = if self.http.redirect_port.is_some() && self.kind != ServiceKind::Http {
            (
                "http.redirect_port",
                Message::new("only applies to services of the type `http`"),
            )
        } else if self.http.brand_logo.is_some() && self.http.logo().is_none() {
            let reason =
                Message::new("must be an SVG document, or a PNG or JPEG image as a `data:image/png;base64,...` URL");
            ("http.brand_logo", reason)
        } else if self.http.brand_color.is_some() && self.http.color().is_none() {
            ("http.brand_color", Message::new("must be a color such as #0b6e4f"))
        } else if self.tls.client_certificates != ClientCertificates::Off && self.tls.authorities.is_empty() {
            let reason = Message::hinted(
                "is empty, but client certificates are enabled",
                "add the CA that signs them",
            );
            ("tls.authorities", reason)
        } else if self.accounts.is_any() && !self.groups.is_empty() {
            let reason = Message::hinted(
                "has no effect while `accounts` is `any`",
                "to admit only the members of these groups, make `accounts` empty (`[]` in a file, `none` on the \
                 command line)",
            );
            ("groups", reason)
        } else if self.kind.is_ssh() && self.host_keys.is_empty() {
            let reason = Message::hinted(
                "is empty, but SSH needs a host key",
                "create one with `argosy service host-key create NAME`",
            );
            ("host_keys", reason)
        } else if self.kind.is_tls() && self.tls.certificates.is_empty() {
            let reason = Message::hinted(
                "is empty, but TLS needs a certificate",
                "create one with `argosy certificate create NAME`",
            );
            ("tls.certificates", reason)
        } else if !self.gateways.is_empty() && self.accepts_unencrypted() && !self.publish_unencrypted {
            let reason = Message::new(
                "must be true to publish a service that accepts connections without TLS, because a gateway can \
                 read their passwords and files",
            );
            ("publish_unencrypted", reason)
        } else {
            self.refuse_fields_of_other_types()?;
            return self.refuse_unused_tls_fields();
        };

        Err(FieldError::new(field, reason))
    }

    fn keep_credentials(&mut self, current: Option<&Self>) -> Vec<&'static str> {
        let original = self.clone();
        if let Some(current) = current.filter(|current| current.kind == self.kind) {
            self.user_authorities.clone_from(&current.user_authorities);
            self.tls.authorities.clone_from(&current.tls.authorities);
            self.tls.client_certificates = current.tls.client_certificates;
        }
        let trust_differs = *self != original;
        self.enabled = current.is_some_and(|current| current.enabled);
        for (node, overrides) in &mut self.nodes {
            overrides.enabled = current.and_then(|current| current.nodes.get(node)?.enabled);
        }
        if trust_differs {
            vec!["enabled", "authorities", "client_certificates"]
        } else {
            vec!["enabled"]
        }
    }
}

impl Service {
    /// Creates an SFTP service with default settings.
    pub fn sftp(port: u16, host_keys: Vec<Name>) -> Self {
        Self {
            port,
            host_keys: host_keys.into_iter().map(Ref::from).collect(),
            ..Self::default()
        }
    }

    /// Creates an FTP or FTPS service with default settings. Plain FTP does not require TLS.
    pub fn ftp(kind: ServiceKind, port: u16) -> Self {
        let mut service = Self::http(kind, port);
        service.ftp.require_tls_control = kind != ServiceKind::Ftp;
        service.ftp.require_tls_data = kind != ServiceKind::Ftp;
        service
    }

    /// Creates an HTTP or HTTPS service with default settings.
    pub fn http(kind: ServiceKind, port: u16) -> Self {
        Self {
            kind,
            port,
            ..Self::default()
        }
    }

    /// Returns the maximum number of sessions on a node that has the resources for `capacity`.
    pub fn session_limit(&self, capacity: u32) -> u32 {
        if self.max_sessions != DEFAULT_MAX_SESSIONS {
            return self.max_sessions;
        }
        // A quarter of the connections remains for logins, and for sessions that have several.
        capacity.clamp(DEFAULT_MAX_SESSIONS, self.max_connections() / 4 * 3)
    }

    /// Returns the maximum number of connections per node and per gateway, authenticated or not. A browser opens several
    /// for one session.
    pub fn max_connections(&self) -> u32 {
        self.max_sessions.saturating_mul(10).max(20_000)
    }

    /// Returns the maximum number of unauthenticated connections per node.
    pub fn max_unauthenticated(&self) -> u32 {
        (self.max_sessions / 10).max(200)
    }

    /// Returns the maximum number of unauthenticated connections per node from one address.
    pub fn max_unauthenticated_per_address(&self) -> u32 {
        (self.max_connections_per_address / 50).max(20)
    }

    /// Returns whether the service accepts connections without encryption.
    pub fn accepts_unencrypted(&self) -> bool {
        match self.kind {
            ServiceKind::Sftp | ServiceKind::Https => false,
            ServiceKind::Ftp | ServiceKind::Http => true,
            ServiceKind::Ftps => !self.ftp.require_tls_control || !self.ftp.require_tls_data,
            ServiceKind::FtpsImplicit => !self.ftp.require_tls_data,
        }
    }

    /// Returns whether `accounts` or `groups` admit a user who is a direct or indirect member of `groups`. `account` is
    /// `None` for a user of an identity provider.
    pub fn admits(&self, account: Option<&Name>, groups: &[Name]) -> bool {
        self.accounts.allows(|listed| Some(listed) == account)
            || self.groups.iter().any(|listed| groups.contains(listed.name()))
    }

    /// Returns the port on `gateway`, if the service is published there and enabled on some node.
    pub fn port_on_gateway(&self, gateway: &Name) -> Option<u16> {
        let is_enabled = self.enabled || self.nodes.values().any(|overrides| overrides.enabled == Some(true));
        (is_enabled && self.gateways.contains(gateway)).then(|| self.public_port.unwrap_or(self.port))
    }

    /// Returns the address that `node` announces to `client` for passive data connections.
    pub fn passive_address_for(&self, node: &str, client: IpAddr) -> &PassiveAddress {
        let by_network = self
            .ftp
            .passive_networks
            .iter()
            .find(|network| network.clients.contains(&client));
        by_network
            .map(|network| &network.address)
            .or_else(|| self.nodes.get(node)?.passive_address.as_ref())
            .unwrap_or(&self.ftp.passive_address)
    }

    /// Returns the first and last port for passive data connections on `node`.
    pub fn passive_ports_on(&self, node: &str) -> (u16, u16) {
        let overridden = self.nodes.get(node).and_then(|overrides| overrides.passive_ports);
        overridden.map_or(self.ftp.passive_ports, |ports| ports.0)
    }

    /// Returns whether the service is enabled on `node`.
    pub fn is_enabled_on(&self, node: &str) -> bool {
        let overridden = self.nodes.get(node).and_then(|overrides| overrides.enabled);
        overridden.unwrap_or(self.enabled)
    }

    /// Returns the listen address on `node`, or `None` if the service is disabled there.
    pub fn endpoint(&self, node: &str, service_address: IpAddr) -> Option<SocketAddr> {
        let overrides = self.nodes.get(node);
        let port = overrides.and_then(|overrides| overrides.port).unwrap_or(self.port);
        let address = overrides.and_then(|overrides| overrides.address).or(self.address);
        let endpoint = SocketAddr::new(address.unwrap_or(service_address), port);
        self.is_enabled_on(node).then_some(endpoint)
    }

    fn refuse_fields_of_other_types(&self) -> Result<(), FieldError> {
        let defaults = Self::default();
        let is_http = matches!(self.kind, ServiceKind::Http | ServiceKind::Https);
        let hint = "remove it, or choose another `type`";

        let mut overrides = self.nodes.values();
        let overrides_ftp = overrides.any(|node| node.passive_address.is_some() || node.passive_ports.is_some());

        refuse_unused(&[
            UnusedFields {
                applies: !self.kind.is_ssh(),
                condition: "unless the type is `sftp`",
                hint,
                fields: &[
                    ("host_keys", !self.host_keys.is_empty()),
                    ("user_authorities", !self.user_authorities.is_empty()),
                    ("keepalive", self.keepalive != defaults.keepalive),
                    ("ssh", self.ssh != defaults.ssh),
                ],
            },
            UnusedFields {
                applies: matches!(self.kind, ServiceKind::Sftp | ServiceKind::Http),
                condition: "with the types `sftp` and `http`, which do not use TLS",
                hint,
                fields: &[("tls", self.tls != defaults.tls)],
            },
            UnusedFields {
                applies: self.kind.is_ssh() || is_http,
                condition: "unless the type is `ftp`, `ftps` or `ftps-implicit`",
                hint: "remove the FTP settings, or choose another `type`",
                fields: &[("ftp", self.ftp != defaults.ftp), ("nodes", overrides_ftp)],
            },
            UnusedFields {
                applies: !is_http,
                condition: "unless the type is `http` or `https`",
                hint,
                fields: &[("http", self.http != defaults.http)],
            },
            UnusedFields {
                applies: is_http,
                condition: "with the types `http` and `https`",
                hint,
                fields: &[("banner", !self.banner.is_empty())],
            },
        ])
    }

    fn refuse_unused_tls_fields(&self) -> Result<(), FieldError> {
        let is_plain_ftp = self.kind == ServiceKind::Ftp;
        let requires_certificate = self.tls.client_certificates == ClientCertificates::Required;
        let has_hsts = self.http.hsts != HttpSettings::default().hsts && !self.http.hsts.0.is_zero();

        refuse_unused(&[
            UnusedFields {
                applies: is_plain_ftp,
                condition: "on clients that connect without TLS, which the type `ftp` always accepts",
                hint: "choose the type `ftps`, or do not require it",
                fields: &[
                    ("ftp.require_tls_control", self.ftp.require_tls_control),
                    ("ftp.require_tls_data", self.ftp.require_tls_data),
                    ("tls.client_certificates", requires_certificate),
                ],
            },
            UnusedFields {
                applies: is_plain_ftp && self.tls.certificates.is_empty(),
                condition: "without a certificate",
                hint: "add one to `tls.certificates`, or remove the other TLS settings",
                fields: &[("tls", self.tls != TlsSettings::default())],
            },
            UnusedFields {
                applies: self.kind == ServiceKind::Http,
                condition: "without TLS",
                hint: "remove it, or choose the type `https`",
                fields: &[("http.hsts", has_hsts)],
            },
        ])
    }
}

/// A protocol.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceKind {
    /// SSH with SFTP and SCP.
    #[default]
    Sftp,
    /// Plain FTP; AUTH TLS is offered if the service has a certificate.
    Ftp,
    /// FTP with explicit TLS (AUTH TLS).
    Ftps,
    /// FTP with implicit TLS.
    FtpsImplicit,
    /// Plain HTTP.
    Http,
    /// HTTP over TLS.
    Https,
}

impl ServiceKind {
    /// Returns whether the protocol needs a certificate.
    pub fn is_tls(self) -> bool {
        matches!(self, Self::Ftps | Self::FtpsImplicit | Self::Https)
    }

    /// Returns whether the protocol is SSH.
    pub fn is_ssh(self) -> bool {
        matches!(self, Self::Sftp)
    }
}

/// Settings that differ on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceOverride {
    /// The address to listen on.
    pub address: Option<IpAddr>,
    /// The port to listen on.
    #[schemars(range(min = 1))]
    pub port: Option<u16>,
    /// Whether the service is enabled on the node.
    pub enabled: Option<bool>,
    /// The address to announce for passive FTP data connections.
    pub passive_address: Option<PassiveAddress>,
    /// First and last port for passive FTP data connections, by which a load balancer can tell the nodes apart.
    #[schemars(with = "Option<String>", extend("pattern" = "^[0-9]{4,5}-[0-9]{4,5}$"))]
    pub passive_ports: Option<PortRange>,
}

/// A first and a last port, written `50000-50999`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PortRange(
    #[serde(serialize_with = "serialize_ports", deserialize_with = "deserialize_ports")] pub (u16, u16),
);

/// SSH algorithms. An empty list means the algorithms of the policy.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SshSettings {
    /// The preset of SSH algorithms. A list of ciphers, MACs or other algorithms overrides its part of the preset.
    #[schemars(extend("x-flag" = "ssh-policy"))]
    pub policy: SshPolicy,
    /// Key exchange methods, in order of preference.
    #[schemars(length(max = MAX_ALGORITHMS), extend("x-comma" = true))]
    pub key_exchanges: Vec<String>,
    /// Ciphers, in order of preference.
    #[schemars(length(max = MAX_ALGORITHMS), extend("x-comma" = true))]
    pub ciphers: Vec<String>,
    /// Message authentication codes, for ciphers that need one.
    #[schemars(length(max = MAX_ALGORITHMS), extend("x-comma" = true))]
    pub macs: Vec<String>,
    /// Signature algorithms for host keys.
    #[schemars(length(max = MAX_ALGORITHMS), extend("x-comma" = true))]
    pub host_key_algorithms: Vec<String>,
    /// Signature algorithms for user keys.
    #[schemars(length(max = MAX_ALGORITHMS), extend("x-comma" = true))]
    pub signature_algorithms: Vec<String>,
    /// Accept DSA user keys, for partners that support nothing else.
    pub legacy_dsa: bool,
    /// Publish uploads that an SFTP client has not closed when it logs out. A client that is cancelled can then leave a
    /// truncated file.
    pub publish_unclosed_uploads: bool,
}

/// A named set of SSH algorithms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SshPolicy {
    /// Post-quantum key exchange only, for clients from 2024 or later.
    Modern,
    /// Modern, plus curve25519, ECDH P-256, CTR ciphers and plain HMAC-SHA-2, which common clients need.
    #[default]
    Standard,
    /// Standard, plus the larger NIST curves and finite-field groups.
    Compatible,
    /// Compatible, plus CBC ciphers, and SHA-1 in key exchanges, MACs and `ssh-rsa` signatures.
    Legacy,
    /// Algorithms that FIPS 140-3 approves. The implementation is not a validated module.
    FipsNames,
}

/// TLS certificates, versions and algorithms. An empty list of algorithms means the defaults.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TlsSettings {
    /// Certificates to present. One is selected by server name (SNI), and the first is the fallback.
    #[schemars(length(max = MAX_MEMBERSHIPS), extend("uniqueItems" = true))]
    pub certificates: Vec<Ref<Certificate>>,
    /// The oldest accepted TLS version.
    #[default(TlsVersion::V12)]
    #[schemars(extend("x-flag" = "tls-min-version"))]
    pub min_version: TlsVersion,
    /// The newest accepted TLS version.
    #[default(TlsVersion::V13)]
    #[schemars(extend("x-flag" = "tls-max-version"))]
    pub max_version: TlsVersion,
    /// Cipher suites by IANA name, in order of preference.
    #[schemars(length(max = MAX_ALGORITHMS), extend("x-comma" = true))]
    pub cipher_suites: Vec<String>,
    /// Key exchange groups by IANA name.
    #[schemars(length(max = MAX_ALGORITHMS), extend("x-comma" = true, "x-flag" = "tls-key-exchange"))]
    #[schemars(extend("x-label" = "Key exchange groups"))]
    pub key_exchanges: Vec<String>,
    /// Whether to request client certificates.
    pub client_certificates: ClientCertificates,
    /// CAs whose client certificates are trusted.
    #[schemars(length(max = MAX_MEMBERSHIPS))]
    #[schemars(extend("uniqueItems" = true, "x-flag" = "tls-authority"))]
    pub authorities: Vec<Ref<Authority>>,
}

/// A TLS version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub enum TlsVersion {
    /// TLS 1.2, with AEAD ciphers and ephemeral key exchange only.
    #[serde(rename = "1.2")]
    V12,
    /// TLS 1.3.
    #[serde(rename = "1.3")]
    V13,
}

/// Whether to request client certificates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ClientCertificates {
    /// No certificate is requested.
    #[default]
    Off,
    /// A client may connect without a certificate, but not with an invalid one.
    Optional,
    /// A valid certificate is required.
    Required,
}

/// FTP data connections and TLS requirements.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FtpSettings {
    /// First and last port for passive data connections, such as 50000-50999.
    #[default((50_000, 50_999))]
    #[serde(serialize_with = "serialize_ports", deserialize_with = "deserialize_ports")]
    #[schemars(with = "String", extend("pattern" = "^[0-9]{4,5}-[0-9]{4,5}$"))]
    pub passive_ports: (u16, u16),
    /// The address to announce for passive data connections: an IPv4 address, a host name, or `connection` for the
    /// address that the client connected to.
    pub passive_address: PassiveAddress,
    /// Other passive addresses for clients from certain networks. The first match wins.
    #[schemars(length(max = 50))]
    pub passive_networks: Vec<PassiveNetwork>,
    /// Allow active mode (PORT and EPRT).
    #[default(true)]
    #[schemars(extend("x-label" = "Allow active mode"))]
    pub active: bool,
    /// Allow EPSV over IPv4. Turn it off if data connections bypass a load balancer, because EPSV announces no address.
    #[default(true)]
    pub epsv: bool,
    /// Which peers may open a session's passive data connections.
    #[schemars(extend("x-label" = "Allowed source of data connections"))]
    pub data_peer: DataPeer,
    /// Require AUTH TLS before login. For the type `ftp`, it is false and cannot be turned on.
    #[default(true)]
    pub require_tls_control: bool,
    /// Require TLS on data connections. For the type `ftp`, it is false and cannot be turned on.
    #[default(true)]
    pub require_tls_data: bool,
    /// Publish uploads whose TLS stream ends without close_notify, for clients that never send it.
    #[schemars(extend("x-label" = "Accept uploads without a TLS close notification"))]
    pub allow_missing_close_notify: bool,
    /// Abort an upload or download after this time without progress.
    #[default(TimeSpan::mins(2))]
    #[schemars(extend("x-min" = "1s", "x-max" = "7d", "x-label" = "Idle timeout of data connections"))]
    pub data_idle_timeout: TimeSpan,
}

fn serialize_ports<S: serde::Serializer>((first, last): &(u16, u16), serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{first}-{last}"))
}

fn deserialize_ports<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<(u16, u16), D::Error> {
    let expected = "expected the first and the last port, from 1024 to 65535, such as `50000-50999`";
    String::deserialize(deserializer)?
        .split_once('-')
        .and_then(|(first, last)| Some((first.trim().parse().ok()?, last.trim().parse().ok()?)))
        .filter(|(first, last)| 1024 <= *first && first <= last)
        .ok_or_else(|| serde::de::Error::custom(expected))
}

/// The address in the reply to PASV.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
pub enum PassiveAddress {
    /// The address that the control connection arrived at.
    #[default]
    Connection,
    /// A fixed address.
    Address(Ipv4Addr),
    /// A host name, which is resolved when it is needed.
    Name(String),
}

/// The error returned when parsing a [`PassiveAddress`] fails.
#[derive(Debug, thiserror::Error)]
#[error("expected `connection`, an IPv4 address or a host name")]
pub struct PassiveAddressError;

impl TryFrom<String> for PassiveAddress {
    type Error = PassiveAddressError;

    fn try_from(text: String) -> Result<Self, PassiveAddressError> {
        if text == "connection" {
            return Ok(Self::Connection);
        }
        if let Ok(address) = text.parse() {
            return Ok(Self::Address(address));
        }
        // RFC 1035, section 2.3.1. A numeric last label would be a mistyped address.
        let is_label = |part: &str| {
            let valid = part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
            valid && (1..=63).contains(&part.len()) && !part.starts_with('-')
        };
        let is_numeric = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
        if text.len() > 253 || !text.split('.').all(is_label) || text.rsplit('.').next().is_some_and(is_numeric) {
            return Err(PassiveAddressError);
        }
        Ok(Self::Name(text))
    }
}

impl From<PassiveAddress> for String {
    fn from(address: PassiveAddress) -> Self {
        match address {
            PassiveAddress::Connection => "connection".to_owned(),
            PassiveAddress::Address(address) => address.to_string(),
            PassiveAddress::Name(name) => name,
        }
    }
}

/// The passive address for clients from one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PassiveNetwork {
    /// The clients' network.
    pub clients: Network,
    /// The address to announce to them.
    pub address: PassiveAddress,
}

/// Which peers may open a session's data connections.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DataPeer {
    /// Only the address of the control connection.
    #[default]
    SameAddress,
    /// Any address in the same network as the control connection: /24 for IPv4, /64 for IPv6.
    SameNetwork,
    /// Any address that resumes the control connection's TLS session, or the same address with the client certificate
    /// that logged in. Without TLS, the same address.
    Resumed,
}

impl DataPeer {
    /// Returns the rule for a data connection without TLS.
    pub fn without_tls(self) -> Self {
        match self {
            Self::Resumed => Self::SameAddress,
            other => other,
        }
    }
}

/// HTTP features and timeouts.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HttpSettings {
    /// Serve the web client at `/`.
    #[default(true)]
    pub web_client: bool,
    /// Serve the file API under `/api/files/v1`.
    #[default(true)]
    pub file_api: bool,
    /// Accept AS2 messages and receipts at `/as2`, once a partner has AS2 settings.
    #[default(true)]
    pub as2: bool,
    /// Serve WebDAV under `/dav`.
    #[default(true)]
    pub webdav: bool,
    /// Redirect every request to HTTPS on this port (type `http` only).
    #[schemars(range(min = 1))]
    pub redirect_port: Option<u16>,
    /// The max-age of Strict-Transport-Security (type `https` only); 0 omits the header.
    #[default(TimeSpan::days(365))]
    #[schemars(extend("x-min" = "1s", "x-max" = "730d", "x-allow-zero" = true))]
    pub hsts: TimeSpan,
    /// Time allowed for receiving the headers of a request.
    #[default(TimeSpan::secs(20))]
    #[schemars(extend("x-min" = "1s", "x-max" = "7d"))]
    pub header_timeout: TimeSpan,
    /// Lifetime of a web session.
    #[default(TimeSpan::hours(12))]
    #[schemars(extend("x-min" = "1m", "x-max" = "30d"))]
    pub web_session_lifetime: TimeSpan,
    /// The name that the web client shows instead of Argosy.
    #[schemars(length(max = 100))]
    pub brand_name: String,
    /// The logo of the web client: an SVG document, or a PNG or JPEG image as a `data:image/png;base64,...` URL.
    #[schemars(length(max = 65_536), extend("x-verbatim" = true, "x-file" = true))]
    pub brand_logo: Option<String>,
    /// The accent color of the web client, such as #0b6e4f. It is darkened or lightened as far as text needs to be readable.
    #[schemars(length(max = 7), extend("pattern" = "^#[0-9a-fA-F]{6}$"))]
    pub brand_color: Option<String>,
}

impl HttpSettings {
    /// Returns the media type and content of `brand_logo`, if it is valid. An SVG document can contain scripts.
    pub fn logo(&self) -> Option<(&'static str, Vec<u8>)> {
        let logo = self.brand_logo.as_deref()?.trim_start_matches('\u{feff}').trim();
        if logo.starts_with('<') && logo.contains("<svg") {
            return Some(("image/svg+xml", logo.into()));
        }
        let (media_type, data) = logo.strip_prefix("data:")?.split_once(";base64,")?;
        let data = STANDARD.decode(data.split_whitespace().collect::<String>()).ok()?;
        // Browsers also recognize PNG and JPEG by content, whichever of the two is declared.
        let media_type = match media_type {
            "image/png" | "image/jpeg" if data.starts_with(b"\x89PNG\r\n\x1a\n") => "image/png",
            "image/png" | "image/jpeg" if data.starts_with(b"\xff\xd8\xff") => "image/jpeg",
            "image/svg+xml" if String::from_utf8_lossy(&data).contains("<svg") => "image/svg+xml",
            _ => return None,
        };
        Some((media_type, data))
    }

    /// Returns the red, green and blue components of `brand_color`, if it is valid.
    pub fn color(&self) -> Option<[u8; 3]> {
        hex::FromHex::from_hex(self.brand_color.as_deref()?.strip_prefix('#')?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logo_needs_the_signature_of_an_image() {
        for (logo, expected) in [
            ("data:image/png;base64,", None),
            ("data:image/jpeg;base64,AAAA", None),
            ("data:image/svg+xml;base64,", None),
            ("data:image/png;base64,iVBORw0KGgoA", Some("image/png")),
            ("data:image/png;base64,/9j/", Some("image/jpeg")),
            ("data:image/svg+xml;base64,PHN2Zy8+", Some("image/svg+xml")),
        ] {
            let http = HttpSettings {
                brand_logo: Some(logo.to_owned()),
                ..HttpSettings::default()
            };
            assert_eq!(http.logo().map(|(media_type, _)| media_type), expected, "{logo}");
        }
    }

    #[test]
    fn connection_limits_grow_with_the_configured_ones() {
        for (max_sessions, max_connections_per_address, expected) in [
            (1, 1, [20_000, 200, 20]),
            (2_000, 1_000, [20_000, 200, 20]),
            (10_000, 5_000, [100_000, 1_000, 100]),
        ] {
            let service = Service {
                max_sessions,
                max_connections_per_address,
                ..Service::default()
            };
            let derived = [
                service.max_connections(),
                service.max_unauthenticated(),
                service.max_unauthenticated_per_address(),
            ];
            assert_eq!(derived, expected);
        }
    }
}
