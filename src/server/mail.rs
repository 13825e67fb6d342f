//! Sends invitations and password reset links through the SMTP server of the settings.

use std::time::Instant;

use argosy_auth::links::{AccountMail, AccountMailer};
use argosy_auth::reason::{Reason, ReasonCode};
use argosy_automation::mail::{Mail, SendError, send_once, tenants};
use argosy_node::NodeHandle;
use futures_util::TryFutureExt;

/// Returns the function that sends a message once, without retrying.
pub fn mailer(node: NodeHandle) -> AccountMailer {
    Box::new(
        move |AccountMail {
                  tenant,
                  to,
                  subject,
                  body,
              }| {
            if tenant.is_some_and(|tenant| !tenants::admit(&tenant, 1, Instant::now())) {
                let reason = Reason::new(ReasonCode::Limit, "the tenant has sent too much mail; try again later");
                return Box::pin(std::future::ready(Err(reason)));
            }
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
        },
    )
}
