//! Node configuration: this machine only. What the cluster shares is in `catalog`.
//!
//! Three sources, the later one winning: the defaults, `argosy.toml` in the data folder, the environment
//! (`ARGOSY_` and the key in capitals). Parsed once; a built [`NodeConfig`] is valid.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use argosy_model::units::TimeSpan;
use ipnet::IpNet;
use serde::Deserialize;

/// The file's name in the data folder.
pub const FILE_NAME: &str = "argosy.toml";

/// Which log lines are written by default: the product's own, and other people's only when something is wrong.
pub const LOG_FILTER: &str = "info,openraft=warn,russh=warn,sled=warn,raft_log=warn";

/// The longest `shutdown_delay`.
pub const MAX_SHUTDOWN_DELAY: TimeSpan = TimeSpan(Duration::from_secs(600));

/// What to do about a folder that [`is_unfinished`].
pub const UNFINISHED: &str = "where `argosy init` or `argosy join` was broken off, remove the folder `cluster` \
                              beside it and begin again; where this was a node, put the file back";

/// Whether `data` holds a node's identity without its configuration, which is written last.
pub fn is_unfinished(data: &Path) -> bool {
    data.join("cluster").exists() && !data.join(FILE_NAME).exists()
}

/// What this node is and where it listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// The data folder.
    pub data: PathBuf,
    /// The node's name, unique in the cluster, fixed when the node was made.
    pub name: String,
    /// Where other nodes reach this one; stands in the membership.
    pub peer_address: SocketAddr,
    /// Where to listen for other nodes; by default the same.
    pub peer_listen: SocketAddr,
    /// Where services listen unless they say otherwise.
    pub service_address: IpAddr,
    /// Where the admin API listens (HTTPS).
    pub admin_address: SocketAddr,
    /// Balancers before the admin API: from here a PROXY header must come, from elsewhere none may.
    pub admin_proxy_networks: Vec<IpNet>,
    /// How log lines look.
    pub log_format: LogFormat,
    /// Which log lines are written, in the syntax of `RUST_LOG`.
    pub log_filter: String,
    /// A file with the passphrase of the node's key file.
    pub passphrase_file: Option<PathBuf>,
    /// How long the node serves on once it is told to stop, while it says that it is not ready; `None`: as long as most
    /// balancers need, if one looks.
    pub shutdown_delay: Option<Duration>,
}

/// How log lines look.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    Text,
    /// A JSON object a line.
    Json,
}

/// Why the node configuration could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file could not be read.
    #[error("the node configuration {} cannot be read: {error}; {advice}", .path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: std::io::Error,
        /// What the administrator can do.
        advice: &'static str,
    },
    /// The file or an environment variable has invalid content.
    #[error("the node configuration {} is refused: {error}", .path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: ParseError,
    },
}

/// What is wrong with the content of a node configuration.
#[derive(Debug, thiserror::Error)]
pub enum ParseError {
    /// Invalid TOML, an unknown key, or a value of the wrong type.
    #[error("{}", .0.to_string().trim_end())]
    Toml(Box<toml::de::Error>),
    /// A required key is missing.
    #[error("the key `{0}` is missing")]
    MissingKey(&'static str),
    /// `shutdown_delay` exceeds [`MAX_SHUTDOWN_DELAY`].
    #[error("`shutdown_delay` is over its limit of {MAX_SHUTDOWN_DELAY}")]
    ShutdownDelayTooLong,
}

/// The file as written by people.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Raw {
    name: Option<String>,
    peer_address: Option<SocketAddr>,
    peer_listen: Option<SocketAddr>,
    service_address: Option<IpAddr>,
    admin_address: Option<SocketAddr>,
    admin_proxy_networks: Option<Vec<IpNet>>,
    log_format: Option<LogFormat>,
    log_filter: Option<String>,
    passphrase_file: Option<PathBuf>,
    shutdown_delay: Option<TimeSpan>,
}

impl NodeConfig {
    /// Reads the configuration of the node in `data`. `environment` gives a variable's value.
    pub fn load(data: &Path, environment: &dyn Fn(&str) -> Option<String>) -> Result<Self, ConfigError> {
        let path = data.join(FILE_NAME);
        let text = std::fs::read_to_string(&path).map_err(|error| {
            let advice = if is_unfinished(data) {
                UNFINISHED
            } else {
                "`argosy init` or `argosy join` makes it"
            };
            let path = path.clone();
            ConfigError::Read { path, error, advice }
        })?;
        Self::parse(data, &text, environment).map_err(|error| ConfigError::Invalid { path, error })
    }

