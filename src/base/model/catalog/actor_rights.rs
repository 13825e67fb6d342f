//! The rights of the actor that makes a change.

use super::{Actor, AdminRole, AdminUser, Denial, Kind, ObjectKey, Rights, View};
use crate::clock::UnixMillis;

/// Returns the rights that `actor` has in `view` at the time `at`.
pub fn actor_rights(view: &View, actor: &Actor, at: UnixMillis) -> Result<Rights, Denial> {
    let (name, token, secret_hash) = match actor {
        Actor::Root { .. } => return Ok(AdminRole::Owner.into()),
        Actor::Account { .. } => return Err(Denial::NotAdministrator),
        Actor::Session(session) if session.must_enroll(view) => return Err(Denial::EnrollmentRequired),
        Actor::Session(session) => return session.rights(view, at),
        Actor::Administrator {
            name,
            token,
            secret_hash,
        } => (name, token.clone(), secret_hash),
    };

    let key = ObjectKey {
        kind: Kind::Administrator,
        name: name.clone(),
    };
    let Some(administrator) = view.administrators.get(name) else {
        return Err(Denial::ActorDeleted { key });
    };
    if !administrator.spec.enabled {
        return Err(Denial::ActorDisabled { key });
    }

    match view.api_tokens.get(&token).map(|object| &object.spec) {
        None => Err(Denial::TokenDeleted { token }),
        Some(stored) if stored.administrator != *name => Err(Denial::TokenReassigned {
            token,
            administrator: key.name,
        }),
        Some(stored) if stored.secret_hash != *secret_hash => Err(Denial::TokenRotated { token }),
        Some(stored) if stored.expires_at.is_some_and(|expiry| expiry <= at) => Err(Denial::TokenExpired { token }),
        Some(stored) => Ok(administrator.spec.rights().limited_to(&stored.tenants)),
    }
}

/// Returns whether `actor` may read and add the content of files. It says nothing about the validity of the credential.
///
/// Root on a node has the keys of every storage anyway. The user of an identity provider never may, because an administrator who
/// manages the provider could then grant it.
pub fn has_file_content(view: &View, actor: &Actor) -> bool {
    let name = match actor {
        Actor::Root { .. } => return true,
        Actor::Account { .. } => return false,
        Actor::Administrator { name, .. } => name,
        Actor::Session(session) => match &session.user {
            AdminUser::Local { name, .. } => name,
            AdminUser::Link { issuer, .. } => return has_file_content(view, issuer),
            AdminUser::External(_) => return false,
        },
    };

    let administrator = view.administrators.get(name);
    administrator.is_some_and(|administrator| administrator.spec.file_content)
}
