//! Sends invitations and password reset links through the cluster's mail server.

use std::time::Instant;

use argosy_auth::links::{AccountMail, AccountMailer};
use argosy_auth::reason::{Reason, ReasonCode};
use argosy_automation::mail::{Mail, SendError, send_once, tenants};
use argosy_model::catalog::tables::operational::standby_reason;
use argosy_node::NodeHandle;
use futures_util::TryFutureExt;

use crate::config::NodeConfig;

/// Returns the URL of this node's console, for links in mail.
pub fn console_url(config: &NodeConfig) -> String {
    let address = config.admin_address;
    let host = match config.admin_names.first() {
        Some(name) => name.clone(),
        None if address.ip().is_unspecified() => config.peer_address.host(),
        None => address.ip().to_string(),
    };
    match host.parse::<std::net::Ipv6Addr>() {
        Ok(host) => format!("https://[{host}]:{}/console", address.port()),
        Err(_) => format!("https://{host}:{}/console", address.port()),
    }
}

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

            if node.view().operational.may_be_copy() {
                let reason = Reason::new(ReasonCode::Unavailable, standby_reason().to_string());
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
