//! Drives a real client for each protocol: OpenSSH's `sftp` and `scp -O`, and curl for all others.

use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_cluster::harness_error;
use argosy_cluster::sim::{HarnessError, SimRng};

use super::tus;
use crate::faults::net::isolated_command;
use crate::limits::{
    CLIENT_TIMEOUT, CONNECT_TIMEOUT, FTP_PORT, FTPS_IMPLICIT_PORT, FTPS_PORT, HTTP_PORT, HTTPS_PORT, SFTP_PORT,
};

/// Password of the workload accounts, for protocols without key authentication.
pub const PASSWORD: &str = "correct horse battery staple";

/// Bandwidth limit for slow `sftp` transfers, in Kbit/s.
const SLOW_SFTP_RATE: &str = "400";
/// Bandwidth limit for slow curl transfers, in bytes per second. It must not be too low, because curl does not notice a
/// closed connection while it sleeps to keep to the limit.
const SLOW_CURL_RATE: &str = "400K";

/// A file transfer protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// SFTP.
    Sftp,
    /// Legacy SCP.
    Scp,
    /// Plain FTP.
    Ftp,
    /// Explicit FTPS (`AUTH TLS`).
    Ftps,
    /// Implicit FTPS.
    FtpsImplicit,
    /// The file API over plain HTTP.
    Http,
    /// The file API over HTTPS.
    Https,
    /// WebDAV over HTTPS.
    WebDav,
    /// Resumable tus uploads across two nodes. Downloads use the file API.
    Tus,
}

impl Protocol {
    /// All protocols.
    pub const ALL: [Self; 9] = [
        Self::Sftp,
        Self::Scp,
        Self::Ftp,
        Self::Ftps,
        Self::FtpsImplicit,
        Self::Http,
        Self::Https,
        Self::WebDav,
        Self::Tus,
    ];

    /// One protocol for each listener port.
    pub const ONE_PER_PORT: [Self; 6] = [
        Self::Sftp,
        Self::Ftp,
        Self::Ftps,
        Self::FtpsImplicit,
        Self::Http,
        Self::Https,
    ];

    /// Returns the display name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sftp => "SFTP",
            Self::Scp => "SCP",
            Self::Ftp => "FTP",
            Self::Ftps => "FTPS",
            Self::FtpsImplicit => "implicit FTPS",
            Self::Http => "HTTP",
            Self::Https => "HTTPS",
            Self::WebDav => "WebDAV",
            Self::Tus => "tus",
        }
    }

    /// Returns the port, which is the same on every node.
    fn port(self) -> u16 {
        match self {
            Self::Sftp | Self::Scp => SFTP_PORT,
            Self::Ftp => FTP_PORT,
            Self::Ftps => FTPS_PORT,
            Self::FtpsImplicit => FTPS_IMPLICIT_PORT,
            Self::Http => HTTP_PORT,
            Self::Https | Self::WebDav | Self::Tus => HTTPS_PORT,
        }
    }

    /// Returns the URL scheme and the path prefix for curl.
    fn scheme_and_prefix(self) -> (&'static str, &'static str) {
        match self {
            Self::Http => ("http", "/api/files/v1/tree/"),
            Self::Https | Self::Tus => ("https", "/api/files/v1/tree/"),
            Self::WebDav => ("https", "/dav/"),
            Self::FtpsImplicit => ("ftps", "/"),
            Self::Ftp | Self::Ftps | Self::Sftp | Self::Scp => ("ftp", "/"),
        }
    }

    /// Picks a random protocol.
    pub fn random(rng: &mut SimRng) -> Self {
        let index = usize::try_from(rng.below(Self::ALL.len() as u64)).unwrap_or(0);
        Self::ALL[index]
    }
}

/// Runs file transfer clients against the nodes. Cheap to clone.
#[derive(Clone)]
pub struct Clients {
    addresses: Arc<Vec<Ipv4Addr>>,
    key: PathBuf,
}

const SSH_OPTIONS: [&str; 8] = [
    "StrictHostKeyChecking=no",
    "UserKnownHostsFile=/dev/null",
    "GlobalKnownHostsFile=/dev/null",
    "LogLevel=ERROR",
    "ConnectTimeout=3",
    "ServerAliveInterval=2",
    "ServerAliveCountMax=3",
    "IdentitiesOnly=yes",
];

impl Clients {
    /// Creates clients for the nodes at `addresses`. `key` is the private key for SSH logins.
    pub fn new(addresses: Vec<Ipv4Addr>, key: PathBuf) -> Self {
        Self {
            addresses: Arc::new(addresses),
            key,
        }
    }

    /// Returns the number of nodes.
    pub fn node_count(&self) -> usize {
        self.addresses.len()
    }

