//! Which allow lists and denials no longer apply.

use argosy_api::findings::FindingCode as Code;
use argosy_model::catalog::folders::own_mounts;
use argosy_model::catalog::{Administrator, ApiToken, Grant, Spec, Step, USERNAME_PLACEHOLDER};

use crate::mounts::lacks_grants;
use crate::report::Report;

impl Report<'_> {
    pub fn restrictions(&mut self, old: Option<&Spec>, new: &Spec) {
        let Some(old) = old else { return };

        let known = absent_limits(old);
        let lifted = absent_limits(new).into_iter().filter(|limit| !known.contains(limit));
        for clause in lifted.chain(lifted_in_entry(old, new)) {
            self.warn(Code::RestrictionLifted, clause);
        }

        if !lacks_grants(new) && removes_denial(old, new) {
            let clause = "a denial is removed, so other grants may now allow what it denied";
            self.warn(Code::RestrictionLifted, clause);
        }
    }
}

/// Returns the grants that `spec` itself defines.
pub fn own_grants(spec: &Spec) -> Vec<&Grant> {
    let general: &[Grant] = match spec {
        Spec::Account(account) => &account.grants,
        Spec::Group(group) => &group.grants,
        _ => &[],
    };
    own_mounts(spec)
        .flat_map(|mount| &mount.grants)
        .chain(general)
        .collect()
}

fn removes_denial(old: &Spec, new: &Spec) -> bool {
    let kept = own_grants(new);
    own_grants(old).into_iter().any(|grant| {
        let alike = Vec::from_iter(kept.iter().filter(|other| other.scope == grant.scope));
        let is_denied = |operation| alike.iter().any(|other| other.deny.contains(operation));
        !grant.deny.iter().all(is_denied)
    })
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
            return Vec::from_iter(is_open.then_some("the gateway can now report every public address"));
        }
        Spec::Partner(partner) => {
            let is_open = partner.shares_files_with.is_any();
            return Vec::from_iter(is_open.then_some("files can now pass between it and every other partner"));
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
