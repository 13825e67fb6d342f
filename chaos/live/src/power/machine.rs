//! A QEMU virtual machine with a lossy disk and an address on the test network.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use argosy_cluster::harness_error;
use argosy_cluster::sim::{HarnessError, SimRng};
use parking_lot::{Mutex, MutexGuard};

use super::disk::{Disk, LossMode, LossStats};
use super::guest::BootImage;
use super::limits::{DISK_BYTES, DISK_CONNECT_TIMEOUT, MEMORY_MIB};
use super::nbd;
use crate::faults::net::{isolated_command, run_command};

/// How the guest creates its node if the disk does not contain one yet.
#[derive(Debug, Clone)]
pub enum NodeSetup {
    /// Initializes a new cluster.
    Init,
    /// Joins an existing cluster with the given join token.
    Join(String),
}

/// A virtual machine, either running or powered off.
pub struct Machine {
    /// Node name, such as `n1`.
    pub name: String,
    /// IP address of the guest.
    pub address: std::net::Ipv4Addr,
    /// Path of the serial console log, which includes the node's output.
    pub log: PathBuf,
    image: BootImage,
    tap: String,
    link_script: PathBuf,
    accelerator: String,
    folder: PathBuf,
    disk: Arc<Mutex<Disk>>,
    running: Option<Running>,
}

struct Running {
    qemu: Child,
    stop: Arc<AtomicBool>,
    nbd_thread: JoinHandle<()>,
}

/// Configuration of a virtual machine.
pub struct MachineConfig<'a> {
    /// Node name, such as `n1`.
    pub name: &'a str,
    /// IP address of the guest.
    pub address: std::net::Ipv4Addr,
    /// Name of the network bridge to attach to.
    pub bridge: &'a str,
    /// Directory for the console log and the NBD socket.
    pub folder: &'a Path,
    /// QEMU accelerator: `tcg`, or `kvm` if the host supports it.
    pub accelerator: &'a str,
}

impl Machine {
    /// Creates a powered-off machine with an empty ext4 file system on its disk.
    ///
    /// # Errors
    /// Fails if the disk or the network script cannot be created.
    pub fn new(
        config: &MachineConfig<'_>,
        image: &BootImage,
        flush_lag: Option<Duration>,
    ) -> Result<Self, HarnessError> {
        let disk_image = config.folder.join(format!("{}.fresh", config.name));
        let path = disk_image.display().to_string();
        let file = std::fs::File::create(&disk_image).map_err(|error| harness_error!("{path}: {error}"))?;
        file.set_len(DISK_BYTES)
            .map_err(|error| harness_error!("{path}: {error}"))?;
        run_command(&["mkfs.ext4", "-q", "-F", "-E", "nodiscard,lazy_itable_init=1", &path])?;
        let disk = Disk::load(&disk_image, flush_lag)?;
        std::fs::remove_file(&disk_image).map_err(|error| harness_error!("{path}: {error}"))?;

        // QEMU creates the tap device itself, so the device disappears when QEMU exits. This script attaches it to the
        // bridge.
        let link_script = config.folder.join("link-up");
        let script = format!("#!/bin/sh\nexec ip link set \"$1\" master {} up\n", config.bridge);
        std::fs::write(&link_script, script)
            .and_then(|()| std::fs::set_permissions(&link_script, std::fs::Permissions::from_mode(0o755)))
            .map_err(|error| harness_error!("{}: {error}", link_script.display()))?;
        Ok(Self {
            name: config.name.to_owned(),
            address: config.address,
            log: config.folder.join(format!("{}.log", config.name)),
            image: image.clone(),
            tap: format!("{}{}", config.bridge, config.name),
            link_script,
            accelerator: config.accelerator.to_owned(),
            folder: config.folder.to_owned(),
            disk: Arc::new(Mutex::new(disk)),
            running: None,
        })
    }

