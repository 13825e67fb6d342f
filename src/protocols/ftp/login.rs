//! Password and client certificate authentication for FTP.

use std::net::SocketAddr;
use std::sync::Arc;

use argosy_auth::{AuthError, AuthProgress};
use argosy_model::x509::ClientCertificate;
use argosy_session::Principal;
use zeroize::Zeroizing;

use super::FtpService;

/// Authenticates `user` with the client's TLS certificate, which counts as the key factor.
pub(super) fn authenticate_certificate(
    service: &FtpService,
    user: &str,
    certificate: &Arc<ClientCertificate>,
    peer: SocketAddr,
) -> Result<AuthProgress, AuthError> {
    let authenticator = &service.node.authenticator;
    let authenticated = authenticator.authenticate_client_certificate(user, certificate, &service.name, peer.ip());
    authenticated.and_then(|principal| authenticator.combine_credentials(None, principal, &service.name, peer.ip()))
}

/// Authenticates `user` with a password, combined with `partial`, the result of an earlier authentication step.
pub(super) async fn authenticate_password(
    service: Arc<FtpService>,
    user: String,
    password: Zeroizing<String>,
    peer: SocketAddr,
    partial: Option<Principal>,
) -> Result<Principal, AuthError> {
    let authenticator = service.node.authenticator.clone();
    let authenticated = authenticator
        .authenticate_password(&user, password, &service.name, peer.ip())
        .await;
    let joined = authenticated
        .and_then(|principal| authenticator.combine_credentials(partial.as_ref(), principal, &service.name, peer.ip()));
    match joined {
        Ok(AuthProgress::Complete(principal)) => Ok(principal),
        Ok(AuthProgress::Partial(..)) => Err(AuthError::Incomplete),
        Err(error) => Err(error),
    }
}
