//! Connects to a share, with a session that is signed or encrypted.

use std::sync::Arc;

use argosy_model::catalog::SmbStorage;
use argosy_net::dial::Dialer;
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use smb2::client::connection::Connection;
use smb2::crypto::encryption::Cipher;
use smb2::types::Dialect;
use smb2::types::flags::Capabilities;
use smb2::{Session, Tree};
use zeroize::Zeroizing;

use super::share::Share;
use super::status::{login_error, share_error};
use super::{SmbClient, transport};
use crate::client::{Client, Connector, Observer, RemoteError, Step};
use crate::connect::within;

/// Opens connections to one share.
pub struct SmbConnector {
    /// The server, the share and the user.
    pub spec: SmbStorage,
    /// Opens the TCP connections.
    pub dialer: Dialer,
    /// The user's password.
    pub password: Zeroizing<String>,
}

#[dyn_async]
impl Connector for SmbConnector {
    async fn connect(&self, observer: &Observer) -> Result<Box<dyn Client>, RemoteError> {
        Ok(Box::new(SmbClient(self.open_share(observer).await?)))
    }

    async fn verify(&self, observer: &Observer) -> Result<(), RemoteError> {
        self.negotiate(observer).await.map(drop)
    }
}

impl SmbConnector {
    pub(super) async fn open_share(&self, observer: &Observer) -> Result<Arc<Share>, RemoteError> {
        let timeout = self.dialer.timeout;
        let mut connection = self.negotiate(observer).await?;

        let session = self.log_in(&mut connection).await?;
        if self.spec.require_encryption || cipher(&connection).is_some() {
            encrypt(&mut connection, &session)?;
        }

        let tree = within(timeout, "the share", async {
            let tree = Tree::connect(&mut connection, &self.spec.share).await;
            tree.map_err(|error| share_error(error, &self.spec.share))
        });
        let tree = tree.await?;
        if tree.encrypt_data {
            encrypt(&mut connection, &session)?;
        }

        let method = if connection.should_encrypt() {
            "NTLMv2, encrypted"
        } else {
            "NTLMv2, signed"
        };
        observer(Step::LoggedIn(method));
        Ok(Share::new(connection, &tree, timeout))
    }

    /// Connects, and checks that the server can protect a session as required.
    async fn negotiate(&self, observer: &Observer) -> Result<Connection, RemoteError> {
        let host = &self.spec.host;
        let report = |step| observer(Step::Dial(step));
        let stream = self.dialer.connect(host, self.spec.port(), &report).await?;

        let too_old = || RemoteError::Settings("the server does not offer SMB 2.1 or later".into());
        let connection = within(self.dialer.timeout, "the SMB negotiation", async {
            transport::negotiate(stream, host).await.map_err(|error| match error {
                smb2::Error::Protocol { .. } => too_old(),
                error => error.into(),
            })
        });
        let connection = connection.await?;

        if connection
            .params()
            .is_none_or(|agreed| agreed.dialect == Dialect::Smb2_0_2)
        {
            return Err(too_old());
        }
        if self.spec.require_encryption {
            cipher(&connection).ok_or_else(no_encryption)?;
        }
        Ok(connection)
    }

    async fn log_in(&self, connection: &mut Connection) -> Result<Session, RemoteError> {
        let username = self.spec.remote.username.as_deref().unwrap_or_default();
        let (domain, user) = username.split_once('\\').unwrap_or(("", username));
        // The library accepts a guest session for exactly these names.
        if user.is_empty() || user.eq_ignore_ascii_case("guest") {
            return Err(RemoteError::Settings(
                "guest access cannot be signed, and is not supported".into(),
            ));
        }

        let setup = Session::setup(connection, user, &self.password, domain);
        let session = tokio::time::timeout(self.dialer.timeout, setup).await;
        session.unwrap_or(Err(smb2::Error::Timeout)).map_err(login_error)
    }
}

fn no_encryption() -> RemoteError {
    RemoteError::Settings(Message::hinted(
        "the server does not offer encryption",
        "enable SMB 3 encryption there, or turn off `require_encryption`",
    ))
}

/// Returns the cipher that both sides support, if any.
fn cipher(connection: &Connection) -> Option<Cipher> {
    let agreed = connection.params()?;
    match agreed.dialect {
        Dialect::Smb3_1_1 => agreed.cipher,
        Dialect::Smb3_0 | Dialect::Smb3_0_2 if agreed.capabilities.contains(Capabilities::ENCRYPTION) => {
            Some(Cipher::Aes128Ccm)
        }
        _ => None,
    }
}

/// Encrypts all further messages.
fn encrypt(connection: &mut Connection, session: &Session) -> Result<(), RemoteError> {
    // A second activation would repeat the nonces.
    if connection.should_encrypt() {
        return Ok(());
    }

    let cipher = cipher(connection).ok_or_else(no_encryption)?;
    let sending = session.encryption_key.clone().ok_or_else(no_encryption)?;
    let receiving = session.decryption_key.clone().ok_or_else(no_encryption)?;

    connection.activate_encryption(sending, receiving, cipher);
    Ok(())
}
