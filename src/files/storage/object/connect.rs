//! Builds a [`Client`] from the spec of a storage.

use std::sync::{Arc, OnceLock};

use argosy_model::catalog::{
    AzureStorage, GcsStorage, Kind, Object, S3Encryption, S3Storage, Secret, Storage, StorageBackend, TlsTrust,
};
use argosy_net::outbound::{PooledClient, RequestLimits, plain_config, trust_config};
use argosy_util::error::{Explain, Message};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ClientOptions, RetryConfig};
use tokio::sync::OnceCell;
use zeroize::Zeroizing;

use super::client::{Client, ObjectError, Provider};
use super::garage::AdminApi;
use super::limits::{MAX_RESPONSE_BYTES, RESPONSE_TIMEOUT, RETRY_TIMEOUT};
use super::space::FreeSpace;
use super::transport::{Endpoint, Transport};
use super::{Coordinator, MemoryBudget, RequestObserver};

/// Decrypts a secret with the given associated data. Returns `None` if the node cannot get the data key.
pub type Unseal = Arc<dyn Fn(Vec<u8>, Secret) -> BoxFuture<'static, Option<Zeroizing<Vec<u8>>>> + Send + Sync>;

/// What a node provides to the backend of one object storage.
pub struct ObjectContext {
    /// Decrypts the keys of the storage.
    pub unseal: Unseal,
    /// The memory of all uploads and downloads on the node.
    pub budget: MemoryBudget,
    /// Records metrics.
    pub observer: RequestObserver,
    /// The name of the node, which selects its endpoint.
    pub node: String,
    /// Coordinates changes with the other nodes.
    pub coordinator: Arc<Coordinator>,
}

impl Default for ObjectContext {
    /// Returns the context of a process that is in no cluster and can decrypt no key.
    fn default() -> Self {
        Self {
            unseal: Arc::new(|_, _| Box::pin(async { None })),
            budget: MemoryBudget::default(),
            observer: Arc::new(|_, _, _| {}),
            node: String::new(),
            coordinator: Arc::default(),
        }
    }
}

/// Creates the client on first use, because decrypting a key can involve other nodes.
pub struct Connector {
    storage: Arc<Object<Storage>>,
    context: ObjectContext,
    client: OnceCell<Arc<Client>>,
}

impl Connector {
    pub fn new(storage: Arc<Object<Storage>>, context: ObjectContext) -> Self {
        Self {
            storage,
            context,
            client: OnceCell::new(),
        }
    }

    /// Returns the client, or why the settings are unusable. Sends no request to the object store.
    pub async fn client(&self) -> Result<&Arc<Client>, ObjectError> {
        self.client.get_or_try_init(|| Box::pin(self.connect())).await
    }

    pub fn is_read_only(&self) -> bool {
        self.storage.spec.read_only
    }

    /// Returns the client if it has been created.
    pub fn connected(&self) -> Option<&Arc<Client>> {
        self.client.get()
    }

    async fn connect(&self) -> Result<Arc<Client>, ObjectError> {
        let client = match &self.storage.spec.backend {
            StorageBackend::S3(spec) => self.s3(spec).await,
            StorageBackend::Azure(spec) => self.azure(spec).await,
            StorageBackend::Gcs(spec) => self.gcs(spec).await,
            _ => Err(invalid("the storage is not an object store")),
        };
        client.map(Arc::new)
    }

