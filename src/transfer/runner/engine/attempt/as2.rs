//! An AS2 partner as a destination.
//!
//! Sending a message again under the same ID is harmless, so it takes the place of writing a temporary object, and nothing is
//! left to publish. A message without a receipt is like a temporary object that has vanished.

use std::io;

use argosy_as2::{As2, Outgoing, Progress, SendError};
use argosy_delivery::{Fault, FaultKind};
use argosy_model::catalog::{Kind, ObjectKey};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::crypto::{random, sha256};
use argosy_util::error::Message;
use futures_util::{StreamExt, TryStreamExt};

use super::Attempt;
use crate::copy::Content;
use crate::endpoint::{Handle, Obstacle};
use crate::engine::config::Route;

fn fault(partner: &Name, error: SendError) -> Fault {
    let message = Message::caused(format_args!("AS2 partner `{partner}`"), &error);
    let kind = match error {
        SendError::Source(error) => match error.get_ref().and_then(|error| error.downcast_ref::<Fault>()) {
            Some(fault) => return fault.clone(),
            None => FaultKind::Failed,
        },
        SendError::Server(unavailability) => {
            let subject = Some(ObjectKey::new(Kind::Partner, partner));
            return Obstacle {
                subject,
                unavailability,
            }
            .into_fault(message);
        }
        SendError::Unavailable(_) => FaultKind::Outage,
        SendError::Rejected(_) => FaultKind::Failed,
        SendError::Refused { .. } => FaultKind::Permanent,
        SendError::InDoubt(_) => FaultKind::Vanished,
    };
    Fault::new(kind, message)
}

impl Attempt<'_> {
    /// Returns the ID of the AS2 message or the mail with the file of this number. Nobody can guess it.
    pub(super) fn message_id(&self, route: &Route, number: usize) -> Result<String, Fault> {
        let new_seed = hex::encode(random::<16>().map_err(|error| Fault::new(FaultKind::Outage, error.to_string()))?);
        let seed = self.record.message_seed(new_seed);
        Ok(hex::encode(
            &sha256(format!("{seed}/{}/{number}", route.key).as_bytes())[..16],
        ))
    }

    /// Returns the handle of the message for the file with this number. It is the same for as long as the record exists.
    pub(super) fn reserve_message(
        &self,
        route: &Route,
        number: usize,
        target: VirtualPath,
        previous: Option<&Handle>,
    ) -> Result<Handle, Fault> {
        let id = self.message_id(route, number)?;
        let path = previous.map_or(target, |previous| previous.path.clone());
        Ok(Handle::of_message(route.storage.clone(), path, id))
    }

    fn outgoing<'a>(&self, partner: &'a Name, handle: &'a Handle) -> Outgoing<'a> {
        Outgoing {
            partner,
            id: handle.temporary.as_deref().unwrap_or_default(),
            name: String::from_utf8_lossy(handle.path.file_name().unwrap_or_default()).into_owned(),
            tracking_id: self.tracking.as_ref().map(|tracking| tracking.id.clone()),
        }
    }

    fn as2(&self) -> Result<&As2, Fault> {
        let as2 = self.run.node.as2.as_deref();
        as2.ok_or_else(|| Fault::new(FaultKind::Outage, "this node cannot send AS2 messages"))
    }

    /// Fails if no message can be sent to `partner`, as far as that can be known without sending one.
    pub(super) async fn check_as2_partner(&self, partner: &Name) -> Result<(), Fault> {
        let checked = self.as2()?.check_available(partner).await;
        checked.map_err(|error| fault(partner, error))
    }

    /// Sends `content` until the partner has confirmed it, and returns the handle with its size and hash.
    pub(super) async fn send_message(
        &self,
        route: &Route,
        partner: &Name,
        handle: &Handle,
        content: &Content,
    ) -> Result<Handle, Fault> {
        let as2 = self.as2()?;
        let file = self.outgoing(partner, handle);

        loop {
            let chunks = content.stream().map_err(io::Error::other).boxed();
            if let Progress::Delivered(size, sha256) =
                as2.send(&file, chunks).await.map_err(|error| fault(partner, error))?
            {
                let mut written = handle.clone();
                written.size = size;
                written.sha256 = Some(sha256);
                return Ok(written);
            }

            // Give up the slot, so that other files are sent while this one waits for its receipt.
            self.yield_slot();
            as2.wait(&file).await.map_err(|error| fault(partner, error))?;
            if as2.doubt(&file).is_some() {
                self.slot.take().await?;
                self.run.partners.check(&route.spec)?;
            }
        }
    }

    /// Returns why it is not known whether the partner has the message, or `None` if it has.
    pub(super) fn doubt(&self, partner: &Name, handle: &Handle) -> Option<String> {
        match &self.run.node.as2 {
            _ if handle.sha256.is_some() => None,
            Some(as2) => as2.doubt(&self.outgoing(partner, handle)),
            None => Some("this node cannot send AS2 messages".to_owned()),
        }
    }
}
