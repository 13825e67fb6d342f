//! Argosy's own format of requests and responses.

use argosy_auth::provider::{LoginAttempt, LoginCredential};
use argosy_model::catalog::{HttpCredentialType, Mount, Operations, Ref, Storage};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Profile, ResponseError, Verdict, allow_only, parse_object, parse_path, to_pem};

/// Unknown fields are rejected, so that a response such as `{"allow": false}` does not admit the user.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Response {
    username: Option<Name>,
    groups: Option<Vec<String>>,
    email: Option<String>,
    home: Option<HomeFields>,
    mounts: Option<Vec<MountFields>>,
    expires_at: Option<UnixMillis>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HomeFields {
    storage: Ref<Storage>,
    folder: String,
    allow: Option<Operations>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MountFields {
    path: String,
    storage: Ref<Storage>,
    folder: String,
    allow: Operations,
}

pub(super) fn request(attempt: &LoginAttempt, credential_type: HttpCredentialType) -> Value {
    let mut body = json!({
        "type": credential_type,
        "username": attempt.username,
        "protocol": attempt.protocol,
        "service": attempt.service,
        "peer": { "address": attempt.peer.ip().to_canonical(), "port": attempt.peer.port() },
    });

    match &attempt.credential {
        LoginCredential::Password(password) => body["password"] = password.as_str().into(),
        LoginCredential::SshKey { key, fingerprint } => {
            body["ssh_key"] = json!({ "key": key, "fingerprint": fingerprint })
        }
        LoginCredential::ClientCertificate(certificate) => {
            body["client_certificate"] = json!({
                "pem": to_pem(certificate),
                "fingerprint": certificate.fingerprint_hex(),
                "subject": certificate.subject,
                "issuer": certificate.issuer,
                "names": certificate.names,
            });
        }
    }

    body
}

pub(super) fn verdict(status: StatusCode, body: &[u8]) -> Result<Verdict, ResponseError> {
    match status.as_u16() {
        200 => Ok(Verdict::Allow(Box::new(profile(parse_object(body)?)?))),
        401 | 403 => Ok(Verdict::Deny),
        404 if matches!(body.trim_ascii(), b"" | b"{}") => Ok(Verdict::UnknownUser),
        // A proxy's error page is an outage, which must not pass the name to the next provider.
        404 => Err(ResponseError::NotFoundPage),
        _ => Err(ResponseError::Status(status)),
    }
}

fn profile(response: Response) -> Result<Profile, ResponseError> {
    let mut profile = Profile {
        username: response.username,
        groups: response.groups.unwrap_or_default(),
        email: response.email,
        expires_at: response.expires_at,
        ..Profile::default()
    };

    if let Some(home) = response.home {
        profile.home = Some((home.storage, parse_path(&home.folder)?));
        profile.home_operations = home.allow;
    }

    for fields in response.mounts.into_iter().flatten() {
        let mount = Mount {
            path: parse_path(&fields.path)?,
            storage: fields.storage,
            folder: parse_path(&fields.folder)?,
            scanner: None,
            after_download: Default::default(),
            grants: Vec::new(),
            quota: Default::default(),
        };
        profile.mounts.push(allow_only(mount, fields.allow));
    }

    Ok(profile)
}
