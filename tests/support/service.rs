//! Additional services and host keys for tests.

use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::{Value, json};

use super::process::{self, CommandOutput};
use super::{Account, ApiResponse, Cluster, Login, cluster};

static NEXT_PORT: AtomicU16 = AtomicU16::new(cluster::SFTP_PORT + 300);

/// Name of the TLS certificate that the test services share.
const CERTIFICATE: &str = "ftp-test";

/// A service created by one test and deleted on drop.
pub struct Service<'a> {
    cluster: &'a Cluster,
    /// Service name.
    pub name: String,
    /// Port on every node.
    pub port: u16,
    spec: Value,
}

impl<'a> Service<'a> {
    /// Creates a copy of the default SFTP service on a unique port, with `fields` overridden, and waits until it is
    /// enforced.
    #[track_caller]
    pub fn create(cluster: &'a Cluster, fields: &Value) -> Self {
        let port = NEXT_PORT.fetch_add(1, Ordering::Relaxed);
        let mut spec = cluster.api(0).get("/api/v1/services/sftp").assert_ok().json()["spec"].clone();
        spec["port"] = json!(port);
        let mut service = Self {
            cluster,
            name: format!("service-{port}"),
            port,
            spec,
        };
        service.update(fields);
        service
    }

    /// Creates a service of `kind` on a unique port and waits until it is enforced.
    #[track_caller]
    pub fn create_as(cluster: &'a Cluster, kind: &str, fields: &Value) -> Self {
        let port = NEXT_PORT.fetch_add(1, Ordering::Relaxed);
        let mut service = Self {
            cluster,
            name: format!("service-{port}"),
            port,
            spec: json!({"type": kind, "port": port}),
        };
        service.update(fields);
        service
    }

    /// Like [`create_as`](Self::create_as), and configures the shared test certificate if `kind` uses TLS.
    #[track_caller]
    pub fn create_with_tls(cluster: &'a Cluster, kind: &str, fields: &Value) -> Self {
        let mut fields = fields.clone();
        if !matches!(kind, "sftp" | "ftp" | "http") {
            let path = format!("/api/v1/certificates/{CERTIFICATE}");
            if cluster.api(0).get(&path).status != 200 {
                let spec = json!({"self_signed": {"names": ["ftp.example.org"], "valid_for": "30d"}});
                let path = format!("{path}?wait=enforced&timeout=10s");
                cluster.api(0).put(&path, &spec).assert_enforced();
            }
            fields["tls"] = json!({"certificates": [CERTIFICATE]});
        }
        Self::create_as(cluster, kind, &fields)
    }

    fn api_path(&self) -> String {
        format!("/api/v1/services/{}?wait=enforced&timeout=10s", self.name)
    }

    /// Updates `fields` and waits until every node enforces the change.
    #[track_caller]
    pub fn update(&mut self, fields: &Value) -> ApiResponse {
        self.merge(fields);
        self.cluster.api(0).put(&self.api_path(), &self.spec).assert_enforced()
    }

    /// Asserts that an update of `fields` is rejected, and returns the problem document as text.
    #[track_caller]
    pub fn assert_update_rejected(&self, fields: &Value) -> String {
        let mut spec = self.spec.clone();
        merge(&mut spec, fields);
        let response = self
            .cluster
            .api(1)
            .put(&self.api_path(), &spec)
            .assert_problem(&[400, 422]);
        response.json().to_string()
    }

    fn merge(&mut self, fields: &Value) {
        merge(&mut self.spec, fields);
    }

    /// Returns a login to this service on `node`.
    pub fn login(&self, account: &Account, node: usize) -> Login {
        let mut login = Login::new(self.cluster, account, node);
        login.server.set_port(self.port);
        login
    }
}

impl Drop for Service<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.cluster.api(0).delete(&self.api_path());
        }
    }
}

fn merge(spec: &mut Value, fields: &Value) {
    for (name, value) in fields.as_object().unwrap() {
        spec[name] = value.clone();
    }
}

/// Generates a host key in the cluster and returns its public key line.
#[track_caller]
pub fn create_host_key(cluster: &Cluster, name: &str, algorithm: &str) -> String {
    let path = format!("/api/v1/host-keys/{name}?wait=enforced&timeout=10s");
    cluster
        .api(0)
        .put(&path, &json!({"algorithm": algorithm}))
        .assert_enforced();
    let host_key = cluster
        .api(0)
        .get(&format!("/api/v1/host-keys/{name}"))
        .assert_ok()
        .json();
    host_key["spec"]["public_key"].as_str().unwrap().to_owned()
}

/// Runs `ssh-keygen` and asserts that it succeeds.
#[track_caller]
pub fn ssh_keygen(args: &[&str]) -> CommandOutput {
    let mut command: Command = process::command("ssh-keygen");
    command.arg("-q").args(args);
    process::run(command, b"").assert_ok()
}