    async fn s3(&self, spec: &S3Storage) -> Result<Client, ObjectError> {
        let S3Storage { bucket, region, .. } = spec;
        let preferred = spec.node_endpoints.get(&self.context.node).or(spec.endpoint.as_ref());
        let url = match preferred {
            Some(endpoint) => format!("{endpoint}/{bucket}"),
            // Amazon's wildcard certificate does not cover a name with dots.
            None if bucket.contains('.') => format!("https://s3.{region}.amazonaws.com/{bucket}"),
            None => format!("https://{bucket}.s3.{region}.amazonaws.com/"),
        };

        let mut transport = self.transport(&url, &spec.tls)?;
        for other in spec.node_endpoints.values().chain(&spec.endpoint) {
            let other = self.endpoint(&format!("{other}/{bucket}"), &spec.tls)?;
            if transport.endpoints().all(|known| known.url != other.url) {
                transport.fallbacks.push(other);
            }
        }

        let builder = match (&spec.access_key_id, &spec.secret_access_key) {
            _ if spec.ambient_credentials => AmazonS3Builder::from_env(),
            (Some(id), Some(secret)) => AmazonS3Builder::new()
                .with_access_key_id(id)
                .with_secret_access_key(self.decrypt(secret).await?),
            _ => return Err(invalid("the storage has no credentials")),
        };

        let mut encryption = Vec::new();
        if let Some(kind) = spec.server_side_encryption {
            let name = if kind == S3Encryption::Kms { "aws:kms" } else { "AES256" };
            encryption.push(("x-amz-server-side-encryption", name.to_owned()));
        }
        if let Some(key) = &spec.kms_key_id {
            encryption.push(("x-amz-server-side-encryption-aws-kms-key-id", key.clone()));
        }

        let store = builder
            .with_bucket_name(bucket)
            .with_region(region)
            .with_retry(retry_config())
            .with_http_connector(CredentialClient::default())
            .build()?;
        let provider = Provider::S3 {
            credentials: store.credentials().clone(),
            region: region.clone(),
            encryption,
            is_amazon: spec.endpoint.is_none(),
        };

        Ok(Client {
            space: self.free_space(spec).await?,
            ..self.new_client(provider, transport, bucket, &spec.prefix)
        })
    }

    async fn free_space(&self, spec: &S3Storage) -> Result<Option<FreeSpace>, ObjectError> {
        let Some(token) = &spec.garage.admin_token else {
            return Ok(None);
        };

        let urls = spec.garage.admin_endpoints.iter();
        let api = AdminApi {
            endpoints: urls
                .map(|url| self.endpoint(url, &spec.tls))
                .collect::<Result<_, _>>()?,
            token: self.decrypt(token).await?.into(),
        };
        Ok(Some(FreeSpace::new(api, spec.reserve.0)))
    }

    async fn azure(&self, spec: &AzureStorage) -> Result<Client, ObjectError> {
        let public = || format!("https://{}.blob.core.windows.net", spec.account);
        let endpoint = spec.endpoint.as_deref().map_or_else(public, str::to_owned);
        let transport = self.transport(&format!("{endpoint}/{}", spec.container), &spec.tls)?;

        let builder = match &spec.access_key {
            _ if spec.ambient_credentials => MicrosoftAzureBuilder::from_env(),
            Some(key) => MicrosoftAzureBuilder::new().with_access_key(self.decrypt(key).await?),
            None => return Err(invalid("the storage has no credentials")),
        };
        let store = builder
            .with_account(&spec.account)
            .with_container_name(&spec.container)
            .with_endpoint(endpoint)
            .with_retry(retry_config())
            .with_http_connector(CredentialClient::default())
            .build()
            .map_err(|_| malformed_credentials("`access_key` must be in base64"))?;
        let provider = Provider::Azure {
            store,
            account: spec.account.clone(),
        };

        Ok(self.new_client(provider, transport, &spec.container, &spec.prefix))
    }

    async fn gcs(&self, spec: &GcsStorage) -> Result<Client, ObjectError> {
        let endpoint = spec.endpoint.as_deref().unwrap_or("https://storage.googleapis.com");
        let transport = self.transport(&format!("{endpoint}/{}", spec.bucket), &spec.tls)?;
        let (builder, source) = match &spec.service_account_key {
            _ if spec.ambient_credentials => (GoogleCloudStorageBuilder::from_env(), "the node's file of credentials"),
            Some(key) => {
                let key = self.decrypt(key).await?;
                let builder = GoogleCloudStorageBuilder::new().with_service_account_key(key);
                (builder, "`service_account_key`")
            }
            None => return Err(invalid("the storage has no credentials")),
        };
        let store = builder
            .with_bucket_name(&spec.bucket)
            .with_retry(retry_config())
            .with_http_connector(CredentialClient::default())
            .build()
            .map_err(|_| unusable_google_credentials(source))?;
        let provider = Provider::Gcs {
            credentials: store.credentials().clone(),
        };
        Ok(self.new_client(provider, transport, &spec.bucket, &spec.prefix))
    }

