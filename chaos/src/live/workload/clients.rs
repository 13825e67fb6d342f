//! The ways in which partners come, each with its real client: OpenSSH's `sftp` and `scp -O`, curl for all others.
//!
//! What is moved, and what that shows, is left to `files`; the steps of an upload in steps to `tus`.

use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_cluster::harness_error;
use argosy_cluster::sim::{Dice, HarnessError};

use super::tus;
use crate::live::faults::net::apart;
use crate::live::limits::{
    CLIENT_MAX, CONNECT_MAX, FTP_PORT, FTPS_IMPLICIT_PORT, FTPS_PORT, HTTP_PORT, HTTPS_PORT, SFTP_PORT,
};

/// The password of the load's accounts, for the ways that know no keys.
pub const PASSWORD: &str = "correct horse battery staple";

/// How slow `sftp` is made, in Kbit/s.
const SLOW_KBITS: &str = "400";
/// How slow curl is made, in bytes a second: while it waits to keep its rate it sees nothing, so it may not wait long.
const SLOW_BYTES: &str = "400K";

/// A way in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// SFTP.
    Sftp,
    /// The legacy form of SCP.
    Scp,
    /// FTP in clear.
    Ftp,
    /// FTP with AUTH TLS.
    Ftps,
    /// FTP that begins with TLS.
    FtpsImplicit,
    /// The file API over HTTP in clear.
    Http,
    /// The file API over HTTPS.
    Https,
    /// WebDAV over HTTPS.
    WebDav,
    /// Up in steps through two nodes, down by the file API.
    Tus,
}

impl Way {
    /// All.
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

    /// One for each port.
    pub const PORTS: [Self; 6] = [
        Self::Sftp,
        Self::Ftp,
        Self::Ftps,
        Self::FtpsImplicit,
        Self::Http,
        Self::Https,
    ];

    /// How it is told.
    pub fn word(self) -> &'static str {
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

    /// The port on every node.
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

    /// Where curl finds files: the scheme, and what stands before a name.
    fn place(self) -> (&'static str, &'static str) {
        match self {
            Self::Http => ("http", "/api/files/v1/tree/"),
            Self::Https | Self::Tus => ("https", "/api/files/v1/tree/"),
            Self::WebDav => ("https", "/dav/"),
            Self::FtpsImplicit => ("ftps", "/"),
            Self::Ftp | Self::Ftps | Self::Sftp | Self::Scp => ("ftp", "/"),
        }
    }

    /// Any of them.
    pub fn any(dice: &mut Dice) -> Self {
        let at = usize::try_from(dice.below(Self::ALL.len() as u64)).unwrap_or(0);
        Self::ALL[at]
    }
}

