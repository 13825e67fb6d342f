//! The destination that is the partner whom a file names.
//!
//! Until the key has been read, its route has no folder. The folder is committed with the first temporary object, and stays
//! the same while that exists. So moving an identifier to another partner cannot deliver a file to both.

use std::collections::BTreeSet;
use std::io::Read;
use std::sync::Arc;

use argosy_delivery::{Fault, FaultKind};
use argosy_model::catalog::folders::{FolderUse, Role};
use argosy_model::catalog::tables::alerts::Cause;
use argosy_model::catalog::{NameTemplate, Object, Partner, PartnerKey, StoragePath, View};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_model::routing::{Keys, RoutingError};
use argosy_vfs::{Endpoint, name_as_sent};

use super::Attempt;
use super::destinations::OutputFile;
use crate::endpoint::Obstacle;
use crate::engine::config::Route;
use crate::engine::ledger::UnknownKey;
use crate::engine::queue::Dependency;
use crate::select::SourceFile;

/// The route into the outgoing folder of one partner.
pub(super) struct Recipient {
    pub partner: Name,
    pub route: Route,
    pub endpoint: Endpoint,
}

pub(super) fn unroutable(error: RoutingError) -> Fault {
    Fault::new(FaultKind::Permanent, error)
}

/// Returns whether `fault` is a lack of room, which concerns only one partner.
fn is_full(fault: &Fault) -> bool {
    fault.kind == FaultKind::Outage && Obstacle::of(fault).unavailability.cause == Cause::Full
}

