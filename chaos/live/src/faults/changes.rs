//! Administrative changes made under load: replacing a member, changing its role, and rotating host keys and certificates.
//!
//! The node and admin API certificates are issued by the cluster's own CA and cannot be rotated on demand.

use std::path::{Path, PathBuf};

use argosy_cluster::harness_error;
use argosy_cluster::sim::{HarnessError, SimRng};
use serde_json::{Value, json};

use super::net::run_command;
use crate::cluster::Cluster;
use crate::limits::{CHANGE_TIMEOUT, MAX_REMOVAL_ATTEMPTS};

const SFTP_SERVICE_PATH: &str = "/api/v1/services/sftp";

/// Permanently removes node `index` by running the command on node `via`.
///
/// # Errors
/// Fails if the node is still a member after all attempts.
pub fn remove(cluster: &Cluster, index: usize, via: usize) -> Result<(), HarnessError> {
    let data = cluster.nodes[via].data.display().to_string();
    let name = cluster.nodes[index].name.clone();
    let mut last_error = HarnessError::default();
    for _ in 0..MAX_REMOVAL_ATTEMPTS {
        match cluster.run_cli(via, &["node", "remove", &name, "--data", &data], "") {
            Ok(_) => return Ok(()),
            // An earlier attempt succeeded after all.
            Err(error) if last_error != HarnessError::default() && error.contains("unknown node") => return Ok(()),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Replaces the removed node `index` with a new, empty node of the same name.
///
/// # Errors
/// Fails if the new node does not become a voter.
pub fn join_replacement(cluster: &Cluster, index: usize, via: usize) -> Result<(), HarnessError> {
    cluster.events.destroy(&cluster.nodes[index])?;
    cluster.join(index, via, &[])?;
    cluster.wait_voters(via, cluster.nodes.len())
}

/// Returns the index of a learner.
///
/// # Errors
/// Fails if the first node reports none.
pub fn find_learner(cluster: &Cluster) -> Result<usize, HarnessError> {
    let list = cluster.api(0)?.get("/api/v1/nodes", CHANGE_TIMEOUT)?;
    let mut members = list["nodes"].as_array().into_iter().flatten();
    let learner = members.find(|member| member["voter"] == false);
    let index = learner.and_then(|learner| {
        cluster
            .nodes
            .iter()
            .position(|node| learner["name"] == node.name.as_str())
    });
    index.ok_or_else(|| harness_error!("there is no learner: {list}"))
}

/// Promotes or demotes node `index` through its own admin API.
///
/// # Errors
/// Fails if the change is rejected.
pub fn change_role(cluster: &Cluster, index: usize, verb: &str) -> Result<(), HarnessError> {
    let path = format!("/api/v1/nodes/{}/{verb}", cluster.nodes[index].name);
    cluster.change(index, "POST", &path, None).map(drop)
}

/// Host key rotation in progress: the service offers both the new key and the old ones.
pub struct HostKeyRotation {
    new: String,
    old: Vec<Value>,
    node: usize,
}

impl HostKeyRotation {
    /// Creates a host key with a host certificate through the given node and offers it ahead of the existing keys. Also
    /// replaces the TLS certificate.
    ///
    /// # Errors
    /// Fails if a change or `ssh-keygen` fails.
    pub fn start(cluster: &Cluster, node: usize, rng: &mut SimRng) -> Result<Self, HarnessError> {
        let new = format!("key-{:08x}", rng.next_u64() >> 32);
        let path = format!("/api/v1/host-keys/{new}");
        let algorithm = *rng.pick(&["ed25519", "ecdsa-nistp256"]).unwrap_or(&"ed25519");
        cluster.change(node, "PUT", &path, Some(&json!({"spec": {"algorithm": algorithm}})))?;
        let created = cluster.api(node)?.get(&path, CHANGE_TIMEOUT)?;
        let public = created["spec"]["public_key"]
            .as_str()
            .ok_or("the host key has no public key")?;
        let certificate = sign_host_certificate(&cluster.folder, &new, public)?;
        let certified = json!({"spec": {"algorithm": algorithm, "certificate": certificate}});
        cluster.change(node, "PUT", &path, Some(&certified))?;
        cluster.replace_certificate(node)?;
        let service = cluster.api(node)?.get(SFTP_SERVICE_PATH, CHANGE_TIMEOUT)?;
        let old = service["spec"]["host_keys"].as_array().cloned().unwrap_or_default();
        let rotation = Self { new, old, node };
        let both: Vec<Value> = [&[json!(rotation.new)][..], &rotation.old].concat();
        rotation.set_host_keys(cluster, service["spec"].clone(), both)?;
        Ok(rotation)
    }

    /// Offers only the new key and deletes the old ones.
    ///
    /// # Errors
    /// Fails if a change fails.
    pub fn finish(&self, cluster: &Cluster) -> Result<(), HarnessError> {
        let service = cluster.api(self.node)?.get(SFTP_SERVICE_PATH, CHANGE_TIMEOUT)?;
        self.set_host_keys(cluster, service["spec"].clone(), vec![json!(self.new)])?;
        for old in self.old.iter().filter_map(Value::as_str) {
            cluster.change(self.node, "DELETE", &format!("/api/v1/host-keys/{old}"), None)?;
        }
        Ok(())
    }

    fn set_host_keys(&self, cluster: &Cluster, mut service: Value, keys: Vec<Value>) -> Result<(), HarnessError> {
        service["host_keys"] = keys.into();
        let path = format!("{SFTP_SERVICE_PATH}?wait=enforced");
        let body = json!({ "spec": service });
        cluster.change(self.node, "PUT", &path, Some(&body)).map(drop)
    }
}

/// Signs a host certificate for a public key with a CA created for this run.
fn sign_host_certificate(folder: &Path, name: &str, public: &str) -> Result<String, HarnessError> {
    let io_error = |path: &Path, error: std::io::Error| harness_error!("{}: {error}", path.display());
    let path_string = |path: &Path| path.display().to_string();

    let ca_key = folder.join("host-authority");
    if !ca_key.exists() {
        run_command(&[
            "ssh-keygen",
            "-q",
            "-t",
            "ed25519",
            "-N",
            "",
            "-f",
            &path_string(&ca_key),
        ])?;
    }

    let file: PathBuf = folder.join(format!("{name}.pub"));
    std::fs::write(&file, format!("{public}\n")).map_err(|error| io_error(&file, error))?;
    let ca_key = path_string(&ca_key);
    let file = path_string(&file);
    run_command(&[
        "ssh-keygen",
        "-q",
        "-s",
        &ca_key,
        "-I",
        name,
        "-h",
        "-n",
        "argosy",
        &file,
    ])?;

    let cert_file = folder.join(format!("{name}-cert.pub"));
    let line = std::fs::read_to_string(&cert_file).map_err(|error| io_error(&cert_file, error))?;
    Ok(line.trim().to_owned())
}