/// The clients of all partners. Clones are the same.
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
    /// Clients of the nodes at these addresses; `key` lets in over SSH.
    pub fn new(addresses: Vec<Ipv4Addr>, key: PathBuf) -> Self {
        Self {
            addresses: Arc::new(addresses),
            key,
        }
    }

    /// How many nodes there are.
    pub fn nodes(&self) -> usize {
        self.addresses.len()
    }

    /// Uploads `from` to `name` at a node.
    ///
    /// # Errors
    /// What the client said.
    pub fn put(&self, way: Way, node: usize, account: &str, from: &Path, name: &str) -> Result<(), HarnessError> {
        match way {
            Way::Sftp => self.sftp(node, account, &format!("put {} {name}\n", from.display())),
            Way::Scp => self.scp([from.into(), self.remote(node, account, name)]),
            Way::Tus => {
                let clients = self;
                tus::Upload { clients, account, from }.put(node, name)
            }
            _ => self.curl_file(way, node, account, name, &["-T".as_ref(), from.as_ref()]),
        }
    }

    /// Begins to upload `from` to `name` at a node, so slowly that it takes minutes.
    ///
    /// # Errors
    /// What the system said.
    pub fn put_slowly(
        &self,
        way: Way,
        node: usize,
        account: &str,
        from: &Path,
        name: &str,
    ) -> Result<Child, HarnessError> {
        if way == Way::Sftp {
            let batch = format!("put {} \"{name}\"\n", from.display());
            return self.spawn_sftp(node, account, &batch, &["-l", SLOW_KBITS]);
        }
        // Over HTTP/2 curl sends on after it was refused, and the node throws some of it away.
        let words = [
            "--http1.1".as_ref(),
            "-T".as_ref(),
            from.as_ref(),
            "--limit-rate".as_ref(),
            SLOW_BYTES.as_ref(),
        ];
        self.spawn_curl(way, node, account, &format!("{}{name}", way.place().1), &words)
    }

    /// Begins to download `name` from a node by SFTP, so slowly that it takes minutes.
    ///
    /// # Errors
    /// What the system said.
    pub fn get_slowly(&self, node: usize, account: &str, name: &str, to: &Path) -> Result<Child, HarnessError> {
        let batch = format!("get {name} {}\n", to.display());
        self.spawn_sftp(node, account, &batch, &["-l", SLOW_KBITS])
    }

    /// Downloads `name` from a node.
    ///
    /// # Errors
    /// What the client said.
    pub fn get(&self, way: Way, node: usize, account: &str, name: &str, to: &Path) -> Result<(), HarnessError> {
        match way {
            Way::Sftp => self.sftp(node, account, &format!("get {name} {}\n", to.display())),
            Way::Scp => self.scp([self.remote(node, account, name), to.into()]),
            _ => self.curl_file(way, node, account, name, &["-o".as_ref(), to.as_ref()]),
        }
    }

    /// Whether the port takes a connection.
    pub fn is_open(&self, way: Way, node: usize) -> bool {
        let address = (self.addresses[node], way.port()).into();
        TcpStream::connect_timeout(&address, CONNECT_MAX).is_ok()
    }

    /// Signs in at a node, and out.
    ///
    /// # Errors
    /// What the client said.
    pub fn come_in(&self, way: Way, node: usize, account: &str) -> Result<(), HarnessError> {
        match way {
            Way::Sftp => self.sftp(node, account, "pwd\n"),
            // What is there is enough: SCP signs in as SFTP does, and an exec request is seen to be answered.
            Way::Scp => {
                let mut command = self.ssh("ssh");
                command.args(["-p", &SFTP_PORT.to_string()]);
                command.arg(format!("{account}@{}", self.addresses[node])).arg("true");
                let said = finish(spawn(command, "")?);
                // Anything but a transfer is refused, once it is clear who asks.
                match said {
                    Err(said) if said.contains("scp") => Ok(()),
                    other => other,
                }
            }
            Way::Ftp | Way::Ftps | Way::FtpsImplicit => {
                self.curl_file(way, node, account, "", &["--list-only".as_ref()])
            }
            Way::Http | Way::Https | Way::Tus => self.curl_file(way, node, account, "", &[]),
            Way::WebDav => {
                let words = ["-X", "PROPFIND", "-H", "Depth: 0"].map(OsStr::new);
                self.curl_file(way, node, account, "", &words)
            }
        }
    }

    /// Runs `sftp` with this batch on a node.
    ///
    /// # Errors
    /// What it said.
    pub fn sftp(&self, node: usize, account: &str, batch: &str) -> Result<(), HarnessError> {
        finish(self.spawn_sftp(node, account, batch, &[])?)
    }

    /// Starts `sftp` with this batch, and with more options.
    ///
    /// # Errors
    /// What the system said.
    pub fn spawn_sftp(&self, node: usize, account: &str, batch: &str, more: &[&str]) -> Result<Child, HarnessError> {
        let mut command = self.ssh("sftp");
        // Not `-q`: a refusal would be told as a connection that was closed.
        command.args(["-b", "-", "-P", &SFTP_PORT.to_string()]).args(more);
        command.arg(format!("{account}@{}", self.addresses[node]));
        spawn(command, batch)
    }

    fn scp(&self, from_and_to: [OsString; 2]) -> Result<(), HarnessError> {
        let mut command = self.ssh("scp");
        command.args(["-O", "-P", &SFTP_PORT.to_string()]);
        command.args(from_and_to);
        finish(spawn(command, "")?)
    }

    fn remote(&self, node: usize, account: &str, name: &str) -> OsString {
        format!("{account}@{}:/{name}", self.addresses[node]).into()
    }

    fn ssh(&self, program: &str) -> Command {
        let mut command = apart(&[program, "-F", "none"]);
        for option in SSH_OPTIONS {
            command.args(["-o", option]);
        }
        command.arg("-i").arg(&self.key);
        command
    }

    fn curl_file(
        &self,
        way: Way,
        node: usize,
        account: &str,
        name: &str,
        words: &[&OsStr],
    ) -> Result<(), HarnessError> {
        self.curl(way, node, account, &format!("{}{name}", way.place().1), words)
    }

    /// Runs curl with these words for a path of a node.
    ///
    /// # Errors
    /// What it said; an answer that says no, too.
    pub fn curl(&self, way: Way, node: usize, account: &str, path: &str, words: &[&OsStr]) -> Result<(), HarnessError> {
        finish(self.spawn_curl(way, node, account, path, words)?)
    }

    /// Starts curl in the same way.
    ///
    /// # Errors
    /// What the system said.
    pub fn spawn_curl(
        &self,
        way: Way,
        node: usize,
        account: &str,
        path: &str,
        words: &[&OsStr],
    ) -> Result<Child, HarnessError> {
        let mut command = apart(&["curl", "-q", "-sS", "--fail", "--connect-timeout", "3"]);
        // A peer that is silent is given up as the others give it up.
        command.args(["--speed-limit", "1", "--speed-time", "8", "--ftp-method", "nocwd"]);
        // Whose certificate it is, is not what is looked at here.
        command.arg("-k");
        match way {
            Way::Ftps => drop(command.arg("--ssl-reqd")),
            // Both versions come; and over HTTP/2 curl hides the answer to a body that is refused.
            Way::Tus => drop(command.arg("--http1.1")),
            _ => {}
        }
        command.args(words).arg("--user").arg(format!("{account}:{PASSWORD}"));
        let (scheme, port) = (way.place().0, way.port());
        command.arg(format!("{scheme}://{}:{port}{path}", self.addresses[node]));
        spawn(command, "")
    }
}

