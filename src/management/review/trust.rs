//! On which servers and people the security of the cluster starts to rely.

use std::collections::BTreeSet;

use argosy_api::findings::FindingCode as Code;
use argosy_model::catalog::tables::change_requests::Person;
use argosy_model::catalog::{AdminRole, IdentityProvider, Kind, ObjectKey, Storage, View};

use crate::findings::bounded;
use crate::report::Report;
use crate::transfers::is_clear;

/// Maximum number of names that [`issued_passwords`] returns.
const MAX_ISSUED_PASSWORDS: usize = 1000;

/// Returns the enabled operators and owners whose password another administrator may know.
pub fn issued_passwords(view: &View) -> Vec<String> {
    let issued = view.administrators.values().filter(|administrator| {
        let spec = &administrator.spec;
        let can_approve = spec.enabled && spec.role >= AdminRole::Operator && spec.password.is_some();
        can_approve && Person::administrator(view, &administrator.name).has_issued_credential()
    });
    let names = issued.map(|administrator| administrator.name.to_string());
    names.take(MAX_ISSUED_PASSWORDS).collect()
}

impl Report<'_> {
    /// Names what is trusted without a review when approval is turned on.
    pub fn trusted_approvers(&mut self) {
        let after = self.after;
        if self.before.has_approval() || !after.has_approval() {
            return;
        }

        let mut clause = "approval relies on the existing administrators being different people".to_owned();
        for provider in after.identity_providers.values() {
            let spec = &provider.spec;
            if spec.role_mappings().next().is_some() {
                let servers = spec.source.servers().join(", ");
                clause += &format!(", and on none of them controlling `{}` at {servers}", provider.name);
            }
        }

        let issued = issued_passwords(after);
        if !issued.is_empty() {
            let names = bounded(issued.iter().map(String::as_str));
            clause += &format!(
                "; another administrator may know the password of {names}: those who got theirs from the same person \
                 cannot approve each other's requests unless they change it while approval is off"
            );
        }
        self.warn(Code::TrustExtended, clause);
    }

    /// Tells the approver which servers get a say in who is an administrator. The diff of a mapping does not name them.
    pub fn trusted_servers(&mut self, old: Option<&IdentityProvider>, new: &IdentityProvider) {
        let servers = new.source.servers();
        let is_known = old.is_some_and(|old| old.source.servers() == servers && !new.grants_roles_beyond(old));
        if is_known || !self.after.has_approval() || new.role_mappings().next().is_none() {
            return;
        }

        let clause = format!(
            "anyone who controls {} can sign in as several administrators, and so approve their own requests",
            servers.join(", ")
        );
        self.warn(Code::TrustExtended, clause);
    }

    /// Warns of a storage that starts to be reached through a gateway without encryption.
    pub fn exposure(&mut self, old: Option<&Storage>, new: &Storage) {
        let is_exposed =
            |storage: &Storage| is_clear(storage) && storage.remote().is_some_and(|it| !it.gateways.is_empty());
        if is_exposed(new) && !old.is_some_and(is_exposed) {
            let clause = "the connection is not encrypted, so the gateway can read the password and the files";
            self.warn(Code::TrustExtended, clause);
        }
    }

    /// Warns of the objects on which the users of a provider depend, for a reader who sees no providers.
    pub fn unlisted_users(&mut self) {
        if self.change.tenants.is_none() {
            return;
        }

        let view = &self.change.before;
        let providers = view.identity_providers.keys();
        let mut pending = Vec::from_iter(providers.map(|name| ObjectKey::new(Kind::IdentityProvider, name)));
        let mut used = BTreeSet::new();
        while let Some(key) = pending.pop() {
            if key.kind != Kind::Tenant
                && used.insert(key.clone())
                && let Some(object) = view.object(&key)
            {
                pending.extend(object.spec.references());
            }
        }

        for key in self.change.keys.iter().filter(|key| used.contains(*key)) {
            let clause = "the change also applies to users of an identity provider, who are not listed here";
            self.findings.warn(Code::NotChecked, key, clause);
        }
    }
}
