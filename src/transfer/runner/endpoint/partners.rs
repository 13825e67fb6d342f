//! Stops the deliveries that involve a disabled partner, including those that have already started.

use argosy_delivery::{Fault, FaultKind};
use argosy_model::catalog::{TransferDestination, ViewSource};
use argosy_model::ids::Name;
use tokio::sync::watch;

/// Checks the partners of one transfer in the latest view.
pub struct PartnerCheck {
    pub(crate) transfer: Name,
    pub(crate) views: ViewSource,
    pub(crate) revisions: watch::Receiver<u64>,
}

impl PartnerCheck {
    /// Fails if a disabled partner stops the transfer or `destination`. The fault is an outage, which costs no attempt.
    pub(crate) fn check(&self, destination: &TransferDestination) -> Result<(), Fault> {
        let view = (self.views)();
        let transfer = view.transfers.get(&self.transfer);
        let pausing = transfer.and_then(|transfer| view.partner_pausing(&transfer.spec));
        match pausing.or_else(|| view.disabled_partner_at(destination)) {
            Some(partner) => Err(Fault::new(
                FaultKind::Outage,
                format!("partner `{partner}` is disabled"),
            )),
            None => Ok(()),
        }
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
}
