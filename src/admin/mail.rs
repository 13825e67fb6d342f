//! Sends invitations and password reset links through the SMTP server of the settings.

use std::sync::Arc;

use argosy_auth::links::{AccountMail, ResetBackend};
use argosy_auth::reason::{Reason, ReasonCode};
use argosy_automation::mail::{Mail, Mailer};
use argosy_model::catalog::{Kind, Secret};
use argosy_model::units::TimeSpan;
use argosy_net::tls::SharedSecret;
use futures_util::future::BoxFuture;
use zeroize::Zeroizing;

use crate::cluster_handle::ClusterHandle;

/// Upper limit of the SMTP server's `timeout`, because an administrator's request waits for the result.
const MAX_SEND_TIME: TimeSpan = TimeSpan::secs(20);

/// Sends `mail` once, without retrying.
pub(crate) async fn send(cluster: &dyn ClusterHandle, mail: AccountMail) -> Result<(), Reason> {
    let view = cluster.view();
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
                cluster
                    .unseal(&context, &secret.sealed)
                    .await
                    .map_err(|error| failed(&error))?,
            );
        }
    }
    let mailer =
        Mailer::new(&spec, password, key.as_ref().map(|key| key.as_slice())).map_err(|error| failed(&error))?;
    let mail = Mail {
        id: hex::encode(argosy_crypto::random::<16>().map_err(|error| failed(&error))?),
        to: vec![mail.to],
        subject: mail.subject,
        body: mail.body,
        is_html: false,
        waits_for_deferred: true,
    };
    mailer.send(&mail).await.map_err(|error| failed(&error))
}

/// Gives password resets the cluster's key and its SMTP server.
pub struct ClusterResetBackend {
    /// The cluster, which has the settings and unseals the server's secrets.
    pub cluster: Arc<dyn ClusterHandle>,
    /// Derives the key that signs links.
    pub secret: SharedSecret,
}

impl ResetBackend for ClusterResetBackend {
    fn key(&self) -> Option<Zeroizing<[u8; 32]>> {
        (self.secret)(b"password reset link 1")
    }

    fn send(&self, mail: AccountMail) -> BoxFuture<'_, Result<(), Reason>> {
        Box::pin(send(&*self.cluster, mail))
    }
}
