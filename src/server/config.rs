//! Configuration that is local to one node. Configuration shared by the cluster is stored in the catalog.
//!
//! Later sources override earlier ones: the defaults, `argosy.toml` in the data directory, and environment variables
//! (`ARGOSY_` followed by the key in upper case). Values are validated on load, so a [`NodeConfig`] is always valid.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use argosy_automation::actions::DEFAULT_OUTPUT_DIR;
use argosy_cluster::PeerAddress;
use argosy_model::units::TimeSpan;
use argosy_util::error::explained;
use ipnet::IpNet;
use rustls_pki_types::ServerName;
use serde::Deserialize;

/// Name of the configuration file in the data directory.
pub const FILE_NAME: &str = "argosy.toml";

/// Default log filter: `info` for Argosy, and only warnings and errors for noisy dependencies.
///
/// openraft warns about every failed heartbeat, vote request and snapshot transfer. Argosy logs each outage of a peer once instead.
/// It also reports a damaged Raft log (`chunked_wal::chunk`) itself, with advice.
pub const DEFAULT_LOG_FILTER: &str = "info,openraft=error,openraft::replication::snapshot_transmitter=off,russh=warn,sled=warn,smb2=off,raft_log=warn,chunked_wal::chunk=off";

/// Maximum value of `shutdown_delay`.
pub const MAX_SHUTDOWN_DELAY: TimeSpan = TimeSpan(Duration::from_secs(600));

/// Hint for a data directory that [`is_unfinished`].
pub const UNFINISHED_INIT_HINT: &str = "if `argosy init` or `argosy join` was interrupted, remove the `cluster` directory \
                             next to it and try again; if this was a working node, restore the file";

/// Returns whether `data_dir` contains a node identity but no configuration file, which is written last.
pub fn is_unfinished(data_dir: &Path) -> bool {
    data_dir.join("cluster").exists() && !data_dir.join(FILE_NAME).exists()
}

/// A node's name, addresses and other local settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// The data directory.
    pub data_dir: PathBuf,
    /// Node name, unique in the cluster. Cannot change after the node is created.
    pub name: String,
    /// The datacenter or rack with which the node can fail.
    pub site: Option<String>,
    /// Address at which other nodes reach this one. Recorded in the Raft membership.
    pub peer_address: PeerAddress,
    /// Address to listen on for other nodes. Defaults to `peer_address`, or to all IPv4 addresses if that is a DNS name.
    pub peer_listen: SocketAddr,
    /// Listen address for services that do not set their own.
    pub service_address: IpAddr,
    /// Listen address of the admin API (HTTPS).
    pub admin_address: SocketAddr,
    /// Listen address of a second HTTPS port that serves only `/health/*`, for load balancers.
    pub health_address: Option<SocketAddr>,
    /// Additional DNS names and IP addresses in the certificate that the cluster CA issues for the admin port.
    pub admin_names: Vec<String>,
    /// Networks of the load balancers in front of the admin API. Connections from these networks must start with a
    /// PROXY header, and all others must not.
    pub admin_proxy_networks: Vec<IpNet>,
    /// Log output format.
    pub log_format: LogFormat,
    /// Log filter in `RUST_LOG` syntax.
    pub log_filter: String,
    /// File that contains the passphrase for the node's key file.
    pub passphrase_file: Option<PathBuf>,
    /// Directory for the files and SQLite databases of event handlers, if it is not the default.
    pub output_dir: Option<PathBuf>,
    /// Whether event handlers may run scripts on this node.
    pub enable_scripts: bool,
    /// Absolute paths of the folders that scripts may read and change.
    pub script_folders: Vec<PathBuf>,
    /// How long the node keeps serving after a shutdown request while it reports not ready. If `None`, a default that
    /// suits most load balancers is used, but only if one is probing the node.
    pub shutdown_delay: Option<Duration>,
    /// How long the node then waits for its connections to end, with its ports closed.
    pub drain_timeout: Duration,
}

