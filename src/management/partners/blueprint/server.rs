//! Converts the answers about a partner's server to the spec of a storage.

use argosy_api::Problem;
use argosy_api::onboarding::{Answers, Direction};
use argosy_util::error::Message;
use argosy_util::percent;
use http::Uri;
use serde_json::{Value, json};

/// The port of FTP, on which TLS is always explicit.
const FTP_PORT: u16 = 21;

/// Returns the fields of the storage.
pub(super) fn spec(answers: &Answers) -> Result<Value, Problem> {
    let malformed = || {
        let reason = Message::hinted(
            "must be a URL such as sftp://sftp.example.com",
            "use ftpes:// for FTPS, ftps:// for implicit FTPS, or https:// for WebDAV",
        );
        Problem::invalid("server_url", reason)
    };

    let text = answers.server_url.as_deref().ok_or_else(malformed)?;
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

    let mut spec = match scheme.as_str() {
        "sftp" => json!({ "type": "sftp", "host": host, "port": port, "root": root }),
        "ftpes" | "ftps" => {
            let is_implicit = scheme == "ftps" && port != Some(FTP_PORT);
            let security = if is_implicit { "implicit" } else { "explicit" };
            json!({ "type": "ftp", "host": host, "port": port, "root": root, "security": security })
        }
        "https" => json!({ "type": "webdav", "url": format!("https://{address}{}", uri.path()) }),
        _ => return Err(malformed()),
    };

    spec["username"] = json!(answers.server_user.clone().or(user.map(decode)));
    spec["password"] = json!(answers.server_password);
    spec["gateways"] = json!(answers.gateway.as_slice());

    if scheme == "sftp" {
        if answers.server_ca.is_some() {
            return Err(Problem::invalid("server_ca", "does not apply to SFTP"));
        }
        if answers.pinned_certificate.is_some() {
            return Err(Problem::invalid("pinned_certificate", "does not apply to SFTP"));
        }
        spec["host_keys"] = json!(answers.host_key.as_slice());
        spec["legacy_algorithms"] = json!(answers.legacy_algorithms);
        spec["private_key"] = json!(answers.server_private_key);
        if answers.server_password.is_none() && answers.server_private_key.is_none() {
            spec["generate_key"] = json!("ed25519");
        }
    } else if answers.host_key.is_some() {
        return Err(Problem::invalid("host_key", "applies only to SFTP"));
    } else if answers.legacy_algorithms {
        return Err(Problem::invalid("legacy_algorithms", "applies only to SFTP"));
    } else if answers.server_private_key.is_some() {
        return Err(Problem::invalid("server_private_key", "applies only to SFTP"));
    } else if spec["username"].is_string() && answers.server_password.is_none() {
        return Err(Problem::invalid(
            "server_password",
            "is needed, because only SFTP has keys",
        ));
    } else {
        spec["tls"] = json!({ "ca_certificates": answers.server_ca });
        spec["tls"]["pinned_certificates"] = json!(answers.pinned_certificate.as_slice());
    }

    Ok(spec)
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
