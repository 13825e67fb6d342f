//! What a home or mount reaches, and where its permissions and quota are not what they seem.

use std::collections::BTreeSet;

use argosy_api::findings::FindingCode as Code;
use argosy_model::access::Access;
use argosy_model::catalog::folders::{FolderUser, Relation, Role, own_mounts};
use argosy_model::catalog::{
    GrantScope, Kind, Mount, ObjectKey, Operations, Partner, ProviderSource, Spec, StoragePath, View,
};
use argosy_model::ids::Name;

use crate::findings::bounded;
use crate::report::Report;
use crate::restrictions::own_grants;

/// The number of others that are looked up for one mount.
const MAX_OTHERS: usize = 100;

/// Iterates over the accounts and partners, other than `key` and its own partner, whose files `folder` has.
pub fn others_in<'a>(
    view: &'a View,
    key: &'a ObjectKey,
    folder: &StoragePath,
) -> impl Iterator<Item = FolderUser> + use<'a> {
    let partner_of = |key: &ObjectKey| view.partner_of(key.kind, key.name.as_str()).map(|partner| partner.id);
    let own = partner_of(key);
    let is_other = move |user: &FolderUser| user.key != *key && (own.is_none() || partner_of(&user.key) != own);

    let parent = folder.clone();
    let place = view.place(folder);
    let owners = view.folder_users(folder, &[Relation::Above], &[Role::Owner]);
    let owners = owners.filter(move |owner| owner.place.contains(&place));
    owners
        .chain(view.users_within(folder, &[Role::Owner, Role::Home]))
        .filter(is_other)
        .filter(move |user| !is_provided_for(view, user, key, &parent))
}

/// Returns whether `owner` is a partner's folder directly in `home`, and the partner has `key` in `our_accounts`.
fn is_provided_for(view: &View, owner: &FolderUser, key: &ObjectKey, home: &StoragePath) -> bool {
    if owner.key.kind != Kind::Partner || key.kind != Kind::Account {
        return false;
    }

    let folder = &owner.used.folder;
    let is_in_home = folder.storage == home.storage && folder.path.parent().as_ref() == Some(&home.path);
    let partner = view.partners.get(&owner.key.name);
    is_in_home && partner.is_some_and(|partner| partner.spec.our_accounts.iter().any(|name| *name == key.name))
}

/// Returns whether `spec` has a home to which no grant can apply.
pub fn lacks_grants(spec: &Spec) -> bool {
    let (home, other_sources) = match spec {
        Spec::Account(account) => (&account.home, account.grants.len() + account.groups.len()),
        Spec::IdentityProvider(provider) => (&provider.home, provider.groups.len() + provider.group_mappings.len()),
        _ => return false,
    };
    other_sources == 0 && home.as_ref().is_some_and(|home| home.grants.is_empty())
}

