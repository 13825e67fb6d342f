//! Real WebDAV servers.

use std::fs::{self, File, Permissions};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The program that serves WebDAV.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DavProgram {
    /// `rclone serve webdav`.
    Rclone,
    /// Apache with `mod_dav`. It needs root, and only `tests/run --full` installs it.
    Apache,
}

/// A running server. It is killed on drop, and by the kernel when the thread that started it ends.
pub struct DavServer {
    /// The URL of [`DavServer::root`].
    pub url: String,
    child: Child,
    folder: TempDir,
}

impl DavServer {
    /// The user name.
    pub const USER: &str = "partner";
    /// The user's password.
    pub const PASSWORD: &str = "password";
    const PASSWORD_HASH: &str = "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=";

    /// Starts a server. With `tls`, which is a self-signed certificate for 127.0.0.1 and its key in PEM, the server
    /// presents that certificate and requires it of clients too.
    pub fn start(program: DavProgram, tls: Option<&str>) -> Self {
        let start = Instant::now();
        let (mut server, mut address) = Self::spawn(program, tls);
        while TcpStream::connect(address).is_err() {
            let log = fs::read_to_string(server.folder.path().join("log")).unwrap();
            assert!(start.elapsed() < START_TIMEOUT, "{program:?} did not start:\n{log}");
            if server.child.try_wait().unwrap().is_some() {
                let log = fs::read_to_string(server.folder.path().join("log")).unwrap();
                assert!(
                    log.contains("in use"),
                    "{program:?} exited; see tests/install.sh:\n{log}"
                );
                (server, address) = Self::spawn(program, tls);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        server
    }

    fn spawn(program: DavProgram, tls: Option<&str>) -> (Self, SocketAddr) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        fs::create_dir(path.join("dav")).unwrap();
        fs::write(path.join("users"), format!("{}:{}\n", Self::USER, Self::PASSWORD_HASH)).unwrap();
        fs::write(path.join("tls.pem"), tls.unwrap_or_default()).unwrap();
        let log = File::create(path.join("log")).unwrap();
        let mut command = Command::new("setpriv");
        command
            .args(["--pdeathsig", "KILL"])
            .current_dir(path)
            .env("HOME", path);
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        match program {
            DavProgram::Rclone => {
                command.args(["rclone", "serve", "webdav", "dav", "--baseurl=/dav", "--htpasswd=users"]);
                command.args(["--dir-cache-time=0", "--addr", &address.to_string()]);
                if tls.is_some() {
                    command.args(["--cert=tls.pem", "--key=tls.pem", "--client-ca=tls.pem"]);
                }
            }
            DavProgram::Apache => {
                let modules = "mpm_event authn_core authn_file auth_basic authz_core authz_user dir dav dav_fs ssl";
                let load = |name| format!("LoadModule {name}_module /usr/lib/apache2/modules/mod_{name}.so\n");
                let mut config: String = modules.split(' ').map(load).collect();
                config += &format!(
                    "ServerName 127.0.0.1\nListen {address}\nPidFile pid\nErrorLog log\nDocumentRoot .\n\
                     DavLockDB locks\n<Location /dav>\nDav On\nAuthType Basic\nAuthName test\nAuthUserFile users\n\
                     Require valid-user\n</Location>\n"
                );
                if tls.is_some() {
                    config += "SSLEngine On\nSSLCertificateFile tls.pem\nSSLCACertificateFile tls.pem\n\
                               SSLVerifyClient require\n";
                }
                fs::write(path.join("config"), config).unwrap();
                // Apache does not serve as root, and switching users itself would clear the parent-death signal.
                for name in ["", "dav", "log"] {
                    fs::set_permissions(path.join(name), Permissions::from_mode(0o777)).unwrap();
                }
                command.args(["--reuid=65534", "--regid=65534", "--clear-groups"]);
                command
                    .args(["/usr/sbin/apache2", "-X", "-f", "config", "-d"])
                    .arg(path);
            }
        }
        let url = format!("{}://{address}/dav", if tls.is_some() { "https" } else { "http" });
        let child = command.spawn().unwrap();
        (Self { url, child, folder }, address)
    }

    /// Returns the folder that is served, which is empty at first.
    pub fn root(&self) -> PathBuf {
        self.folder.path().join("dav")
    }
}

impl Drop for DavServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