    /// Locks and returns the disk.
    pub fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock()
    }

    /// Returns the console output so far.
    pub fn console_output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Boots the machine. With `eager`, the guest kernel writes back dirty pages quickly.
    ///
    /// # Errors
    /// Fails if the NBD socket cannot be bound or QEMU cannot be started.
    pub fn power_on(&mut self, setup: &NodeSetup, eager: bool) -> Result<(), HarnessError> {
        let socket = self.folder.join(format!("{}.disk", self.name));
        drop(std::fs::remove_file(&socket));
        let listener = UnixListener::bind(&socket).map_err(|error| harness_error!("{}: {error}", socket.display()))?;
        let with_context = |error: std::io::Error| harness_error!("{}: {error}", self.name);
        listener.set_nonblocking(true).map_err(with_context)?;
        let qemu = self.qemu_command(&socket, setup, eager).spawn().map_err(with_context)?;
        let stop = Arc::new(AtomicBool::new(false));
        let disk = self.disk.clone();
        let thread_stop = stop.clone();
        let nbd_thread = std::thread::spawn(move || serve(&listener, &disk, &thread_stop));
        self.running = Some(Running { qemu, stop, nbd_thread });
        Ok(())
    }

    fn qemu_command(&self, socket: &Path, setup: &NodeSetup, eager: bool) -> Command {
        let (subcommand, token) = match setup {
            NodeSetup::Init => ("init", ""),
            NodeSetup::Join(token) => ("join", token.as_str()),
        };
        let kernel_args = format!(
            "console=ttyS0 quiet panic=-1 rdinit=/init NODE={} ADDRESS={} VERB={subcommand} TOKEN={token} EAGER={}",
            self.name,
            self.address,
            u8::from(eager),
        );
        let last_octet = self.address.octets()[3];

        let mut qemu = isolated_command(&["qemu-system-x86_64", "-nodefaults", "-no-user-config"]);
        qemu.args([
            "-display",
            "none",
            "-no-reboot",
            "-machine",
            "q35",
            "-cpu",
            "max",
            "-smp",
            "1",
        ]);
        qemu.args(["-accel", &self.accelerator, "-m", &format!("{MEMORY_MIB}M")]);

        qemu.arg("-kernel")
            .arg(&self.image.kernel)
            .arg("-initrd")
            .arg(&self.image.initramfs);
        qemu.args(["-append", &kernel_args]);

        let log = format!("file,id=console,append=on,path={}", self.log.display());
        qemu.args(["-chardev", &log, "-serial", "chardev:console"]);

        let disk = format!(
            "driver=nbd,node-name=disk,server.type=unix,server.path={},cache.direct=on,cache.no-flush=off",
            socket.display()
        );
        qemu.args(["-blockdev", &disk]);
        qemu.args(["-device", "virtio-blk-pci,drive=disk,write-cache=on"]);

        let net = format!(
            "tap,id=net,ifname={},script={},downscript=no",
            self.tap,
            self.link_script.display()
        );
        qemu.args(["-netdev", &net]);
        let nic = format!("virtio-net-pci,netdev=net,romfile=,mac=52:54:00:87:00:{last_octet:02x}");
        qemu.args(["-device", &nic, "-device", "virtio-rng-pci"]);

        qemu.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::inherit());
        qemu
    }

    /// Returns `true` if QEMU is no longer running.
    pub fn has_exited(&mut self) -> bool {
        let running = self.running.as_mut();
        running.is_none_or(|running| !matches!(running.qemu.try_wait(), Ok(None)))
    }

    /// Cuts the power by killing QEMU with SIGKILL. Disk requests that QEMU has already sent are still processed.
    pub fn power_off(&mut self) {
        if let Some(mut running) = self.running.take() {
            drop(running.qemu.kill());
            drop(running.qemu.wait());
            running.stop.store(true, Ordering::Relaxed);
            drop(running.nbd_thread.join());
        }
    }

    /// Decides which unflushed writes survive the power cut.
    pub fn apply_loss(&self, loss_mode: LossMode, rng: &mut SimRng) -> LossStats {
        self.disk().cut(loss_mode, rng)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.power_off();
    }
}

/// Accepts one NBD connection and serves the disk until it closes.
fn serve(listener: &UnixListener, disk: &Mutex<Disk>, stop: &AtomicBool) {
    let deadline = Instant::now() + DISK_CONNECT_TIMEOUT;
    while Instant::now() < deadline && !stop.load(Ordering::Relaxed) {
        match listener.accept() {
            Ok((mut stream, _)) => {
                if stream.set_nonblocking(false).is_ok() {
                    // An error is expected here, because killing QEMU breaks the connection.
                    drop(nbd::serve(&mut stream, disk));
                }
                return;
            }
            Err(_) => std::thread::sleep(Duration::from_millis(5)),
        }
    }
}
