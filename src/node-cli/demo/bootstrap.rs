//! Creates the demo's nodes, objects and sample files on the first start.
//!
//! A kill or power loss can interrupt this at any point. The next start detects the existing state and continues.

use argosy_api::changes::{Changed, NewSecret};
use argosy_api::cluster::NewJoinToken;
use argosy_api::field;
use argosy_api::kinds::{gateway, host_key};
use argosy_api::objects::Object;
use argosy_api::onboarding::generate_password;
use argosy_cli::sys;
use argosy_crypto::host_key::{HostKeyAlgorithm, KeyPair, generate_host_key};
use argosy_model::catalog::{Kind, PasswordRules};
use argosy_server::config::{self, NodeConfig};
use serde::Deserialize;
use serde_json::{Value, json};

use super::layout::Layout;
use super::nodes::LOG_FILE;
use super::{ADMIN_PORT, Demo, DemoError, GATEWAY, PEER_PORT, PORTS, Variables, node_name, render};
use crate::gateway::IDENTITY_FILE;

/// The file in the demo directory that stores the account's password.
pub const PASSWORD_FILE: &str = "demo-password";
/// The accounts that have that password.
const ACCOUNTS: [&str; 4] = ["demo", "erp", "acme", "globex"];
/// The file in the demo directory that stores the first administrator's token.
const TOKEN_FILE: &str = "admin-token";
/// The node whose journal starts with the sample history.
pub const HISTORY_NODE: u8 = 2;
/// The input of `argosy apply`.
const OBJECTS: &str = include_str!("objects.yaml");

macro_rules! samples {
    ($($path:literal),* $(,)?) => { &[$(($path, include_bytes!(concat!("samples/", $path)))),*] };
}

/// The path and content of each file in the account's home folder.
const SAMPLES: &[(&str, &[u8])] = samples![
    "invoices/INV-1041.pdf",
    "orders/PO-7730.csv",
    "orders/PO-7731.csv",
    "reports/stock-levels.json",
    "price-list.csv",
    "shipments.svg",
    "welcome.txt",
];

/// Returns the secret in the output of a `rotate` command.
fn new_secret(response: &Value) -> Option<&str> {
    response[field!(Changed, secrets)][0][field!(NewSecret, secret)].as_str()
}

impl Demo {
    /// Runs `init` or `join` for a node.
    fn create_node(&self, number: u8, arguments: &[&str], input: Option<&str>) -> Result<Value, DemoError> {
        let peer = self.address(number, PEER_PORT);
        let admin = self.address(number, ADMIN_PORT);
        let options = [
            format!("--name={}", node_name(number)),
            format!("--peer={peer}"),
            format!("--admin={admin}"),
            format!("--service-address={}", peer.ip()),
        ];
        let options = options.each_ref().map(String::as_str);
        self.run_client(number, &[arguments, &options].concat(), input)
    }

    /// Returns the initial ports of each service.
    fn initial_ports(&self) -> Variables {
        let mut variables = Variables::new();

        for (name, default) in PORTS {
            let port = |number| self.address(number, *default).port();
            variables.insert((*name).to_owned(), port(1).to_string());

            if self.layout == Layout::OwnPorts {
                let nodes = json!({ node_name(2): { "port": port(2) }, node_name(3): { "port": port(3) } });
                variables.insert(format!("{name}-nodes"), nodes.to_string());
                variables.insert(format!("{name}-public-port"), port(GATEWAY).to_string());
            }
        }

        variables
    }

    /// Creates node 1 without starting it.
    pub(super) fn init_first_node(&self) -> Result<(), DemoError> {
        self.clean_up_unfinished_node(1)?;
        let port = render("--sftp-port={{sftp}}", &self.initial_ports());
        self.save_token(self.create_node(1, &["init", &port], None)?["token"].as_str())
    }

