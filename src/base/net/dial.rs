//! Outbound TCP connections, directly or through a gateway or a proxy, and TLS on top of them.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::ProxyProtocol;
use argosy_model::ids::Name;
use argosy_util::connection;
use argosy_util::error::explained;
use argosy_util::text::excerpt;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream, ToSocketAddrs, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use zeroize::Zeroizing;

use crate::Socket;
use crate::gateway::{Gateway, Target};
use crate::outbound::{ResolveError, check_address};

/// Maximum number of a name's addresses that a [`Dialer`] tries.
const MAX_ADDRESSES: usize = 4;
/// Maximum size of the response to `CONNECT`.
const MAX_PROXY_RESPONSE_BYTES: usize = 8192;
/// Maximum number of characters of a proxy's status line in an error.
const MAX_PROXY_STATUS_CHARS: usize = 1024;

/// A connection that a [`Dialer`] could not open. `server` is a host and port.
#[explained]
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum DialError {
    #[error("cannot resolve {host}: {source}")]
    Resolve { host: String, source: io::Error },
    #[error("cannot connect to {server}: {source}")]
    Connect { server: String, source: io::Error },
    #[error(transparent)]
    NotAllowed(#[from] ResolveError),
    #[error("cannot connect to {server} through a gateway: {reasons}")]
    Gateway { server: String, reasons: String },
    #[error("timed out after {0:?} waiting for {1}")]
    Timeout(Duration, &'static str),
    #[error("the connection to the proxy failed: {}", connection::describe(.0))]
    ProxyConnection(#[from] io::Error),
    #[error("the proxy does not speak {0}")]
    #[hint("check its type and port")]
    ProxyProtocol(&'static str),
    #[error("the proxy requires a valid user name and password")]
    ProxyLogin,
    #[error("the proxy cannot connect to {server}: {reason}")]
    NotProxied { server: String, reason: String },
    #[error("SOCKS5 limits names and passwords to 255 bytes")]
    TooLong,
}

/// A completed step of [`Dialer::connect`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DialStep {
    /// The name of the server, or of the proxy if there is one, has these addresses.
    Resolved(Vec<SocketAddr>),
    /// TCP is connected to this address.
    Connected(SocketAddr),
    /// This gateway has connected to this address.
    Relayed(Name, SocketAddr),
    /// The proxy has connected to the server.
    Proxied,
}

/// A connection with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

/// A proxy through which all connections to a server are made.
#[derive(Clone)]
pub struct Proxy {
    /// The protocol.
    pub protocol: ProxyProtocol,
    /// Host name or IP address, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// User name and password.
    pub login: Option<(String, Zeroizing<String>)>,
}

/// Opens TCP connections to a server that has a proxy setting.
#[derive(Clone)]
pub struct Dialer {
    /// The gateways through which the server or the proxy is reached, in order of preference.
    pub gateways: Vec<Arc<dyn Gateway>>,
    /// The proxy, if any.
    pub proxy: Option<Proxy>,
    /// Limit of each wait for the server, both while connecting and afterwards.
    pub timeout: Duration,
    /// The addresses that it may connect to.
    pub policy: AddressPolicy,
}

/// Which addresses a [`Dialer`] may connect to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressPolicy {
    /// Every address, because an owner has chosen the server.
    Any,
    /// Public and private addresses, except those of cloud metadata services.
    Private,
    /// Only public addresses.
    Public,
}

impl AddressPolicy {
    fn check(self, address: IpAddr) -> Result<(), ResolveError> {
        match self {
            Self::Any => Ok(()),
            Self::Private | Self::Public => check_address(address, self == Self::Private),
        }
    }
}

impl Dialer {
    /// Returns a dialer without a proxy.
    pub fn direct(timeout: Duration) -> Self {
        Self {
            gateways: Vec::new(),
            proxy: None,
            timeout,
            policy: AddressPolicy::Any,
        }
    }

    /// Connects to `host`, which is a name or an IP address without brackets. Sets `TCP_NODELAY`.
    pub async fn connect(
        &self,
        host: &str,
        port: u16,
        observer: &(dyn Fn(DialStep) + Sync),
    ) -> Result<Socket, DialError> {
        let (first_host, first_port) = self
            .proxy
            .as_ref()
            .map_or((host, port), |proxy| (&proxy.host, proxy.port));
        let target = Target {
            host: first_host.to_owned(),
            port: first_port,
            source: None,
        };

        let mut stream = if self.gateways.is_empty() {
            Socket::Direct(connect_checked(&target, self.timeout, self.policy, observer).await?)
        } else {
            // Only the gateway can resolve a name, so its answer is checked before anything is sent.
            first_host
                .parse()
                .map_or(Ok(()), |address| self.policy.check(address))?;
            self.relay(target, observer).await?
        };

        if let Some(proxy) = &self.proxy {
            let handshake = match proxy.protocol {
                ProxyProtocol::Socks5 => timeout(self.timeout, proxy.socks5(&mut stream, host, port)).await,
                ProxyProtocol::Http => timeout(self.timeout, proxy.http_connect(&mut stream, host, port)).await,
            };
            handshake.map_err(|_| DialError::Timeout(self.timeout, "the proxy"))??;
            observer(DialStep::Proxied);
        }

        Ok(stream)
    }

    /// Returns a dialer whose connections come from the same address as `socket`.
    #[must_use]
    pub fn following(&self, socket: &Socket) -> Self {
        Self {
            gateways: Vec::from_iter(socket.gateway().cloned()),
            ..self.clone()
        }
    }

    async fn relay(&self, target: Target, observer: &(dyn Fn(DialStep) + Sync)) -> Result<Socket, DialError> {
        let mut gateways = self.gateways.clone();
        let mut reasons = Vec::new();
        gateways.sort_by_cached_key(|gateway| !gateway.is_connected());
        let limit = self.timeout / gateways.len() as u32;
        for gateway in gateways {
            let connected = timeout(limit, gateway.connect(target.clone())).await;
            match connected.unwrap_or_else(|_| Err(no_response(limit))) {
                Ok(socket) => {
                    self.policy.check(socket.peer_addr()?.ip())?;
                    observer(DialStep::Relayed(gateway.name().clone(), socket.peer_addr()?));
                    return Ok(socket);
                }
                Err(error) => reasons.push(format!("{}: {error}", gateway.name())),
            }
        }
        let server = authority(&target.host, target.port);
        let reasons = reasons.join("; ");
        Err(DialError::Gateway { server, reasons })
    }
}

/// Connects directly and sets `TCP_NODELAY`. The lookup and the connection may each take `limit`.
pub async fn connect_to(
    target: &Target,
    limit: Duration,
    observer: &(dyn Fn(DialStep) + Sync),
) -> Result<TcpStream, DialError> {
    connect_checked(target, limit, AddressPolicy::Any, observer).await
}

async fn connect_checked(
    target: &Target,
    limit: Duration,
    policy: AddressPolicy,
    observer: &(dyn Fn(DialStep) + Sync),
) -> Result<TcpStream, DialError> {
    let found = timeout(limit, lookup_host((&*target.host, target.port))).await;
    let found = found.map_err(|_| DialError::Timeout(limit, "the DNS server"))?;
    let found = found.map_err(|source| DialError::Resolve {
        host: target.host.clone(),
        source,
    })?;
    let addresses: Vec<SocketAddr> = found.take(MAX_ADDRESSES).collect();
    addresses.iter().try_for_each(|address| policy.check(address.ip()))?;
    observer(DialStep::Resolved(addresses.clone()));
    let server = authority(&target.host, target.port);
    let connected = connect_any(addresses, target.source, limit).await;
    let (stream, address) = connected.map_err(|source| DialError::Connect { server, source })?;
    observer(DialStep::Connected(address));
    Ok(stream)
}

/// Connects from the address `source`, unless that is of another IP version. The caller must limit the time.
pub async fn connect_from(source: Option<IpAddr>, address: SocketAddr) -> io::Result<TcpStream> {
    let socket = new_socket(address)?;
    let source = source.map(|source| source.to_canonical());
    if let Some(source) = source.filter(|source| source.is_ipv4() == address.is_ipv4() && !source.is_unspecified()) {
        socket.bind(SocketAddr::new(source, 0))?;
    }
    socket.connect(address).await
}

/// Creates a socket for the IP version of `address`.
pub(crate) fn new_socket(address: SocketAddr) -> io::Result<TcpSocket> {
    if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }
}

fn no_response(limit: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("no response within {limit:?}"))
}

