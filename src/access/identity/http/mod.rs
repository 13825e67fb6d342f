//! Posts credentials to the customer's own service, which decides each login.
//!
//! `native` and `sftpplus` are the two formats. Both produce a [`Profile`], which is checked against the provider's spec.

mod native;
mod sftpplus;
#[cfg(test)]
mod tests;

use argosy_auth::provider::{
    LoginAttempt, LoginCredential, Provider, ProviderError, ProviderFuture, ReasonCode, Trace,
};
use argosy_crypto::certificates::pem;
use argosy_model::catalog::{
    Grant, GrantScope, HttpApiFormat, HttpCredentialType, HttpProvider, IdentityProvider, Mount, Operation, Operations,
    Ref, Storage,
};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::identity::ExternalIdentity;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_model::x509::ClientCertificate;
use argosy_net::outbound::{PooledClient, RequestLimits, check_url, plain_config};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use serde::de::DeserializeOwned;

use crate::ProviderContext;

/// Maximum size of a response body.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// Maximum number of mounts in a response. They must fit into a browser's cookie.
const MAX_RESPONSE_MOUNTS: usize = 10;
/// Maximum length of an e-mail address (RFC 5321).
const MAX_EMAIL_BYTES: usize = 254;

/// A response that cannot be used. The message follows "the response".
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum ResponseError {
    #[error("has the status {0}")]
    Status(StatusCode),
    #[error("is a redirect, which is not followed; configure the final URL")]
    Redirect,
    #[error("has the status 404 and a body; check the URL, because an unknown user is reported without a body")]
    NotFoundPage,
    #[error("is not the expected JSON object: {0}")]
    Json(String),
    #[error("has a path that is not absolute, or has a component that begins with a dot or contains a brace")]
    UnsafePath,
    #[error("uses the folder {0:?}, which is outside the provider's `allowed_folders`")]
    FolderNotAllowed(String),
    #[error("has more than {MAX_RESPONSE_MOUNTS} mounts, or a mount at `/`, or two at the same path")]
    Mounts,
    #[error("has an unknown permission")]
    UnknownPermission,
}

/// What a service answered.
enum Verdict {
    Allow(Box<Profile>),
    Deny,
    UnknownUser,
}

/// What a service said about a user whom it accepts.
#[derive(Default)]
struct Profile {
    username: Option<Name>,
    groups: Vec<String>,
    email: Option<String>,
    /// Replaces the storage and folder of the provider's home.
    home: Option<(Ref<Storage>, VirtualPath)>,
    /// The only operations that are possible in the home.
    home_operations: Option<Operations>,
    mounts: Vec<Mount>,
    expires_at: Option<UnixMillis>,
}

/// The client for a provider of the type `http`.
pub(crate) struct HttpClient {
    name: Name,
    provider: IdentityProvider,
    spec: HttpProvider,
    clock: Clock,
    client: PooledClient,
    /// `HOST:PORT`, the only part of the URL that messages may contain.
    server: String,
    headers: HeaderMap,
}

impl HttpClient {
    /// Builds the client, without connecting.
    pub(crate) fn new(context: &ProviderContext, spec: &HttpProvider) -> Result<Self, ProviderError> {
        let limits = RequestLimits {
            timeout: context.spec.timeout.0,
            max_response_bytes: MAX_RESPONSE_BYTES,
        };
        let client = if spec.url.is_https() {
            PooledClient::new(context.tls_config(&spec.tls)?, limits, spec.allow_private_network)
        } else {
            plain_config().and_then(|tls| PooledClient::private_only(tls, limits))
        };

        let mut headers = HeaderMap::new();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/json; charset=utf-8"),
        );
        if let Some(secret) = &spec.secret_headers {
            for line in context.secret(secret)?.lines().filter(|line| !line.trim().is_empty()) {
                let invalid = || ProviderError::unavailable("each line of `secret_headers` must be `Name: value`");
                let (name, value) = parse_header(line).ok_or_else(invalid)?;
                headers.insert(name, value);
            }
        }

