//! The type and the subject of an outage, which a [`Fault`] carries through the delivery protocol.

use std::sync::Arc;

use argosy_delivery::{Fault, FaultKind};
use argosy_model::catalog::tables::alerts::Cause;
use argosy_model::catalog::{Kind, ObjectKey};
use argosy_model::health::Unavailability;
use argosy_util::error::{Explain, Message};
use argosy_vfs::{Endpoint, VfsError};
use serde::{Deserialize, Serialize};

/// What is unavailable, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Obstacle {
    /// The remote or partner's storage, or the AS2 partner, if all its users are affected.
    pub subject: Option<ObjectKey>,
    pub unavailability: Unavailability,
}

impl Obstacle {
    /// Describes an outage of which only the text is known.
    pub fn untyped(detail: impl Explain) -> Self {
        Self {
            subject: None,
            unavailability: Unavailability::new(Cause::Blocked, detail),
        }
    }

    /// Returns what has caused the outage `fault`.
    pub fn of(fault: &Fault) -> Self {
        let known = fault.origin.as_deref().and_then(|origin| origin.downcast_ref::<Self>());
        known.cloned().unwrap_or_else(|| Self::untyped(fault))
    }

    /// Returns whether the cause of the outage `fault` is known.
    pub fn has_caused(fault: &Fault) -> bool {
        fault.origin.as_deref().is_some_and(|origin| origin.is::<Self>())
    }

    /// Returns why `error` would have occurred for any file on `endpoint`, if so. May ask the storage.
    pub async fn find(endpoint: &Endpoint, error: &VfsError) -> Option<Self> {
        let unavailability = endpoint.find_outage(error).await?;

        // The other errors come from our own quotas, scanners and limits.
        Some(if error.is_storage_failure() {
            Self::of_storage(endpoint, unavailability)
        } else {
            Self::of_transfer(endpoint, unavailability)
        })
    }

    fn of_storage(endpoint: &Endpoint, unavailability: Unavailability) -> Self {
        let storage = endpoint.storage();
        if !endpoint.is_remote() && storage.spec.partner.is_none() {
            return Self::of_transfer(endpoint, unavailability);
        }

        Self {
            subject: Some(ObjectKey::new(Kind::Storage, &storage.name)),
            unavailability,
        }
    }

    fn of_transfer(endpoint: &Endpoint, unavailability: Unavailability) -> Self {
        let cause = match unavailability.cause {
            Cause::Full => Cause::Full,
            _ => Cause::Blocked,
        };
        Self {
            subject: None,
            unavailability: Unavailability::new(cause, on_storage(endpoint, &unavailability)),
        }
    }

    /// Returns the outage that is reported with `message`.
    pub fn into_fault(self, message: impl Explain) -> Fault {
        Fault {
            origin: Some(Arc::new(self)),
            ..Fault::new(FaultKind::Outage, message)
        }
    }
}

/// The origin of an outage of a single file, which another program has open.
pub(crate) struct OpenFile;

impl OpenFile {
    /// Returns the fault with which the file waits, without losing an attempt.
    pub fn fault(message: Message) -> Fault {
        Fault {
            origin: Some(Arc::new(Self)),
            ..Fault::new(FaultKind::Outage, message)
        }
    }

    /// Returns whether `fault` has this origin, so that other files need not wait.
    pub fn has_caused(fault: &Fault) -> bool {
        fault.origin.as_deref().is_some_and(|origin| origin.is::<Self>())
    }
}

/// Returns `error` with the name of the storage.
pub(super) fn on_storage(endpoint: &Endpoint, error: &dyn Explain) -> Message {
    Message::caused(format_args!("storage `{}`", endpoint.storage().name), error)
}

/// Fails with an outage if the storage as a whole does not respond.
pub(crate) async fn check_storage(endpoint: &Endpoint) -> Result<(), Fault> {
    match endpoint.check_available().await {
        // The key of a bucket may allow writing, but not the listing that the check uses.
        Err(unavailability) if endpoint.is_remote() || unavailability.cause == Cause::Unreachable => {
            let message = on_storage(endpoint, &unavailability);
            Err(Obstacle::of_storage(endpoint, unavailability).into_fault(message))
        }
        _ => Ok(()),
    }
}
