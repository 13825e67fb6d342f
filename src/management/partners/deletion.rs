//! Builds the change that deletes a partner, and decides what happens to the objects that it shares with others.

use std::collections::BTreeSet;

use argosy_api::Problem;
use argosy_api::partner_removal::KeptObject;
use argosy_model::catalog::folders;
use argosy_model::catalog::{
    AllowList, Kind, Object, ObjectKey, Partner, Precondition, Rights, Spec, StoragePath, Transaction,
    TransferDestination, View,
};
use argosy_model::ids::Name;

/// The deletion of a partner.
pub struct Deletion {
    /// The change, with a precondition on each of its objects.
    pub transaction: Transaction,
    /// The shared objects, whether or not the caller may see them.
    pub kept: Vec<KeptObject>,
    /// The objects that an administrator must change first.
    pub blockers: BTreeSet<ObjectKey>,
}

struct Builder<'a> {
    view: &'a View,
    rights: &'a Rights,
    partner: &'a Object<Partner>,
    /// The partner and its objects.
    own: BTreeSet<ObjectKey>,
    deletion: Deletion,
}

/// Plans the deletion of `partner` by an administrator with `rights`. `view` is that of the whole cluster.
pub fn build(view: &View, rights: &Rights, partner: &Object<Partner>) -> Result<Deletion, Problem> {
    let mut deletes = vec![ObjectKey::new(Kind::Partner, &partner.name)];
    deletes.extend(view.objects_of_partner(&partner.name));

    let mut builder = Builder {
        view,
        rights,
        partner,
        own: deletes.iter().cloned().collect(),
        deletion: Deletion {
            transaction: Transaction {
                deletes,
                ..Transaction::default()
            },
            kept: Vec::new(),
            blockers: BTreeSet::new(),
        },
    };

    builder.remove_destinations()?;
    builder.remove_from_services();
    builder.remove_from_partners();
    builder.remove_from_filters();
    builder.release_shared()?;

    let mut deletion = builder.deletion;
    for key in Vec::from_iter(deletion.transaction.keys()) {
        let state = Precondition::exactly(view.revision_of(&key));
        deletion.transaction.expected.push((key, state));
    }

    Ok(deletion)
}

/// Removes the entries for which `is_removed` holds, and returns whether that has made the list empty.
fn empties<T>(list: &mut Vec<T>, is_removed: impl Fn(&T) -> bool) -> bool {
    let had_entries = !list.is_empty();
    list.retain(|entry| !is_removed(entry));
    had_entries && list.is_empty()
}

