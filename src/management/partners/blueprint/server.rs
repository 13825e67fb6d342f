//! Converts the answers about a partner's server to the spec of a storage.

use argosy_api::Problem;
use argosy_api::onboarding::{Answers, Direction};
use argosy_model::catalog::{
    ClientTls, FtpSecurity, FtpStorage, HttpStorage, RemoteSettings, SftpStorage, SmbStorage, Storage, StorageBackend,
};
use argosy_model::x509::parse_fingerprint;
use argosy_util::error::Message;
use argosy_util::percent;
use http::Uri;

use super::draft::{Draft, ServerLogin};

/// The port of FTP, on which TLS is always explicit.
const FTP_PORT: u16 = 21;

/// Returns the storage.
pub(super) fn draft(answers: &Answers, allow_private_network: bool) -> Result<Draft, Problem> {
    let malformed = || {
        let reason = Message::hinted(
            "must be a URL such as sftp://sftp.example.com",
            "use ftpes:// for FTPS, ftps:// for implicit FTPS, https:// for WebDAV, or smb://HOST/SHARE",
        );
        Problem::invalid("server_url", reason)
    };

    let text = to_url(answers.server_url.as_deref().ok_or_else(malformed)?);
    let uri = text.parse::<Uri>().map_err(|_| malformed())?;
    let authority = uri.authority().ok_or_else(malformed)?;

    let (user, address) = match authority.as_str().rsplit_once('@') {
        Some((user, address)) => (Some(user), address),
        None => (None, authority.as_str()),
    };
    if user.is_some_and(|user| user.contains(':')) {
        let reason = Message::hinted("must not contain a password", "give it separately");
        return Err(Problem::invalid("server_url", reason));
    }

    let port = authority.port_u16();
    if text.contains(['?', '#']) || (port.is_none() && address != authority.host()) {
        return Err(malformed());
    }

    let host = authority.host().trim_matches(['[', ']']);
    let mut root = decode(uri.path().trim_end_matches('/'));
    let scheme = uri.scheme_str().unwrap_or_default().to_ascii_lowercase();
    if root.is_empty() && scheme != "https" && has_absolute_folders(answers)? {
        root.push('/');
    }

    let remote = RemoteSettings {
        root,
        username: answers.server_user.clone().or(user.map(decode)),
        gateways: Vec::from_iter(answers.gateway.clone()),
        allow_private_network,
        ..RemoteSettings::default()
    };
    let tls = ClientTls {
        ca_certificates: answers.server_ca.clone(),
        pinned_certificates: Vec::from_iter(answers.pinned_certificate.clone()),
        ..ClientTls::default()
    };

    let backend = match scheme.as_str() {
        "sftp" => StorageBackend::Sftp(SftpStorage {
            host: host.parse().map_err(|_| malformed())?,
            port,
            host_keys: Vec::from_iter(answers.host_key.clone()),
            legacy_algorithms: answers.legacy_algorithms,
            remote,
            ..SftpStorage::default()
        }),
        "ftpes" | "ftps" => StorageBackend::Ftp(FtpStorage {
            host: host.parse().map_err(|_| malformed())?,
            port,
            security: if scheme == "ftps" && port != Some(FTP_PORT) {
                FtpSecurity::Implicit
            } else {
                FtpSecurity::Explicit
            },
            tls,
            remote,
            ..FtpStorage::default()
        }),
        "smb" => {
            let path = remote.root.trim_start_matches('/');
            let (share, root) = path.split_once('/').unwrap_or((path, ""));
            if share.is_empty() {
                return Err(Problem::invalid(
                    "server_url",
                    "must name the share, as in smb://HOST/SHARE",
                ));
            }

            StorageBackend::Smb(SmbStorage {
                host: host.parse().map_err(|_| malformed())?,
                port,
                share: share.to_owned(),
                remote: RemoteSettings {
                    root: root.to_owned(),
                    ..remote.clone()
                },
                ..SmbStorage::default()
            })
        }
        "https" => StorageBackend::Webdav(HttpStorage {
            url: format!("https://{address}{}", uri.path())
                .parse()
                .map_err(|_| malformed())?,
            bearer_token: None,
            api: Box::default(),
            tls,
            remote: RemoteSettings {
                root: String::new(),
                ..remote
            },
        }),
        _ => return Err(malformed()),
    };

    let storage = Storage {
        required: false,
        backend,
        ..Storage::default()
    };
    let login = login(answers, &storage)?;
    Ok(Draft::Server(Box::new(storage), login))
}

