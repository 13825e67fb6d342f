//! Subjects the logins of a storage to the cluster's limit on refused credentials.

use std::sync::Arc;

use argosy_model::catalog::tables::refused_logins::Certainty;
use argosy_model::catalog::{Kind, Object, Secret, Storage, StorageBackend};
use argosy_node::logins::{CredentialId, Initiator, Logins};
use argosy_storage::object::Unseal;
use async_trait::async_trait;
use parking_lot::Mutex;

use crate::client::{Client, Connector, Observer, RemoteError};

/// A connector that logs in only when [`Logins`] allows it, and reports the result there.
pub struct LimitedConnector {
    inner: Arc<dyn Connector>,
    storage: Arc<Object<Storage>>,
    unseal: Unseal,
    logins: Logins,
    initiator: Initiator,
    /// The credential of the latest login.
    credential: Mutex<Option<CredentialId>>,
}

impl LimitedConnector {
    /// Wraps `inner`, which connects to the server of `storage`.
    pub fn new(
        inner: Arc<dyn Connector>,
        storage: Arc<Object<Storage>>,
        unseal: Unseal,
        logins: Logins,
        initiator: Initiator,
    ) -> Self {
        Self {
            inner,
            storage,
            unseal,
            logins,
            initiator,
            credential: Mutex::default(),
        }
    }

    /// Returns the same ID for all storages of a tenant that log in to the same server in the same way.
    async fn identify(&self) -> Result<CredentialId, RemoteError> {
        let spec = &self.storage.spec;
        let (server, remote, [secret, key]) = match &spec.backend {
            StorageBackend::Sftp(sftp) => {
                let server = format!("sftp://{}:{}", sftp.host, sftp.port());
                (server, &sftp.remote, [&None, &sftp.private_key])
            }
            StorageBackend::Ftp(ftp) => {
                let server = format!("ftp://{}:{}/{}", ftp.host, ftp.port(), ftp.security as u8);
                (server, &ftp.remote, [&ftp.acct, &ftp.tls.client_key])
            }
            StorageBackend::Smb(smb) => {
                let server = format!("smb://{}:{}", smb.host, smb.port());
                (server, &smb.remote, [&None, &None])
            }
            // Each path can have other users.
            StorageBackend::Webdav(http) | StorageBackend::Http(http) => {
                let secrets = [&http.bearer_token, &http.tls.client_key];
                (http.url.to_string(), &http.remote, secrets)
            }
            _ => return Err(RemoteError::Settings("the storage is not on a remote server".into())),
        };

        let mut plaintexts = Vec::new();
        for secret in [&remote.password, &remote.proxy_password, secret, key] {
            let mut plaintext = None;
            if let Some(secret) = secret {
                let context = Secret::context(Kind::Storage, &self.storage.name);
                plaintext = (self.unseal)(context, secret.clone()).await;
            }
            // `inner` reports a secret that cannot be decrypted.
            plaintexts.push(plaintext.unwrap_or_default());
        }

        let tenant = spec.tenant.as_deref().map_or("", |tenant| tenant.as_str());
        let username = remote.username.as_deref().unwrap_or_default();
        let proxy = remote.proxy.as_deref().unwrap_or_default();
        let mut fields = Vec::from([tenant, server.as_str(), username, proxy].map(str::as_bytes));
        fields.extend(plaintexts.iter().map(|plaintext| plaintext.as_slice()));
        self.logins.identify(&fields).map_err(RemoteError::Unreachable)
    }
}

#[async_trait]
impl Connector for LimitedConnector {
    async fn connect(&self, observer: &Observer) -> Result<Box<dyn Client>, RemoteError> {
        let credential = self.identify().await?;
        *self.credential.lock() = Some(credential.clone());
        let login = self.logins.begin(credential, self.initiator).await;
        let login = login.map_err(RemoteError::LoginPaused)?;

        match self.inner.connect(observer).await {
            Ok(client) => {
                login.record_success().await;
                Ok(client)
            }
            Err(RemoteError::LoginRefused(reason)) => Err(RemoteError::LoginPaused(
                login.record_refusal(reason, Certainty::Certain).await,
            )),
            Err(RemoteError::LoginFailed(reason)) => Err(RemoteError::LoginPaused(
                login.record_refusal(reason, Certainty::Uncertain).await,
            )),
            Err(error) => Err(error),
        }
    }

    async fn verify(&self, observer: &Observer) -> Result<(), RemoteError> {
        self.inner.verify(observer).await
    }

    fn allows_reuse(&self) -> bool {
        let backend = &self.storage.spec.backend;
        if !matches!(backend, StorageBackend::Webdav(_) | StorageBackend::Http(_)) {
            return true;
        }
        // Every HTTP request presents the credential.
        let credential = self.credential.lock().clone();
        credential.is_none_or(|credential| self.logins.refusal(&credential).is_none())
    }

    fn report_refused_request(&self) {
        let credential = self.credential.lock().clone();
        if let Some(credential) = credential {
            self.logins.report_refused_request(credential);
        }
    }
}
