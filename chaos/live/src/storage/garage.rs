//! One Garage node beside each Argosy node, with the settings of the playbook and a disk of its own.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Instant;

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use argosy_storage::testing::{ACCESS_KEY_ID, SECRET_ACCESS_KEY};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::DISK_BYTES;
use crate::cluster::Cluster;
use crate::faults::disk::Disk;
use crate::faults::net::{Network, run_command};
use crate::limits::{POLL_INTERVAL, START_TIMEOUT};

const S3_PORT: u16 = 3900;
const RPC_PORT: u16 = 3901;
const ADMIN_PORT: u16 = 3903;
const BUCKET: &str = "files";

/// A Garage cluster, which is killed on drop.
pub struct Garage {
    /// The nodes, in the order of Argosy's.
    pub sites: Vec<Site>,
    program: PathBuf,
    /// The library built from `failing_writes.c`.
    library: PathBuf,
}

/// A Garage node.
pub struct Site {
    /// The file system with the metadata and the blocks.
    pub disk: Disk,
    /// The mount point. The other files of the node have the same path with an extension.
    root: PathBuf,
    admin_endpoint: String,
    process: Mutex<Option<Child>>,
}

fn write_file(path: &Path, content: &str) -> Result<(), HarnessError> {
    std::fs::write(path, content).map_err(|error| harness_error!("{}: {error}", path.display()))
}

impl Site {
    fn create(cluster: &Cluster, index: usize) -> Result<Self, HarnessError> {
        let address = cluster.net.address(index);
        let root = cluster.folder.join(format!("garage-{}", cluster.nodes[index].name));
        let folder = root.display();

        let config = format!(
            "metadata_dir = '{folder}/meta'\n\
             data_dir = '{folder}/data'\n\
             db_engine = 'sqlite'\n\
             replication_factor = 3\n\
             consistency_mode = 'consistent'\n\
             metadata_fsync = true\n\
             data_fsync = true\n\
             rpc_bind_addr = '{address}:{RPC_PORT}'\n\
             rpc_public_addr = '{address}:{RPC_PORT}'\n\
             rpc_secret = '{SECRET_ACCESS_KEY}'\n\
             rpc_timeout_msec = 10000\n\
             compression_level = 'none'\n\
             [s3_api]\n\
             s3_region = 'garage'\n\
             api_bind_addr = '127.0.0.1:{S3_PORT}'\n\
             [admin]\n\
             api_bind_addr = '{address}:{ADMIN_PORT}'\n"
        );

        write_file(&root.with_extension("toml"), &config)?;
        Ok(Self {
            disk: Disk::new(&root, DISK_BYTES)?,
            root,
            admin_endpoint: format!("http://{address}:{ADMIN_PORT}"),
            process: Mutex::default(),
        })
    }

    /// Returns the process ID.
    ///
    /// # Errors
    /// Fails if the node has been killed.
    pub fn pid(&self) -> Result<u32, HarnessError> {
        let pid = self.process.lock().as_ref().map(Child::id);
        pid.ok_or_else(|| harness_error!("Garage is not running"))
    }

    /// Kills the process with SIGKILL and reaps it.
    pub fn kill(&self) {
        if let Some(mut child) = self.process.lock().take() {
            drop(child.kill());
            drop(child.wait());
        }
    }

    fn switch(&self) -> PathBuf {
        self.root.with_extension("failing")
    }

    /// Fails every write of a block with EIO, until [`Self::repair_disk`].
    ///
    /// # Errors
    /// Fails if the file that turns this on cannot be written.
    pub fn break_disk(&self) -> Result<(), HarnessError> {
        write_file(&self.switch(), "")
    }

    /// Returns the number of writes that have failed since [`Self::break_disk`].
    pub fn failed_writes(&self) -> u64 {
        self.switch().metadata().map_or(0, |metadata| metadata.len())
    }

    /// Lets writes succeed again.
    ///
    /// # Errors
    /// Fails if the disk was not broken.
    pub fn repair_disk(&self) -> Result<(), HarnessError> {
        std::fs::remove_file(self.switch()).map_err(HarnessError::new)
    }

