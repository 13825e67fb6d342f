//! Sign-in: passwords and certificates are judged. How a session begins is left to `node`.

use std::net::SocketAddr;
use std::sync::Arc;

use argosy_auth::{AuthError, Joined};
use argosy_model::x509::ClientCertificate;
use argosy_session::Principal;
use zeroize::Zeroizing;

use super::FtpService;

/// Judges the certificate that the client has shown; it counts as a key.
pub(super) fn by_certificate(
    service: &FtpService,
    user: &str,
    certificate: &Arc<ClientCertificate>,
    peer: SocketAddr,
) -> Result<Joined, AuthError> {
    let authenticator = &service.node.authenticator;
    let proven = authenticator.client_certificate(user, certificate, &service.name, peer.ip());
    proven.and_then(|principal| authenticator.join(None, principal, &service.name, peer.ip()))
}

/// Judges a password, together with what was proven before.
pub(super) async fn prove(
    service: Arc<FtpService>,
    user: String,
    password: Zeroizing<String>,
    peer: SocketAddr,
    before: Option<Principal>,
) -> Result<Principal, AuthError> {
    let authenticator = service.node.authenticator.clone();
    let proven = authenticator.password(&user, password, &service.name, peer.ip()).await;
    let joined = proven.and_then(|principal| authenticator.join(before.as_ref(), principal, &service.name, peer.ip()));
    match joined {
        Ok(Joined::Enough(principal)) => Ok(principal),
        Ok(Joined::Partly(..)) => Err(AuthError::Incomplete),
        Err(refused) => Err(refused),
    }
}
