//! A real Samba file server. It needs root.

use std::fs::{self, File};
use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running server with one share. It is killed on drop, and by the kernel when the thread that started it ends.
pub struct Samba {
    /// Where it listens.
    pub address: SocketAddr,
    child: Child,
    folder: TempDir,
}

impl Samba {
    /// The name of the share.
    pub const SHARE: &str = "files";
    /// The user name, with its domain.
    pub const USER: &str = "CORP\\root";
    /// The user's password.
    pub const PASSWORD: &str = "share-password";

    /// Starts a server that requires signing.
    pub fn start() -> Self {
        Self::start_with("")
    }

    /// Starts a server with further lines of `smb.conf`, which begin in the section `[global]`.
    pub fn start_with(settings: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();

        fs::create_dir(path.join(Self::SHARE)).unwrap();
        let config = include_str!("smb.conf")
            .replace("FOLDER", path.to_str().unwrap())
            .replace("PORT", &address.port().to_string());
        fs::write(path.join("smb.conf"), config + settings + "\n").unwrap();
        add_user(path);

        let child = spawn(path, address);
        Self { address, child, folder }
    }

    /// Returns the folder that is shared, which is empty at first.
    pub fn root(&self) -> PathBuf {
        self.folder.path().join(Self::SHARE)
    }

    /// Kills all processes of the server.
    pub fn stop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Kills the server if it runs, and starts it on the same port.
    pub fn restart(&mut self) {
        self.stop();

        let start = Instant::now();
        while TcpStream::connect(self.address).is_ok() {
            assert!(start.elapsed() < START_TIMEOUT, "Samba did not stop");
            std::thread::sleep(POLL_INTERVAL);
        }

        self.child = spawn(self.folder.path(), self.address);
    }

    /// Starts `smbclient` on the share. It runs the commands on its standard input until that is closed.
    pub fn client(&self) -> Child {
        Command::new("smbclient")
            .arg(format!("//{}/{}", self.address.ip(), Self::SHARE))
            .arg(format!("--port={}", self.address.port()))
            .arg(format!("--user={}%{}", Self::USER, Self::PASSWORD))
            .arg("--configfile=/dev/null")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap()
    }
}

impl Drop for Samba {
    fn drop(&mut self) {
        self.stop();
    }
}

fn add_user(folder: &Path) {
    let mut command = Command::new("smbpasswd");
    command
        .arg("-c")
        .arg(folder.join("smb.conf"))
        .args(["-s", "-a", "root"]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();

    writeln!(child.stdin.take().unwrap(), "{0}\n{0}", Samba::PASSWORD).unwrap();
    assert!(child.wait().unwrap().success(), "smbpasswd failed");
}

/// Starts `smbd`, and waits until it listens.
fn spawn(folder: &Path, address: SocketAddr) -> Child {
    let log = File::create(folder.join("log")).unwrap();
    let _ = fs::remove_file(folder.join("smbd.pid"));

    // All processes of a PID namespace end with the first. That is a shell, because smbd clears the parent-death
    // signal when it changes its user.
    let mut child = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "unshare", "--pid", "--kill-child", "sh", "-c"])
        .arg("/usr/sbin/smbd --foreground --debug-stdout --configfile=\"$0\"; exit")
        .arg(folder.join("smb.conf"))
        .stdin(Stdio::null())
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .spawn()
        .unwrap();

    let start = Instant::now();
    while TcpStream::connect(address).is_err() {
        let is_starting = child.try_wait().unwrap().is_none() && start.elapsed() < START_TIMEOUT;
        let log = fs::read_to_string(folder.join("log")).unwrap();
        assert!(is_starting, "Samba did not start; see tests/install.sh:\n{log}");
        std::thread::sleep(POLL_INTERVAL);
    }
    child
}
