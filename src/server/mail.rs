//! Sends invitations and password reset links through the SMTP server of the settings.

use argosy_auth::links::AccountMail;
use argosy_auth::reason::{Reason, ReasonCode};
use argosy_automation::mail::{Mail, Mailer};
use argosy_model::catalog::{Kind, Secret};
use argosy_model::units::TimeSpan;
use argosy_node::NodeHandle;

/// Upper limit of the SMTP server's `timeout`, because an administrator's request waits for the result.
const MAX_SEND_TIME: TimeSpan = TimeSpan::secs(20);

/// Returns the function that sends a message once, without retrying.
pub fn mailer(node: NodeHandle) -> argosy_auth::links::AccountMailer {
    Box::new(move |mail| Box::pin(send(node.clone(), mail)))
}

async fn send(node: NodeHandle, mail: AccountMail) -> Result<(), Reason> {
    let view = node.view();
    let server = view.settings().mail.smtp_server;
    let server = server.and_then(|server| view.smtp_servers.get(server.name()).cloned());
    let server = server.ok_or_else(|| Reason::new(ReasonCode::NotFound, "the settings name no SMTP server"))?;
    let failed = |error: &dyn std::fmt::Display| {
        let text = format!("cannot send through smtp-server {}: {error}", server.name);
        Reason::new(ReasonCode::DeliveryFailed, text)
    };
    let (context, mut spec) = (Secret::context(Kind::SmtpServer, &server.name), server.spec.clone());
    spec.timeout = spec.timeout.min(MAX_SEND_TIME);
    let (mut password, mut key) = (None, None);
    for (secret, plaintext) in [(&spec.password, &mut password), (&spec.tls.client_key, &mut key)] {
        if let Some(secret) = secret {
            *plaintext = Some(
                node.unseal(&context, &secret.sealed)
                    .await
                    .map_err(|error| failed(&error))?,
            );
        }
    }
    let mailer =
        Mailer::new(&spec, password, key.as_ref().map(|key| key.as_slice())).map_err(|error| failed(&error))?;
    let mail = Mail {
        id: hex::encode(argosy_util::crypto::random::<16>().map_err(|error| failed(&error))?),
        to: vec![mail.to],
        subject: mail.subject,
        body: mail.body,
        is_html: false,
        waits_for_deferred: true,
    };
    mailer.send(&mail).await.map_err(|error| failed(&error))
}