    fn parse(data: &Path, text: &str, environment: &dyn Fn(&str) -> Option<String>) -> Result<Self, ParseError> {
        let invalid = |error| ParseError::Toml(Box::new(error));
        let mut table: toml::Table = toml::from_str(text).map_err(invalid)?;
        for key in [
            "name",
            "peer_address",
            "peer_listen",
            "service_address",
            "admin_address",
            "log_format",
            "log_filter",
            "passphrase_file",
            "shutdown_delay",
        ] {
            if let Some(value) = environment(&format!("ARGOSY_{}", key.to_uppercase())) {
                table.insert(key.to_owned(), toml::Value::String(value));
            }
        }
        if let Some(value) = environment("ARGOSY_ADMIN_PROXY_NETWORKS") {
            let networks = value.split(',').map(str::trim).filter(|network| !network.is_empty());
            let networks = networks
                .map(|network| toml::Value::String(network.to_owned()))
                .collect();
            table.insert("admin_proxy_networks".to_owned(), toml::Value::Array(networks));
        }
        let raw: Raw = table.try_into().map_err(invalid)?;
        let shutdown_delay = raw.shutdown_delay.map(|delay| delay.0);
        if shutdown_delay > Some(MAX_SHUTDOWN_DELAY.0) {
            return Err(ParseError::ShutdownDelayTooLong);
        }
        let peer_address = raw.peer_address.ok_or(ParseError::MissingKey("peer_address"))?;
        Ok(Self {
            data: data.to_owned(),
            name: raw.name.ok_or(ParseError::MissingKey("name"))?,
            peer_address,
            peer_listen: raw.peer_listen.unwrap_or(peer_address),
            service_address: raw.service_address.ok_or(ParseError::MissingKey("service_address"))?,
            admin_address: raw.admin_address.ok_or(ParseError::MissingKey("admin_address"))?,
            admin_proxy_networks: raw.admin_proxy_networks.unwrap_or_default(),
            log_format: raw.log_format.unwrap_or(LogFormat::Text),
            log_filter: raw.log_filter.unwrap_or_else(|| LOG_FILTER.to_owned()),
            passphrase_file: raw.passphrase_file,
            shutdown_delay,
        })
    }

    /// The cluster's part of the data folder: identity, log, state, snapshots.
    pub fn cluster_folder(&self) -> PathBuf {
        self.data.join("cluster")
    }

    /// The event journal's folder.
    pub fn events_folder(&self) -> PathBuf {
        self.data.join("events")
    }

    /// The local socket of the admin API, for root on this machine.
    pub fn admin_socket(&self) -> PathBuf {
        self.data.join("admin.sock")
    }

    /// The text of a new configuration file, every key explained.
    pub fn render(&self) -> String {
        let passphrase_file = match &self.passphrase_file {
            Some(file) => format!("passphrase_file = {}", toml::Value::from(file.display().to_string())),
            None => "# passphrase_file = \"/etc/argosy/unlock\"".to_owned(),
        };
        let shutdown_delay = match self.shutdown_delay {
            Some(delay) => format!("shutdown_delay = \"{}\"", TimeSpan(delay)),
            None => "# shutdown_delay = \"30s\"".to_owned(),
        };
        format!(
            "# This machine's part of the configuration. Everything else is shared by the cluster: see `argosy --help`.\n\
             # A key can also be given by the environment: ARGOSY_SERVICE_ADDRESS and so on. Restart to apply.\n\
             \n\
             # The node's name, unique in the cluster. It stands in the membership: do not change it here.\n\
             name = {name}\n\
             \n\
             # Where the other nodes reach this one. To change it, remove the node from the cluster and join anew.\n\
             peer_address = \"{peer}\"\n\
             \n\
             # Where to listen for them, if that differs (behind an address translation).\n\
             # peer_listen = \"0.0.0.0:{peer_port}\"\n\
             \n\
             # Where services listen, unless a service says otherwise. \"0.0.0.0\" or \"::\" is every address.\n\
             service_address = \"{service}\"\n\
             \n\
             # Where the admin API, /metrics and /health listen (HTTPS, certificate of the cluster's own authority).\n\
             admin_address = \"{admin}\"\n\
             \n\
             # Load balancers before the admin API that send a PROXY header (version 1 or 2), as networks:\n\
             # [\"10.0.0.5/32\"]. From there one must come, from elsewhere none may. In the environment: with commas.\n\
             admin_proxy_networks = {proxies:?}\n\
             \n\
             # Log lines on standard error: \"text\" or \"json\".\n\
             log_format = \"text\"\n\
             \n\
             # Which log lines: \"error\", \"warn\", \"info\", \"debug\", or a filter such as \"info,argosy=debug\".\n\
             log_filter = \"{LOG_FILTER}\"\n\
             \n\
             # The file with the passphrase of this node's key, where it is sealed: see `argosy node-key seal --help`.\n\
             {passphrase_file}\n\
             \n\
             # How long a node that is told to stop serves on while /health/ready says no, so that load balancers send\n\
             # clients elsewhere before its ports close. Unless set: 8s where one keeps asking, which is enough for what\n\
             # HAProxy does by default, else 0s. Others need the time between two checks, times the failed checks that\n\
             # they wait for, and a little more. With more than 30s, raise TimeoutStopSec= of the systemd unit by as much.\n\
             {shutdown_delay}\n",
            name = toml::Value::from(self.name.as_str()),
            peer = self.peer_address,
            peer_port = self.peer_address.port(),
            service = self.service_address,
            admin = self.admin_address,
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
            data: PathBuf::from("/d"),
            name: "node-1".to_owned(),
            peer_address: "127.0.0.1:7400".parse().unwrap(),
            peer_listen: "127.0.0.1:7400".parse().unwrap(),
            service_address: "127.0.0.1".parse().unwrap(),
            admin_address: "127.0.0.1:8443".parse().unwrap(),
            admin_proxy_networks: vec!["10.0.0.5/32".parse().unwrap()],
            log_format: LogFormat::Text,
            log_filter: LOG_FILTER.to_owned(),
            passphrase_file: None,
            shutdown_delay: None,
        }
    }

