//! Finds what is valid in a change but will not work, or will do more than the administrator expects.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;

use argosy_model::access::Access;
use argosy_model::catalog::{
    Account, AfterDelivery, Grant, GrantScope, Kind, Listings, ObjectKey, Operations, ProviderSource, Spec,
    StoragePath, Transfer, View, folders,
};
use argosy_util::text::enumerate;
use futures_util::{StreamExt, stream};

use super::partner_folders::PartnerFolders;
use crate::{AdminApi, limits};

/// Number of sources that are looked up at the same time.
const CONCURRENT_LOOKUPS: usize = 8;

/// An object, and a warning about it.
pub type Hazard = (ObjectKey, String);

/// Returns the warnings that follow from two views alone, about the objects that were `changed` between them.
pub fn of_views([before, after]: [&Arc<View>; 2], changed: &[ObjectKey]) -> Vec<Hazard> {
    let mut hazards = super::gateway_claims::hazards(before, after, changed);
    hazards.extend(argosy_partners::disabled::hazards(after, changed));

    for key in changed {
        let specific = match key.kind {
            Kind::Account => inherited(before, after, key),
            // Only a new storage gets this warning. For an existing one, it is among the consequences.
            Kind::Storage if after.is_encrypted(&key.name) && !before.contains(key.kind, &key.name) => {
                let warning = "encryption cannot be turned off again; other programs cannot read or add files, and \
                    the files are lost if the cluster and its backups are";
                Some(vec![warning.to_owned()])
            }
            Kind::Storage => exposure(before, after, key),
            Kind::Tenant => Some(Vec::from_iter(closed_metrics(before, key.kind).map(str::to_owned))),
            Kind::IdentityProvider => trusted_servers(before, after, key),
            Kind::Transfer => competitors(after, key),
            Kind::Settings => Some(Vec::from_iter(trusted_approvers(before, after))),
            _ => None,
        };

        hazards.extend(
            [
                homes(before, after, key),
                Vec::from_iter(disabled_partner(before, after, key)),
                specific.unwrap_or_default(),
                scan_limits(before, after, key),
            ]
            .concat()
            .into_iter()
            .map(|warning| (key.clone(), warning)),
        );
    }

    hazards
}

/// Warns of a change to an object that does not work because of its partner, or that works again by leaving it.
fn disabled_partner(before: &View, after: &View, key: &ObjectKey) -> Option<String> {
    if !matches!(
        key.kind,
        Kind::Account | Kind::Storage | Kind::Transfer | Kind::ExpectedFile
    ) {
        return None;
    }
    if let Some(partner) = after.disabled_partner_of(key.kind, &key.name) {
        return Some(format!(
            "its partner is disabled, so it does not work until `argosy partner enable {partner}`"
        ));
    }
    let partner = before.disabled_partner_of(key.kind, &key.name)?;
    after.revision_of(key)?;
    Some(format!("it is no longer stopped by the disabled partner `{partner}`"))
}

/// Returns the warnings that depend on what other nodes and servers respond. The change creates the folders `created`.
pub async fn of_servers(
    api: &AdminApi,
    [before, after]: [&Arc<View>; 2],
    changed: &[ObjectKey],
    created: &PartnerFolders,
) -> Vec<Hazard> {
    let mut hazards = scripts(api, after, changed).await;

    let deadline = tokio::time::Instant::now() + limits::SOURCE_DEADLINE;
    let mut lookups = Vec::new();
    for key in changed.iter().filter(|key| key.kind == Kind::Transfer) {
        let from = after.transfers.get(&key.name).map(|transfer| &transfer.spec.source);
        if from.is_some_and(|from| created.contains(&StoragePath::new(from.storage.name(), &from.path))) {
            continue;
        }
        lookups.push(async move {
            let warning = tokio::time::timeout_at(deadline, source(api, before, after, key)).await;
            Some((
                key.clone(),
                warning.unwrap_or_else(|_| Some("the source did not respond in time to be checked".to_owned()))?,
            ))
        });
    }

    let sources: Vec<_> = stream::iter(lookups).buffered(CONCURRENT_LOOKUPS).collect().await;
    hazards.extend(sources.into_iter().flatten());
    hazards
}