/// Log output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// A failure to load the node configuration.
#[explained]
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file could not be read.
    #[error("failed to read the node configuration {}: {error}", .path.display())]
    #[hint("{advice}")]
    Read {
        /// Path of the configuration file.
        path: PathBuf,
        /// The underlying I/O error.
        error: std::io::Error,
        /// Hint for the administrator.
        advice: &'static str,
    },
    /// The file or an environment variable has invalid content.
    #[error("invalid node configuration {}: {1}", .0.display())]
    #[hint(transparent)]
    Invalid(PathBuf, ParseError),
}

/// An error in the content of a node configuration.
#[explained]
#[derive(Debug, thiserror::Error)]
pub enum ParseError {
    /// Invalid TOML, an unknown key, or a value of the wrong type.
    #[error("{}", .0.to_string().trim_end())]
    Toml(Box<toml::de::Error>),
    /// A required key is missing.
    #[error("the key `{0}` is missing")]
    MissingKey(&'static str),
    /// An item of `admin_names` cannot be used in a certificate.
    #[error("`admin_names` contains {0:?}")]
    #[hint("use DNS names or IP addresses, without a port or wildcard")]
    AdminName(String),
    /// An item of `script_folders` is a relative path.
    #[error("`script_folders` must contain absolute paths")]
    RelativeScriptFolder,
    /// `enable_scripts` is set on a system without a sandbox.
    #[error("scripts run only on Linux, because this system has no sandbox for them")]
    #[hint("remove `enable_scripts`")]
    NoSandbox,
    /// `output_dir` is a relative path.
    #[error("`output_dir` must be an absolute path")]
    RelativeOutputDir,
    /// `shutdown_delay` exceeds [`MAX_SHUTDOWN_DELAY`].
    #[error("`shutdown_delay` must not exceed {MAX_SHUTDOWN_DELAY}")]
    ShutdownDelayTooLong,
}

/// The configuration as deserialized, before validation and defaults.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawConfig {
    name: Option<String>,
    site: Option<String>,
    peer_address: Option<PeerAddress>,
    peer_listen: Option<SocketAddr>,
    service_address: Option<IpAddr>,
    admin_address: Option<SocketAddr>,
    health_address: Option<SocketAddr>,
    admin_names: Option<Vec<String>>,
    admin_proxy_networks: Option<Vec<IpNet>>,
    log_format: Option<LogFormat>,
    log_filter: Option<String>,
    passphrase_file: Option<PathBuf>,
    output_dir: Option<PathBuf>,
    enable_scripts: Option<bool>,
    script_folders: Option<Vec<PathBuf>>,
    shutdown_delay: Option<TimeSpan>,
    drain_timeout: Option<TimeSpan>,
}

impl NodeConfig {
    /// Loads the configuration from `data_dir`. `environment` looks up an environment variable by name.
    pub fn load(data_dir: &Path, environment: &dyn Fn(&str) -> Option<String>) -> Result<Self, ConfigError> {
        let path = data_dir.join(FILE_NAME);
        let decode =
            |bytes: Vec<u8>| argosy_util::text::decode_text(&bytes).ok_or(std::io::ErrorKind::InvalidData.into());
        let text = std::fs::read(&path).and_then(decode).map_err(|error| {
            let advice = if error.kind() == std::io::ErrorKind::PermissionDenied {
                "run the node as the user that owns the data directory, or select another directory with --data"
            } else if is_unfinished(data_dir) {
                UNFINISHED_INIT_HINT
            } else {
                "select another directory with --data, or run `argosy init` or `argosy join` to create it"
            };
            let path = path.clone();
            ConfigError::Read { path, error, advice }
        })?;
        Self::parse(data_dir, &text, environment).map_err(|error| ConfigError::Invalid(path, error))
    }

