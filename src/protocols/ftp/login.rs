//! Password and client certificate authentication for FTP.

use std::sync::Arc;

use argosy_auth::{AuthError, AuthProgress, LoginClient, PasswordOutcome};
use argosy_model::x509::ClientCertificate;
use argosy_session::Principal;
use zeroize::Zeroizing;

use super::FtpService;

/// Authenticates `user` with the client's TLS certificate, which counts as the key factor.
pub(super) async fn authenticate_certificate(
    service: &FtpService,
    user: &str,
    certificate: &Arc<ClientCertificate>,
    client: LoginClient,
) -> Result<AuthProgress, AuthError> {
    let authenticator = &service.node.authenticator;
    let principal = authenticator
        .log_in_with_client_certificate(user, certificate, &client, false)
        .await?;
    authenticator.combine_credentials(None, principal, &service.name, client.peer.ip())
}

/// Authenticates `user` with a password and any code appended to it, combined with `partial`, the result of an earlier authentication step.
pub(super) async fn authenticate_password(
    service: Arc<FtpService>,
    user: String,
    password: Zeroizing<String>,
    client: LoginClient,
    partial: Option<Principal>,
) -> Result<Principal, AuthError> {
    let authenticator = service.node.authenticator.clone();

    // If the certificate is the only other credential, the whole argument is for the provider of the second factor.
    if let Some(certified) = partial.clone()
        && let Ok(AuthProgress::Complete(certified)) =
            authenticator.combine_credentials(None, certified, &service.name, client.peer.ip())
        && authenticator.awaited_provider(&certified, &client).is_some()
    {
        let code = Some(password.clone());
        let password = Some(password);
        return authenticator
            .verify_second_factor(certified, password, code, &client)
            .await;
    }

    let (password, code) = authenticator.split_code(&user, &password, &service.name, client.peer);
    // After a certificate, the code can take the place of the password.
    if let Some(certified) = partial.clone()
        && password.is_empty()
        && code.is_some()
    {
        return authenticator.verify_appended_code(certified, code, client.peer).await;
    }

    let principal = match authenticator
        .log_in_with_password(&user, password.clone(), &client, || false)
        .await?
    {
        PasswordOutcome::Authenticated(principal) => principal,
        PasswordOutcome::MustChange { reason, .. } => return Err(AuthError::MustChangePassword(reason)),
    };

    match authenticator.combine_credentials(partial.as_ref(), principal, &service.name, client.peer.ip()) {
        Ok(AuthProgress::Complete(principal)) => {
            authenticator
                .verify_second_factor(principal, Some(password), code, &client)
                .await
        }
        Ok(AuthProgress::Partial(..)) => Err(AuthError::Incomplete),
        Err(error) => Err(error),
    }
}