/// Warns of the objects on which the users of a provider depend, for a caller who sees no providers.
pub fn used_by_providers(view: &View, changed: &[ObjectKey]) -> Vec<Hazard> {
    let providers = view.identity_providers.values();
    let mut pending = Vec::from_iter(providers.map(|provider| ObjectKey::new(Kind::IdentityProvider, &provider.name)));
    let mut used = std::collections::BTreeSet::new();
    while let Some(key) = pending.pop() {
        if key.kind != Kind::Tenant
            && used.insert(key.clone())
            && let Some(object) = view.object(&key)
        {
            pending.extend(object.spec.references());
        }
    }
    let warning = "the change also applies to users of an identity provider, who are not listed here";
    let affected = changed.iter().filter(|key| used.contains(*key));
    affected.map(|key| (key.clone(), warning.to_owned())).collect()
}

/// Warns that the first tenant, if `kind` is that of tenants, ends the scraping of metrics without a token.
pub fn closed_metrics(before: &View, kind: Kind) -> Option<&'static str> {
    let is_first = kind == Kind::Tenant && before.tenants.is_empty();
    (is_first && before.settings().metrics_networks.allows_every_address()).then_some(
        "with tenants, `/metrics` needs the API token of a viewer of the whole cluster, unless the metrics networks \
         of the settings include your monitoring",
    )
}

fn homes(before: &View, after: &View, key: &ObjectKey) -> Vec<String> {
    let (old, Some(new)) = (before.object(key), after.object(key)) else {
        return Vec::new();
    };

    let known = Vec::from_iter(
        old.iter()
            .flat_map(|old| folders::own_mounts(&old.spec))
            .map(|mount| mount.location()),
    );

    let mut warnings = Vec::new();
    for mount in folders::own_mounts(&new.spec).filter(|mount| !known.contains(&mount.location())) {
        let place = format!(
            "the {} {}:{}",
            if mount.path.is_root() { "home" } else { "folder" },
            mount.storage,
            mount.folder
        );

        if !mount.path.is_root() && mount.grants.is_empty() {
            warnings.push(format!(
                "{place} has no permissions of its own, so only other grants can allow anything in it"
            ));
        }
        if let Some(other) = folders::home_within(after, mount, key) {
            warnings.push(format!(
                "{place} contains the home of {other}, and gives access to its files"
            ));
        } else if mount.folder.is_root() {
            warnings.push(format!(
                "{place} is the entire storage, and will contain every home that is created there"
            ));
        }
    }

    if let Spec::IdentityProvider(provider) = &new.spec
        && provider.home.is_none()
        && provider.second_factor().is_none()
        && !matches!(&provider.source, ProviderSource::Http(http) if !http.allowed_folders.is_empty())
    {
        warnings.push("the provider gives its users no home, so they see no files unless a group adds some".to_owned());
    }

    warnings
}

/// Names what is trusted without a review if approval is turned on between two views.
pub fn trusted_approvers(before: &View, after: &View) -> Option<String> {
    if before.approval_settings().is_some() || after.approval_settings().is_none() {
        return None;
    }
    let mut warning = "approval relies on the existing administrators being different people".to_owned();
    for provider in after.identity_providers.values() {
        let spec = &provider.spec;
        if spec.role_mappings().next().is_some() {
            let servers = spec.source.servers().join(", ");
            warning += &format!(", and on none of them controlling `{}` at {servers}", provider.name);
        }
    }
    let issued = super::approval::issued_passwords(after);
    if !issued.is_empty() {
        let names = super::consequences::bounded(issued.iter().map(String::as_str));
        warning += &format!(
            "; another administrator may know the password of {names}: those who got theirs from the same person \
             cannot approve each other's requests unless they change it while approval is off"
        );
    }
    Some(warning)
}