    fn parse(data_dir: &Path, text: &str, environment: &dyn Fn(&str) -> Option<String>) -> Result<Self, ParseError> {
        let invalid = |error| ParseError::Toml(Box::new(error));
        let mut table: toml::Table = toml::from_str(text).map_err(invalid)?;

        for key in [
            "name",
            "site",
            "peer_address",
            "peer_listen",
            "service_address",
            "admin_address",
            "health_address",
            "log_format",
            "log_filter",
            "passphrase_file",
            "output_dir",
            "shutdown_delay",
            "drain_timeout",
        ] {
            if let Some(value) = environment(&format!("ARGOSY_{}", key.to_uppercase())) {
                table.insert(key.to_owned(), toml::Value::String(value));
            }
        }

        if let Some(value) = environment("ARGOSY_ENABLE_SCRIPTS") {
            let value = value.parse().map_or(toml::Value::String(value), toml::Value::Boolean);
            table.insert("enable_scripts".to_owned(), value);
        }

        for key in ["admin_proxy_networks", "admin_names", "script_folders"] {
            if let Some(value) = environment(&format!("ARGOSY_{}", key.to_uppercase())) {
                let items = value.split(',').map(str::trim).filter(|item| !item.is_empty());
                table.insert(
                    key.to_owned(),
                    toml::Value::Array(items.map(toml::Value::from).collect()),
                );
            }
        }

        let raw: RawConfig = table.try_into().map_err(invalid)?;
        let shutdown_delay = raw.shutdown_delay.map(|delay| delay.0);
        if shutdown_delay > Some(MAX_SHUTDOWN_DELAY.0) {
            return Err(ParseError::ShutdownDelayTooLong);
        }

        if argosy_util::os::IS_PORTABLE && raw.enable_scripts == Some(true) {
            return Err(ParseError::NoSandbox);
        }

        let script_folders = raw.script_folders.unwrap_or_default();
        if script_folders.iter().any(|folder| folder.is_relative()) {
            return Err(ParseError::RelativeScriptFolder);
        }

        if raw.output_dir.as_deref().is_some_and(Path::is_relative) {
            return Err(ParseError::RelativeOutputDir);
        }

        let admin_names = raw.admin_names.unwrap_or_default();
        if let Some(name) = admin_names
            .iter()
            .find(|name| ServerName::try_from(name.as_str()).is_err())
        {
            return Err(ParseError::AdminName(name.clone()));
        }

        let peer_address = raw.peer_address.ok_or(ParseError::MissingKey("peer_address"))?;
        Ok(Self {
            data_dir: data_dir.to_owned(),
            name: raw.name.ok_or(ParseError::MissingKey("name"))?,
            site: raw.site.filter(|site| !site.is_empty()),
            peer_listen: raw.peer_listen.unwrap_or(peer_address.default_listen()),
            peer_address,
            service_address: raw.service_address.ok_or(ParseError::MissingKey("service_address"))?,
            admin_address: raw.admin_address.ok_or(ParseError::MissingKey("admin_address"))?,
            health_address: raw.health_address,
            admin_names,
            admin_proxy_networks: raw.admin_proxy_networks.unwrap_or_default(),
            log_format: raw.log_format.unwrap_or(LogFormat::Text),
            log_filter: raw.log_filter.unwrap_or_else(|| DEFAULT_LOG_FILTER.to_owned()),
            passphrase_file: raw.passphrase_file,
            output_dir: raw.output_dir,
            enable_scripts: raw.enable_scripts.unwrap_or(false),
            script_folders,
            shutdown_delay,
            drain_timeout: raw.drain_timeout.map_or(Duration::ZERO, |timeout| timeout.0),
        })
    }

    /// Returns the directory that holds the node identity and the Raft log, state and snapshots.
    pub fn cluster_dir(&self) -> PathBuf {
        self.data_dir.join("cluster")
    }

    /// Returns the directory of the event journal.
    pub fn events_dir(&self) -> PathBuf {
        self.data_dir.join("events")
    }