/// Connects to a server that has no proxy setting, and sets `TCP_NODELAY`. The caller must limit the time.
pub async fn connect(server: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let addresses = lookup_host(server).await?.collect();
    Ok(connect_any(addresses, None, Duration::MAX).await?.0)
}

async fn connect_any(
    addresses: Vec<SocketAddr>,
    source: Option<IpAddr>,
    limit: Duration,
) -> io::Result<(TcpStream, SocketAddr)> {
    // The addresses share the time, so that one that drops packets does not hide the others.
    let limit = limit / addresses.len().max(1) as u32;
    let mut failure = io::Error::other("the name has no address");
    for address in addresses {
        failure = match timeout(limit, connect_from(source, address)).await {
            Ok(Ok(stream)) => return stream.set_nodelay(true).map(|()| (stream, address)),
            Ok(Err(error)) => error,
            Err(_) => no_response(limit),
        };
    }
    Err(failure)
}

/// Performs a TLS handshake on `stream` and verifies that the certificate is valid for `host`.
///
/// # Errors
/// The kind of the error is `InvalidInput` if `host` is neither a DNS name nor an IP address.
pub async fn start_tls<S: Stream>(tls: &TlsConnector, host: &str, stream: S) -> io::Result<TlsStream<S>> {
    let invalid = |_| io::Error::new(io::ErrorKind::InvalidInput, format!("{host} is not a valid host name"));
    let name = ServerName::try_from(host.to_owned()).map_err(invalid)?;
    tls.connect(name, stream).await.map_err(connection::described)
}

