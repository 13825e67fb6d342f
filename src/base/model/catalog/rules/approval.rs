//! Decides which changes need the approval of a second administrator.

use crate::catalog::{
    Account, Actor, ApprovalSettings, Command, Kind, ObjectKey, Spec, StorageKeyState, TotpOwner, View,
};
use crate::ids::Name;

/// Returns whether the settings of `before` require approval for `command`, which leads to `next`.
pub(in crate::catalog) fn is_required(before: &View, next: &View, command: &Command) -> bool {
    let Some(settings) = before.approval_settings() else {
        return false;
    };
    command.transaction.keys().any(|key| {
        let [old, new] = [before, next].map(|view| view.object(&key).map(|object| object.spec));
        let is_selected = |spec: &Option<Spec>| spec.iter().any(|spec| is_selected( settings, &key, spec));
        let is_own_token = matches!((&old, &new), (Some(Spec::ApiToken(token)), None) if belongs_to(token.administrator.name(), &command.actor));
        !is_own_token && !only_revokes(old.as_ref(), new.as_ref())
            && (is_selected(&old)
                || is_selected(&new)
                || key.kind == Kind::Settings && next.approval_settings() != Some(settings))
    })
}

fn belongs_to(administrator: &Name, actor: &Actor) -> bool {
    actor
        .credential_objects()
        .contains(&ObjectKey::new(Kind::Administrator, administrator))
}

/// Returns whether a change is of a kind that must never wait, because it stops an attack or a mistake.
fn only_revokes(old: Option<&Spec>, new: Option<&Spec>) -> bool {
    match (old, new) {
        (Some(Spec::Account(old)), Some(Spec::Account(new))) => {
            *new == Account {
                enabled: false,
                ..old.clone()
            }
        }
        (Some(Spec::Transfer(old)), Some(Spec::Transfer(new))) => new.paused && old.differs_only_in_pause(new),
        (Some(Spec::Ban(old)), Some(Spec::Ban(new))) => {
            old.target == new.target
                && old.services_only >= new.services_only
                && new
                    .until
                    .is_none_or(|until| old.until.is_some_and(|earlier| earlier <= until))
        }
        (None, Some(Spec::Ban(_))) | (Some(Spec::JoinToken(_)), None) => true,
        _ => false,
    }
}

/// Returns whether the settings cover an object.
fn is_selected(settings: &ApprovalSettings, key: &ObjectKey, spec: &Spec) -> bool {
    let kind = match spec {
        Spec::Totp(_) => match TotpOwner::parse(key.name.as_str()) {
            Some(owner) if !owner.is_administrator => Kind::Account,
            _ => Kind::Administrator,
        },
        Spec::IdentityProvider(provider)
            if provider
                .group_mappings
                .iter()
                .any(|mapping| mapping.admin_role.is_some()) =>
        {
            Kind::Administrator
        }
        // Destroying and restoring a key decide which files a storage can read.
        Spec::StorageKey(storage_key) if storage_key.state != StorageKeyState::InUse => Kind::Storage,
        _ => key.kind,
    };
    // These make an administrator, or yield the cluster's keys, with which anyone can be impersonated.
    matches!(
        kind,
        Kind::Administrator | Kind::ApiToken | Kind::JoinToken | Kind::BackupSchedule
    ) || settings.kinds.iter().any(|listed| [kind, key.kind].contains(listed))
}