impl Attempt<'_> {
    /// Returns the recipient, if `key` is its destination and it is known.
    pub(super) fn recipient_at(&self, key: &str) -> Option<&Recipient> {
        let recipient = self.members.recipient(key).or(self.recipient.get().map(Box::as_ref))?;
        (recipient.route.key == key).then_some(recipient)
    }

    pub(super) fn recipient_in(&self, route: &Route, partner: Name, folder: &StoragePath) -> Option<Recipient> {
        Some(Recipient {
            partner,
            endpoint: self.run.endpoint(&(self.run.node.views)(), &folder.storage)?,
            route: route.with_folder(folder),
        })
    }

    /// Returns the partner that the file's key names, once that is known.
    pub(super) fn keyed_recipient(&self) -> Option<&Recipient> {
        self.recipient.get().map(Box::as_ref)
    }

    /// Returns whether something has been written at `route`.
    fn has_begun_at(&self, route: &Route) -> bool {
        let progress = self.record.progress(&route.key);
        progress.is_some_and(|at| at.done > 0 || at.step.is_some() || at.was_in_doubt)
    }

    /// Continues with the recipient to which an earlier attempt has begun to deliver.
    pub(super) fn restore_recipient(&self) {
        let has_begun = |route: &&Route| route.spec.partner_key.is_some() && self.has_begun_at(route);

        if let Some((partner, folder)) = self.record.recipient()
            && let Some(route) = self.config.routes.iter().find(has_begun)
            && let Some(recipient) = self.recipient_in(route, partner, &folder)
        {
            self.recipient.get_or_init(|| Box::new(recipient));
        }
    }

    /// Returns the route into the outgoing folder of `partner`, if it may get a file that came from `senders`.
    pub(super) fn route_to(
        &self,
        view: &Arc<View>,
        route: &Route,
        partner: &Object<Partner>,
        senders: &BTreeSet<Name>,
    ) -> Result<Recipient, RoutingError> {
        let folder = partner.outgoing_folder(view)?;
        if !senders.iter().all(|sender| view.may_share(sender, &partner.name)) {
            return Err(RoutingError::NotShared(partner.name.clone()));
        }

        let output = FolderUse {
            role: Role::Destination,
            folder,
            is_recursive: self.config.spec.source.recursive && !route.spec.flatten,
        };
        if view.share_files(&self.config.spec.input(), &output) {
            return Err(RoutingError::Loop(partner.name.clone()));
        }

        let recipient = self.recipient_in(route, partner.name.clone(), &output.folder);
        recipient.ok_or_else(|| RoutingError::NoRoute(partner.name.clone()))
    }

    fn transfer_revision(&self) -> u64 {
        self.config.revisions.first().copied().unwrap_or_default()
    }

    /// Returns the fault with which the file fails, or with which it waits for a partner to get its key.
    fn refuse(&self, error: RoutingError) -> Fault {
        let RoutingError::Unknown(key) = &error else {
            return unroutable(error);
        };

        self.note_own_outage();
        self.record.set_unknown_key(Some(UnknownKey {
            key: key.clone(),
            revision: self.transfer_revision(),
        }));
        Fault::new(FaultKind::Outage, error)
    }

    /// Fails without reading the file if its key at `route` still names no partner.
    pub(super) async fn check_unknown_key(&self, route: &Route) -> Result<(), Fault> {
        let (Some(_), Some(unknown)) = (&route.spec.partner_key, self.record.unknown_key()) else {
            return Ok(());
        };
        self.record.set_unknown_key(None);

        // A key in the name is found without opening the file.
        if self.is_unchanged().await == Ok(false) {
            return Err(Fault::new(FaultKind::Changed, "the file has left the source"));
        }

        let view = (self.run.node.views)();
        match unknown.key.partner(&view, self.config.spec.tenant.as_deref()) {
            Err(error) if unknown.revision == self.transfer_revision() => Err(self.refuse(error)),
            _ => Ok(()),
        }
    }

    /// Returns `route`, or the route to the partner that `files` name if it has no folder yet.
    pub(super) async fn resolve<'r>(&'r self, route: &'r Route, files: &[OutputFile]) -> Result<&'r Route, Fault> {
        let (Some(rule), None) = (&route.spec.partner_key, &route.spec.storage) else {
            return Ok(route);
        };
        let keys = self.keys_of(rule, files).await?;

        let view = (self.run.node.views)();
        let senders = self.origins(&view).await;
        let partner = keys.partner(&view, self.config.spec.tenant.as_deref());
        let recipient = partner.and_then(|partner| self.route_to(&view, route, partner, &senders));
        let recipient = recipient.map_err(|error| self.refuse(error))?;
        if let Some(earlier) = self.resend().and_then(|resend| resend.recipient.clone())
            && earlier != recipient.partner
        {
            return Err(unroutable(RoutingError::Reassigned(earlier, recipient.partner)));
        }

        let recipient = self.recipient.get_or_init(|| Box::new(recipient));
        self.record.set_recipient(recipient);
        Ok(&recipient.route)
    }

    async fn keys_of(&self, rule: &PartnerKey, files: &[OutputFile]) -> Result<Keys, Fault> {
        if let Some(template) = &rule.name {
            let file = SourceFile {
                path: name_as_sent(&self.file.path),
                ..self.file.clone()
            };
            let path = self.config.namer().relative_path(&file);
            return Keys::in_name(template, self.config.regex(), path).map_err(unroutable);
        }

        let mut keys = Keys::within((self.run.node.views)(), self.config.spec.tenant.as_deref());
        // The slot limits how many threads read.
        self.slot.take().await?;
        for file in files {
            let rule = rule.clone();
            let read = move |content: &mut dyn Read| keys.read(&rule, content).map(|()| keys);
            keys = file.content.read_blocking(read).await?.map_err(unroutable)?;
        }
        Ok(keys)
    }

    /// Returns the partners from which the file came.
    pub(super) async fn origins(&self, view: &View) -> BTreeSet<Name> {
        let source = StoragePath::new(self.source_storage(), &self.file.path);
        let mut origins = BTreeSet::from_iter(self.config.spec.partner.as_deref().cloned());
        origins.extend(view.partner_at(&source).map(|partner| partner.name.clone()));

        for id in self.run.sending_partners(self.tracking.as_ref()).await {
            let sender = view.partners.values().find(|partner| partner.id == id);
            origins.extend(sender.map(|partner| partner.name.clone()));
        }
        origins
    }

    fn recipient_of(&self, dependency: &Dependency) -> Option<&Recipient> {
        match dependency {
            Dependency::Destination(key) => self.recipient_at(key),
            _ => None,
        }
    }

    /// Returns whether the outage `fault` of `dependency` is more than the pause of one recipient or the trouble of one copy.
    pub(super) fn concerns_other_files(&self, dependency: &Dependency, fault: &Fault) -> bool {
        if matches!(dependency, Dependency::MemberStorage(_)) {
            return Obstacle::has_caused(fault);
        }

        let recipient = self.recipient_of(dependency);
        recipient.is_none_or(|recipient| self.run.partners.check(&recipient.route.spec).is_ok())
    }

    /// Makes a lack of room at the recipient a failure of this file, because an outage would stop the files of all partners.
    pub(super) fn limit_to_file(&self, dependency: &Dependency, fault: Fault) -> Fault {
        let is_partner = matches!(dependency, Dependency::MemberStorage(_)) || self.recipient_of(dependency).is_some();
        if is_partner && is_full(&fault) {
            return Fault::new(FaultKind::Failed, fault);
        }
        fault
    }

    /// Fails if the name template of `route` sorts files into the folders of partners, and `target` is in none.
    pub(super) fn check_sorted_target(&self, route: &Route, target: &VirtualPath) -> Result<(), Fault> {
        let Some(depth) = route.name.as_ref().and_then(NameTemplate::sorting_depth) else {
            return Ok(());
        };

        let depth = route.spec.path.components().count() + depth;
        let mut parents = std::iter::successors(target.parent(), VirtualPath::parent);
        let Some(parent) = parents.find(|parent| parent.components().count() == depth) else {
            return Ok(());
        };

        let [parent, target] = [&parent, target].map(|path| StoragePath::new(&route.storage, path));
        let checked = (self.run.node.views)().check_sorted_target(&parent, &target);
        checked.map_err(unroutable)
    }
}
