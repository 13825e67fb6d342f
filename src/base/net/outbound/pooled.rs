//! A long-lived HTTP client that keeps its connections open.

use std::collections::hash_map::{Entry, HashMap};
use std::convert::identity;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, StatusCode, Uri};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, ClientBuilder, Request, Url};
use rustls::ClientConfig;
use tokio::net::lookup_host;
use tokio::time::{Instant, timeout_at};

use super::ssrf_guard::{check_address, check_private};
use super::{RequestError, RequestLimits, ResolveError, client_builder, proxy_for, read, server_of, start, to_proxy};
use crate::limits::{MAX_IDLE_OUTBOUND_CONNECTIONS, OUTBOUND_IDLE_TIMEOUT};
use crate::os::limit_unacknowledged;

/// Minimum time for which sent data may stay unacknowledged. It allows for a few retransmissions.
const MIN_ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// A client for repeated requests to configured URLs. It does not follow redirects.
///
/// It connects only to public addresses unless `allow_private_network` is set, and never to a link-local or cloud
/// metadata address. The address of every new connection is checked.
pub struct PooledClient {
    tls: ClientConfig,
    limits: RequestLimits,
    resolver: CheckingResolver,
    pub(super) proxies: Matcher,
    /// The client for each proxy, and the one for direct connections.
    clients: Mutex<HashMap<Option<Uri>, Client>>,
}

/// The connection on which a request starts.
#[derive(Clone, Copy, PartialEq)]
enum Connection {
    Pooled,
    New,
}

impl PooledClient {
    /// Creates a client. `tls` usually comes from [`client_config`](super::client_config).
    pub fn new(tls: ClientConfig, limits: RequestLimits, allow_private_network: bool) -> Result<Self, RequestError> {
        let private_only = false;
        Self::with_resolver(
            tls,
            limits,
            CheckingResolver {
                allow_private_network,
                private_only,
            },
        )
    }

    /// Creates a client for unencrypted credentials. It connects only to private and loopback addresses, without a proxy.
    pub fn private_only(tls: ClientConfig, limits: RequestLimits) -> Result<Self, RequestError> {
        Self::with_resolver(
            tls,
            limits,
            CheckingResolver {
                allow_private_network: true,
                private_only: true,
            },
        )
    }

    fn with_resolver(
        tls: ClientConfig,
        limits: RequestLimits,
        resolver: CheckingResolver,
    ) -> Result<Self, RequestError> {
        let client = Self {
            tls,
            limits,
            resolver,
            proxies: Matcher::from_env(),
            clients: Mutex::default(),
        };
        // Reports an unusable configuration before the first request.
        client.build(None, identity)?;
        Ok(client)
    }

