//! Compares two specs of an object field by field. Every stored difference is reported, secrets and hashes by name only.

use std::collections::BTreeSet;

use argosy_api::changes::{Action, FieldDiff, ObjectDiff};
use argosy_model::catalog::{Administrator, ApiToken, ObjectKey, Spec, Step, USERNAME_PLACEHOLDER};
use argosy_model::schema::retain;
use serde_json::{Value, json};

use super::concealed::{self, Concealed};
use crate::dto;

/// Compares two specs. `None` means that the object does not exist.
pub fn between(key: ObjectKey, before: Option<&Spec>, after: Option<&Spec>) -> ObjectDiff {
    let mut fields = Vec::new();
    let mut secrets = BTreeSet::new();

    if before != after {
        let is_update = before.is_some() && after.is_some();
        let split = |spec: Option<&Spec>| {
            let stored = spec.map(Spec::to_value).unwrap_or_default();
            let concealed = Concealed::find(key.kind, &stored);
            let shown = match spec {
                Some(spec) if is_update => dto::stored_to_json(spec, stored),
                Some(spec) => chosen_fields(spec),
                None => json!({}),
            };
            (shown, concealed)
        };

        let (old, old_concealed) = split(before);
        let (new, new_concealed) = split(after);
        compare("spec", &old, &new, &mut fields);

        secrets = credentials_changed(before, after);
        let is_shown = |name: &str| old[name] != new[name] || secrets.contains(name);
        let others = concealed::changed(key.kind, &old_concealed, &new_concealed, &is_shown);
        secrets.extend(others);
    }

    let warnings = after.map(|after| warnings(before, after)).unwrap_or_default();
    ObjectDiff {
        kind: key.kind.into(),
        name: key.name,
        action: match (before, after) {
            (None, Some(_)) => Action::Create,
            (Some(_), None) => Action::Delete,
            _ if before != after => Action::Update,
            _ => Action::Unchanged,
        },
        fields,
        secrets_changed: secrets.into_iter().collect(),
        warnings: warnings.into_iter().map(str::to_owned).collect(),
    }
}

/// Returns a spec in response form, without default values and the computed fields that only say that something is absent.
fn chosen_fields(spec: &Spec) -> Value {
    let schema = spec.kind().schema();
    let mut fields = dto::spec_without_defaults(spec);
    retain(schema, &mut fields, &|field, value| {
        field.is_some() || (value.as_bool() != Some(false) && *value != json!([]))
    });
    retain(schema, &mut fields, &|field, value| {
        *value != json!({}) || field.is_some_and(|field| field["default"].is_null())
    });
    fields
}

/// Returns the paths of the changed fields and secrets, without the fields that only describe a changed secret.
pub fn field_names(diff: &ObjectDiff) -> Vec<String> {
    let secrets = || diff.secrets_changed.iter().map(String::as_str);
    let describes_secret = |path: &str| {
        matches!(
            secrets().find_map(|secret| path.strip_prefix(secret)),
            Some("_set" | "_changed_at")
        )
    };
    let paths = diff.fields.iter().filter_map(|field| field.field.strip_prefix("spec."));
    let paths = paths.filter(|path| !describes_secret(path));
    paths.chain(secrets()).map(str::to_owned).collect()
}

/// Returns the fields of a new object that differ from their defaults, in the form of [`ObjectDiff::fields`].
pub fn initial_fields(spec: &Spec) -> Vec<FieldDiff> {
    let mut fields = Vec::new();
    compare("spec", &json!({}), &dto::spec_without_defaults(spec), &mut fields);
    fields
}

/// Describes the consequences of a change that its fields do not show.
pub(super) fn warnings(before: Option<&Spec>, after: &Spec) -> Vec<&'static str> {
    let mut warnings = Vec::new();
    if let Some(before) = before.map(absent_limits) {
        warnings.extend(absent_limits(after).into_iter().filter(|limit| !before.contains(limit)));
    }
    warnings.extend(before.and_then(|before| lifted_in_entry(before, after)));
    if !lacks_grants(after) && before.is_some_and(|before| !denials(before).is_subset(&denials(after))) {
        warnings.push("a denial is removed, so other grants may now allow what it denied");
    }
    if lacks_grants(after) && !before.is_some_and(lacks_grants) {
        warnings.push("the home folder has no permissions, so nothing is allowed in it until you add some");
    }
    warnings
}

/// Returns the scope and operation of each denial in `spec`.
fn denials(spec: &Spec) -> std::collections::BTreeSet<String> {
    let (grants, home, mounts): (&[_], _, &[_]) = match spec {
        Spec::Account(account) => (&account.grants, account.home.as_ref(), &account.mounts),
        Spec::IdentityProvider(provider) => (&[], provider.home.as_ref(), &[]),
        Spec::Group(group) => (&group.grants, None, &group.mounts),
        _ => (&[], None, &[]),
    };
    let in_mounts = home.into_iter().chain(mounts).flat_map(|mount| &mount.grants);
    grants
        .iter()
        .chain(in_mounts)
        .flat_map(|grant| {
            let scope = serde_json::json!(argosy_model::catalog::Grant {
                allow: Default::default(),
                deny: Default::default(),
                ..grant.clone()
            });
            grant.deny.iter().map(move |operation| format!("{scope} {operation:?}"))
        })
        .collect()
}

