//! Subjects the logins of a storage to the cluster's limit on refused credentials, and to the server's limit on sessions.

use std::sync::{Arc, OnceLock, Weak};

use argosy_model::catalog::tables::refused_logins::Certainty;
use argosy_model::catalog::{Kind, Object, Secret, Storage, StorageBackend};
use argosy_node::logins::{CredentialId, Initiator, Logins};
use argosy_node::sessions::OpenSessions;
use argosy_storage::object::Unseal;
use argosy_util::task::dyn_async;
use parking_lot::Mutex;

use crate::client::{Client, Connector, Observer, RemoteError};
use crate::pool::{CLOSE_DELAY, Pool};

/// A connector that logs in only when [`Logins`] allows it, and reports the result there.
pub struct LimitedConnector {
    inner: Arc<dyn Connector>,
    storage: Arc<Object<Storage>>,
    unseal: Unseal,
    logins: Logins,
    initiator: Initiator,
    /// The credential of the latest login.
    credential: Mutex<Option<CredentialId>>,
    pool: OnceLock<Weak<Pool>>,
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
            pool: OnceLock::new(),
        }
    }

    /// Logs in. A refusal says nothing about the credential while the cluster has another session with it.
    async fn connect_alone(
        &self,
        credential: &CredentialId,
        observer: &Observer,
    ) -> Result<Box<dyn Client>, RemoteError> {
        let pool = match self.pool.get().and_then(Weak::upgrade) {
            Some(pool) if !self.storage.spec.is_http() => pool,
            _ => return self.inner.connect(observer).await,
        };
        let sessions = &self.logins.sessions;
        sessions.register(credential.clone(), Arc::<Pool>::downgrade(&pool));

        // No login is tried that is known to fail, because the server may count it.
        if pool.has_one_session() {
            match sessions.end(credential).await {
                OpenSessions::InUse => return Err(RemoteError::SessionInUse),
                OpenSessions::Closed => tokio::time::sleep(CLOSE_DELAY).await,
                OpenSessions::None => {}
            }
        }

        let error = match self.inner.connect(observer).await {
            Err(error @ (RemoteError::LoginRefused(_) | RemoteError::LoginFailed(_) | RemoteError::Deferred(_))) => {
                error
            }
            // Some servers just close a second connection. A transfer tries again, but a test has only this attempt.
            Err(error @ RemoteError::Unreachable(_)) if matches!(self.initiator, Initiator::Test) => error,
            result => return result,
        };
        let has_own_session = sessions.end(credential).await != OpenSessions::None;
        pool.set_one_session(has_own_session || matches!(error, RemoteError::Deferred(_)));
        if !has_own_session {
            return Err(error);
        }

        let storage = &self.storage.name;
        tracing::info!(%storage, %error, "the remote server has refused a second session, so the cluster uses one at a time");
        tokio::time::sleep(CLOSE_DELAY).await;
        Err(RemoteError::SessionInUse)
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
                let tokens = [
                    &http.bearer_token,
                    &http.api.oauth_client_secret,
                    &http.api.secret_headers,
                ];
                let token = tokens.into_iter().find(|token| token.is_some()).unwrap_or(&None);
                let secrets = [token, &http.tls.client_key];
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

#[dyn_async]
impl Connector for LimitedConnector {
    async fn connect(&self, observer: &Observer) -> Result<Box<dyn Client>, RemoteError> {
        let credential = self.identify().await?;
        *self.credential.lock() = Some(credential.clone());
        let login = self.logins.begin(credential.clone(), self.initiator).await;
        let login = login.map_err(RemoteError::LoginPaused)?;

        match self.connect_alone(&credential, observer).await {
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

    fn attach(&self, pool: Weak<Pool>) {
        self.pool.get_or_init(|| pool);
    }

    fn allows_reuse(&self) -> bool {
        if !self.storage.spec.is_http() {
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
