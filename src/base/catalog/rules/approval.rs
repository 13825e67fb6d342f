//! Decides which changes need the approval of a second administrator.

use std::collections::BTreeSet;

use argosy_model::catalog::tables::removals::FileRequest;
use argosy_model::catalog::{
    Administrator, ApiToken, ApprovalSettings, Authority, Command, Gateway, GroupMapping, IdentityProvider, Kind,
    ObjectKey, Settings, Spec, StorageKeyState, TotpOwner, View,
};
use argosy_model::clock::UnixMillis;
use argosy_model::x509::RevocationList;

use super::partners;

/// Returns whether the settings of `before` require approval for `command`, which leads to `next`.
pub(crate) fn is_required(before: &View, next: &View, command: &Command) -> bool {
    let Some(settings) = before.approval_settings() else {
        return false;
    };

    let mut requests = command.transaction.file_requests.iter();
    let destroys_files = requests.any(|request| !matches!(request, FileRequest::Restore(_)));
    let guards_files = |kind: &Kind| matches!(kind, Kind::Partner | Kind::Account | Kind::Transfer | Kind::Storage);
    if destroys_files && settings.kinds.iter().any(guards_files) {
        return true;
    }

    command.transaction.keys().any(|key| {
        if acts_through_partner(settings, before, next, &key) {
            return true;
        }

        let [old, new] = [before, next].map(|view| view.object(&key).map(|object| object.spec));
        let is_listed = old.iter().chain(&new).any(|spec| is_selected(settings, &key, spec));
        if !is_listed && !decides_administrators(before, next, &key) {
            return false;
        }

        // Any change to an account restarts its `max_inactivity`.
        let is_enabled_account = matches!(&new, Some(Spec::Account(account)) if account.enabled);
        let reactivates = is_enabled_account && (old == new || is_inactive(before, &key, command.at));
        reactivates || !only_revokes(old.as_ref(), new.as_ref())
    })
}

/// Returns whether the change to `key` does, by way of a partner, what needs approval for one of the listed kinds.
fn acts_through_partner(settings: &ApprovalSettings, before: &View, next: &View, key: &ObjectKey) -> bool {
    let is_listed = |kind: Kind| settings.kinds.contains(&kind);
    let resumed = partners::resumed_by(before, next, key);
    resumed
        .iter()
        .any(|object| is_listed(object.kind) || is_listed(Kind::Partner))
        || is_listed(Kind::EventHandler) && partners::adds_recipient(before, next, key)
}

fn is_inactive(view: &View, key: &ObjectKey, at: UnixMillis) -> bool {
    let account = view.account(key.name.as_str());
    account.is_some_and(|account| view.exceeded_inactivity(&account, at).is_some())
}

/// Returns whether the change to `key` can make an administrator, weaken the sign-in of one, keep the others from
/// being notified, or yield the cluster's keys, with which anyone can be impersonated.
fn decides_administrators(before: &View, next: &View, key: &ObjectKey) -> bool {
    let name = &key.name;
    match key.kind {
        Kind::Administrator
        | Kind::ApiToken
        | Kind::IdentityProvider
        | Kind::Tenant
        | Kind::JoinToken
        | Kind::BackupSchedule => true,
        Kind::Totp => TotpOwner::parse(name.as_str()).is_none_or(|owner| owner.is_administrator),
        Kind::Settings => changes_administration(&before.settings(), &next.settings()),
        Kind::Certificate => before.settings().admin_certificate.as_deref() == Some(name),
        Kind::SmtpServer => before.mail_server() == Some(name) || next.mail_server() == Some(name),
        Kind::Storage => {
            // A folder of a node may hold a backup, a saved token, or files that the node's user executes.
            let root = local_root(next, key);
            let is_new_root = root.is_some() && root != local_root(before, key);
            let mut schedules = before.backup_schedules.values();
            is_new_root || schedules.any(|schedule| schedule.spec.storage.name() == name)
        }
        // Administrators do not sign in through services, gateways or authorities. The sandbox keeps scripts from
        // the data directory and the socket.
        _ => false,
    }
}

fn local_root<'a>(view: &'a View, storage: &ObjectKey) -> Option<&'a str> {
    Some(view.storages.get(&storage.name)?.spec.posix()?.root.as_str())
}

fn changes_administration(old: &Settings, new: &Settings) -> bool {
    old.approval != new.approval
        || old.admin_certificate != new.admin_certificate
        || old.admin_session_lifetime != new.admin_session_lifetime
        || old.mfa.required_for_administrators != new.mfa.required_for_administrators
        || old.login_delay != new.login_delay
        || old.throttle != new.throttle
        || old.max_staleness != new.max_staleness
        || old.public_host != new.public_host
        || old.mail != new.mail
}