/// Tells the approver which servers get a say in who is an administrator. The diff of a mapping does not name them.
fn trusted_servers(before: &View, after: &View, key: &ObjectKey) -> Option<Vec<String>> {
    after.approval_settings()?;
    let new = &after.identity_providers.get(&key.name)?.spec;
    new.role_mappings().next()?;
    let servers = new.source.servers();
    if let Some(old) = before.identity_providers.get(&key.name)
        && old.spec.source.servers() == servers
        && !new.grants_roles_beyond(&old.spec)
    {
        return None;
    }
    let servers = servers.join(", ");
    Some(vec![format!(
        "anyone who controls {servers} can sign in as several administrators, and so approve their own requests"
    )])
}

/// Warns of a storage that starts to be reached through a gateway without encryption.
fn exposure(before: &View, after: &View, key: &ObjectKey) -> Option<Vec<String>> {
    let is_exposed = |view: &View| {
        view.storages.get(&key.name).is_some_and(|storage| {
            storage.spec.remote().is_some_and(|remote| !remote.gateways.is_empty())
                && super::consequences::is_clear(&storage.spec)
        })
    };
    let warning = "the connection is not encrypted, so the gateway can read the password and the files";
    (is_exposed(after) && !is_exposed(before)).then(|| vec![warning.to_owned()])
}

/// Warns of each new grant of an account that looks like a restriction, but is none.
fn inherited(before: &View, after: &Arc<View>, key: &ObjectKey) -> Option<Vec<String>> {
    fn grants(account: &Account) -> Vec<&Grant> {
        account
            .home
            .iter()
            .chain(&account.mounts)
            .flat_map(|mount| &mount.grants)
            .chain(&account.grants)
            .collect()
    }

    let old = before.accounts.get(&key.name);
    let new = after.accounts.get(&key.name)?;
    let known = old.as_ref().map(|old| grants(&old.spec)).unwrap_or_default();
    let access = Access::new(after.clone(), new.clone());

    let added = grants(&new.spec)
        .into_iter()
        .filter(|grant| grant.allow != Operations::NONE && !known.contains(grant));
    let warnings = added.filter_map(|grant| {
        let GrantScope::Below(folder) = &grant.scope else {
            return None;
        };
        let more = access.granted_in(folder, &|_, _| false).without(grant.allow);
        (more != Operations::NONE).then(|| {
            format!(
                "other permissions also apply to {folder}, and allow this there: {}",
                more.describe()
            )
        })
    });

    Some(warnings.collect())
}

/// Warns of each transfer that may take the same files, if one of the two removes them.
fn competitors(view: &View, key: &ObjectKey) -> Option<Vec<String>> {
    let own = &view.transfers.get(&key.name)?.spec;

    let place = |transfer: &Transfer| StoragePath::new(transfer.source.storage.name(), &transfer.source.fixed_path());
    let covers = |outer: &Transfer, inner: &Transfer| {
        place(inner) == place(outer) || outer.source.recursive && place(inner).is_within(&place(outer))
    };
    let competes = |other: &Transfer| {
        let ours = &own.source.include;
        let theirs = &other.source.include;
        other.mode == own.mode
            && (covers(own, other) || covers(other, own))
            && [own.after, other.after] != [AfterDelivery::Keep; 2]
            && (ours.is_empty() || theirs.is_empty() || ours.iter().any(|pattern| theirs.contains(pattern)))
    };

    let others = view
        .transfers
        .values()
        .filter(|other| other.name != key.name && competes(&other.spec));
    let warning = |name| {
        format!(
            "transfer `{name}` may take the same files, and one of the two can remove a file before the other has \
             it; use one transfer with several destinations"
        )
    };

    Some(
        others
            .take(limits::MAX_WARNINGS)
            .map(|other| warning(&other.name))
            .collect(),
    )
}

