//! Sets up a cluster on virtual machines the way an administrator would, and creates the workload's account.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use serde_json::{Value, json};

use super::guest::{self, BootImage};
use super::limits::{BOOT_TIMEOUT, FORGETFUL_FLUSH_LAG, REQUEST_TIMEOUT};
use super::machine::{Machine, MachineConfig, NodeSetup};
use super::run::{PowerCutBug, PowerCutConfig};
use crate::api::AdminClient;
use crate::cluster::{ACCOUNT, generate_key};
use crate::faults::netns::Namespaces;
use crate::limits::ADMIN_PORT;
use crate::workload::files::FileWorkload;

/// A set of virtual machines, each with one node and a private storage.
pub struct VmCluster {
    /// The virtual machines.
    pub machines: Vec<Machine>,
    /// Admin API client for each machine.
    pub apis: Vec<AdminClient>,
    /// File workload for each machine. Machines do not share a storage.
    pub files: Vec<FileWorkload>,
    token: String,
    // Declared after `machines`, so that their network links are dropped first.
    namespaces: Namespaces,
}

impl VmCluster {
    /// Creates and boots the machines, and waits until all nodes are ready.
    ///
    /// # Errors
    /// Fails if any setup step fails.
    pub fn start(config: &PowerCutConfig) -> Result<Self, HarnessError> {
        let image = guest::build_image(&config.program, config.kernel.as_deref(), &config.folder)?;
        let mut cluster = Self {
            machines: Vec::new(),
            apis: Vec::new(),
            files: Vec::new(),
            token: String::new(),
            namespaces: Namespaces::new()?,
        };

        let key = config.folder.join("key");
        generate_key(&key)?;

        for index in 0..config.nodes {
            cluster.add(index, config, &image)?;
        }
        cluster.wait_voters()?;

        let durability = match config.injected_bug {
            Some(PowerCutBug::RelaxedStorage) => "relaxed",
            _ => "strict",
        };
        // Each machine has its own disk, so the storage is not shared, which must not affect readiness.
        let storage = json!({"root": "/disk/files", "reserve": 0, "durability": durability, "required": false});
        cluster.put("/api/v1/storages/files", &storage)?;

        let account = json!({
            "enabled": true,
            "keys": [{"key": public_key(&key)?}],
            "home": {"storage": "files", "folder": format!("/{ACCOUNT}"), "grants": [{"allow": ["all"], "deny": ["links"]}]},
        });
        cluster.put(&format!("/api/v1/accounts/{ACCOUNT}?wait=enforced"), &account)?;

        for machine in &cluster.machines {
            let files = FileWorkload::new(vec![machine.address], config.folder.clone(), key.clone());
            cluster.files.push(files);
        }

        Ok(cluster)
    }

    fn add(&mut self, index: usize, config: &PowerCutConfig, image: &BootImage) -> Result<(), HarnessError> {
        let setup = match index {
            0 => NodeSetup::Init,
            _ => NodeSetup::Join(self.join_token()?),
        };

        let flush_lag = (config.injected_bug == Some(PowerCutBug::AckBeforeFlush)).then_some(FORGETFUL_FLUSH_LAG);
        let machine_config = MachineConfig {
            name: &format!("n{}", index + 1),
            address: self.namespaces.address(index),
            bridge: self.namespaces.bridge(),
            folder: &config.folder,
            accelerator: &config.accelerator,
        };

        let mut machine = Machine::new(&machine_config, image, flush_lag)?;
        machine.power_on(&setup, false)?;
        self.machines.push(machine);

        self.wait_until(index, "create its node", |cluster| {
            let output = cluster.machines[index].console_output();
            output
                .contains("GUEST made")
                .then_some(())
                .ok_or_else(|| last_lines(&output).into())
        })?;

        let output = self.machines[index].console_output();
        if index == 0 {
            let token = output.lines().find_map(|line| line.trim().strip_prefix("token: "));
            self.token = token.ok_or("`argosy init` printed no token")?.trim().to_owned();
            let ca_pem = extract_ca_certificate(&output).ok_or("the first machine printed no CA certificate")?;
            let file = config.folder.join("ca.crt");
            std::fs::write(&file, ca_pem).map_err(|error| harness_error!("{}: {error}", file.display()))?;
        }

        let address = SocketAddr::from((self.machines[index].address, ADMIN_PORT));
        let api = AdminClient::new(address, &config.folder.join("ca.crt"), &self.token)?;
        self.apis.push(api);
        self.wait_ready(index).map(drop)
    }

