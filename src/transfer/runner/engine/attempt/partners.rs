//! Stops an attempt at a file that came from a disabled partner, or whose name leads into the folder of one.
//!
//! These faults concern one file, so they start no back-off of the source or of a destination.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_delivery::{Fault, Fenced, Outcome, Record, Records};
use argosy_model::catalog::{ObjectId, StoragePath};
use argosy_model::path::VirtualPath;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::Attempt;
use crate::endpoint::Handle;
use crate::engine::config::Route;

/// What an attempt has found out about disabled partners.
#[derive(Default)]
pub(super) struct PartnerWaits {
    /// The partners that have sent the file, or the files of a batch.
    senders: OnceCell<Vec<ObjectId>>,
    is_origin_disabled: AtomicBool,
    /// The keys of the destinations at which the target belongs to a disabled partner.
    destinations: Mutex<BTreeSet<String>>,
}

impl Attempt<'_> {
    /// Fails if the file, or one in its batch, came from a disabled partner.
    pub(super) async fn check_origin(&self) -> Result<(), Fault> {
        if !self.run.partners.is_needed() {
            return Ok(());
        }

        let checked = self.examine_origin().await;
        checked.inspect_err(|_| {
            self.has_noted_outage.store(true, Ordering::Relaxed);
            self.partner_waits.is_origin_disabled.store(true, Ordering::Relaxed);
        })
    }

    async fn examine_origin(&self) -> Result<(), Fault> {
        let partners = &self.run.partners;
        let archive = self.batch().filter(|batch| batch.is_archive);
        let members = archive.map(|batch| batch.members.as_slice()).unwrap_or_default();

        partners.check_location(&StoragePath::new(self.source_storage(), &self.file.path))?;
        for member in members {
            partners.check_location(&StoragePath::new(self.source_storage(), &member.file.path))?;
        }

        let senders = self.partner_waits.senders.get_or_init(|| self.find_senders()).await;
        partners.check_senders(senders)
    }

    async fn find_senders(&self) -> Vec<ObjectId> {
        let mut senders = self.run.sending_partners(self.tracking.as_ref()).await;

        let members = self.batch().map(|batch| batch.members.as_slice()).unwrap_or_default();
        for member in members {
            senders.extend(self.run.sending_partners(member.tracking.as_ref()).await);
        }

        if self.has_only_markers() {
            for route in self.config.routes.iter() {
                let ids = self.marked_ids(&route.key).await;
                senders.extend(self.run.node.tracker.sending_partners(ids).await);
            }
        }

        senders
    }

    /// Fails if `target` at `route` belongs to a disabled or paused partner, as it can with subfolders or a template.
    pub(super) fn check_target(&self, route: &Route, target: &VirtualPath) -> Result<(), Fault> {
        if route.spec.as2_partner.is_some() {
            return Ok(());
        }

        let checked = self
            .run
            .partners
            .check_target(&StoragePath::new(&route.storage, target));
        checked.inspect_err(|_| self.note_stopped_partner(route))
    }

    /// Notes that the file waits at `route` only for a partner that is disabled or paused.
    pub(super) fn note_stopped_partner(&self, route: &Route) {
        self.has_noted_outage.store(true, Ordering::Relaxed);
        self.partner_waits.destinations.lock().insert(route.key.clone());
    }

    /// Commits `fault` as the reason why the file waits, and ends the attempt without counting it.
    pub(super) async fn postpone(&self, mut record: Record<Handle>, fault: Fault) -> Result<Outcome, Fenced> {
        let reason = Some(fault.to_string());
        if record.error != reason {
            record.error = reason;
            record.has_met_outage = true;
            self.save(Some(&record)).await?;
        }

        let attempts = record.attempts;
        Ok(Outcome::Retry { fault, attempts })
    }

    /// Returns whether [`Self::check_origin`] has failed.
    pub(super) fn is_origin_disabled(&self) -> bool {
        self.partner_waits.is_origin_disabled.load(Ordering::Relaxed)
    }

    /// Returns whether a disabled partner keeps the file from going to `route`.
    pub(super) fn awaits_partner_at(&self, route: &Route) -> bool {
        self.is_origin_disabled()
            || self.partner_waits.destinations.lock().contains(&route.key)
            || self.run.partners.check(&route.spec).is_err()
    }
}
