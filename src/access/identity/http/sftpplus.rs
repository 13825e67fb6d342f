//! The requests and responses of SFTPPlus's HTTP authentication API.

use argosy_auth::provider::{LoginAttempt, LoginCredential};
use argosy_model::catalog::{AllowedFolder, Mount, Operation, Operations, Ref, Storage};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use http::StatusCode;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::{Profile, ResponseError, Verdict, allow_only, parse_object, parse_path, to_pem};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Response {
    account: AccountFields,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AccountFields {
    home_folder_path: Option<String>,
    group: Option<String>,
    email: Option<String>,
    /// Pairs of a virtual path and a path on the server.
    virtual_folders: Vec<(String, String)>,
    /// The general permissions, and then lists that begin with a path expression.
    permissions: Vec<Vec<String>>,
    #[serde(rename = "uuid")]
    _uuid: IgnoredAny,
    #[serde(rename = "create_home_folder")]
    _create_home_folder: IgnoredAny,
    #[serde(rename = "create_home_folder_owner")]
    _create_home_folder_owner: IgnoredAny,
    #[serde(rename = "create_home_folder_group")]
    _create_home_folder_group: IgnoredAny,
    #[serde(rename = "home_folder_structure")]
    _home_folder_structure: IgnoredAny,
}

pub(super) fn request(attempt: &LoginAttempt, provider: &Name) -> Value {
    let (credential_type, content) = match &attempt.credential {
        LoginCredential::Password(password) => ("password", password.as_str().to_owned()),
        LoginCredential::SshKey { key, .. } => ("ssh-key", key.rsplit(' ').next().unwrap_or_default().to_owned()),
        LoginCredential::ClientCertificate(certificate) => ("ssl-certificate", to_pem(certificate)),
    };
    let address = attempt.peer.ip().to_canonical();
    let family = if address.is_ipv4() { "IPv4" } else { "IPv6" };
    let service_type = if attempt.protocol == "sftp" {
        "ssh"
    } else {
        attempt.protocol
    };
    json!({
        "credentials": {
            "type": credential_type,
            "username": attempt.username,
            "content": content,
            "peer": { "address": address, "port": attempt.peer.port(), "family": family, "protocol": "TCP" },
            "creator": { "uuid": attempt.service, "type": service_type },
        },
        "server": { "uuid": provider },
    })
}

pub(super) fn verdict(status: StatusCode, body: &[u8], folders: &[AllowedFolder]) -> Result<Verdict, ResponseError> {
    match status.as_u16() {
        200 if body.is_empty() => Ok(Verdict::Allow(Box::default())),
        200 => Ok(Verdict::Allow(Box::new(profile(
            parse_object::<Response>(body)?.account,
            folders,
        )?))),
        401 => Ok(Verdict::UnknownUser),
        403 => Ok(Verdict::Deny),
        _ => Err(ResponseError::Status(status)),
    }
}

fn profile(account: AccountFields, folders: &[AllowedFolder]) -> Result<Profile, ResponseError> {
    let operations = intersect_operations(&account.permissions)?;

    let mut mounts = Vec::new();
    for (path, server_path) in &account.virtual_folders {
        let (storage, folder) = locate(server_path, folders)?;
        let mount = Mount {
            path: parse_path(path)?,
            storage,
            folder,
            scanner: None,
            after_download: Default::default(),
            grants: Vec::new(),
            quota: Default::default(),
        };
        mounts.push(match operations {
            Some(operations) => allow_only(mount, operations),
            None => mount,
        });
    }

    let items = |list: &Option<String>| -> Vec<String> {
        let items = list.iter().flat_map(|list| list.split(','));
        items.map(|item| item.trim().to_owned()).collect()
    };
    Ok(Profile {
        groups: items(&account.group),
        email: items(&account.email).into_iter().next(),
        home: account
            .home_folder_path
            .map(|path| locate(&path, folders))
            .transpose()?,
        home_operations: operations,
        mounts,
        ..Profile::default()
    })
}

/// Translates a path on the SFTPPlus server, using the longest `server_path` that contains it.
fn locate(server_path: &str, folders: &[AllowedFolder]) -> Result<(Ref<Storage>, VirtualPath), ResponseError> {
    let server_path = server_path.replace('\\', "/") + "/";
    let candidates = folders.iter().filter_map(|allowed| {
        let prefix = allowed.server_path.as_ref()?.replace('\\', "/");
        let rest = server_path.strip_prefix(prefix.trim_end_matches('/'))?;
        rest.starts_with('/').then_some((allowed, rest))
    });
    let (allowed, rest) = candidates
        .min_by_key(|(_, rest)| rest.len())
        .ok_or_else(|| ResponseError::FolderNotAllowed(argosy_auth::sanitize_for_log(&server_path)))?;
    let rest = parse_path(rest)?;
    let folder = rest
        .components()
        .try_fold(allowed.folder.clone(), |folder, name| folder.join(name));
    Ok((allowed.storage.clone(), folder.map_err(|_| ResponseError::UnsafePath)?))
}

/// Returns the operations that every line allows, or `None` if there is no line.
///
/// Path expressions are not translated, because they match differently from Argosy's patterns. The intersection allows no
/// more on any path than the line that applies to it.
fn intersect_operations(lines: &[Vec<String>]) -> Result<Option<Operations>, ResponseError> {
    let mut common = Operations::ALL;
    for (index, line) in lines.iter().enumerate() {
        let mut allowed = Vec::new();
        for permission in line.iter().skip(usize::from(index > 0)) {
            allowed.extend_from_slice(match permission.as_str() {
                "allow-full-control" => &Operation::ALL,
                "allow-read" => &[Operation::Read],
                "allow-list" => &[Operation::List],
                "allow-write" => &[Operation::Write, Operation::Overwrite, Operation::Append],
                "allow-rename" => &[Operation::Rename],
                "allow-create-folder" => &[Operation::MakeFolder],
                "allow-delete-file" => &[Operation::Delete],
                "allow-delete-folder" => &[Operation::RemoveFolder],
                "allow-set-attributes" => &[Operation::SetAttributes],
                "allow-traverse" => &[],
                "deny-full-control" => return Ok(Some(Operations::NONE)),
                _ => return Err(ResponseError::UnknownPermission),
            });
        }

        common = common
            .iter()
            .filter(|operation| *operation != Operation::Links && allowed.contains(operation))
            .collect();
    }

    Ok((!lines.is_empty()).then_some(common))
}