/// Returns whether a change is of a kind that must never wait, because it stops an attack or a mistake.
fn only_revokes(old: Option<&Spec>, new: Option<&Spec>) -> bool {
    match (old, new) {
        (Some(Spec::Account(old)), Some(Spec::Account(new))) => old.only_loses_access_in(new),
        (Some(Spec::Partner(old)), Some(Spec::Partner(new))) => old.is_only_disabled_in(new),
        (Some(Spec::Authority(old)), Some(Spec::Authority(new))) => only_revokes_certificates(old, new),
        (Some(Spec::Administrator(old)), Some(Spec::Administrator(new))) => {
            *new == Administrator {
                enabled: old.enabled && new.enabled,
                password: new.password.as_ref().and(old.password.clone()),
                ..old.clone()
            }
        }
        (Some(Spec::ApiToken(old)), Some(Spec::ApiToken(new))) => {
            *new == ApiToken {
                expires_at: old.expires_at.into_iter().chain(new.expires_at).min(),
                ..old.clone()
            }
        }
        (Some(Spec::IdentityProvider(old)), Some(Spec::IdentityProvider(new))) => only_revokes_roles(old, new),
        (Some(Spec::Gateway(old)), Some(Spec::Gateway(new))) => {
            *new == Gateway {
                enabled: false,
                ..old.clone()
            }
        }
        (Some(Spec::Transfer(old)), Some(Spec::Transfer(new))) => new.paused && old.differs_only_in_pause(new),
        (Some(Spec::Ban(old)), Some(Spec::Ban(new))) => {
            old.target == new.target
                && old.services_only >= new.services_only
                && old.gateways_only >= new.gateways_only
                && new
                    .until
                    .is_none_or(|until| old.until.is_some_and(|earlier| earlier <= until))
        }
        (None, Some(Spec::Ban(_))) | (Some(Spec::JoinToken(_) | Spec::ApiToken(_) | Spec::Gateway(_)), None) => true,
        _ => false,
    }
}

fn is_subset<'a, T: Ord + 'a>(part: impl IntoIterator<Item = &'a T>, all: impl IntoIterator<Item = &'a T>) -> bool {
    let all: BTreeSet<&T> = all.into_iter().collect();
    part.into_iter().all(|entry| all.contains(&entry))
}

/// Returns whether `new` differs at most by lacking roles. Groups must stay, because they can also restrict.
fn only_revokes_roles(old: &IdentityProvider, new: &IdentityProvider) -> bool {
    let without_roles = |provider: &IdentityProvider| {
        let mut provider = provider.clone();
        provider.group_mappings.retain(|mapping| !mapping.groups.is_empty());
        for mapping in &mut provider.group_mappings {
            mapping.admin_role = None;
            mapping.tenants = Default::default();
        }
        provider
    };
    let mut with_role = new.group_mappings.iter().filter(|mapping| mapping.admin_role.is_some());
    let mut removed = old
        .group_mappings
        .iter()
        .filter(|mapping| !new.group_mappings.contains(mapping));
    with_role.all(|mapping| old.group_mappings.contains(mapping))
        && without_roles(old) == without_roles(new)
        && !removed.any(|removed| new.role_mappings().any(|kept| hides(removed, kept)))
}

/// Returns whether a user with both mappings would reach further tenants without `higher`. Only the highest role counts.
fn hides(higher: &GroupMapping, lower: &GroupMapping) -> bool {
    if higher.admin_role <= lower.admin_role || higher.tenants.is_any() {
        return false;
    }
    let mut tenants = lower.tenants.items().iter();
    lower.tenants.is_any() || tenants.any(|tenant| !higher.tenants.items().contains(tenant))
}

fn only_revokes_certificates(old: &Authority, new: &Authority) -> bool {
    let revoked = Authority {
        keys: old.keys.iter().filter(|key| new.keys.contains(key)).cloned().collect(),
        revoked_serials: new.revoked_serials.clone(),
        revoked_ids: new.revoked_ids.clone(),
        revoked_keys: new.revoked_keys.clone(),
        crls: new.crls.clone(),
        ..old.clone()
    };
    *new == revoked
        && is_subset(&old.revoked_serials, &new.revoked_serials)
        && is_subset(&old.revoked_ids, &new.revoked_ids)
        && is_subset(&old.revoked_keys, &new.revoked_keys)
        && old
            .crls
            .iter()
            .all(|earlier| new.crls.iter().any(|later| extends(earlier, later)))
}

/// Returns whether `later` revokes every certificate that `earlier` does.
fn extends(earlier: &RevocationList, later: &RevocationList) -> bool {
    let both = earlier.metadata().zip(later.metadata());
    both.is_some_and(|(old, new)| old.issuer_der == new.issuer_der && is_subset(&old.serials, &new.serials))
}

/// Returns whether the settings cover an object.
fn is_selected(settings: &ApprovalSettings, key: &ObjectKey, spec: &Spec) -> bool {
    let kind = match spec {
        Spec::Totp(_) => Kind::Account,
        // Destroying and restoring a key decide which files a storage can read.
        Spec::StorageKey(storage_key) if storage_key.state != StorageKeyState::InUse => Kind::Storage,
        _ => key.kind,
    };
    settings.kinds.iter().any(|listed| [kind, key.kind].contains(listed))
}
