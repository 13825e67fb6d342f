//! What the first start of a demo makes: its nodes, a storage, an account and its key.
//!
//! A kill or a power cut may break it off at any moment: the next start finds what is there, and goes on.

use argosy_auth::generate_host_key;
use serde_json::json;

use super::{Demo, DemoError, LOG_NAME, finish, name};
use crate::cli::sys;
use crate::server::config::{self, NodeConfig};

/// The file in a demo's folder with the first administrator's token.
const TOKEN_NAME: &str = "admin-token";

impl Demo {
    fn node_args(&self, number: u8) -> Vec<String> {
        let address = format!("127.0.0.{number}");
        let [_, admin, peer] = self.ports;
        vec![
            "--data".to_owned(),
            self.data(number).display().to_string(),
            "--name".to_owned(),
            name(number),
            "--peer".to_owned(),
            format!("{address}:{peer}"),
            "--service-address".to_owned(),
            address.clone(),
            "--admin".to_owned(),
            format!("{address}:{admin}"),
        ]
    }

    pub(super) fn make_first(&mut self) -> Result<(), DemoError> {
        self.clear(1)?;
        self.keep_ports()?;
        let port = self.ports[0].to_string();
        let mut command = self.command(&["init", "--sftp-port", &port]);
        command.args(self.node_args(1));
        let printed = finish(command, None)?;
        let token = printed
            .lines()
            .find_map(|line| line.strip_prefix("token: "))
            .unwrap_or_default();
        self.keep_token(token)?;
        self.start(1)?;
        self.wait_until_ready(1)
    }

    pub(super) fn make_next(&mut self, number: u8) -> Result<(), DemoError> {
        self.clear(number)?;
        if let Err(refused) = self.join(number) {
            // One that was broken off may have been let in already: it has the name, and nobody has its key.
            finish(self.client(1, &["node", "remove", &name(number)]), None).map_err(|_| refused)?;
            self.join(number)?;
        }
        self.start(number)?;
        self.wait_until_ready(number)?;
        println!("  node-{number} has joined");
        Ok(())
    }

    fn join(&self, number: u8) -> Result<(), DemoError> {
        let printed = finish(self.client(1, &["join-token", "create"]), None)?;
        let token = printed
            .split_whitespace()
            .find(|word| word.starts_with("argosy-join-"))
            .unwrap_or_default();
        let mut command = self.command(&["join", "--token-stdin"]);
        command.args(self.node_args(number));
        finish(command, Some(token)).map(|_| ())
    }

    /// Takes away what an `init` or a `join` that was broken off has left: the next one refuses such a folder. That of a
    /// node which has run is only without its configuration, and is left to people.
    fn clear(&self, number: u8) -> Result<(), DemoError> {
        let data = self.data(number);
        if !config::is_unfinished(&data) {
            return Ok(());
        }
        if data.join(LOG_NAME).exists() {
            let loaded = NodeConfig::load(&data, &|_| None);
            return loaded.map(|_| ()).map_err(DemoError::Config);
        }
        let half = data.join("cluster");
        std::fs::remove_dir_all(&half)
            .map_err(|error| DemoError::Io(format!("{} cannot be removed", half.display()), error))
    }

    /// The storage, the account and its key, all in one change; made once. The file with the password is written last,
    /// so that without it everything is made again.
    pub(super) fn make_account(&mut self) -> Result<(), DemoError> {
        let password = self.folder.join("demo-password");
        if password.exists() {
            return Ok(());
        }
        let files = self.folder.join("files");
        sys::make_private_folder(&files)?;
        let (public, private) = generate_host_key("ssh-ed25519").map_err(|error| DemoError::Key(error.into()))?;
        sys::write_file(&self.folder.join("demo-key"), private.as_bytes(), 0o600)?;
        let public = format!("{public} demo\n");
        sys::write_file(&self.folder.join("demo-key.pub"), public.as_bytes(), 0o644)?;
        let secret = sys::new_password()?;
        let home = json!({ "storage": "files", "folder": "/demo" });
        let account = json!({ "home": home, "keys": [public.trim_end()], "password": *secret });
        let mut objects = vec![
            json!({ "kind": "storage", "name": "files", "spec": { "root": files.display().to_string() } }),
            json!({ "kind": "account", "name": "demo", "spec": account }),
        ];
        // What `init` has printed is lost where nobody had the time to write it down.
        let has_token = self.folder.join(TOKEN_NAME).exists();
        if !has_token {
            let token = json!({ "administrator": "admin", "rotate": true });
            objects.push(json!({ "kind": "api-token", "name": "first", "spec": token }));
        }
        let objects = json!(objects).to_string();
        let answer = self.ask(1, &["apply", "--file", "-", "--wait"], Some(&objects))?;
        if !has_token {
            let token = answer["secrets"][0]["secret"].as_str();
            self.keep_token(token.ok_or(DemoError::MissingToken)?)?;
        }
        Ok(sys::write_file(&password, format!("{}\n", *secret).as_bytes(), 0o600)?)
    }

    fn keep_token(&self, token: &str) -> Result<(), DemoError> {
        Ok(sys::write_file(
            &self.folder.join(TOKEN_NAME),
            format!("{token}\n").as_bytes(),
            0o600,
        )?)
    }
}