        Ok(Self {
            name: context.name.clone(),
            provider: context.spec.clone(),
            spec: spec.clone(),
            clock: context.clock.clone(),
            client: client.map_err(ProviderError::unavailable)?,
            server: check_url(spec.url.url(), spec.allow_private_network).map_err(ProviderError::unavailable)?,
            headers,
        })
    }

    async fn post(&self, attempt: &LoginAttempt, trace: &Trace) -> Result<ExternalIdentity, ProviderError> {
        let (credential_type, denial) = match attempt.credential {
            LoginCredential::Password(_) => (HttpCredentialType::Password, ReasonCode::WrongPassword),
            LoginCredential::SshKey { .. } => (HttpCredentialType::SshKey, ReasonCode::UnknownKey),
            LoginCredential::ClientCertificate(_) => (HttpCredentialType::ClientCertificate, ReasonCode::UnknownKey),
        };

        if !self.spec.credential_types.contains(&credential_type) {
            return Err(ProviderError::Unsupported);
        }
        let username = Name::parse(&attempt.username).map_err(|_| ProviderError::UnknownUser)?;

        let body = match self.spec.api_format {
            HttpApiFormat::Argosy => native::request(attempt, credential_type),
            HttpApiFormat::Sftpplus => sftpplus::request(attempt, &self.name),
        };
        let mut request = http::Request::new(body.to_string().into());
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() = self.spec.url.uri().clone();
        *request.headers_mut() = self.headers.clone();

        let response = self.client.send(request).await.map_err(ProviderError::unavailable)?;
        trace.step(format_args!("{} returned {}", self.server, response.status()));

        let unusable =
            |error: ResponseError| ProviderError::Unavailable(format!("the response from {} {error}", self.server));
        match self.verdict(response.status(), response.body()).map_err(unusable)? {
            Verdict::Allow(profile) => self.identity(username, *profile).map_err(unusable),
            Verdict::Deny => Err(ProviderError::denied(
                denial,
                "the service rejected the credential",
                Some(username),
            )),
            Verdict::UnknownUser => Err(ProviderError::UnknownUser),
        }
    }

    fn verdict(&self, status: StatusCode, body: &[u8]) -> Result<Verdict, ResponseError> {
        match (status.as_u16(), self.spec.api_format) {
            (204, _) => Ok(Verdict::Allow(Box::default())),
            (300..400, _) => Err(ResponseError::Redirect),
            (_, HttpApiFormat::Argosy) => native::verdict(status, body),
            (_, HttpApiFormat::Sftpplus) => sftpplus::verdict(status, body, &self.spec.allowed_folders),
        }
    }

    fn identity(&self, username: Name, profile: Profile) -> Result<ExternalIdentity, ResponseError> {
        let username = profile.username.unwrap_or(username);
        let default_home = self.provider.home.as_ref();
        let moved_home = profile.home.map(|(storage, folder)| Mount {
            path: VirtualPath::root(),
            storage,
            folder,
            after_download: default_home.map(|home| home.after_download.clone()).unwrap_or_default(),
            scanner: default_home.and_then(|home| home.scanner.clone()),
            grants: default_home.map(|home| home.grants.clone()).unwrap_or_default(),
            quota: default_home.map(|home| home.quota).unwrap_or_default(),
        });

        if let Some(mount) = moved_home
            .iter()
            .chain(&profile.mounts)
            .find(|mount| !self.spec.allows(mount))
        {
            let folder = format!("{}:{}", mount.storage.name(), mount.folder);
            return Err(ResponseError::FolderNotAllowed(argosy_auth::sanitize_for_log(&folder)));
        }

        let mounts = profile.mounts;
        let is_misplaced = |(index, mount): (usize, &Mount)| {
            mount.path.is_root() || mounts[..index].iter().any(|earlier| earlier.path == mount.path)
        };
        if mounts.len() > MAX_RESPONSE_MOUNTS || mounts.iter().enumerate().any(is_misplaced) {
            return Err(ResponseError::Mounts);
        }

        let home = match profile.home_operations {
            None => moved_home,
            Some(operations) => {
                let home = moved_home.or_else(|| default_home?.for_user(&username));
                // A response can only narrow the permissions of the provider's home.
                home.map(|home| {
                    if default_home.is_some() {
                        limit_to(home, operations)
                    } else {
                        allow_only(home, operations)
                    }
                })
            }
        };

        let is_usable = |email: &String| email.len() <= MAX_EMAIL_BYTES && !email.contains(char::is_control);
        Ok(ExternalIdentity {
            groups: self.provider.relevant_groups(profile.groups),
            email: profile.email.filter(|email| email.contains('@') && is_usable(email)),
            home,
            mounts,
            expires_at: profile.expires_at,
            ..ExternalIdentity::new(self.name.clone(), username, self.clock.now())
        })
    }
}

