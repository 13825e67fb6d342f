//! vsftpd, ProFTPD, Pure-FTPd and libunftp. The first two require data connections to resume the TLS session.

use std::fs::{self, File, Permissions};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_net::dial::Dialer;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};

use crate::ftp::{FtpConnector, FtpSecurity};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The ID of the user and the group `daemon`, which own the files.
const OWNER: u32 = 1;
/// `openssl passwd -5 -salt salt secret`
const PASSWORD_HASH: &str = "$5$salt$kpa26zwgX83BPSR8d7w93OIXbFt/d3UOTZaAu5vsTM6";

/// The server program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    /// vsftpd, which has no `MLSD`.
    Vsftpd,
    /// ProFTPD.
    Proftpd,
    /// Pure-FTPd, without TLS. Its user is `partner`.
    PureFtpd,
    /// libunftp, from `tests/independent`. It has no implicit TLS.
    Libunftp,
}

/// A running server, which is killed on drop. Starting one needs root.
pub struct FtpServer {
    /// The port on 127.0.0.1. The user `anonymous` logs in with the password `secret`.
    pub port: u16,
    /// The server's self-signed certificate.
    pub pem: String,
    child: Child,
    folder: tempfile::TempDir,
    certificate: CertificateDer<'static>,
}

impl FtpServer {
    /// Starts a server whose folder `/files` is writable. Without `implicit`, it accepts plain FTP and explicit TLS.
    pub fn start(program: Program, implicit: bool) -> Self {
        Self::start_with(program, implicit, "")
    }

