//! Stops the files from and to a disabled partner, including those whose delivery has already started.

use std::collections::BTreeSet;

use argosy_delivery::{Fault, FaultKind};
use argosy_model::catalog::{Kind, ObjectId, StoragePath, TransferDestination, View, ViewSource};
use argosy_model::ids::Name;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Checks the partners of one transfer in the latest view. Each fault is an outage, which costs no attempt.
pub struct PartnerCheck {
    pub(crate) transfer: Name,
    pub(crate) views: ViewSource,
    pub(crate) revisions: watch::Receiver<u64>,
    /// The partners because of which a check has failed.
    pub(crate) awaited: Mutex<BTreeSet<Name>>,
}

impl PartnerCheck {
    /// Returns whether any check can fail.
    pub(crate) fn is_needed(&self) -> bool {
        (self.views)().has_disabled_partner()
    }

    /// Fails if a disabled partner stops the transfer or `destination`.
    pub(crate) fn check(&self, destination: &TransferDestination) -> Result<(), Fault> {
        let view = (self.views)();
        let transfer = view.transfers.get(&self.transfer);
        let pausing = transfer.and_then(|transfer| view.partner_pausing(&transfer.spec));
        self.refuse(&view, pausing.or_else(|| view.disabled_partner_at(destination)))
    }

    /// Fails if `location` belongs to a disabled partner.
    pub(crate) fn check_location(&self, location: &StoragePath) -> Result<(), Fault> {
        let view = (self.views)();
        self.refuse(&view, view.disabled_partner_in(location))
    }

    /// Fails if one of the partners with the IDs `senders` is disabled.
    pub(crate) fn check_senders(&self, senders: &[ObjectId]) -> Result<(), Fault> {
        let view = (self.views)();
        let partner = view.partners.suspended().find(|partner| senders.contains(&partner.id));
        self.refuse(&view, partner.map(|partner| &partner.name))
    }

    fn refuse(&self, view: &View, disabled: Option<&Name>) -> Result<(), Fault> {
        let Some(partner) = disabled else { return Ok(()) };
        self.awaited.lock().insert(partner.clone());

        // A tenant must not learn the names of the partners of others.
        let tenant = view.objects(Kind::Transfer).tenant(self.transfer.as_str());
        let reason = if tenant.is_none() || tenant == view.objects(Kind::Partner).tenant(partner.as_str()) {
            format!("partner `{partner}` is disabled")
        } else {
            "the partner of the file is disabled".to_owned()
        };
        Err(Fault::new(FaultKind::Outage, reason))
    }

    /// Waits until [`Self::check`] fails. Cancel safe.
    pub(super) async fn wait_until_disabled(&self, destination: &TransferDestination) -> Fault {
        let mut revisions = self.revisions.clone();
        loop {
            if let Err(fault) = self.check(destination) {
                return fault;
            }
            if revisions.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Waits until a partner because of which a check has failed is no longer disabled. Cancel safe.
    pub(crate) async fn wait_until_enabled(&self) {
        let mut revisions = self.revisions.clone();
        while !self.forget_enabled() {
            if revisions.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Forgets the awaited partners that are no longer disabled, and returns whether there were any.
    fn forget_enabled(&self) -> bool {
        let view = (self.views)();
        let mut awaited = self.awaited.lock();

        let before = awaited.len();
        awaited.retain(|partner| view.disabled_partner_of(Kind::Partner, partner).is_some());
        awaited.len() < before
    }
}