/// Returns `HOST:PORT`, with an IPv6 address in brackets.
fn authority(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

impl Proxy {
    async fn socks5(&self, stream: &mut Socket, host: &str, port: u16) -> Result<(), DialError> {
        const NO_LOGIN: u8 = 0;
        const PASSWORD: u8 = 2;
        let invalid = || DialError::ProxyProtocol("SOCKS5");

        let greeting: &[u8] = if self.login.is_some() {
            &[5, 2, NO_LOGIN, PASSWORD]
        } else {
            &[5, 1, NO_LOGIN]
        };
        stream.write_all(greeting).await?;

        match (read_array(stream).await?, &self.login) {
            ([5, NO_LOGIN], _) => {}
            // RFC 1929.
            ([5, PASSWORD], Some((user, password))) => {
                let mut request = Zeroizing::new(vec![1]);
                push_counted(&mut request, user)?;
                push_counted(&mut request, password)?;
                stream.write_all(&request).await?;
                if !matches!(read_array(stream).await?, [_, 0]) {
                    return Err(DialError::ProxyLogin);
                }
            }
            ([5, _], _) => return Err(DialError::ProxyLogin),
            _ => return Err(invalid()),
        }

        let mut request = vec![5, 1, 0];
        match host.parse() {
            Ok(IpAddr::V4(address)) => request.extend([1].into_iter().chain(address.octets())),
            Ok(IpAddr::V6(address)) => request.extend([4].into_iter().chain(address.octets())),
            Err(_) => {
                request.push(3);
                push_counted(&mut request, host)?;
            }
        }
        request.extend(port.to_be_bytes());
        stream.write_all(&request).await?;

        let bound_address_bytes = match read_array(stream).await? {
            [5, 0, _, 1] => 4,
            [5, 0, _, 4] => 16,
            [5, 0, _, 3] => usize::from(stream.read_u8().await?),
            [5, code @ 1..=u8::MAX, ..] => {
                let reason = match code {
                    2 => "its rules do not allow it",
                    3 | 4 => "the host is unreachable",
                    5 => "connection refused",
                    6 => "timed out",
                    _ => "general failure",
                };
                return Err(not_proxied(host, port, reason));
            }
            _ => return Err(invalid()),
        };

        stream.read_exact(&mut vec![0; bound_address_bytes + 2]).await?;
        Ok(())
    }

    async fn http_connect(&self, stream: &mut Socket, host: &str, port: u16) -> Result<(), DialError> {
        let invalid = || DialError::ProxyProtocol("HTTP");

        let target = authority(host, port);
        let mut request = Zeroizing::new(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n"));
        if let Some((user, password)) = &self.login {
            request.push_str("Proxy-Authorization: Basic ");
            STANDARD.encode_string(
                Zeroizing::new(format!("{user}:{}", **password)).as_bytes(),
                &mut request,
            );
            request.push_str("\r\n");
        }
        request.push_str("\r\n");
        stream.write_all(request.as_bytes()).await?;

        // One byte at a time, because the server's greeting can follow in the same segment.
        let mut head = Vec::new();
        while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
            if head.len() == MAX_PROXY_RESPONSE_BYTES {
                return Err(invalid());
            }
            head.extend(read_array::<1>(stream).await?);
        }

        let line = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
        match line.strip_prefix(b"HTTP/1.").and_then(|rest| rest.get(2..)) {
            Some([b'2', ..]) => Ok(()),
            Some([b'4', b'0', b'1' | b'7', ..]) => Err(DialError::ProxyLogin),
            Some(status) => Err(not_proxied(host, port, &String::from_utf8_lossy(status))),
            None => Err(invalid()),
        }
    }
}

async fn read_array<const N: usize>(stream: &mut Socket) -> Result<[u8; N], DialError> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// Appends `text` after its length in one byte.
fn push_counted(request: &mut Vec<u8>, text: &str) -> Result<(), DialError> {
    request.push(u8::try_from(text.len()).map_err(|_| DialError::TooLong)?);
    request.extend(text.as_bytes());
    Ok(())
}

fn not_proxied(host: &str, port: u16, reason: &str) -> DialError {
    let server = authority(host, port);
    let reason = excerpt(reason, MAX_PROXY_STATUS_CHARS);
    DialError::NotProxied { server, reason }
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use tokio::net::TcpListener;
    use tokio::process::Command;

    use super::*;

    fn dialer(protocol: ProxyProtocol, port: u16, password: Option<&str>) -> Dialer {
        let proxy = Proxy {
            protocol,
            host: "127.0.0.1".into(),
            port,
            login: password.map(|password| ("alice".into(), Zeroizing::new(password.into()))),
        };
        Dialer {
            policy: AddressPolicy::Any,
            gateways: Vec::new(),
            proxy: Some(proxy),
            timeout: Duration::from_secs(20),
        }
    }

    async fn listen() -> (TcpListener, u16) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        (listener, port)
    }

    /// Returns everything that the server sends.
    async fn greeting(dialer: &Dialer, host: &str, port: u16) -> Result<String, DialError> {
        let mut text = String::new();
        dialer
            .connect(host, port, &drop)
            .await?
            .read_to_string(&mut text)
            .await?;
        Ok(text)
    }

    #[tokio::test]
    async fn proxy_responses_are_parsed_exactly_and_bounded() {
        use ProxyProtocol::{Http, Socks5};
        let endless = [b'x'; MAX_PROXY_RESPONSE_BYTES + 1];
        let cases: [(_, &[u8], _); 11] = [
            (Socks5, b"\x05\x00\x05\x00\x00\x01addrpphello", Ok("hello")),
            (Socks5, b"\x05\x02\x01\x00\x05\x00\x00\x03\x01xpphello", Ok("hello")),
            (Socks5, b"\x05\x02\x01\x01", Err("valid user name")),
            (Socks5, b"\x05\x00\x05\x02\x00\x01", Err("[::1]:22: its rules")),
            (Socks5, b"HTTP/1.1 400", Err("does not speak SOCKS5")),
            (Socks5, b"\x05", Err("connection to the proxy failed")),
            (Http, b"HTTP/1.0 200 OK\r\nVia: x\r\n\r\nhello", Ok("hello")),
            (Http, b"HTTP/1.1 407 Login\r\n\r\n", Err("valid user name")),
            (Http, b"HTTP/1.1 403 No\x1b[2J\r\n\r\n", Err("[::1]:22: 403 No [2J")),
            (Http, b"SSH-2.0-x\r\n\r\n", Err("does not speak HTTP")),
            (Http, &endless, Err("does not speak HTTP")),
        ];
        let (listener, port) = listen().await;
        for (protocol, response, expected) in cases {
            let proxy = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.write_all(response).await.unwrap();
                stream.shutdown().await.unwrap();
                stream
            };
            let dialer = dialer(protocol, port, Some("secret"));
            let (result, _stream) = tokio::join!(greeting(&dialer, "::1", 22), proxy);
            match expected {
                Ok(text) => assert_eq!(result.unwrap(), text),
                Err(part) => assert!(result.as_ref().unwrap_err().to_string().contains(part), "{result:?}"),
            }
        }
        // The proxy accepts the connection and never responds.
        let impatient = Dialer {
            timeout: Duration::from_millis(50),
            ..dialer(Http, port, None)
        };
        assert!(matches!(
            greeting(&impatient, "::1", 22).await,
            Err(DialError::Timeout(..))
        ));
    }

    #[tokio::test]
    #[ignore = "full: needs microsocks and tinyproxy"]
    async fn connects_through_real_proxies_full_tier() {
        let (server, server_port) = listen().await;
        tokio::spawn(async move {
            loop {
                server.accept().await.unwrap().0.write_all(b"hello").await.unwrap();
            }
        });
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("tinyproxy.conf");
        for protocol in [ProxyProtocol::Socks5, ProxyProtocol::Http] {
            let port = listen().await.1;
            std::fs::write(
                &config,
                format!("Listen 127.0.0.1\nPort {port}\nTimeout 60\nBasicAuth alice secret\n"),
            )
            .unwrap();
            let line = match protocol {
                ProxyProtocol::Socks5 => format!("exec microsocks -i 127.0.0.1 -p {port} -u alice -P secret"),
                ProxyProtocol::Http => format!("exec tinyproxy -d -c '{}'", config.display()),
            };
            let mut command = Command::new("sh");
            command.args(["-c", &line]).stdout(Stdio::null()).stderr(Stdio::null());
            let _proxy = command.kill_on_drop(true).spawn().unwrap();
            let started = async {
                while TcpStream::connect(("127.0.0.1", port)).await.is_err() {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            tokio::time::timeout(Duration::from_secs(20), started).await.unwrap();

            let good = dialer(protocol, port, Some("secret"));
            assert_eq!(greeting(&good, "127.0.0.1", server_port).await.unwrap(), "hello");
            assert!(matches!(
                greeting(&good, "localhost", 1).await,
                Err(DialError::NotProxied { .. } | DialError::ProxyConnection(_))
            ));
            for password in [None, Some("wrong")] {
                let result = greeting(&dialer(protocol, port, password), "127.0.0.1", server_port).await;
                assert!(matches!(result, Err(DialError::ProxyLogin)), "{protocol:?}: {result:?}");
            }
        }
    }
}