impl Provider for HttpClient {
    fn authenticate<'a>(&'a self, attempt: &'a LoginAttempt, trace: &'a Trace) -> ProviderFuture<'a, ExternalIdentity> {
        Box::pin(self.post(attempt, trace))
    }

    /// Sends a `HEAD` request. Any response will do, because the service need only support `POST`.
    fn check<'a>(&'a self, trace: &'a Trace) -> ProviderFuture<'a, ()> {
        let mut request = http::Request::new(bytes::Bytes::new());
        *request.method_mut() = http::Method::HEAD;
        *request.uri_mut() = self.spec.url.uri().clone();
        Box::pin(async move {
            let response = self.client.send(request).await.map_err(ProviderError::unavailable)?;
            trace.step(format_args!(
                "{} is reachable: HEAD returned {}",
                self.server,
                response.status()
            ));
            Ok(())
        })
    }
}

fn parse_header(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once(':')?;
    let mut value = HeaderValue::try_from(value.trim()).ok()?;
    value.set_sensitive(true);
    Some((HeaderName::try_from(name).ok()?, value))
}

/// Allows `operations` in a mount that has no grants, and denies everything else.
fn allow_only(mount: Mount, operations: Operations) -> Mount {
    let mut mount = limit_to(mount, operations);
    mount.grants.iter_mut().for_each(|grant| grant.allow = operations);
    mount
}

/// Denies everything but `operations` in `mount`.
fn limit_to(mut mount: Mount, operations: Operations) -> Mount {
    let grant = Grant {
        scope: GrantScope::Below(mount.path.clone()),
        allow: Operations::NONE,
        deny: Operation::ALL
            .into_iter()
            .filter(|operation| !operations.contains(*operation))
            .collect(),
    };
    mount.grants.push(grant);
    mount
}

/// Parses a JSON object. The error quotes no value, because a service may echo the password.
fn parse_object<T: DeserializeOwned>(body: &[u8]) -> Result<T, ResponseError> {
    // Serde would also accept an array as a struct.
    if !body.trim_ascii_start().starts_with(b"{") {
        return Err(ResponseError::Json("it does not begin with `{`".to_owned()));
    }
    argosy_util::json::check_keys(body).map_err(|error| ResponseError::Json(error.to_string()))?;
    serde_json::from_slice(body).map_err(|error| {
        let text = error.to_string();
        ResponseError::Json(
            if text.starts_with("unknown field") || text.starts_with("missing field") {
                text
            } else {
                format!(
                    "invalid value or syntax at line {}, column {}",
                    error.line(),
                    error.column()
                )
            },
        )
    })
}

/// Parses an absolute path. A leading dot would reach a parent folder, staged uploads or snapshots.
fn parse_path(text: &str) -> Result<VirtualPath, ResponseError> {
    let is_safe = text.starts_with('/') && !text.contains("/.") && !text.contains(['{', '}']);
    let path = VirtualPath::parse(text.as_bytes()).ok();
    if !is_safe {
        return Err(ResponseError::UnsafePath);
    }
    path.ok_or(ResponseError::UnsafePath)
}

fn to_pem(certificate: &ClientCertificate) -> String {
    pem::encode("CERTIFICATE", certificate.leaf.der())
}