    /// Returns the number of seconds by which the node's clock is ahead of the real time, if the node responds.
    pub fn clock_offset(&self) -> Option<i64> {
        let url = format!("{}/health", self.admin_endpoint);
        let response = run_command(&["curl", "-q", "--silent", "--include", "--max-time", "5", &url]).ok()?;
        let date = response.lines().find_map(|line| line.strip_prefix("date: "))?;
        let time = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(date).ok()?;
        Some(time.as_second() - jiff::Timestamp::now().as_second())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Garage {
    /// Starts `program` in the network namespace of each node of `cluster`, and creates a bucket and a key.
    ///
    /// # Errors
    /// Returns the error of the first step that fails.
    pub fn start(program: &Path, cluster: &Cluster) -> Result<Self, HarnessError> {
        if !matches!(cluster.net, Network::Namespaces(_)) {
            return Err(harness_error!("Garage needs network namespaces; run this as root"));
        }

        let sites = (0..cluster.nodes.len()).map(|index| Site::create(cluster, index));
        let garage = Self {
            sites: sites.collect::<Result<_, _>>()?,
            program: program.to_owned(),
            library: build_library(&cluster.folder)?,
        };

        for (index, node) in cluster.nodes.iter().enumerate() {
            garage.spawn(cluster, index)?;
            let address = garage.run_cli(index, "node id --quiet")?;
            if index > 0 {
                garage.run_cli(0, &format!("node connect {address}"))?;
            }
            garage.run_cli(
                0,
                &format!("layout assign --zone {} --capacity 1G {address:.16}", node.name),
            )?;
        }

        garage.run_cli(0, "layout apply --version 1")?;
        garage.run_cli(0, &format!("key import --yes {ACCESS_KEY_ID} {SECRET_ACCESS_KEY}"))?;
        garage.run_cli(0, &format!("bucket create {BUCKET}"))?;
        garage.run_cli(
            0,
            &format!("bucket allow --read --write {BUCKET} --key {ACCESS_KEY_ID}"),
        )?;

        Ok(garage)
    }

    /// Starts node `index` with the clock of Argosy's node, and waits until it responds.
    fn spawn(&self, cluster: &Cluster, index: usize) -> Result<(), HarnessError> {
        let site = &self.sites[index];
        let io_error = |error: std::io::Error| harness_error!("cannot start Garage: {error}");
        let log = File::options()
            .create(true)
            .append(true)
            .open(site.root.with_extension("log"));
        let mut command = cluster.net.node_command(index);
        match &cluster.clocks {
            Some(clocks) => command.args(clocks.command_prefix(&cluster.nodes[index].name)),
            None => command.arg("env").arg(format!("LD_PRELOAD={}", self.library.display())),
        };
        command.arg(&self.program).arg("--config");
        command.arg(site.root.with_extension("toml")).arg("server");
        command.env("FAILING_FOLDER", site.root.join("data"));
        command.env("FAILING_SWITCH", site.switch());
        command.env("RUST_LOG", "warn").env("NO_COLOR", "1");
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(log.map_err(io_error)?);
        *site.process.lock() = Some(command.spawn().map_err(io_error)?);
        self.run_cli(index, "status").map(drop)
    }

    /// Starts a node that was killed, and synchronizes the metadata as `garage-sync.service` does.
    ///
    /// # Errors
    /// Fails if the node does not respond in time.
    pub fn restart(&self, cluster: &Cluster, index: usize) -> Result<(), HarnessError> {
        self.spawn(cluster, index)?;

        // The synchronization skips a peer that is not connected yet, and each direction has its own connection.
        let own = self.run_cli(index, "node id --quiet")?;
        for peer in (0..self.sites.len()).filter(|peer| *peer != index) {
            let address = self.run_cli(peer, "node id --quiet")?;
            self.run_cli(index, &format!("node connect {address}"))?;
            self.run_cli(peer, &format!("node connect {own}"))?;
        }

        self.run_cli(index, "repair --all-nodes --yes tables").map(drop)
    }

    /// Runs a command on node `index` and returns its output. Retries it while the nodes find each other.
    fn run_cli(&self, index: usize, line: &str) -> Result<String, HarnessError> {
        let program = self.program.to_string_lossy();
        let config = self.sites[index].root.with_extension("toml").display().to_string();
        let mut args = vec![&*program, "--config", &config];
        args.extend(line.split(' '));
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            match run_command(&args) {
                Ok(output) => return Ok(output.trim().to_owned()),
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    /// Returns the spec of a storage on which each node uses the Garage of its own machine.
    pub fn storage_spec() -> Value {
        json!({
            "type": "s3",
            "endpoint": format!("http://127.0.0.1:{S3_PORT}"),
            "region": "garage",
            "bucket": BUCKET,
            "access_key_id": ACCESS_KEY_ID,
            "secret_access_key": SECRET_ACCESS_KEY,
        })
    }

    /// Creates a token that reads the free space, and returns the storage's field `garage`.
    ///
    /// # Errors
    /// Fails if Garage refuses to create the token.
    pub fn admin_spec(&self) -> Result<Value, HarnessError> {
        let token = self.run_cli(0, "admin-token create --quiet --scope GetClusterStatus argosy")?;
        let endpoints: Vec<_> = self.sites.iter().map(|site| &site.admin_endpoint).collect();
        Ok(json!({"admin_endpoints": endpoints, "admin_token": token}))
    }
}

/// Compiles `failing_writes.c` in `folder`, and returns the path of the library.
fn build_library(folder: &Path) -> Result<PathBuf, HarnessError> {
    let source = folder.join("failing_writes.c");
    let library = source.with_extension("so");
    write_file(&source, include_str!("failing_writes.c"))?;
    run_command(&[
        "cc",
        "-shared",
        "-fPIC",
        "-o",
        &library.to_string_lossy(),
        &source.to_string_lossy(),
    ])?;
    Ok(library)
}