    #[test]
    fn the_file_that_init_writes_is_read_back_as_it_was() {
        let quoted = Some(PathBuf::from("/etc/a \"quoted\" name"));
        let notice = Some(Duration::from_secs(90));
        for (name, passphrase_file, shutdown_delay) in [("node-1", None, None), ("Zu\u{308}rich \"1\"", quoted, notice)]
        {
            let written = NodeConfig {
                name: name.to_owned(),
                passphrase_file,
                shutdown_delay,
                ..config()
            };
            let read = NodeConfig::parse(Path::new("/d"), &written.render(), &|_| None).unwrap();
            assert_eq!(read, written);
        }
    }

    #[test]
    fn a_node_that_was_not_made_to_its_end_is_not_to_be_made_over_it() {
        let data = tempfile::tempdir().unwrap();
        let refused = || NodeConfig::load(data.path(), &|_| None).unwrap_err().to_string();
        assert!(refused().ends_with("`argosy join` makes it"), "{}", refused());
        std::fs::create_dir(data.path().join("cluster")).unwrap();
        assert!(refused().ends_with(UNFINISHED), "{}", refused());
    }

    #[test]
    fn the_environment_wins_over_the_file() {
        let environment = |key: &str| match key {
            "ARGOSY_SERVICE_ADDRESS" => Some("10.0.0.1".to_owned()),
            "ARGOSY_SHUTDOWN_DELAY" => Some("0".to_owned()),
            "ARGOSY_ADMIN_PROXY_NETWORKS" => Some("10.1.0.0/16, 2001:db8::/64".to_owned()),
            _ => None,
        };
        let read = NodeConfig::parse(Path::new("/d"), &config().render(), &environment).unwrap();
        assert_eq!(read.service_address, "10.0.0.1".parse::<IpAddr>().unwrap());
        let networks = ["10.1.0.0/16", "2001:db8::/64"].map(|network| network.parse().unwrap());
        assert_eq!(read.admin_proxy_networks, networks);
        assert_eq!(read.shutdown_delay, Some(Duration::ZERO));
    }

    #[test]
    fn a_wrong_key_or_value_is_refused_by_its_name() {
        for (text, word) in [
            ("nmae = \"x\"", "nmae"),
            ("peer_address = \"nowhere\"", "peer_address"),
            ("log_format = \"xml\"", "xml"),
            ("admin_proxy_networks = [\"10.0.0.5\"]", "admin_proxy_networks"),
            ("shutdown_delay = \"soon\"", "shutdown_delay"),
            ("shutdown_delay = 8", "shutdown_delay"),
            ("shutdown_delay = \"601s\"", "shutdown_delay"),
            ("", "peer_address"),
            ("name = ", "name"),
        ] {
            let error = NodeConfig::parse(Path::new("/d"), text, &|_| None).unwrap_err();
            assert!(error.to_string().contains(word), "{text}: {error}");
        }
    }
}
