//! Turns the settings of a storage into a connector and a backend.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use argosy_model::catalog::{self, ClientTls, Kind, Object, RemoteSettings, Secret, Storage, StorageBackend};
use argosy_net::dial::{AddressPolicy, Dialer, Proxy};
use argosy_net::gateway::Gateway;
use argosy_net::outbound::{client_config, plain_config};
use argosy_node::logins::{Initiator, Logins};
use argosy_storage::object::{RequestObserver, Unseal};
use argosy_storage::{Backend, Environment};
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use rustls::ClientConfig;
use tokio::sync::OnceCell;
use zeroize::Zeroizing;

use crate::backend::RemoteBackend;
use crate::charset::CharsetClient;
use crate::client::{Client, Connector, Observer, RemoteError};
use crate::dot_names::DotNameClient;
use crate::ftp::{FtpConnector, FtpSecurity};
use crate::http::{ApiConnector, Dialect, HttpConnector, HttpLogin};
use crate::limited::LimitedConnector;
pub use crate::metered::ConnectionCount;
use crate::metered::MeteredConnector;
use crate::pool::Pool;
use crate::probe::Probe;
use crate::sftp::SftpConnector;
use crate::smb::SmbConnector;

/// What a node provides to the backend of one remote storage.
pub struct RemoteContext {
    /// Decrypts the secrets of the storage.
    pub unseal: Unseal,
    /// The gateways that the storage names.
    pub gateways: Vec<Arc<dyn Gateway>>,
    /// Receives the steps of opening each connection.
    pub steps: Observer,
    /// Records metrics.
    pub requests: RequestObserver,
    /// Counts the open connections.
    pub connections: ConnectionCount,
    /// Limits the attempts with a refused credential. It is `None` outside a cluster.
    pub logins: Option<Logins>,
}

/// Builds the backend of a remote storage. It connects on first use.
pub fn backend(storage: &Arc<Object<Storage>>, environment: Environment, context: RemoteContext) -> Arc<dyn Backend> {
    let settings = storage.spec.remote().cloned().unwrap_or_default();
    let mut connector: Arc<dyn Connector> = Arc::new(MeteredConnector {
        inner: connector(storage.clone(), context.unseal.clone(), context.gateways),
        requests: context.requests,
        connections: context.connections,
    });
    if let Some(logins) = context.logins {
        let limited = LimitedConnector::new(connector, storage.clone(), context.unseal, logins, Initiator::Cluster);
        connector = Arc::new(limited);
    }

    let pool = Pool::new(
        connector,
        settings.max_connections as usize,
        settings.timeout.0,
        context.steps,
    );
    let can_query_root = settings.stat && !matches!(storage.spec.backend, StorageBackend::Http(_));
    let root = Some(settings.root.clone()).filter(|root| can_query_root && !root.is_empty());
    let probe = Arc::new(Probe::new(pool.clone(), root, storage.spec.required));
    Arc::new(RemoteBackend::new(
        &storage.spec.backend,
        &settings,
        pool,
        probe,
        environment,
    ))
}

/// Returns the connector of a remote storage. It reports unusable settings when it connects.
pub fn connector(storage: Arc<Object<Storage>>, unseal: Unseal, gateways: Vec<Arc<dyn Gateway>>) -> Arc<dyn Connector> {
    Arc::new(LazyConnector {
        storage,
        unseal,
        gateways,
        built: OnceCell::new(),
        refuses_dots: Arc::default(),
    })
}

/// Builds the protocol's connector on first use, because decrypting a secret can involve other nodes.
struct LazyConnector {
    storage: Arc<Object<Storage>>,
    unseal: Unseal,
    gateways: Vec<Arc<dyn Gateway>>,
    built: OnceCell<Box<dyn Connector>>,
    refuses_dots: Arc<AtomicBool>,
}

#[dyn_async]
impl Connector for LazyConnector {
    async fn connect(&self, observer: &Observer) -> Result<Box<dyn Client>, RemoteError> {
        let connector = self.built.get_or_try_init(|| self.build()).await?;
        let mut inner = connector.connect(observer).await?;

        if let Some(charset) = self.storage.spec.name_charset() {
            inner = Box::new(CharsetClient { inner, charset });
        }
        // An HTTP server refuses a name only after the content, which cannot be sent twice.
        if !self.storage.spec.is_http() {
            let refuses_dots = self.refuses_dots.clone();
            inner = Box::new(DotNameClient { inner, refuses_dots });
        }
        Ok(inner)
    }

    async fn verify(&self, observer: &Observer) -> Result<(), RemoteError> {
        let connector = self.built.get_or_try_init(|| self.build()).await?;
        connector.verify(observer).await
    }
}