/// Describes what `spec` allows because an allow list is `any`, as it is when the field is omitted.
fn absent_limits(spec: &Spec) -> Vec<&'static str> {
    let (networks, restrictions, mut limits) = match spec {
        Spec::Account(account) => (
            &account.allowed_networks,
            &*account.restrictions,
            vec![(
                account
                    .principals
                    .iter()
                    .any(|principal| principal == USERNAME_PLACEHOLDER),
                "SSH certificates for the account's name are now accepted",
            )],
        ),
        Spec::IdentityProvider(provider) => {
            let admits_everyone = provider.allowed_groups.is_any() && provider.second_factor().is_none();
            return Vec::from_iter(admits_everyone.then_some("every user of the provider can now log in"));
        }
        Spec::Service(service) => (
            &service.allowed_networks,
            &service.restrictions,
            vec![
                (service.accounts.is_any(), "every user can now use the service"),
                (
                    service.identity_providers.is_any(),
                    "the service now uses every identity provider",
                ),
            ],
        ),
        Spec::Gateway(gateway) => {
            let is_open = gateway.client_networks.is_any();
            return Vec::from_iter(is_open.then_some("the gateway can now report every client address"));
        }
        Spec::Group(group) => (&group.allowed_networks, &*group.restrictions, Vec::new()),
        Spec::Administrator(Administrator { tenants, .. }) | Spec::ApiToken(ApiToken { tenants, .. }) => {
            return Vec::from_iter(tenants.is_any().then_some("it is no longer limited to tenants"));
        }
        Spec::Tenant(tenant) => {
            return Vec::from_iter(
                tenant
                    .services
                    .is_any()
                    .then_some("its accounts can now use every service"),
            );
        }
        Spec::Settings(settings) => {
            let is_open = settings.metrics_networks.is_any();
            return Vec::from_iter(is_open.then_some("the metrics are no longer limited to networks"));
        }
        _ => return Vec::new(),
    };

    limits.extend([
        (networks.is_any(), "every address is now allowed"),
        (
            restrictions.files_allowed.is_any(),
            "every file name that is not denied is now allowed",
        ),
        (restrictions.hours.is_any(), "logins are now allowed at any time"),
    ]);

    limits
        .into_iter()
        .filter_map(|(is_absent, text)| is_absent.then_some(text))
        .collect()
}

/// Warns if more steps or group mappings have an allow list that is `any` than before, when one of them had a list.
///
/// Such entries have no identity, so they are counted instead of compared.
fn lifted_in_entry(before: &Spec, after: &Spec) -> Option<&'static str> {
    let (old, _) = entry_lists(before)?;
    let (new, warning) = entry_lists(after)?;
    let count_any = |lists: &[bool]| lists.iter().filter(|is_any| **is_any).count();
    let is_lifted = old.contains(&false) && count_any(&new) > count_any(&old);
    is_lifted.then_some(warning)
}

/// Returns whether the allow list of each step or group mapping is `any`, and the warning for a further one that is.
fn entry_lists(spec: &Spec) -> Option<(Vec<bool>, &'static str)> {
    match spec {
        Spec::Transfer(transfer) => {
            let lists = transfer.all_steps().filter_map(|step| match step {
                Step::PgpDecrypt(step) => Some(step.signers.is_any()),
                _ => None,
            });
            Some((lists.collect(), "a step now decrypts without checking signatures"))
        }
        Spec::IdentityProvider(provider) => {
            let mappings = provider.group_mappings.iter();
            let with_role = mappings.filter(|mapping| mapping.admin_role.is_some());
            let lists = with_role.map(|mapping| mapping.tenants.is_any());
            Some((
                lists.collect(),
                "a group mapping now gives its role for the whole cluster",
            ))
        }
        _ => None,
    }
}

/// Returns whether `spec` has a home to which no grant can apply.
fn lacks_grants(spec: &Spec) -> bool {
    let (home, other_sources) = match spec {
        Spec::Account(account) => (&account.home, account.grants.len() + account.groups.len()),
        Spec::IdentityProvider(provider) => (&provider.home, provider.groups.len() + provider.group_mappings.len()),
        _ => return false,
    };
    other_sources == 0 && home.as_ref().is_some_and(|home| home.grants.is_empty())
}

fn compare(path: &str, before: &Value, after: &Value, changes: &mut Vec<FieldDiff>) {
    if before == after {
        return;
    }
    let (Value::Object(old), Value::Object(new)) = (before, after) else {
        changes.push(FieldDiff {
            field: path.to_owned(),
            before: before.clone(),
            after: after.clone(),
        });
        return;
    };
    let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    for name in names {
        if before[name] != after[name] {
            compare(&format!("{path}.{name}"), &before[name], &after[name], changes);
        }
    }
}

/// Names the credentials that are added, removed or replaced.
fn credentials_changed(before: Option<&Spec>, after: Option<&Spec>) -> BTreeSet<String> {
    let credentials = |spec: Option<&Spec>| BTreeSet::from_iter(spec.map(dto::credentials).unwrap_or_default());
    let before = credentials(before);
    let after = credentials(after);
    before
        .symmetric_difference(&after)
        .map(|(name, _)| name.clone())
        .collect()
}
