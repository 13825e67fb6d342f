//! Minimal blocking HTTPS client: one connection per request and a timeout on every step. The system tests include this
//! file too.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::sim::HarnessError;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};

/// Address, TLS configuration and timeouts for connecting to a server.
#[derive(Clone)]
pub struct Server {
    /// Server address.
    pub address: SocketAddr,
    /// TLS configuration, created by [`tls_config`].
    pub tls: Arc<rustls::ClientConfig>,
    /// Timeout for establishing the TCP connection.
    pub connect_timeout: Duration,
    /// Timeout for each read and write.
    pub io_timeout: Duration,
}

/// HTTP response.
#[derive(Debug, Clone)]
pub struct HttpResponse {
    /// Status code.
    pub status: u16,
    /// Header fields, with lower-case names.
    pub headers: Vec<(String, String)>,
    /// Response body.
    pub body: Vec<u8>,
}

impl HttpResponse {
    /// Returns the value of a header field. `name` must be lower-case.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(found, _)| found == name);
        found.map(|(_, value)| value.as_str())
    }
}

/// Reason why no response was received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestError {
    /// The request was not sent.
    NotSent(String),
    /// The request may have reached the server.
    NoResponse(String),
}

impl std::fmt::Display for RequestError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::NotSent(reason) => write!(f, "not sent: {reason}"),
            Self::NoResponse(reason) => write!(f, "no response: {reason}"),
        }
    }
}

/// Builds a TLS configuration that trusts only the CA in the PEM file `ca`.
///
/// # Errors
/// Fails if the file is unreadable or invalid.
pub fn tls_config(ca: &Path) -> Result<Arc<rustls::ClientConfig>, HarnessError> {
    let describe = |error: &dyn std::fmt::Display| format!("{}: {error}", ca.display());
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(ca).map_err(|error| describe(&error))? {
        let certificate = certificate.map_err(|error| describe(&error))?;
        roots.add(certificate).map_err(|error| describe(&error))?;
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| describe(&error))?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(tls))
}

/// Sends a request, with a body unless `body` is empty, and reads the entire response.
///
/// # Errors
/// Fails if no complete response is received.
pub fn send_request(
    server: &Server,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Result<HttpResponse, RequestError> {
    let mut head = format!(
        "{method} {path} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n",
        server.address
    );
    for (name, value) in headers {
        head += &format!("{name}: {value}\r\n");
    }

    if !body.is_empty() {
        if !headers
            .iter()
            .any(|(name, _)| name.eq_ignore_ascii_case("content-type"))
        {
            head += "content-type: application/json\r\n";
        }
        head += &format!("content-length: {}\r\n", body.len());
    }
    head += "\r\n";

    let mut stream = connect(server).map_err(|error| RequestError::NotSent(error.to_string()))?;
    let sent = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body));

    // Read even if sending failed: a server may reject a body before it has read all of it.
    let mut raw = Vec::new();
    let read = stream.read_to_end(&mut raw);

    let no_response = |step: &str| RequestError::NoResponse(format!("{step} after {} bytes", raw.len()));
    match (parse(&raw), sent, read) {
        (Some(response), _, _) => Ok(response),
        (None, Err(error), _) => Err(no_response(&format!("sending failed ({error})"))),
        (None, Ok(()), Err(error)) => Err(no_response(&format!("reading failed ({error})"))),
        (None, Ok(()), Ok(_)) => Err(no_response("the connection closed")),
    }
}

fn connect(server: &Server) -> Result<rustls::StreamOwned<rustls::ClientConnection, TcpStream>, HarnessError> {
    let context = |step: &'static str| move |error: std::io::Error| format!("{step}: {error}");
    let socket = TcpStream::connect_timeout(&server.address, server.connect_timeout.min(server.io_timeout));
    let socket = socket.map_err(context("connecting"))?;
    socket
        .set_read_timeout(Some(server.io_timeout))
        .map_err(context("setting the read timeout"))?;
    socket
        .set_write_timeout(Some(server.io_timeout))
        .map_err(context("setting the write timeout"))?;
    let name = ServerName::IpAddress(server.address.ip().into());
    let connection = rustls::ClientConnection::new(server.tls.clone(), name).map_err(HarnessError::new)?;
    let mut stream = rustls::StreamOwned::new(connection, socket);
    while stream.conn.is_handshaking() {
        let step = stream.conn.complete_io(&mut stream.sock);
        step.map_err(context("TLS handshake"))?;
    }
    Ok(stream)
}

fn parse(raw: &[u8]) -> Option<HttpResponse> {
    let end = raw.windows(4).position(|window| window == b"\r\n\r\n")?;
    let head = std::str::from_utf8(&raw[..end]).ok()?;
    let mut lines = head.split("\r\n");
    let status = lines.next()?.split(' ').nth(1)?.parse().ok()?;
    let headers: Vec<(String, String)> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.trim().to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    let response = HttpResponse {
        status,
        headers,
        body: Vec::new(),
    };
    let rest = &raw[end + 4..];
    let body = match (response.header("content-length"), response.header("transfer-encoding")) {
        (Some(length), _) => rest.get(..length.parse().ok()?)?.to_vec(),
        (None, Some("chunked")) => decode_chunked(rest)?,
        _ => rest.to_vec(),
    };
    Some(HttpResponse { body, ..response })
}

fn decode_chunked(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let line = rest.windows(2).position(|window| window == b"\r\n")?;
        let length = usize::from_str_radix(std::str::from_utf8(&rest[..line]).ok()?.trim(), 16).ok()?;
        if length == 0 {
            return Some(body);
        }
        body.extend_from_slice(rest.get(line + 2..line + 2 + length)?);
        rest = rest.get(line + 2 + length + 2..)?;
    }
}