    /// Returns the objects of the sample history, if it is still to be written to the journal of this node.
    fn history_objects(&self, number: u8) -> Result<Option<Vec<Object>>, DemoError> {
        if number != HISTORY_NODE || self.dir.join("files/erp/acme").exists() {
            return Ok(None);
        }
        let mut objects = Vec::new();
        for kind in [Kind::Partner, Kind::Account, Kind::Transfer, Kind::ExpectedFile] {
            objects.extend(self.objects(1, kind)?);
        }
        Ok(Some(objects))
    }

    /// Creates and starts another node.
    pub(super) fn add_node(&mut self, number: u8) -> Result<(), DemoError> {
        self.clean_up_unfinished_node(number)?;
        let history_objects = self.history_objects(number)?;
        if let Err(join_error) = self.join(number) {
            // An interrupted join may have registered the node's name although its key is lost. Remove it and retry.
            self.run_client(1, &["node", "remove", &node_name(number)], None)
                .map_err(|_| join_error)?;
            self.join(number)?;
        }
        if let Some(objects) = history_objects {
            let node = NodeConfig::load(&self.data_dir(number), &|_| None)?;
            super::history::write(&node, &self.dir.join("files"), &objects).map_err(DemoError::History)?;
        }
        self.start(number)?;
        self.wait_until_ready(number)?;
        println!("  node-{number} has joined");
        Ok(())
    }

    fn join(&self, number: u8) -> Result<Value, DemoError> {
        let response = self.run_client(1, &["node", "join-token", "create"], None)?;
        let token = NewJoinToken::deserialize(&response)?.token;
        self.create_node(number, &["join", "--token-stdin"], Some(&token))
    }

    /// Removes the remains of an interrupted `init` or `join`, which would make the next attempt fail.
    ///
    /// A node that has run before is only missing its configuration. Its data is not removed, and the error is returned
    /// to the user.
    fn clean_up_unfinished_node(&self, number: u8) -> Result<(), DemoError> {
        let data_dir = self.data_dir(number);
        if !config::is_unfinished(&data_dir) {
            return Ok(());
        }
        if data_dir.join(LOG_FILE).exists() {
            let loaded = NodeConfig::load(&data_dir, &|_| None);
            return loaded.map(|_| ()).map_err(DemoError::Config);
        }
        let cluster_dir = data_dir.join("cluster");
        std::fs::remove_dir_all(&cluster_dir)
            .map_err(|error| DemoError::Io(format!("failed to remove {}", cluster_dir.display()), error))
    }

    /// Generates the SSH key, unless an interrupted attempt has. The bank's server is a node, which could refuse a new key
    /// that another node already uses.
    fn create_key(&self) -> Result<(), DemoError> {
        let public = std::fs::read_to_string(self.dir.join("demo-key.pub"));
        if public.is_ok_and(|line| line.ends_with('\n')) && self.dir.join("demo-key").exists() {
            return Ok(());
        }

        let KeyPair { public, private, .. } =
            generate_host_key(HostKeyAlgorithm::Ed25519).map_err(|error| DemoError::Key(error.into()))?;
        self.write_private_file("demo-key", &private)?;
        self.write_private_file("demo-key.pub", &format!("{public} demo-key\n"))
    }