    /// Sends a request and reads the response, whatever its status. The server may receive it twice: if a connection
    /// that may have been reused fails before the response, the request is repeated on a new one.
    pub async fn send(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, RequestError> {
        self.exchange(request, Connection::Pooled).await
    }

    /// Like [`send`](Self::send), for a request that must not be repeated. It gets a new connection.
    pub async fn send_once(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, RequestError> {
        self.exchange(request, Connection::New).await
    }

    async fn exchange(
        &self,
        request: http::Request<Bytes>,
        connection: Connection,
    ) -> Result<http::Response<Bytes>, RequestError> {
        let deadline = Instant::now() + self.limits.timeout;
        let (response, server) = self.start(request, connection, deadline).await?;
        let body = read(response, server.clone(), self.limits.max_response_bytes);
        timeout_at(deadline, body).await.map_err(|_| self.timed_out(server))?
    }

    /// Like [`send`](Self::send), but returns the status and headers. A faulty or large body is not an error.
    pub async fn send_ignoring_body(
        &self,
        request: http::Request<Bytes>,
    ) -> Result<(StatusCode, HeaderMap), RequestError> {
        let deadline = Instant::now() + self.limits.timeout;
        let (mut response, server) = self.start(request, Connection::Pooled, deadline).await?;
        let head = (response.status(), std::mem::take(response.headers_mut()));
        // A connection can be reused only after the body has been read.
        let _ = timeout_at(deadline, read(response, server, self.limits.max_response_bytes)).await;
        Ok(head)
    }

    async fn start(
        &self,
        request: http::Request<Bytes>,
        connection: Connection,
        deadline: Instant,
    ) -> Result<(reqwest::Response, String), RequestError> {
        let request = Request::try_from(request).map_err(|_| RequestError::InvalidUrl)?;
        let server = server_of(request.url())?;

        let exchange = async {
            let proxy = self.route(request.url(), &server).await?;
            if connection == Connection::Pooled
                && let Some(copy) = request.try_clone()
            {
                let may_be_reused = !self.clients.lock().is_empty();
                // A slow server acknowledges the request in TCP, unlike a connection that a firewall has dropped.
                let limit = MIN_ACKNOWLEDGEMENT_TIMEOUT.max(self.limits.timeout / 2);
                let client = self.shared(proxy.as_ref(), |builder| limit_unacknowledged(builder, limit))?;
                match start(&client, copy, server.clone()).await {
                    Err(RequestError::Http { .. }) if may_be_reused => self.discard_connections(),
                    result => return result,
                }
            }

            let client = self.build(proxy.as_ref(), identity)?;
            start(&client, request, server.clone()).await
        };

        let result = timeout_at(deadline, exchange).await;
        let result = result.unwrap_or_else(|_| Err(self.timed_out(server.clone())));
        Ok((result.inspect_err(|_| self.discard_connections())?, server))
    }

    /// Makes later requests use new connections. When one connection is stale, the others usually are too.
    pub fn discard_connections(&self) {
        self.clients.lock().clear();
    }

    /// Returns the underlying client that may serve `url`, for callers that apply their own timeouts and size limits.
    /// The kernel stops sending data that has been unacknowledged for `send_timeout`, even after the request was dropped.
    pub async fn client_for(&self, url: &str, send_timeout: Duration) -> Result<Client, RequestError> {
        let url = Url::parse(url).map_err(|_| RequestError::InvalidUrl)?;
        let proxy = self.route(&url, &server_of(&url)?).await?;
        self.shared(proxy.as_ref(), |builder| limit_unacknowledged(builder, send_timeout))
    }

    fn timed_out(&self, server: String) -> RequestError {
        let timeout = self.limits.timeout;
        RequestError::Timeout { server, timeout }
    }

    /// Checks that `url` is allowed, and returns its proxy if it needs one.
    async fn route(&self, url: &Url, server: &str) -> Result<Option<Intercept>, RequestError> {
        let denied = |source| RequestError::Resolve {
            server: server.to_owned(),
            source,
        };

        // reqwest does not pass IP literals to the resolver.
        check_host(url, self.resolver.allow_private_network).map_err(denied)?;
        if self.resolver.private_only {
            known_address(url).map_or(Ok(()), check_private).map_err(denied)?;
            return Ok(None);
        }

        let Some(proxy) = proxy_for(&self.proxies, url) else {
            return Ok(None);
        };

        let addresses: Vec<SocketAddr> = lookup_host(server).await.into_iter().flatten().collect();
        for address in &addresses {
            check_address(address.ip(), self.resolver.allow_private_network).map_err(denied)?;
        }
        if addresses.first().is_some_and(|address| address.ip().is_loopback()) {
            return Ok(None);
        }

        // The proxy resolves the name again and may get another address. Only the server's certificate then keeps the
        // request from an internal server.
        let is_verified = known_address(url).is_some() || (url.scheme() == "https" && !addresses.is_empty());
        if !is_verified && !self.resolver.allow_private_network {
            return Err(denied(ResolveError::UncheckedProxy));
        }

        Ok(Some(proxy))
    }

    /// Returns the client that holds the idle connections. `configure` applies if it has to be built.
    fn shared(
        &self,
        proxy: Option<&Intercept>,
        configure: impl FnOnce(ClientBuilder) -> ClientBuilder,
    ) -> Result<Client, RequestError> {
        match self.clients.lock().entry(proxy.map(|proxy| proxy.uri().clone())) {
            Entry::Occupied(entry) => Ok(entry.get().clone()),
            Entry::Vacant(entry) => Ok(entry.insert(self.build(proxy, configure)?).clone()),
        }
    }

    /// Builds a client that has no connection yet.
    pub(super) fn build(
        &self,
        proxy: Option<&Intercept>,
        configure: impl FnOnce(ClientBuilder) -> ClientBuilder,
    ) -> Result<Client, RequestError> {
        let builder = configure(client_builder(&self.tls))
            .pool_idle_timeout(OUTBOUND_IDLE_TIMEOUT)
            .pool_max_idle_per_host(MAX_IDLE_OUTBOUND_CONNECTIONS);
        let builder = match proxy {
            Some(proxy) => builder.proxy(to_proxy(proxy).map_err(RequestError::Client)?),
            None => builder.dns_resolver(self.resolver),
        };
        builder.build().map_err(RequestError::Client)
    }
}

/// Checks, without a DNS lookup, that a [`PooledClient`] may use `url`. Returns its `HOST:PORT`.
pub fn check_url(url: &Url, allow_private_network: bool) -> Result<String, RequestError> {
    let server = server_of(url)?;
    match check_host(url, allow_private_network) {
        Ok(()) => Ok(server),
        Err(source) => Err(RequestError::Resolve { server, source }),
    }
}

fn check_host(url: &Url, allow_private_network: bool) -> Result<(), ResolveError> {
    known_address(url).map_or(Ok(()), |address| check_address(address, allow_private_network))
}

/// Returns the address of a host that is an IP literal or `localhost`. `Url` has normalized forms such as `0x7f.1`.
fn known_address(url: &Url) -> Option<IpAddr> {
    match url.host_str()?.trim_end_matches('.') {
        "localhost" => Some(Ipv4Addr::LOCALHOST.into()),
        host => host.trim_matches(['[', ']']).parse().ok(),
    }
}

/// Resolves a name to its allowed addresses. The connection uses this result, so DNS cannot change in between.
#[derive(Clone, Copy)]
struct CheckingResolver {
    allow_private_network: bool,
    private_only: bool,
}

impl CheckingResolver {
    async fn lookup(self, host: String) -> Result<Addrs, ResolveError> {
        let mut allowed = Vec::new();
        let mut denial = None;
        for address in lookup_host((host, 0)).await? {
            match check_address(address.ip(), self.allow_private_network) {
                Ok(()) if self.private_only && check_private(address.ip()).is_err() => {
                    denial = Some(ResolveError::Public(address.ip()));
                }
                Ok(()) => allowed.push(address),
                Err(error) => denial = Some(error),
            }
        }
        match denial {
            Some(error) if allowed.is_empty() => Err(error),
            _ => Ok(Box::new(allowed.into_iter())),
        }
    }
}

impl Resolve for CheckingResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let lookup = self.lookup(name.as_str().to_owned());
        Box::pin(async move { Ok(lookup.await?) })
    }
}