    /// Returns the directory of the search index and the replicas of other nodes' journals.
    pub fn audit_dir(&self) -> PathBuf {
        self.data_dir.join("audit")
    }

    /// Returns the directory that has a subdirectory for each replica of a journal.
    pub fn replicas_dir(&self) -> PathBuf {
        self.audit_dir().join("journals")
    }

    /// Returns the directory for the files and SQLite databases of event handlers.
    pub fn output_dir(&self) -> PathBuf {
        self.output_dir
            .clone()
            .unwrap_or_else(|| self.data_dir.join(DEFAULT_OUTPUT_DIR))
    }

    /// Returns the path of the admin API's Unix socket, which is for root and the user that runs the node.
    pub fn admin_socket(&self) -> PathBuf {
        self.data_dir.join("admin.sock")
    }

    /// Renders a new configuration file with a comment for every key.
    pub fn render(&self) -> String {
        let site = match &self.site {
            Some(site) => format!("site = {}", toml::Value::from(site.as_str())),
            None => "# site = \"frankfurt\"".to_owned(),
        };
        let health_address = match self.health_address {
            Some(address) => format!("health_address = \"{address}\""),
            None => "# health_address = \"0.0.0.0:8444\"".to_owned(),
        };
        let passphrase_file = match &self.passphrase_file {
            Some(file) => format!("passphrase_file = {}", toml::Value::from(file.display().to_string())),
            None => "# passphrase_file = \"/etc/argosy/unlock\"".to_owned(),
        };
        let output_dir = match &self.output_dir {
            Some(dir) => format!("output_dir = {}", toml::Value::from(dir.display().to_string())),
            None => "# output_dir = \"/var/log/argosy\"".to_owned(),
        };
        let enable_scripts = if self.enable_scripts {
            "enable_scripts = true"
        } else {
            "# enable_scripts = true"
        };
        let script_folders = if self.script_folders.is_empty() {
            "# script_folders = [\"/srv/erp/import\"]".to_owned()
        } else {
            format!("script_folders = {:?}", self.script_folders)
        };
        let shutdown_delay = match self.shutdown_delay {
            Some(delay) => format!("shutdown_delay = \"{}\"", TimeSpan(delay)),
            None => "# shutdown_delay = \"30s\"".to_owned(),
        };
        let peer_listen = if self.peer_listen == self.peer_address.default_listen() {
            format!("# peer_listen = \"0.0.0.0:{}\"", self.peer_address.port())
        } else {
            format!("peer_listen = \"{}\"", self.peer_listen)
        };

        format!(
            "# Settings for this node only. All other configuration is shared by the cluster; see `argosy --help`.\n\
            # Environment variables override keys, for example ARGOSY_SERVICE_ADDRESS. Restart the node to apply changes.\n\
            \n\
            # Node name, unique in the cluster. It is recorded in the cluster membership; do not change it.\n\
            name = {name}\n\
            \n\
            # The node's datacenter or rack. `argosy doctor` checks that the quorum survives the loss of any site.\n\
            {site}\n\
            \n\
            # IP address or DNS name, and port, at which other nodes reach this one. The node announces a change to them.\n\
            peer_address = \"{peer}\"\n\
            \n\
            # Address to listen on for other nodes, if it differs from peer_address (for example behind NAT).\n\
            # If peer_address is a DNS name, the default is all IPv4 addresses.\n\
            {peer_listen}\n\
            \n\
            # Listen address for services that do not set their own. \"0.0.0.0\" or \"::\" means all addresses.\n\
            service_address = \"{service}\"\n\
            \n\
            # Listen address of the admin API, /metrics and /health (HTTPS, with a certificate from the cluster CA).\n\
            admin_address = \"{admin}\"\n\
            \n\
            # More DNS names and IP addresses for that certificate, for example [\"argosy.example.org\"]. It already has the\n\
            # node name, the host name, localhost and the addresses above.\n\
            admin_names = {admin_names:?}\n\
            \n\
            # Networks of load balancers that send a PROXY header (version 1 or 2) to the admin API, for example\n\
            # [\"10.0.0.5/32\"]. The header is required from these networks and rejected from all others.\n\
            # In the environment variable, separate the networks with commas.\n\
            admin_proxy_networks = {proxies:?}\n\
            \n\
            # Listen address of a port that serves only /health (HTTPS), for load balancers.\n\
            {health_address}\n\
            \n\
            # Format of the log on standard error: \"text\" or \"json\".\n\
            log_format = \"text\"\n\
            \n\
            # Log level (\"error\", \"warn\", \"info\" or \"debug\"), or a filter such as \"info,argosy=debug\".\n\
            log_filter = \"{DEFAULT_LOG_FILTER}\"\n\
            \n\
            # File that contains the passphrase, if this node's key is sealed; see `argosy node key seal --help`.\n\
            {passphrase_file}\n\
            \n\
            # Directory for the files and SQLite databases of event handlers. The default is `output` next to this file.\n\
            {output_dir}\n\
            \n\
            # Whether event handlers may run scripts on this node, and the folders that scripts may read and change.\n\
            {enable_scripts}\n\
            {script_folders}\n\
            \n\
            # How long the node keeps serving after a shutdown request while /health/ready fails, so that load balancers\n\
            # reroute clients before the ports close. The default is 8s if a load balancer is probing the node (enough\n\
            # for HAProxy's defaults) and 0s otherwise. For other load balancers, use the check interval times the\n\
            # failure threshold, plus a margin. Above 30s, raise TimeoutStopSec= in the systemd unit by the same amount.\n\
            {shutdown_delay}\n\
            \n\
            # How long the node then waits for transfers to finish, with its ports closed. Raise TimeoutStopSec= by as much.\n\
            drain_timeout = \"{drain_timeout}\"\n",
            drain_timeout = TimeSpan(self.drain_timeout),
            name = toml::Value::from(self.name.as_str()),
            peer = self.peer_address,
            service = self.service_address,
            admin = self.admin_address,
            admin_names = self.admin_names,
            proxies = self
                .admin_proxy_networks
                .iter()
                .map(IpNet::to_string)
                .collect::<Vec<_>>(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> NodeConfig {
        NodeConfig {
            data_dir: PathBuf::from("/d"),
            name: "node-1".to_owned(),
            site: Some("frankfurt".to_owned()),
            peer_address: "127.0.0.1:7400".parse().unwrap(),
            peer_listen: "127.0.0.1:7400".parse().unwrap(),
            service_address: "127.0.0.1".parse().unwrap(),
            admin_address: "127.0.0.1:8443".parse().unwrap(),
            health_address: Some("[::]:8444".parse().unwrap()),
            admin_names: vec!["argosy.example.org".to_owned(), "2001:db8::1".to_owned()],
            admin_proxy_networks: vec!["10.0.0.5/32".parse().unwrap()],
            log_format: LogFormat::Text,
            log_filter: DEFAULT_LOG_FILTER.to_owned(),
            passphrase_file: None,
            output_dir: None,
            enable_scripts: false,
            script_folders: Vec::new(),
            shutdown_delay: None,
            drain_timeout: Duration::from_secs(7),
        }
    }

    #[test]
    fn rendered_config_round_trips() {
        let quoted = Some(PathBuf::from("/etc/a \"quoted\" name"));
        let delay = Some(Duration::from_secs(90));
        for (name, passphrase_file, shutdown_delay) in [("node-1", None, None), ("Zu\u{308}rich \"1\"", quoted, delay)]
        {
            let written = NodeConfig {
                name: name.to_owned(),
                output_dir: passphrase_file.clone(),
                enable_scripts: passphrase_file.is_some(),
                script_folders: passphrase_file.iter().cloned().collect(),
                passphrase_file,
                shutdown_delay,
                ..config()
            };
            let read = NodeConfig::parse(Path::new("/d"), &written.render(), &|_| None).unwrap();
            assert_eq!(read, written);
        }
    }

    #[test]
    fn script_settings_can_be_appended_to_a_rendered_config() {
        let text = config().render() + "enable_scripts = true\nscript_folders = [\"/srv\"]\n";
        assert!(
            NodeConfig::parse(Path::new("/d"), &text, &|_| None)
                .unwrap()
                .enable_scripts
        );
    }

    #[test]
    fn dns_peer_address_round_trips_with_default_or_explicit_listen_address() {
        for (peer_listen, is_default) in [("0.0.0.0:7400", true), ("[::]:7400", false)] {
            let written = NodeConfig {
                peer_address: "node-1.example.com:7400".parse().unwrap(),
                peer_listen: peer_listen.parse().unwrap(),
                ..config()
            };
            let text = written.render();
            assert_eq!(text.contains("# peer_listen"), is_default, "{text}");
            assert_eq!(NodeConfig::parse(Path::new("/d"), &text, &|_| None).unwrap(), written);
        }
    }

    #[test]
    fn missing_config_hint_detects_interrupted_init() {
        let data_dir = tempfile::tempdir().unwrap();
        let load_error = || NodeConfig::load(data_dir.path(), &|_| None).unwrap_err().to_string();
        assert!(load_error().ends_with("`argosy join` to create it"), "{}", load_error());
        std::fs::create_dir(data_dir.path().join("cluster")).unwrap();
        assert!(load_error().ends_with(UNFINISHED_INIT_HINT), "{}", load_error());
    }

    #[test]
    fn environment_overrides_file() {
        let environment = |key: &str| match key {
            "ARGOSY_SERVICE_ADDRESS" => Some("10.0.0.1".to_owned()),
            "ARGOSY_SITE" => Some("paris".to_owned()),
            "ARGOSY_HEALTH_ADDRESS" => Some("0.0.0.0:9444".to_owned()),
            "ARGOSY_SHUTDOWN_DELAY" => Some("0".to_owned()),
            "ARGOSY_ADMIN_PROXY_NETWORKS" => Some("10.1.0.0/16, 2001:db8::/64".to_owned()),
            _ => None,
        };
        let read = NodeConfig::parse(Path::new("/d"), &config().render(), &environment).unwrap();
        assert_eq!(read.service_address, "10.0.0.1".parse::<IpAddr>().unwrap());
        let networks = ["10.1.0.0/16", "2001:db8::/64"].map(|network| network.parse().unwrap());
        assert_eq!(read.site.as_deref(), Some("paris"));
        assert_eq!(read.admin_proxy_networks, networks);
        assert_eq!(read.health_address, Some("0.0.0.0:9444".parse().unwrap()));
        assert_eq!(read.shutdown_delay, Some(Duration::ZERO));
    }

    #[test]
    fn error_names_invalid_key_or_value() {
        for (text, expected) in [
            ("nmae = \"x\"", "nmae"),
            ("peer_address = \"nowhere\"", "peer_address"),
            ("admin_names = [\"a.example:8443\"]", "admin_names"),
            ("log_format = \"xml\"", "xml"),
            ("admin_proxy_networks = [\"10.0.0.5\"]", "admin_proxy_networks"),
            ("shutdown_delay = \"soon\"", "shutdown_delay"),
            ("shutdown_delay = 8", "shutdown_delay"),
            ("shutdown_delay = \"601s\"", "shutdown_delay"),
            ("output_dir = \"logs\"", "output_dir"),
            ("script_folders = [\"import\"]", "script_folders"),
            ("", "peer_address"),
            ("name = ", "name"),
        ] {
            let error = NodeConfig::parse(Path::new("/d"), text, &|_| None).unwrap_err();
            assert!(error.to_string().contains(expected), "{text}: {error}");
        }
    }
}
