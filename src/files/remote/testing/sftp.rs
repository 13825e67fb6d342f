//! OpenSSH's `sshd` with one user, who exists only in the server's own mount namespace. It needs root.

use std::fs;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use tempfile::TempDir;

/// A running `sshd`. The login folder is [`Sshd::home`], and all methods block.
pub struct Sshd {
    /// The address to connect to.
    pub address: SocketAddr,
    folder: TempDir,
    /// All connections so far, each with the thread that waits for its process. `None` once the server is dropped.
    sessions: Arc<Mutex<Option<Vec<Session>>>>,
}

type Session = (TcpStream, Option<JoinHandle<()>>);

impl Sshd {
    /// The user name.
    pub const USER: &str = "partner";
    /// The user's password.
    pub const PASSWORD: &str = "partner-password";
    /// The login banner.
    pub const BANNER: &str = "Authorized use only.";
    const PASSWORD_HASH: &str =
        "$6$rounds=1000$argosy$Km1CxvqrCgGHZcUGSpIIv1nLc1gn6BeQRq70ocigSmG6RJgvHbn72cYDojrg/Z6IX5xjI8ZWCm3p7pVqcjYLy1";

    /// Starts a server on a free port of 127.0.0.1, with an Ed25519 and an ECDSA host key.
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self {
            address: listener.local_addr().unwrap(),
            folder: tempfile::tempdir().unwrap(),
            sessions: Arc::new(Mutex::new(Some(Vec::new()))),
        };
        let folder = server.folder.path().to_owned();
        let home = server.home();
        for path in [Path::new("/run/sshd"), &home, &folder.join("pam.d")] {
            fs::create_dir_all(path).unwrap();
        }
        let user = Self::USER;
        let hash = Self::PASSWORD_HASH;
        let home = home.display();
        let passwd = format!("{user}:x:0:0::{home}:/bin/sh\nsshd:x:65534:65534::/run/sshd:/bin/false\n");
        let pam = "auth required pam_unix.so nodelay\naccount required pam_permit.so\nsession required pam_permit.so\n";
        server.write("passwd", &passwd);
        server.write("shadow", &format!("{user}:{hash}:19000::::::\n"));
        server.write("pam.d/other", pam);
        server.write("banner", &format!("{}\n", Self::BANNER));
        server.write("log", "");
        server.replace_host_keys();
        server.configure("", &[]);

        // With one `sshd -i` for each connection, the port stays bound and changes apply without a restart.
        let script = "for f in passwd shadow pam.d; do mount -n --bind $f /etc/$f || exit; done; \
                      exec /usr/sbin/sshd -i -f \"$PWD/config\" -E \"$PWD/log\"";
        let sessions = server.sessions.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let mut sessions = sessions.lock();
                let Some(sessions) = sessions.as_mut() else { return };
                stream.set_nodelay(true).unwrap();
                let socket = || OwnedFd::from(stream.try_clone().unwrap());
                let mut command = Command::new("unshare");
                command.args(["--mount", "sh", "-c", script]).current_dir(&folder);
                let mut process = command.stdin(socket()).stdout(socket()).spawn().unwrap();
                let closed = stream.try_clone().unwrap();
                let waiter = std::thread::spawn(move || {
                    let _ = process.wait();
                    let _ = closed.shutdown(Shutdown::Both);
                });
                sessions.push((stream, Some(waiter)));
            }
        });
        server
    }

    /// Sets lines of `sshd_config` that take precedence, and the requests to deny (names of `sftp-server -Q requests`,
    /// such as `stat`, `setstat`, `rename` and `posix-rename`). Applies to new connections.
    pub fn configure(&self, options: &str, denied_requests: &[&str]) {
        let folder = self.folder.path().display();
        let denied = match denied_requests {
            [] => String::new(),
            requests => format!("-P {}", requests.join(",")),
        };
        let config = format!(
            "{options}\nHostKey {folder}/ed25519\nHostKey {folder}/ecdsa\nAuthorizedKeysFile {folder}/authorized\n\
             Banner {folder}/banner\nPermitRootLogin yes\nStrictModes no\nUsePAM yes\nLogLevel VERBOSE\n\
             Subsystem sftp internal-sftp {denied}\n"
        );
        self.write("config", &config);
    }

    /// Returns the user's login folder, which is empty at first.
    pub fn home(&self) -> PathBuf {
        self.folder.path().join("home")
    }

    /// Returns the public host key of the type `ed25519` or `ecdsa`.
    pub fn host_key(&self, key_type: &str) -> String {
        self.read(&format!("{key_type}.pub")).trim().to_owned()
    }

    /// Returns the fingerprint (`SHA256:...`) of the host key of the type `ed25519`, which clients prefer, or `ecdsa`.
    pub fn fingerprint(&self, key_type: &str) -> String {
        let line = self.keygen(&["-l", "-f", &format!("{key_type}.pub")]);
        line.split(' ').nth(1).unwrap().to_owned()
    }

    /// Generates new host keys.
    pub fn replace_host_keys(&self) {
        for key_type in ["ed25519", "ecdsa"] {
            self.generate_key(key_type, key_type);
        }
    }

    /// Makes `public_key` the only key with which the user can log in.
    pub fn authorize(&self, public_key: &str) {
        self.write("authorized", &format!("{public_key}\n"));
    }

    /// Generates and authorizes a key of the type `ed25519`, `ecdsa` or `rsa`, and returns the private key.
    pub fn client_key(&self, key_type: &str) -> String {
        self.generate_key("client", key_type);
        self.authorize(&self.read("client.pub"));
        self.read("client")
    }

    /// Returns the log, which has a line with `Accepted` or `Failed` for each login attempt.
    pub fn log(&self) -> String {
        self.read("log")
    }

    /// Returns the number of connections so far.
    pub fn connections(&self) -> usize {
        self.sessions.lock().as_ref().map_or(0, Vec::len)
    }

    /// Breaks all open connections.
    pub fn disconnect(&self) {
        for (stream, waiter) in self.sessions.lock().iter_mut().flatten() {
            let _ = stream.shutdown(Shutdown::Both);
            if let Some(waiter) = waiter.take() {
                waiter.join().unwrap();
            }
        }
    }

    fn generate_key(&self, name: &str, key_type: &str) {
        let _ = fs::remove_file(self.folder.path().join(name));
        let bits = if key_type == "rsa" { "2048" } else { "256" };
        self.keygen(&["-q", "-N", "", "-t", key_type, "-b", bits, "-f", name]);
    }

    fn keygen(&self, arguments: &[&str]) -> String {
        let mut command = Command::new("ssh-keygen");
        let output = command.args(arguments).current_dir(&self.folder).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path().join(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.folder.path().join(name), text).unwrap();
    }
}

impl Drop for Sshd {
    fn drop(&mut self) {
        self.disconnect();
        *self.sessions.lock() = None;
        // Ends the thread that accepts connections.
        let _ = TcpStream::connect(self.address);
    }
}