    /// Creates the sample files and applies [`OBJECTS`], unless that has been done. The password file is written last,
    /// so an interrupted attempt is repeated in full.
    pub(super) fn create_objects(&self) -> Result<(), DemoError> {
        if self.dir.join(PASSWORD_FILE).exists() {
            return Ok(());
        }
        for folder in [
            "partners/acme/inbox",
            "partners/acme/outbox",
            "partners/globex/inbox",
            "partners/globex/outbox",
            "bank-server/in",
            "erp/bank/outbox",
        ] {
            sys::create_private_dir(&self.dir.join("files").join(folder))?;
        }
        let payment = include_bytes!("samples/payments/PAY-0311.csv");
        sys::write_file(&self.dir.join("files/erp/bank/outbox/PAY-0311.csv"), payment, 0o644)?;

        let home = self.dir.join("files/demo");
        for folder in ["inbox", "outbox", "to-partners", "uploads"] {
            sys::create_private_dir(&home.join(folder))?;
        }
        for (path, content) in SAMPLES {
            let path = home.join(path);
            sys::create_private_dir(path.parent().unwrap_or(&home))?;
            sys::write_file(&path, content, 0o644)?;
        }

        self.create_key()?;
        let read = |name: &str| {
            let content = std::fs::read_to_string(self.dir.join(name));
            content.map_err(|error| DemoError::Io(format!("read {name}"), error))
        };
        let public = read("demo-key.pub")?;
        let private = zeroize::Zeroizing::new(read("demo-key")?);
        let password = generate_password(&PasswordRules::default(), &ACCOUNTS).map_err(sys::SysError::from)?;
        let password = zeroize::Zeroizing::new(password);

        let host_keys = self.objects(1, Kind::HostKey)?;
        let key_names = Vec::from_iter(host_keys.iter().map(|key| &key.name));
        let fingerprints = Vec::from_iter(
            host_keys
                .iter()
                .map(|key| &key.spec[field!(host_key::Output, fingerprint)]),
        );
        let ignores_case = argosy_util::os::ALWAYS_FOLDS_NAMES || self.dir.join("FILES").exists();

        // JSON strings are valid in YAML.
        let values = [
            ("ignores-case", ignores_case.to_string()),
            ("gateway-host", self.address(GATEWAY, 0).ip().to_string()),
            ("files", json!(self.dir.join("files").to_string_lossy()).to_string()),
            ("public-key", json!(public.trim_end()).to_string()),
            ("password", json!(*password).to_string()),
            ("host-keys", json!(key_names).to_string()),
            ("fingerprints", json!(fingerprints).to_string()),
            ("private-key", json!(private.as_str()).to_string()),
            ("gateway-address", self.address(GATEWAY, PEER_PORT).to_string()),
        ];
        let mut variables = self.initial_ports();
        variables.extend(values.map(|(name, value)| (name.to_owned(), value)));

        let gateway = node_name(GATEWAY);
        if self
            .objects(1, Kind::Gateway)?
            .iter()
            .any(|object| object.name.as_str() == gateway)
        {
            // With a new token, a repeated setup does not wait for the gateway, which starts later.
            self.run_client(1, &["gateway", "rotate", &gateway, "--yes"], None)?;
        }
        self.run_client(
            1,
            &["apply", "--file", "-", "--overwrite", "--adopt-files", "--wait"],
            Some(&render(OBJECTS, &variables)),
        )?;
        if !self.dir.join(TOKEN_FILE).exists() {
            // The demo was interrupted before it saved the token that `init` printed.
            let response = self.run_client(1, &["administrator", "token", "rotate", "first", "--yes"], None)?;
            self.save_token(new_secret(&response))?;
        }
        self.write_private_file(PASSWORD_FILE, &format!("{}\n", *password))
    }

    /// Starts the gateway, unless the user has deleted it. The first start enrolls it.
    pub(super) fn start_gateway(&mut self) -> Result<(), DemoError> {
        let name = node_name(GATEWAY);
        let Some(gateway) = self
            .objects(1, Kind::Gateway)?
            .into_iter()
            .find(|object| object.name.as_str() == name)
        else {
            return Ok(());
        };
        if !gateway.spec[field!(gateway::Output, public_key)].is_string()
            || !self.data_dir(GATEWAY).join(IDENTITY_FILE).exists()
        {
            let response = self.run_client(1, &["gateway", "rotate", &name, "--yes"], None)?;
            let token = new_secret(&response).ok_or(DemoError::MissingToken)?;
            self.run_client(GATEWAY, &["gateway", "enroll", "--token-stdin"], Some(token))?;
        }
        self.start(GATEWAY)?;
        self.wait_until_ready(GATEWAY)
    }

    fn save_token(&self, token: Option<&str>) -> Result<(), DemoError> {
        let token = token.ok_or(DemoError::MissingToken)?;
        self.write_private_file(TOKEN_FILE, &format!("{token}\n"))
    }
}