    /// Like [`start`](Self::start), with `extra` lines in the configuration of vsftpd or ProFTPD, or arguments of Pure-FTPd.
    pub fn start_with(program: Program, implicit: bool, extra: &str) -> Self {
        let default = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../target");
        let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(default, PathBuf::from);
        let folder = tempfile::tempdir().unwrap();
        fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).unwrap();
        let base = folder.path().display();
        let write = |name: &str, text: &str| {
            fs::write(folder.path().join(name), text).unwrap();
            fs::set_permissions(folder.path().join(name), Permissions::from_mode(0o600)).unwrap();
        };
        fs::create_dir(folder.path().join("empty")).unwrap();
        fs::create_dir_all(folder.path().join("root/files")).unwrap();
        chown(folder.path().join("root/files"), Some(OWNER), Some(OWNER)).unwrap();
        let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        write("certificate", &identity.cert.pem());
        write("key", &identity.signing_key.serialize_pem());
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();

        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]).current_dir(folder.path());
        match program {
            Program::Vsftpd => {
                let settings = format!(
                    "listen=YES\nlisten_address=127.0.0.1\nlisten_port={port}\nseccomp_sandbox=NO\nisolate=NO
isolate_network=NO\nsecure_chroot_dir={base}/empty\nanonymous_enable=YES\nftp_username=daemon\nanon_root={base}/root
write_enable=YES\nanon_upload_enable=YES\nanon_mkdir_write_enable=YES\nanon_other_write_enable=YES
anon_world_readable_only=NO\nanon_umask=022\nssl_enable=YES\nallow_anon_ssl=YES\nrequire_ssl_reuse=YES
strict_ssl_read_eof=YES\nssl_ciphers=HIGH\nrsa_cert_file={base}/certificate\nrsa_private_key_file={base}/key
implicit_ssl={}\n",
                    if implicit { "YES" } else { "NO" }
                );
                write("settings", &(settings + extra));
                command
                    .arg(target.join("test-tools/vsftpd/usr/sbin/vsftpd"))
                    .arg("settings");
            }
            Program::Proftpd => {
                let tools = target.join("test-tools/proftpd").canonicalize().unwrap();
                write(
                    "users",
                    &format!("anonymous:{PASSWORD_HASH}:{OWNER}:{OWNER}::{base}/root:/bin/sh\n"),
                );
                let settings = format!(
                    "ModulePath {}/usr/lib/proftpd\nLoadModule mod_tls.c\nDefaultAddress 127.0.0.1\nPort {port}
SocketBindTight on\nUseIPv6 off\nUseReverseDNS off\nUser daemon\nGroup daemon\nRequireValidShell off\nUseFtpUsers off
AuthOrder mod_auth_file.c\nAuthUserFile {base}/users\nDefaultRoot ~\nWtmpLog off\nTransferLog none\nPidFile {base}/pid
ScoreboardFile {base}/scoreboard\nControlsEngine off\nDelayEngine off\nAllowOverwrite on\nAllowStoreRestart on
TLSEngine on\nTLSProtocol TLSv1.2 TLSv1.3\nTLSECCertificateFile {base}/certificate\nTLSECCertificateKeyFile {base}/key
TLSLog {base}/tls-log\n{}\n",
                    tools.display(),
                    if implicit { "TLSOptions UseImplicitSSL" } else { "" }
                );
                write("settings", &(settings + extra));
                command
                    .arg(tools.join("usr/sbin/proftpd"))
                    .args(["-n", "-c", &format!("{base}/settings")]);
            }
            Program::PureFtpd => {
                let tools = target.join("test-tools/pure-ftpd/usr").canonicalize().unwrap();
                let user = format!("partner:{PASSWORD_HASH}:{OWNER}:{OWNER}::{base}/root/./::::::::::::\n");
                write("users", &user);
                let mut index = Command::new(tools.join("bin/pure-pw"));
                index
                    .args(["mkdb", "users.db", "-f", "users"])
                    .current_dir(folder.path());
                assert!(index.status().unwrap().success());

                let settings =
                    format!("-S 127.0.0.1,{port} -l puredb:{base}/users.db -g {base}/pid -u {OWNER} -E -H {extra}");
                command
                    .arg(tools.join("sbin/pure-ftpd"))
                    .args(settings.split_whitespace());
            }
            Program::Libunftp => {
                command.arg(target.join("independent/debug/independent-ftp"));
                command.args(["root", &format!("127.0.0.1:{port}"), "certificate", "key"]);
            }
        }
        let log = File::create(folder.path().join("log")).unwrap();
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        let mut server = Self {
            child: command.spawn().unwrap(),
            folder,
            port,
            pem: identity.cert.pem(),
            certificate: identity.cert.der().clone(),
        };
        let start = Instant::now();
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            let is_starting = server.child.try_wait().unwrap().is_none() && start.elapsed() < TIMEOUT;
            assert!(is_starting, "{program:?} did not start; see tests/install.sh");
            std::thread::sleep(Duration::from_millis(10));
        }
        server
    }

    /// Returns the local path of `/files`.
    pub fn files(&self) -> PathBuf {
        self.folder.path().join("root/files")
    }

    /// Returns TLS settings that trust the server and allow only `version`.
    pub fn tls(&self, version: &'static SupportedProtocolVersion) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.clone()).unwrap();
        client_config(roots, version)
    }

    /// Returns a connector with a valid login.
    pub fn connector(&self, security: FtpSecurity) -> FtpConnector {
        let tls = argosy_model::catalog::ClientTls {
            ca_certificates: self.pem.clone().into(),
            ..Default::default()
        };
        FtpConnector {
            tls12: crate::ftp::tls12_config(&self.tls(&rustls::version::TLS13), &tls),
            ..connector(self.port, security)
        }
    }
}

impl Drop for FtpServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            for name in ["log", "tls-log"] {
                let log = fs::read_to_string(self.folder.path().join(name)).unwrap_or_default();
                log.lines().rev().take(8).for_each(|line| println!("{name}: {line}"));
            }
        }
    }
}

/// Returns TLS settings that trust `roots` and allow only `version`.
pub fn client_config(roots: RootCertStore, version: &'static SupportedProtocolVersion) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let builder = builder.with_protocol_versions(&[version]).unwrap();
    Arc::new(builder.with_root_certificates(roots).with_no_client_auth())
}

/// Returns a connector for a port on the loopback address, with the password `secret`.
pub fn connector(port: u16, security: FtpSecurity) -> FtpConnector {
    FtpConnector {
        dialer: Dialer::direct(TIMEOUT),
        host: "127.0.0.1".into(),
        port,
        security,
        tls12: None,
        username: "anonymous".into(),
        password: "secret".to_owned().into(),
        account: None,
        ascii: false,
        has_utf8_names: true,
        allow_missing_close_notify: false,
    }
}
