//! Tests of the `webhook` and `email` actions against Python's HTTP server and aiosmtpd.

mod approval;
mod delivery;
mod email;
mod links;
mod mailed_files;
mod operators;
mod reports;
mod sent_files;
mod shares;
mod webhook;

use serde_json::{Value, json};

use crate::support::background::BackgroundClient;
use crate::support::client::python_command;
use crate::support::process::CommandOutput;
use crate::support::{Account, Cluster, Login};

const SIGNING_SECRET: &str = "whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
const SMTP_PASSWORD: &str = "mail pässword";
/// A file name that tries to alter JSON, forms, HTML, headers, SMTP and templates.
const HOSTILE_NAME: &str = "é\",\"x\":\"&y=<b>\r\nBcc: eve@example.org\r\n.\r\n{{ id }}.csv";

/// A node, an account and the servers of `notification_servers.py`.
struct Fixture {
    cluster: Cluster,
    account: Account,
    servers: BackgroundClient,
    ports: Value,
}

impl Fixture {
    fn start() -> Self {
        let cluster = Cluster::start(1);
        let arguments =
            json!({"folder": cluster.path(""), "signing_secret": SIGNING_SECRET, "password": SMTP_PASSWORD});
        let mut servers = BackgroundClient::start(python_command("notification_servers.py", &arguments.to_string()));
        Self {
            account: Account::create(&cluster),
            ports: servers.expect("ports")["ports"].take(),
            cluster,
            servers,
        }
    }

    /// Returns the path of a file in the cluster's temporary directory, which has the certificates.
    fn path(&self, name: &str) -> String {
        self.cluster.path(name).display().to_string()
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    /// Runs the CLI with arguments that contain no spaces.
    fn cli(&self, line: &str, input: &str) -> CommandOutput {
        self.cluster
            .cli(0, &line.split_whitespace().collect::<Vec<_>>(), input.as_bytes())
    }

    /// Creates or replaces a handler for the files that arrive at `glob`.
    #[track_caller]
    fn put_handler(&self, name: &str, glob: &str, action: Value) {
        let spec = json!({"filter": {"events": ["file-arrived"], "path": glob}, "action": action});
        let path = format!("/api/v1/event-handlers/{name}?wait=enforced");
        self.cluster.api(0).put(&path, &spec).assert_enforced();
    }

    /// Asserts that `event-handler test` fails with a message that contains `expected`, and returns the output.
    #[track_caller]
    fn assert_test_fails(&self, handler: &str, expected: &str) -> String {
        let output = self.cli(&format!("event-handler test {handler}"), "");
        let output = output.assert_failed().combined();
        assert!(output.contains(expected), "{output}");
        output
    }

    fn upload(&self, names: &[&str]) {
        let login = Login::new(&self.cluster, &self.account, 0);
        login.python("upload_names.py", json!({"names": names})).assert_ok();
    }

    /// Asserts that none of `secrets` is in the node's log, its journal or an export.
    #[track_caller]
    fn assert_hidden(&self, secrets: &[&str]) {
        let node = &self.cluster.nodes[0];
        let mut text = node.log_text() + &self.cli("export", "").assert_ok().combined();
        for segment in argosy_events::list_segments(&node.data_dir.join("events")).unwrap() {
            text += &String::from_utf8_lossy(&segment.read().unwrap());
        }
        for secret in secrets {
            assert!(!text.contains(secret), "{secret} was revealed");
        }
    }
}

fn body_json(report: &Value) -> Value {
    serde_json::from_str(report["body"].as_str().unwrap()).unwrap_or_else(|error| panic!("{error}: {report}"))
}