    /// Waits until node `index` reports ready, and returns the time that took.
    ///
    /// # Errors
    /// Fails if the node exits or is not ready in time.
    pub fn wait_ready(&mut self, index: usize) -> Result<Duration, HarnessError> {
        self.wait_until(index, "become ready", |cluster| {
            cluster.apis[index].get("/health/ready", REQUEST_TIMEOUT).map(drop)
        })
    }

    fn wait_voters(&mut self) -> Result<(), HarnessError> {
        let count = self.machines.len();
        let result = self.wait_until(0, "report all voters", |cluster| {
            let status = cluster.apis[0].get("/api/v1/status", REQUEST_TIMEOUT)?.to_string();
            let voters = status.matches("\"voter\":true").count();
            (voters == count).then_some(()).ok_or(status.into())
        });
        result.map(drop)
    }

    fn wait_until(
        &mut self,
        index: usize,
        goal: &str,
        mut condition: impl FnMut(&Self) -> Result<(), HarnessError>,
    ) -> Result<Duration, HarnessError> {
        let started = Instant::now();
        loop {
            let error = match condition(self) {
                Ok(()) => return Ok(started.elapsed()),
                Err(error) => error,
            };

            let machine = &mut self.machines[index];
            let output = machine.console_output();
            let failed = machine.has_exited() || guest_failed(&output);
            if failed || started.elapsed() > BOOT_TIMEOUT {
                let tail = last_lines(&output);
                return Err(harness_error!(
                    "{} failed to {goal}: {error}; console output:\n{tail}",
                    machine.name
                ));
            }

            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn join_token(&self) -> Result<String, HarnessError> {
        let result = self.apis[0].request("POST", "/api/v1/join-tokens", &[], None, REQUEST_TIMEOUT);
        let response = result.map_err(HarnessError::new)?;
        let token = response.body["token"].as_str();
        token
            .map(str::to_owned)
            .ok_or(harness_error!("no join token in the response: {}", response.body))
    }

    fn put(&self, path: &str, spec: &Value) -> Result<(), HarnessError> {
        let body = json!({ "spec": spec });
        let result = self.apis[0].request("PUT", path, &[], Some(&body), REQUEST_TIMEOUT);
        let response = result.map_err(HarnessError::new)?;
        match response.status {
            200..300 => Ok(()),
            status => Err(harness_error!("PUT {path}: {status} {}", response.body)),
        }
    }
}

/// Returns the console output since the last boot.
pub fn since_power_on(output: &str) -> &str {
    output.rfind("GUEST up").map_or("", |offset| &output[offset..])
}

/// Returns `true` if, since the last boot, the guest failed to mount its disk or the node exited.
fn guest_failed(output: &str) -> bool {
    let current_boot = since_power_on(output);
    current_boot.contains("GUEST cannot mount") || current_boot.contains("GUEST node ended")
}

fn last_lines(output: &str) -> String {
    let lines: Vec<&str> = output.lines().rev().take(12).collect();
    lines.into_iter().rev().collect::<Vec<_>>().join("\n")
}

/// Extracts the CA certificate that the guest script prints between two marker lines.
fn extract_ca_certificate(output: &str) -> Option<String> {
    let (_, rest) = output.split_once("GUEST authority")?;
    let (pem, _) = rest.split_once("GUEST made")?;
    Some(pem.replace('\r', "").trim().to_owned() + "\n")
}

fn public_key(key: &Path) -> Result<String, HarnessError> {
    let file: PathBuf = key.with_extension("pub");
    let contents = std::fs::read_to_string(&file).map_err(|error| harness_error!("{}: {error}", file.display()))?;
    Ok(contents.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_ca_certificate_from_console_output() {
        let output = "token: x\r\nGUEST authority\r\n-----BEGIN\r\nabc\r\n-----END\r\nGUEST made\r\n";
        assert_eq!(extract_ca_certificate(output).unwrap(), "-----BEGIN\nabc\n-----END\n");
        assert_eq!(extract_ca_certificate("GUEST made"), None);
    }

    #[test]
    fn ignores_failures_before_last_boot() {
        assert!(guest_failed("GUEST up after 5 s\nGUEST node ended with 1"));
        assert!(!guest_failed(
            "GUEST up after 5 s\nGUEST node ended with 1\nGUEST up after 5 s\n"
        ));
    }
}
