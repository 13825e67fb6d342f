//! Creates the demo's nodes, storage, account and key on the first start.
//!
//! A kill or power loss can interrupt this at any point. The next start detects the existing state and continues.

use argosy_auth::generate_host_key;
use serde_json::json;

use super::{Demo, DemoError, LOG_FILE, node_name, run_to_completion};
use crate::cli::sys;
use crate::server::config::{self, NodeConfig};

/// The file in the demo directory that stores the first administrator's token.
const TOKEN_FILE: &str = "admin-token";

impl Demo {
    fn node_args(&self, number: u8) -> Vec<String> {
        let address = format!("127.0.0.{number}");
        let [_, admin, peer] = self.ports;
        vec![
            "--data".to_owned(),
            self.data_dir(number).display().to_string(),
            "--name".to_owned(),
            node_name(number),
            "--peer".to_owned(),
            format!("{address}:{peer}"),
            "--service-address".to_owned(),
            address.clone(),
            "--admin".to_owned(),
            format!("{address}:{admin}"),
        ]
    }

    pub(super) fn init_first_node(&mut self) -> Result<(), DemoError> {
        self.clean_up_unfinished_node(1)?;
        self.save_ports()?;
        let port = self.ports[0].to_string();
        let mut command = self.command(&["init", "--sftp-port", &port]);
        command.args(self.node_args(1));
        let stdout = run_to_completion(command, None)?;
        let token = stdout
            .lines()
            .find_map(|line| line.strip_prefix("token: "))
            .unwrap_or_default();
        self.save_token(token)?;
        self.start(1)?;
        self.wait_until_ready(1)
    }

    pub(super) fn add_node(&mut self, number: u8) -> Result<(), DemoError> {
        self.clean_up_unfinished_node(number)?;
        if let Err(join_error) = self.join(number) {
            // An interrupted join may have registered the node's name although its key is lost. Remove it and retry.
            run_to_completion(self.client_command(1, &["node", "remove", &node_name(number)]), None)
                .map_err(|_| join_error)?;
            self.join(number)?;
        }
        self.start(number)?;
        self.wait_until_ready(number)?;
        println!("  node-{number} has joined");
        Ok(())
    }

    fn join(&self, number: u8) -> Result<(), DemoError> {
        let stdout = run_to_completion(self.client_command(1, &["join-token", "create"]), None)?;
        let token = stdout
            .split_whitespace()
            .find(|word| word.starts_with("argosy-join-"))
            .unwrap_or_default();
        let mut command = self.command(&["join", "--token-stdin"]);
        command.args(self.node_args(number));
        run_to_completion(command, Some(token)).map(|_| ())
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

    /// Creates the storage, the account and its key in one change, unless they already exist. The password file is
    /// written last, so an interrupted attempt is repeated in full.
    pub(super) fn create_account(&mut self) -> Result<(), DemoError> {
        let password_file = self.dir.join("demo-password");
        if password_file.exists() {
            return Ok(());
        }
        let files = self.dir.join("files");
        sys::create_private_dir(&files)?;
        let (public, private) = generate_host_key("ssh-ed25519").map_err(|error| DemoError::Key(error.into()))?;
        sys::write_file(&self.dir.join("demo-key"), private.as_bytes(), 0o600)?;
        let public = format!("{public} demo\n");
        sys::write_file(&self.dir.join("demo-key.pub"), public.as_bytes(), 0o644)?;
        let password = sys::generate_password()?;
        let home = json!({ "storage": "files", "folder": "/demo" });
        let account = json!({ "home": home, "keys": [public.trim_end()], "password": *password });
        let mut objects = vec![
            json!({ "kind": "storage", "name": "files", "spec": { "root": files.display().to_string() } }),
            json!({ "kind": "account", "name": "demo", "spec": account }),
        ];
        // If the demo was interrupted before saving the token that `init` printed, rotate the token.
        let has_token = self.dir.join(TOKEN_FILE).exists();
        if !has_token {
            let token = json!({ "administrator": "admin", "rotate": true });
            objects.push(json!({ "kind": "api-token", "name": "first", "spec": token }));
        }
        let objects = json!(objects).to_string();
        let response = self.run_client(1, &["apply", "--file", "-", "--wait"], Some(&objects))?;
        if !has_token {
            let token = response["secrets"][0]["secret"].as_str();
            self.save_token(token.ok_or(DemoError::MissingToken)?)?;
        }
        Ok(sys::write_file(
            &password_file,
            format!("{}\n", *password).as_bytes(),
            0o600,
        )?)
    }

    fn save_token(&self, token: &str) -> Result<(), DemoError> {
        Ok(sys::write_file(
            &self.dir.join(TOKEN_FILE),
            format!("{token}\n").as_bytes(),
            0o600,
        )?)
    }
}