    fn new_client(&self, provider: Provider, transport: Transport, bucket: &str, prefix: &str) -> Client {
        Client {
            coordinator: self.context.coordinator.clone(),
            coordination: OnceLock::new(),
            is_separate: Default::default(),
            service: OnceLock::new(),
            needs_md5: Default::default(),
            repair: Default::default(),
            space: None,
            cache: Default::default(),
            budget: self.context.budget.clone(),
            provider,
            transport,
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
        }
    }

    fn transport(&self, url: &str, tls: &TlsTrust) -> Result<Transport, ObjectError> {
        Ok(Transport {
            preferred: self.endpoint(url, tls)?,
            fallbacks: Vec::new(),
            observer: self.context.observer.clone(),
            clock: self.context.coordinator.cluster.clock(),
            date: Default::default(),
            gave_up_at: Default::default(),
        })
    }

    fn endpoint(&self, url: &str, tls: &TlsTrust) -> Result<Endpoint, ObjectError> {
        let url = reqwest::Url::parse(url).map_err(|_| invalid("`endpoint` is not a valid URL"))?;
        let config = match url.scheme() {
            "http" => plain_config(),
            _ => trust_config(tls),
        };
        let limits = RequestLimits {
            timeout: RESPONSE_TIMEOUT,
            max_response_bytes: MAX_RESPONSE_BYTES,
        };
        let pool = config.and_then(|config| PooledClient::new(config, limits, true));
        Ok(Endpoint::new(&url, pool.map_err(|error| invalid(error.to_string()))?))
    }

    async fn decrypt(&self, secret: &Secret) -> Result<String, ObjectError> {
        let purpose = Secret::context(Kind::Storage, &self.storage.name);
        let plaintext = (self.context.unseal)(purpose, secret.clone()).await;

        let plaintext = plaintext.ok_or_else(|| invalid("this node cannot decrypt the key of the storage"))?;
        Ok(String::from_utf8_lossy(&plaintext).trim().to_owned())
    }
}

/// Sends the requests for credentials, which may go to a metadata address and to which the storage's CA does not apply.
#[derive(Debug, Default)]
struct CredentialClient {
    options: ClientOptions,
    /// Created on first use, because that reads the CAs of the operating system.
    client: OnceCell<HttpClient>,
}

impl HttpConnector for CredentialClient {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Self {
            options: options.clone(),
            client: OnceCell::new(),
        }))
    }
}

#[async_trait]
impl HttpService for CredentialClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let connect = || async { ReqwestConnector::default().connect(&self.options) };
        let client = self.client.get_or_try_init(connect).await;
        client
            .map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?
            .execute(request)
            .await
    }
}

fn retry_config() -> RetryConfig {
    RetryConfig {
        retry_timeout: RETRY_TIMEOUT,
        ..RetryConfig::default()
    }
}

/// Leaves out the cause, which could quote the key.
fn unusable_google_credentials(source: &str) -> ObjectError {
    invalid(Message::hinted(
        format!(
            "{source} is not the JSON key of a service account; workload identity federation (the type `external_account`) \
             is not supported"
        ),
        "use a key of the type `service_account`, or `--ambient-credentials true` with an identity that Google Cloud \
         attaches to the machine or the pod",
    ))
}

/// Leaves out the cause, which could quote the key.
fn malformed_credentials(hint: &str) -> ObjectError {
    invalid(Message::hinted("the credentials are malformed", hint))
}

fn invalid(reason: impl Explain) -> ObjectError {
    ObjectError::Configuration(reason.explain())
}