    /// Uploads `from` to `name` on a node.
    ///
    /// # Errors
    /// Returns the client's error output if the upload fails.
    pub fn put(
        &self,
        protocol: Protocol,
        node: usize,
        account: &str,
        from: &Path,
        name: &str,
    ) -> Result<(), HarnessError> {
        match protocol {
            Protocol::Sftp => self.sftp(node, account, &format!("put {} {name}\n", from.display())),
            Protocol::Scp => self.scp([from.into(), self.remote(node, account, name)]),
            Protocol::Tus => {
                let clients = self;
                tus::Upload { clients, account, from }.put(node, name)
            }
            _ => self.curl_file(protocol, node, account, name, &["-T".as_ref(), from.as_ref()]),
        }
    }

    /// Starts a rate-limited upload of `from` to `name` that takes minutes to finish.
    ///
    /// # Errors
    /// Fails if the client cannot be spawned.
    pub fn spawn_slow_put(
        &self,
        protocol: Protocol,
        node: usize,
        account: &str,
        from: &Path,
        name: &str,
    ) -> Result<Child, HarnessError> {
        if protocol == Protocol::Sftp {
            let batch = format!("put {} \"{name}\"\n", from.display());
            return self.spawn_sftp(node, account, &batch, &["-l", SLOW_SFTP_RATE]);
        }

        // Over HTTP/2, curl keeps sending after the request is rejected, and the node discards some of that data.
        let args = [
            "--http1.1".as_ref(),
            "-T".as_ref(),
            from.as_ref(),
            "--limit-rate".as_ref(),
            SLOW_CURL_RATE.as_ref(),
        ];
        self.spawn_curl(
            protocol,
            node,
            account,
            &format!("{}{name}", protocol.scheme_and_prefix().1),
            &args,
        )
    }

    /// Starts a rate-limited SFTP download of `name` that takes minutes to finish.
    ///
    /// # Errors
    /// Fails if the client cannot be spawned.
    pub fn spawn_slow_get(&self, node: usize, account: &str, name: &str, to: &Path) -> Result<Child, HarnessError> {
        let batch = format!("get {name} {}\n", to.display());
        self.spawn_sftp(node, account, &batch, &["-l", SLOW_SFTP_RATE])
    }

    /// Downloads `name` from a node.
    ///
    /// # Errors
    /// Returns the client's error output if the download fails.
    pub fn get(
        &self,
        protocol: Protocol,
        node: usize,
        account: &str,
        name: &str,
        to: &Path,
    ) -> Result<(), HarnessError> {
        match protocol {
            Protocol::Sftp => self.sftp(node, account, &format!("get {name} {}\n", to.display())),
            Protocol::Scp => self.scp([self.remote(node, account, name), to.into()]),
            _ => self.curl_file(protocol, node, account, name, &["-o".as_ref(), to.as_ref()]),
        }
    }

    /// Returns `true` if the protocol's port accepts connections.
    pub fn is_open(&self, protocol: Protocol, node: usize) -> bool {
        let address = (self.addresses[node], protocol.port()).into();
        TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok()
    }

    /// Logs in to a node and out again.
    ///
    /// # Errors
    /// Returns the client's error output if the login fails.
    pub fn log_in(&self, protocol: Protocol, node: usize, account: &str) -> Result<(), HarnessError> {
        match protocol {
            Protocol::Sftp => self.sftp(node, account, "pwd\n"),
            // Plain `ssh` is enough: SCP authenticates like SFTP, and this shows that exec requests get a response.
            Protocol::Scp => {
                let mut command = self.ssh("ssh");
                command.args(["-p", &SFTP_PORT.to_string()]);
                command.arg(format!("{account}@{}", self.addresses[node])).arg("true");
                let result = wait_for_exit(spawn(command, "")?);
                // After successful authentication, the server rejects any command that is not a transfer.
                match result {
                    Err(error) if error.contains("scp") => Ok(()),
                    other => other,
                }
            }
            Protocol::Ftp | Protocol::Ftps | Protocol::FtpsImplicit => {
                self.curl_file(protocol, node, account, "", &["--list-only".as_ref()])
            }
            Protocol::Http | Protocol::Https | Protocol::Tus => self.curl_file(protocol, node, account, "", &[]),
            Protocol::WebDav => {
                let args = ["-X", "PROPFIND", "-H", "Depth: 0"].map(OsStr::new);
                self.curl_file(protocol, node, account, "", &args)
            }
        }
    }

    /// Runs an `sftp` batch against a node.
    ///
    /// # Errors
    /// Returns the error output of `sftp` if it fails.
    pub fn sftp(&self, node: usize, account: &str, batch: &str) -> Result<(), HarnessError> {
        wait_for_exit(self.spawn_sftp(node, account, batch, &[])?)
    }