impl LazyConnector {
    async fn build(&self) -> Result<Box<dyn Connector>, RemoteError> {
        let spec = &self.storage.spec;
        let not_remote = || RemoteError::Settings("the storage is not on a remote server".into());
        let remote = spec.remote().ok_or_else(not_remote)?;

        let dialer = self.dialer(remote).await?;
        let password = self.unseal(&remote.password).await?;

        Ok(match &spec.backend {
            StorageBackend::Ftp(ftp) => Box::new(FtpConnector {
                dialer,
                host: ftp.host.to_string(),
                port: ftp.port(),
                tls12: match ftp.security {
                    catalog::FtpSecurity::None => None,
                    _ => crate::ftp::tls12_config(&*self.tls(&ftp.tls).await?, &ftp.tls),
                },
                security: match ftp.security {
                    catalog::FtpSecurity::None => FtpSecurity::Plain,
                    catalog::FtpSecurity::Explicit => FtpSecurity::Explicit(self.tls(&ftp.tls).await?),
                    catalog::FtpSecurity::Implicit => FtpSecurity::Implicit(self.tls(&ftp.tls).await?),
                },
                // RFC 1635.
                username: remote.username.clone().unwrap_or_else(|| "anonymous".into()),
                password: match (password, &remote.username) {
                    (None, None) => Zeroizing::new("anonymous@".into()),
                    (password, _) => password.unwrap_or_default(),
                },
                account: self.unseal(&ftp.acct).await?,
                ascii: ftp.ascii,
                has_utf8_names: spec.name_charset().is_none(),
                allow_missing_close_notify: ftp.allow_missing_close_notify,
            }),
            StorageBackend::Webdav(http) | StorageBackend::Http(http) => {
                let is_webdav = matches!(spec.backend, StorageBackend::Webdav(_));
                let dialect = if is_webdav { Dialect::WebDav } else { Dialect::Plain };
                let login = match (self.unseal(&http.bearer_token).await?, &remote.username) {
                    (Some(token), _) => HttpLogin::Bearer(token),
                    (None, Some(user)) => HttpLogin::Basic(user.clone(), password.unwrap_or_default()),
                    (None, None) => HttpLogin::Anonymous,
                };

                let tls = match self.tls(&http.tls).await {
                    // The node may have no CA certificates.
                    Err(_) if !http.url.is_https() => Arc::new(plain_config().map_err(invalid)?),
                    tls => tls?,
                };
                let connector = HttpConnector::new(dialect, &http.url, &login, tls, dialer)?;
                if !http.is_api() {
                    return Ok(Box::new(connector));
                }

                let headers = self.unseal(&http.api.secret_headers).await?.unwrap_or_default();
                let secret = self.unseal(&http.api.oauth_client_secret).await?.unwrap_or_default();
                Box::new(ApiConnector::new(connector, (*http.api).clone(), headers, secret)?)
            }
            StorageBackend::Sftp(sftp) => {
                let private_key = self.unseal(&sftp.private_key).await?;
                Box::new(SftpConnector::new(sftp, dialer, password, private_key)?)
            }
            StorageBackend::Smb(smb) => Box::new(SmbConnector {
                spec: smb.clone(),
                dialer,
                password: password.unwrap_or_default(),
            }),
            _ => return Err(not_remote()),
        })
    }

    async fn dialer(&self, remote: &RemoteSettings) -> Result<Dialer, RemoteError> {
        let password = self.unseal(&remote.proxy_password).await?;
        let proxy = remote.proxy_address().map_err(invalid)?.map(|address| Proxy {
            protocol: address.protocol,
            host: address.host.to_owned(),
            port: address.port,
            login: address.username.map(str::to_owned).zip(password),
        });
        Ok(Dialer {
            gateways: self.gateways.clone(),
            proxy,
            timeout: remote.timeout.0,
            policy: match self.storage.spec.tenant {
                None => AddressPolicy::Any,
                Some(_) if remote.allow_private_network => AddressPolicy::Private,
                Some(_) => AddressPolicy::Public,
            },
        })
    }

    async fn tls(&self, tls: &ClientTls) -> Result<Arc<ClientConfig>, RemoteError> {
        let key = self.unseal(&tls.client_key).await?;
        client_config(tls, key.as_ref().map(|key| key.as_bytes()))
            .map(Arc::new)
            .map_err(invalid)
    }

    async fn unseal(&self, secret: &Option<Secret>) -> Result<Option<Zeroizing<String>>, RemoteError> {
        let Some(secret) = secret else { return Ok(None) };
        let plaintext = (self.unseal)(Secret::context(Kind::Storage, &self.storage.name), secret.clone()).await;
        let plaintext = plaintext.ok_or_else(|| invalid("this node cannot decrypt the storage's secrets"))?;
        let text = std::str::from_utf8(&plaintext).map_err(|_| invalid("a secret is not valid UTF-8"))?;
        Ok(Some(Zeroizing::new(text.to_owned())))
    }
}

fn invalid(reason: impl ToString) -> RemoteError {
    RemoteError::Settings(Message::new(reason.to_string()))
}