impl Builder<'_> {
    fn owns(&self, kind: Kind, name: &Name) -> bool {
        self.own.contains(&ObjectKey::new(kind, name))
    }

    fn may_change(&self, key: &ObjectKey) -> bool {
        self.rights.may_write(key.kind) && self.rights.covers(self.view.tenant_of(key).as_ref())
    }

    fn note(&mut self, key: ObjectKey, effect: &str) {
        self.deletion.kept.push(KeptObject {
            object: key.into(),
            effect: effect.to_owned(),
        });
    }

    fn put(&mut self, key: ObjectKey, spec: Spec, effect: &str) {
        self.deletion.transaction.puts.push((key.name.clone(), spec));
        self.note(key, effect);
    }

    /// Returns the folders that would go with the partner if no other transfer used them.
    fn own_folders(&self) -> Result<Vec<StoragePath>, Problem> {
        let mut after = self.view.after(&self.deletion.transaction).map_err(Problem::internal)?;
        after.transfers = Default::default();

        let step = folders::deletion::Deletion {
            before: self.view,
            after: &after,
        };
        let plans = step.plan(&ObjectKey::new(Kind::Partner, &self.partner.name));
        let going = plans.iter().filter(|plan| plan.stays.is_none());
        Ok(going.map(|plan| plan.folder.clone()).collect())
    }

    /// Stops other transfers from delivering to the partner. A file that no remaining destination takes stays in its source.
    fn remove_destinations(&mut self) -> Result<(), Problem> {
        let view = self.view;
        let own_folders = self.own_folders()?;
        let folders = Vec::from_iter(own_folders.iter().map(|folder| view.place(folder)));

        for transfer in view.transfers_near_partner(&self.partner.name, &own_folders) {
            let key = ObjectKey::new(Kind::Transfer, &transfer.name);
            if self.own.contains(&key) {
                continue;
            }

            let leads_to_partner = |to: &TransferDestination| match to.storage.as_deref() {
                Some(storage) => {
                    let place = view.place(&StoragePath::new(storage, &to.path));
                    self.owns(Kind::Storage, storage) || folders.iter().any(|folder| folder.contains(&place))
                }
                None => to.as2_partner.as_deref() == Some(&self.partner.name),
            };

            let mut spec = transfer.spec.clone();
            let is_emptied = empties(&mut spec.destinations, leads_to_partner);
            let is_changed = spec != transfer.spec;
            let archives_there = spec
                .storages()
                .any(|name| name != spec.source.storage.name() && self.owns(Kind::Storage, name));
            if is_emptied || archives_there || is_changed && !self.may_change(&key) {
                self.deletion.blockers.insert(key);
            } else if is_changed {
                self.put(key, spec.into(), "no longer delivers to the partner");
            }
        }

        Ok(())
    }

    /// An empty list of accounts admits nobody, so this never widens access.
    fn remove_from_services(&mut self) {
        let view = self.view;
        for service in view.services.values() {
            let key = ObjectKey::new(Kind::Service, &service.name);
            let mut spec = service.spec.clone();
            if let AllowList::Only(accounts) = &mut spec.accounts {
                accounts.retain(|name| !self.owns(Kind::Account, name));
            }
            if spec == service.spec {
                continue;
            }
            if self.may_change(&key) {
                self.put(key, spec.into(), "no longer lists the partner's accounts");
            } else {
                self.note(
                    key,
                    "still lists the names of the partner's accounts, which only an owner can remove",
                );
            }
        }
    }

    fn remove_from_partners(&mut self) {
        let view = self.view;
        let own = &self.partner.name;

        let others = view.partners.referring_to(&ObjectKey::new(Kind::Partner, own));
        for other in others.filter(|other| other.name != *own) {
            let listed = other.spec.shares_files_with.items();
            if listed.iter().any(|name| name == own) {
                let spec = Partner {
                    shares_files_with: AllowList::Only(listed.iter().filter(|name| *name != own).cloned().collect()),
                    ..other.spec.clone()
                };
                let key = ObjectKey::new(Kind::Partner, &other.name);
                self.put(key, spec.into(), "no longer shares files with the partner");
            }
        }
    }

    /// An empty filter selects everything, so one that names only the partner cannot be changed.
    fn remove_from_filters(&mut self) {
        let view = self.view;
        for handler in view.event_handlers.values() {
            let key = ObjectKey::new(Kind::EventHandler, &handler.name);
            if handler.spec.tenant.is_some() && handler.spec.tenant != self.partner.spec.tenant {
                // A handler of another tenant gets no event of the partner, whichever names its filter lists.
                continue;
            }

            let mut spec = handler.spec.clone();
            let mut is_emptied = empties(&mut spec.filter.accounts, |name| self.owns(Kind::Account, name));
            is_emptied |= empties(&mut spec.filter.transfers, |name| self.owns(Kind::Transfer, name));
            is_emptied |= empties(&mut spec.filter.partners, |partner| *partner == self.partner.name);
            if spec == handler.spec {
                continue;
            }

            if is_emptied {
                self.deletion.blockers.insert(key);
            } else if self.may_change(&key) {
                self.put(key, spec.into(), "no longer names the partner in its filter");
            } else {
                self.note(
                    key,
                    "still has the partner's names in its filter, which only an owner can remove",
                );
            }
        }

        for schedule in view.report_schedules.values() {
            let spec = &schedule.spec;
            if spec.account.as_ref().is_some_and(|name| self.owns(Kind::Account, name))
                || spec
                    .storage
                    .as_deref()
                    .is_some_and(|name| self.owns(Kind::Storage, name))
            {
                self.deletion
                    .blockers
                    .insert(ObjectKey::new(Kind::ReportSchedule, &schedule.name));
            }
        }
    }

    /// Keeps the keys, certificates and servers that others use. An account or a transfer would go on serving the partner.
    fn release_shared(&mut self) -> Result<(), Problem> {
        let after = self.view.after(&self.deletion.transaction).map_err(Problem::internal)?;

        for key in self.deletion.transaction.deletes.clone() {
            let users = Vec::from_iter(after.referrers(&key));
            if users.is_empty() {
                continue;
            }

            let Some(mut object) = self.view.object(&key) else {
                continue;
            };
            match &mut object.spec {
                // A storage is released only from an enabled partner. Otherwise its users would connect to the disabled
                // partner's server again.
                Spec::Storage(storage) if self.partner.spec.enabled => storage.partner = None,
                Spec::PgpKey(pgp_key) => pgp_key.partner = None,
                Spec::Certificate(certificate) => certificate.partner = None,
                _ => {
                    self.deletion.blockers.extend(users);
                    continue;
                }
            }

            self.deletion.transaction.deletes.retain(|deleted| *deleted != key);
            self.put(
                key,
                object.spec,
                "is used by others, and no longer belongs to a partner",
            );
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::AdminRole;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn shared_objects_are_changed_or_released_and_all_blockers_are_listed() {
        let at = |storage: &str, path: &str| json!({ "storage": storage, "path": path });
        let route = |from: Value, to: &[Value]| json!({ "source": from, "destinations": to });
        let erp = || at("files", "/erp");
        let mut view = View::default();
        for (kind, name, spec) in [
            (Kind::Partner, "acme", json!({})),
            (Kind::Storage, "files", json!({ "type": "posix", "root": "/srv" })),
            (
                Kind::Storage,
                "acme",
                json!({ "type": "sftp", "host": "acme.example", "partner": "acme" }),
            ),
            (
                Kind::Transfer,
                "fan-out",
                route(erp(), &[at("acme", "/in"), at("files", "/other")]),
            ),
            (Kind::Transfer, "pull", route(at("acme", "/out"), &[erp()])),
            (Kind::Transfer, "push", route(erp(), &[at("acme", "/in")])),
            (
                Kind::Transfer,
                "send",
                route(erp(), &[json!({ "as2_partner": "acme" })]),
            ),
        ] {
            let key = ObjectKey::new(kind, &Name::parse(name).unwrap());
            view.substitute(&key, Some(kind.deserialize_spec(&spec).unwrap()))
                .unwrap();
        }
        let deletion = build(&view, &AdminRole::Owner.into(), view.partners.get("acme").unwrap()).unwrap();
        assert_eq!(
            Vec::from_iter(deletion.blockers.iter().map(|key| key.name.as_str())),
            ["push", "send"]
        );
        let [(_, Spec::Transfer(fan_out)), (_, Spec::Storage(server))] = &deletion.transaction.puts[..] else {
            panic!("{:?}", deletion.transaction);
        };
        assert_eq!(fan_out.destinations.len(), 1);
        assert_eq!(server.partner, None);
        assert_eq!(deletion.transaction.deletes.len(), 1);

        let mut disabled = Object::<Partner>::clone(view.partners.get("acme").unwrap());
        disabled.spec.enabled = false;
        let deletion = build(&view, &AdminRole::Owner.into(), &disabled).unwrap();
        assert!(deletion.blockers.iter().any(|key| key.name.as_str() == "pull"));
    }
}
