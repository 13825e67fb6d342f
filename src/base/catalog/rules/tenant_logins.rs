//! Keeps an owner from giving a tenant the login of a storage outside it.
//!
//! A tenant's operators can change the root of its storages, and so use a stored credential without knowing it. Their own
//! changes are not checked: they can add only credentials that they know, and a refusal would confirm a guessed server.

use argosy_model::catalog::{Spec, Storage, StorageBackend, StorageLocation, View, Violation};
use argosy_model::ids::Name;

use crate::apply::Touched;

/// Checks an owner's change from `before` to `next`.
pub(crate) fn check(before: &View, next: &View, touched: &Touched) -> Result<(), Violation> {
    for put in touched.values().flatten() {
        if let Spec::Storage(storage) = &put.object.spec
            && storage.tenant.is_some()
            && let Some(other) = exposed_storage(before, next, &put.object.name, storage)
        {
            return Err(Violation::TenantSharesLogin {
                storage: put.object.name.clone(),
                other,
            });
        }
    }
    Ok(())
}

/// Returns a storage outside the tenant whose login the tenant gains when its storage `name` becomes `new`.
fn exposed_storage(before: &View, next: &View, name: &Name, new: &Storage) -> Option<Name> {
    let old = before.storages.get(name).map(|old| &old.spec);
    let moved = old.filter(|old| old.tenant != new.tenant);
    let old_secrets = old.map(secret_versions).unwrap_or_default();
    let secrets = secret_versions(new);
    let kept = secrets.iter().filter(|secret| old_secrets.contains(secret)).count();
    let gains_secret = kept < secrets.len();
    // The tenant could restore the former server and user name of a secret that has moved.
    let source = if kept > 0 { moved } else { None };
    if !gains_secret && source.is_none() {
        return None;
    }
    // An unrelated tenant must not block the change by naming the server.
    let is_protected = |other: &Storage| other.tenant.is_none() || moved.is_some_and(|old| old.tenant == other.tenant);
    for other in next.storages.values().filter(|other| other.spec.tenant != new.tenant) {
        let earlier = before.storages.get(&other.name);
        let was_protected = earlier.is_some_and(|earlier| is_protected(&earlier.spec));
        let is_shared = share_login(new, &other.spec) || source.is_some_and(|old| share_login(old, &other.spec));
        if is_shared && (was_protected || is_protected(&other.spec)) {
            return Some(other.name.clone());
        }
    }
    None
}

/// Returns the versions of the secrets, which resealing does not change.
fn secret_versions(storage: &Storage) -> Vec<u32> {
    let secrets = Spec::Storage(storage.clone()).secrets();
    secrets.into_iter().map(|(_, secret)| secret.version).collect()
}

/// Returns whether two storages have the same server and user name, or the same key, which works on any server.
fn share_login(left: &Storage, right: &Storage) -> bool {
    let same_user = server_and_user(left).is_some_and(|login| server_and_user(right) == Some(login));
    let same_key = client_identity(left).is_some_and(|key| client_identity(right) == Some(key));
    same_user || same_key
}

/// Returns the address of a remote server in lower case, and the user name.
fn server_and_user(storage: &Storage) -> Option<(String, Option<&str>)> {
    let user = storage.remote()?.username.as_deref();
    let location = storage.location();
    let server = match (location.server, user) {
        (None, None) => StorageLocation { path: "", ..location }.to_string(),
        // A password works for every path, so only the authority counts.
        _ => location.authority()?,
    };
    Some((server.to_ascii_lowercase(), user))
}

/// Returns the SSH public key without its algorithm and comment, or the TLS client certificate.
fn client_identity(storage: &Storage) -> Option<&str> {
    match &storage.backend {
        StorageBackend::Sftp(sftp) => sftp.public_key.as_deref()?.split_whitespace().nth(1),
        StorageBackend::Ftp(ftp) => ftp.tls.client_certificate.as_deref(),
        StorageBackend::Webdav(http) | StorageBackend::Http(http) => http.tls.client_certificate.as_deref(),
        StorageBackend::Smb(_)
        | StorageBackend::Posix(_)
        | StorageBackend::S3(_)
        | StorageBackend::Azure(_)
        | StorageBackend::Gcs(_) => None,
    }
}
