//! Decides which changes need the approval of a second administrator: all that are not exempted here.

use std::collections::BTreeSet;

use argosy_model::catalog::{
    Administrator, ApiToken, Authority, BackupSchedule, Command, EphemeralOp, EventHandler, Gateway, GroupMapping,
    IdentityProvider, ObjectKey, OperationalOp, Pausable, ReportSchedule, Service, Spec, Storage, Transaction, View,
};
use argosy_model::clock::UnixMillis;
use argosy_model::x509::RevocationList;

/// Returns whether an administrator needs approval for `command`, which leads from `before` to `next`.
pub fn is_required(before: &View, next: &View, command: &Command) -> bool {
    if !before.has_approval() {
        return false;
    }

    // Every field is named, so that a new one cannot pass unnoticed.
    let Transaction {
        // `keys` covers these.
        puts: _,
        deletes: _,
        operational,
        ephemeral_ops,
        file_requests,
        // These affect only later changes, which are reviewed in full.
        applied: _,
        // These only modify what `keys` covers.
        replay: _,
        keep_credentials: _,
        keeps_identities: _,
        // These are not changes that an administrator makes.
        expected: _,
        basis: _,
        last_used: _,
        approval: _,
        decision: _,
    } = &command.transaction;

    let is_sign_out = |operation: &EphemeralOp| matches!(operation, EphemeralOp::SignOut { .. });
    let mut keys = command.transaction.keys();

    !file_requests.is_empty()
        || operational.iter().any(OperationalOp::needs_approval)
        || !ephemeral_ops.iter().all(is_sign_out)
        || !keys.all(|key| is_exempt(before, next, &key, command.at))
}

/// Returns whether the change to `key` has no effect, or only revokes or stops something.
fn is_exempt(before: &View, next: &View, key: &ObjectKey, at: UnixMillis) -> bool {
    let old = before.object(key).map(|object| object.spec);
    let new = next.object(key).map(|object| object.spec);

    // Any change to an account restarts its `max_inactivity`.
    let is_enabled_account = matches!(&new, Some(Spec::Account(account)) if account.enabled);
    if is_enabled_account && (old == new || is_inactive(before, key, at)) {
        return false;
    }

    old == new || only_revokes(old.as_ref(), new.as_ref(), at)
}

fn is_inactive(view: &View, key: &ObjectKey, at: UnixMillis) -> bool {
    let account = view.account(key.name.as_str());
    account.is_some_and(|account| view.exceeded_inactivity(&account, at).is_some())
}

/// Returns whether a change is of a kind that must never wait, because it stops an attack or a mistake.
fn only_revokes(old: Option<&Spec>, new: Option<&Spec>, at: UnixMillis) -> bool {
    match (old, new) {
        (Some(Spec::Account(old)), Some(Spec::Account(new))) => old.only_loses_access_in(new),
        (Some(Spec::Partner(old)), Some(Spec::Partner(new))) => {
            old.is_only_disabled_in(new) || old.only_pauses_longer_in(new, at)
        }
        (Some(Spec::Authority(old)), Some(Spec::Authority(new))) => only_revokes_certificates(old, new),
        (Some(Spec::Administrator(old)), Some(Spec::Administrator(new))) => {
            *new == Administrator {
                enabled: old.enabled && new.enabled,
                file_content: old.file_content && new.file_content,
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
        (Some(Spec::IdentityProvider(old)), Some(Spec::IdentityProvider(new))) => {
            only_disables_logins(old, new) || only_revokes_roles(old, new)
        }
        (Some(Spec::Gateway(old)), Some(Spec::Gateway(new))) => {
            *new == Gateway {
                enabled: false,
                ..old.clone()
            }
        }
        (Some(Spec::Service(old)), Some(Spec::Service(new))) => {
            *new == Service {
                enabled: false,
                ..old.clone()
            }
        }
        (Some(Spec::EventHandler(old)), Some(Spec::EventHandler(new))) => {
            *new == EventHandler {
                enabled: false,
                ..old.clone()
            }
        }
        (Some(Spec::BackupSchedule(old)), Some(Spec::BackupSchedule(new))) => {
            *new == BackupSchedule {
                enabled: false,
                ..old.clone()
            }
        }
        (Some(Spec::ReportSchedule(old)), Some(Spec::ReportSchedule(new))) => {
            *new == ReportSchedule {
                enabled: false,
                ..old.clone()
            }
        }
        (Some(Spec::Storage(old)), Some(Spec::Storage(new))) => {
            *new == Storage {
                read_only: true,
                ..old.clone()
            }
        }
        (Some(Spec::Transfer(old)), Some(Spec::Transfer(new))) => old.only_pauses_longer_in(new, at),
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

/// Returns whether `new` differs only by being disabled. A provider of second factors protects the users of others.
fn only_disables_logins(old: &IdentityProvider, new: &IdentityProvider) -> bool {
    let disabled = IdentityProvider {
        enabled: false,
        ..old.clone()
    };
    *new == disabled && old.second_factor().is_none()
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