    /// Spawns `sftp` with a batch and additional arguments.
    ///
    /// # Errors
    /// Fails if `sftp` cannot be spawned.
    pub fn spawn_sftp(
        &self,
        node: usize,
        account: &str,
        batch: &str,
        extra_args: &[&str],
    ) -> Result<Child, HarnessError> {
        let mut command = self.ssh("sftp");
        // No `-q`, because it makes a rejected login look like a closed connection.
        command.args(["-b", "-", "-P", &SFTP_PORT.to_string()]).args(extra_args);
        command.arg(format!("{account}@{}", self.addresses[node]));
        spawn(command, batch)
    }

    fn scp(&self, from_and_to: [OsString; 2]) -> Result<(), HarnessError> {
        let mut command = self.ssh("scp");
        command.args(["-O", "-P", &SFTP_PORT.to_string()]);
        command.args(from_and_to);
        wait_for_exit(spawn(command, "")?)
    }

    fn remote(&self, node: usize, account: &str, name: &str) -> OsString {
        format!("{account}@{}:/{name}", self.addresses[node]).into()
    }

    fn ssh(&self, program: &str) -> Command {
        let mut command = isolated_command(&[program, "-F", "none"]);
        for option in SSH_OPTIONS {
            command.args(["-o", option]);
        }
        command.arg("-i").arg(&self.key);
        command
    }

    fn curl_file(
        &self,
        protocol: Protocol,
        node: usize,
        account: &str,
        name: &str,
        args: &[&OsStr],
    ) -> Result<(), HarnessError> {
        self.curl(
            protocol,
            node,
            account,
            &format!("{}{name}", protocol.scheme_and_prefix().1),
            args,
        )
    }

    /// Runs curl with `args` against a path on a node.
    ///
    /// # Errors
    /// Returns the error output of curl if it fails or the server responds with an error.
    pub fn curl(
        &self,
        protocol: Protocol,
        node: usize,
        account: &str,
        path: &str,
        args: &[&OsStr],
    ) -> Result<(), HarnessError> {
        wait_for_exit(self.spawn_curl(protocol, node, account, path, args)?)
    }

    /// Like [`Self::curl`], but does not wait for curl to exit.
    ///
    /// # Errors
    /// Fails if curl cannot be spawned.
    pub fn spawn_curl(
        &self,
        protocol: Protocol,
        node: usize,
        account: &str,
        path: &str,
        args: &[&OsStr],
    ) -> Result<Child, HarnessError> {
        let mut command = isolated_command(&["curl", "-q", "-sS", "--fail", "--connect-timeout", "3"]);
        // Time out on an unresponsive server, as the SSH clients do.
        command.args(["--speed-limit", "1", "--speed-time", "8", "--ftp-method", "nocwd"]);
        // Certificate validation is not under test.
        command.arg("-k");

        match protocol {
            Protocol::Ftps => drop(command.arg("--ssl-reqd")),
            // Ensures that both HTTP versions are exercised. Also, over HTTP/2 curl hides the response to a rejected
            // request body.
            Protocol::Tus => drop(command.arg("--http1.1")),
            _ => {}
        }

        command.args(args).arg("--user").arg(format!("{account}:{PASSWORD}"));
        let scheme = protocol.scheme_and_prefix().0;
        let port = protocol.port();
        command.arg(format!("{scheme}://{}:{port}{path}", self.addresses[node]));
        spawn(command, "")
    }
}

fn spawn(mut command: Command, input: &str) -> Result<Child, HarnessError> {
    let with_context = |error: std::io::Error| harness_error!("failed to spawn the client: {error}");
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut child = command.spawn().map_err(with_context)?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the client has already exited, its own error output gives the reason.
        drop(stdin.write_all(input.as_bytes()));
    }
    Ok(child)
}

/// Waits for a client, and returns its error output if it fails.
pub fn wait_for_exit(mut child: Child) -> Result<(), HarnessError> {
    let deadline = Instant::now() + CLIENT_TIMEOUT;
    loop {
        match child.try_wait() {
            Ok(Some(status)) if status.success() => return Ok(()),
            Ok(Some(status)) => {
                let mut stderr = String::new();
                if let Some(mut pipe) = child.stderr.take() {
                    drop(std::io::Read::read_to_string(&mut pipe, &mut stderr));
                }
                return Err(harness_error!("{status}: {}", stderr.trim()));
            }
            Ok(None) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(5)),
            _ => {
                drop(child.kill());
                drop(child.wait());
                return Err(harness_error!("client timed out after {CLIENT_TIMEOUT:?}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_probes_cover_every_port() {
        for protocol in Protocol::ALL {
            let probed = Protocol::ONE_PER_PORT
                .iter()
                .any(|probe| probe.port() == protocol.port());
            assert!(probed, "{}", protocol.name());
        }
    }
}