/// Warns of the size limit of a scanner that is changed, or that an object starts to use.
fn scan_limits(before: &View, after: &View, key: &ObjectKey) -> Vec<String> {
    let [old, new] = [before, after]
        .map(|view| Vec::from_iter(view.object(key).into_iter().flat_map(|object| object.spec.references())));
    let scanners = new
        .iter()
        .filter(|to| !old.contains(to))
        .chain([key])
        .filter(|to| to.kind == Kind::Scanner)
        .filter_map(|to| after.scanners.get(&to.name));
    let warnings = scanners.map(|scanner| {
        let outcome = if scanner.spec.on_failure == Default::default() {
            "refused"
        } else {
            "accepted without a scan"
        };
        format!(
            "uploads larger than {}, the maximum size of scanner `{}`, are {outcome}",
            scanner.spec.max_size, scanner.name
        )
    });
    warnings.collect()
}

async fn source(api: &AdminApi, before: &View, after: &View, key: &ObjectKey) -> Option<String> {
    let source = &after.transfers.get(&key.name)?.spec.source;
    let storage = after.storages.get(source.storage.name())?;
    let path = source.fixed_path();

    let saved = before
        .storages
        .get(&storage.name)
        .filter(|saved| saved.spec == storage.spec);
    let capabilities = storage.spec.capabilities();

    // A new server may not trust us yet, and plain HTTP has no folders.
    let is_new_server = storage.spec.is_remote() && saved.is_none();
    let is_disabled = after.is_partner_disabled(storage.spec.partner.as_ref());
    if is_new_server || is_disabled || !capabilities.lookups || capabilities.listings == Listings::None {
        return None;
    }

    let place = format!("the source {}:{path}", storage.name);
    let error = api
        .files
        .as_ref()?
        .look_up(saved.unwrap_or(storage).clone(), path)
        .await
        .err()?;
    Some(match error.kind() {
        ErrorKind::NotFound => {
            format!("{place} does not exist, so nothing is transferred until it does; check the folder")
        }
        _ => format!("{place} could not be checked: {error}"),
    })
}

/// Warns of each script that a `changed` object needs and that some node will not run.
pub async fn scripts(api: &AdminApi, view: &View, changed: &[ObjectKey]) -> Vec<Hazard> {
    let mut needs = BTreeSet::new();

    if !view.scripts.is_empty() {
        for key in changed.iter() {
            let mut pending = vec![(key.clone(), false)];
            let mut seen = BTreeSet::new();
            while let Some((next, is_for_scans)) = pending.pop() {
                if !seen.insert(next.clone()) {
                    continue;
                }
                let Some(object) = view.object(&next) else {
                    continue;
                };
                if next.kind == Kind::Script {
                    needs.insert((key, next.name, is_for_scans));
                    continue;
                }
                let references = object
                    .spec
                    .references()
                    .into_iter()
                    .filter(|to| matches!(to.kind, Kind::Script | Kind::Scanner | Kind::Storage | Kind::Group));
                pending.extend(references.map(|to| (to, next.kind == Kind::Scanner)));
            }
        }
    }

    if needs.is_empty() {
        return Vec::new();
    }

    let reports = api.node.member_reports(limits::PEER_DEADLINE).await;
    let refusing = reports
        .iter()
        .filter(|response| response.result.as_ref().is_ok_and(|report| !report.runs_scripts));
    let nodes = enumerate(refusing.map(|response| response.member.name.as_str()));
    if nodes.is_empty() {
        return Vec::new();
    }

    let hazards = needs.into_iter().map(|(key, script, is_for_scans)| {
        let consequence = if is_for_scans {
            ", so every scan of an upload fails there"
        } else {
            ""
        };
        let warning = format!(
            "{nodes} will not run the script `{script}`{consequence}; set `enable_scripts = true` in argosy.toml \
             there and restart"
        );
        (key.clone(), warning)
    });
    hazards.collect()
}