impl Report<'_> {
    pub fn mounts(&mut self, key: &ObjectKey, old: Option<&Spec>, new: &Spec) {
        let known = Vec::from_iter(old.into_iter().flat_map(own_mounts).map(Mount::location));
        for mount in own_mounts(new).filter(|mount| !known.contains(&mount.location())) {
            self.new_mount(key, mount);
        }

        if lacks_grants(new) && !old.is_some_and(lacks_grants) {
            let clause = "the home folder has no permissions, so nothing is allowed in it until you add some";
            self.warn(Code::UnexpectedPermissions, clause);
        }

        if let Spec::IdentityProvider(provider) = new
            && provider.home.is_none()
            && provider.second_factor().is_none()
            && !matches!(&provider.source, ProviderSource::Http(http) if !http.allowed_folders.is_empty())
        {
            let clause = "the provider gives its users no home, so they see no files unless a group adds some";
            self.warn(Code::NotWorking, clause);
        }
    }

    fn new_mount(&mut self, key: &ObjectKey, mount: &Mount) {
        let noun = if mount.path.is_root() { "home" } else { "folder" };
        let place = format!("the {noun} {}", mount.location());

        if !mount.path.is_root() && mount.grants.is_empty() {
            let clause =
                format!("{place} has no permissions of its own, so only other grants can allow anything in it");
            self.warn(Code::UnexpectedPermissions, clause);
        }

        let after = self.after;
        let name = |user: FolderUser| match after.partner_of(user.key.kind, user.key.name.as_str()) {
            Some(partner) => ObjectKey::new(Kind::Partner, &partner.name).to_string(),
            None => user.key.to_string(),
        };
        let others = BTreeSet::from_iter(others_in(after, key, &mount.location()).take(MAX_OTHERS).map(name));

        if !others.is_empty() {
            let others = bounded(others.iter().map(String::as_str));
            self.warn(
                Code::OthersFilesReached,
                format!("{place} gives access to the files of {others}"),
            );
        } else if mount.folder.is_root() {
            let clause = format!("{place} is the entire storage, and will contain every home that is created there");
            self.warn(Code::OthersFilesReached, clause);
        }
    }

    /// Warns of each folder that a partner starts to own, although it has the home of another account.
    pub fn owned_folders(&mut self, key: &ObjectKey, old: Option<&Partner>, new: &Partner) {
        let known = Vec::from_iter(old.into_iter().flat_map(Partner::locations));

        for folder in new.locations().filter(|folder| !known.contains(folder)) {
            let others = others_in(self.after, key, &folder).take(MAX_OTHERS);
            let others = Vec::from_iter(others.map(|user| user.key.to_string()));
            if !others.is_empty() {
                let others = bounded(others.iter().map(String::as_str));
                self.warn(
                    Code::OthersFilesReached,
                    format!("its folder {folder} has the files of {others}"),
                );
            }
        }
    }

    /// Warns of each new grant of an account that looks like a restriction, but is none.
    pub fn inherited_permissions(&mut self, name: &Name, old: Option<&Spec>, new: &Spec) {
        let known = old.map(own_grants).unwrap_or_default();
        let mut added = own_grants(new);
        added.retain(|grant| grant.allow != Operations::NONE && !known.contains(grant));
        if added.is_empty() {
            return;
        }

        let Some(account) = self.after.accounts.get(name) else {
            return;
        };
        let access = Access::new(self.after.clone(), account);

        for grant in added {
            let GrantScope::Below(folder) = &grant.scope else {
                continue;
            };
            let more = access.granted_in(folder, &|_, _| false).without(grant.allow);
            if more != Operations::NONE {
                let clause = format!(
                    "other permissions also apply to {folder}, and allow this there: {}",
                    more.describe()
                );
                self.warn(Code::UnexpectedPermissions, clause);
            }
        }
    }

    /// Warns if a partner has a quota, or one of its accounts does, and it has files outside of that.
    pub fn quota_gap(&mut self, partner: Option<&Name>) {
        let after = self.after;
        let Some(partner) = partner.and_then(|name| after.partners.get(name)) else {
            return;
        };
        let key = ObjectKey::new(Kind::Partner, &partner.name);
        let has_quota = partner.spec.quota().is_set();

        if has_quota && partner.spec.folders.is_empty() {
            let clause = "its quota limits nothing, because it owns no folder; add one to its folders (`--folder`)";
            self.findings.warn(Code::QuotaGap, &key, clause);
            return;
        }

        let names = after.objects(Kind::Account).names_of_partner(&partner.name);
        for account in names.iter().filter_map(|name| after.accounts.get(name)) {
            let Some(home) = &account.spec.home else { continue };
            let name = &account.name;
            let location = home.location();

            let clause = match partner.spec.locations().find(|folder| location.is_within(folder)) {
                None if has_quota && !home.quota.is_set() => {
                    format!(
                        "its quota does not cover {location}, the home of account `{name}`; add that to its folders (`--folder`)"
                    )
                }
                Some(folder) if !has_quota && home.quota.is_set() && folder != location => format!(
                    "the quota of account `{name}` covers only its home, and not the rest of {folder}; set one for all \
                     with `argosy partner set {} --quota-size SIZE`",
                    partner.name
                ),
                _ => continue,
            };
            self.findings.warn(Code::QuotaGap, &key, clause);
        }
    }
}