fn spawn(mut command: Command, input: &str) -> Result<Child, HarnessError> {
    let told = |error: std::io::Error| harness_error!("a client: {error}");
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut child = command.spawn().map_err(told)?;
    if let Some(mut stdin) = child.stdin.take() {
        // One that has ended already says itself why.
        drop(stdin.write_all(input.as_bytes()));
    }
    Ok(child)
}

fn finish(mut child: Child) -> Result<(), HarnessError> {
    let until = Instant::now() + CLIENT_MAX;
    loop {
        match child.try_wait() {
            Ok(Some(status)) if status.success() => return Ok(()),
            Ok(Some(status)) => {
                let mut said = String::new();
                if let Some(mut err) = child.stderr.take() {
                    drop(std::io::Read::read_to_string(&mut err, &mut said));
                }
                return Err(harness_error!("{status}: {}", said.trim()));
            }
            Ok(None) if Instant::now() < until => std::thread::sleep(Duration::from_millis(5)),
            _ => {
                drop(child.kill());
                drop(child.wait());
                return Err(harness_error!("it ran for {CLIENT_MAX:?}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_port_that_partners_use_must_be_back_after_a_fault() {
        for way in Way::ALL {
            let probed = Way::PORTS.iter().any(|one| one.port() == way.port());
            assert!(probed, "{}", way.word());
        }
    }
}
