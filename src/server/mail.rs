//! Sends invitations and password reset links through the SMTP server of the settings.

use argosy_auth::links::{AccountMail, AccountMailer};
use argosy_auth::reason::{Reason, ReasonCode};
use argosy_automation::mail::{Mail, SendError, send_once};
use argosy_node::NodeHandle;
use futures_util::TryFutureExt;

/// Returns the function that sends a message once, without retrying.
pub fn mailer(node: NodeHandle) -> AccountMailer {
    Box::new(move |AccountMail { to, subject, body }| {
        let mail = Mail {
            to: vec![to],
            subject,
            body,
            ..Mail::default()
        };
        Box::pin(send_once(node.clone(), mail).map_err(|error| match error {
            SendError::NoServer => Reason::new(ReasonCode::NotFound, error.to_string()),
            SendError::Failed(..) => Reason::new(ReasonCode::DeliveryFailed, error.to_string()),
        }))
    })
}