/// Like [`draft`], for a server of ours.
pub(super) fn our_draft(answers: &Answers, allow_private_network: bool) -> Result<Draft, Problem> {
    if answers.our_password.is_none() {
        let reason = Message::hinted("is needed", "to log in with a key, create the storage first");
        return Err(Problem::invalid("our_password", reason));
    }

    let mut ours = Answers {
        server_url: answers.our_server_url.clone(),
        server_user: answers.our_server_user.clone(),
        server_password: answers.our_password.clone(),
        ..Answers::default()
    };
    match answers.our_server_fingerprint.clone() {
        Some(text) if parse_fingerprint(&text).is_some() => ours.pinned_certificate = Some(text),
        text => ours.host_key = text,
    }

    draft(&ours, allow_private_network).map_err(|problem| match problem.field_error() {
        Some(field) if field.path == "server_url" => Problem::invalid("our_server_url", field.reason),
        Some(field) => Problem::invalid("our_server_fingerprint", field.reason),
        None => problem,
    })
}

/// Converts a Windows path such as `\\HOST\SHARE\FOLDER` to a URL, and returns any other text unchanged.
fn to_url(text: &str) -> String {
    let Some((host, path)) = text.strip_prefix(r"\\").and_then(|rest| rest.split_once('\\')) else {
        return text.to_owned();
    };

    let folders = Vec::from_iter(path.split('\\').map(percent::encode));
    format!("smb://{host}/{}", folders.join("/"))
}

/// Returns how we log in to `server`, and rejects the answers that its protocol would ignore.
fn login(answers: &Answers, server: &Storage) -> Result<ServerLogin, Problem> {
    let is_sftp = server.sftp().is_some();
    let has_user = server.remote().is_some_and(|remote| remote.username.is_some());

    let has_tls = server.remote_tls().is_some();
    for (answer, is_given, applies) in [
        ("server_ca", answers.server_ca.is_some(), has_tls),
        ("pinned_certificate", answers.pinned_certificate.is_some(), has_tls),
        ("host_key", answers.host_key.is_some(), is_sftp),
        ("legacy_algorithms", answers.legacy_algorithms, is_sftp),
        ("server_private_key", answers.server_private_key.is_some(), is_sftp),
    ] {
        if is_given && !applies {
            return Err(Problem::invalid(
                answer,
                "does not apply to the protocol of this server",
            ));
        }
    }

    match (answers.server_password.clone(), answers.server_private_key.clone()) {
        (None, None) if is_sftp => Ok(ServerLogin::GeneratedKey),
        (None, _) if has_user && !is_sftp => Err(Problem::invalid(
            "server_password",
            "is needed, because only SFTP has keys",
        )),
        (password, private_key) => Ok(ServerLogin::Given {
            password,
            private_key,
            passphrase: answers.server_key_passphrase.clone(),
        }),
    }
}

/// Returns whether the folders start at the server's root instead of the login folder. A storage has only one of the two.
fn has_absolute_folders(answers: &Answers) -> Result<bool, Problem> {
    let is_absolute = |folder: Option<&str>| folder.is_some_and(|path| path.starts_with('/'));
    let pull = is_absolute(answers.pull_from.as_deref());
    let push = is_absolute(answers.push_to.as_deref());
    if answers.direction == Some(Direction::Both) && pull != push {
        let reason = Message::hinted(
            "must be an absolute path, because the other folder is",
            "start both with a slash, or neither for paths below the login folder",
        );
        return Err(Problem::invalid(if pull { "push_to" } else { "pull_from" }, reason));
    }
    Ok(pull || push)
}

fn decode(text: &str) -> String {
    String::from_utf8_lossy(&percent::decode(text.as_bytes())).into_owned()
}
