//! An HTTP relay that records requests and injects faults.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

const MAX_RECORDED_REQUESTS: usize = 100_000;

/// What the relay does to one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Responds with this status. The request has no effect.
    Status(u16),
    /// Responds with this status and error code. The request has no effect.
    Refuse(u16, &'static str),
    /// Confirms the completion of a multipart upload. The request has no effect.
    Swallow,
    /// Responds with `503 SlowDown`. The request has no effect.
    SlowDown,
    /// Waits, then forwards the request.
    Delay(Duration),
    /// Closes the connection. The request has no effect.
    CutBefore,
    /// Forwards the request, then closes the connection without a response.
    CutAfter,
    /// Forwards the request, then responds with status 500.
    ErrorAfter,
    /// Forwards the request, and closes the connection after half of the response's body.
    CutResponse,
}

/// A request that reached the relay.
#[derive(Clone, Debug)]
pub struct RelayedRequest {
    /// HTTP method.
    pub method: String,
    /// Path and query, percent-encoded.
    pub target: String,
    /// Headers, with names in lower case.
    pub headers: Vec<(String, String)>,
    /// Length of the body.
    pub length: usize,
}

impl RelayedRequest {
    /// Returns the value of the header whose name in lower case is `name`.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(header, _)| header == name);
        found.map(|(_, value)| value.as_str())
    }
}

type Rule = Box<dyn FnMut(&RelayedRequest) -> Option<Fault> + Send>;

#[derive(Default)]
struct State {
    rule: Mutex<Option<Rule>>,
    requests: Mutex<Vec<RelayedRequest>>,
    /// Replaces the `Server` header of each response.
    server: Mutex<Option<&'static str>>,
    stopped: AtomicBool,
}

/// A relay in front of a plain HTTP server. It stops listening on drop.
pub struct Relay {
    address: SocketAddr,
    state: Arc<State>,
}

impl Relay {
    /// Starts a relay that forwards every request to `upstream`.
    pub fn start(upstream: SocketAddr) -> Self {
        Self::start_on(Ipv4Addr::LOCALHOST, upstream)
    }

    /// Like [`start`](Self::start), listening on `ip`.
    pub fn start_on(ip: Ipv4Addr, upstream: SocketAddr) -> Self {
        let listener = TcpListener::bind((ip, 0)).unwrap();
        let relay = Self {
            address: listener.local_addr().unwrap(),
            state: Arc::default(),
        };
        let state = relay.state.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if state.stopped.load(Ordering::Relaxed) {
                    break;
                }
                let state = state.clone();
                std::thread::spawn(move || serve(&client, upstream, &state));
            }
        });
        relay
    }

    /// Returns the address that the relay listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Lets `rule` choose the fault for each request from now on.
    pub fn inject(&self, rule: impl FnMut(&RelayedRequest) -> Option<Fault> + Send + 'static) {
        *self.state.rule.lock() = Some(Box::new(rule));
    }

    /// Makes the responses of MinIO name another server from now on.
    pub fn pose_as(&self, server: &'static str) {
        *self.state.server.lock() = Some(server);
    }

    /// Stops injecting faults.
    pub fn heal(&self) {
        *self.state.rule.lock() = None;
    }

    /// Returns the requests that arrived since the last call.
    pub fn take_requests(&self) -> Vec<RelayedRequest> {
        std::mem::take(&mut self.state.requests.lock())
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.state.stopped.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect(self.address);
    }
}

/// Serves one request. Both connections are closed afterwards, so a response ends where its connection does.
fn serve(mut client: &TcpStream, upstream: SocketAddr, state: &State) -> io::Result<()> {
    let (request, message) = read_request(client)?;
    let mut requests = state.requests.lock();
    if requests.len() < MAX_RECORDED_REQUESTS {
        requests.push(request.clone());
    }
    drop(requests);
    let fault = state.rule.lock().as_mut().and_then(|rule| rule(&request));
    match fault {
        Some(Fault::Status(status)) => return respond(client, &request, status, "InjectedError"),
        Some(Fault::Refuse(status, code)) => return respond(client, &request, status, code),
        Some(Fault::Swallow) => {
            let result = "<CompleteMultipartUploadResult><ETag>0-1</ETag></CompleteMultipartUploadResult>";
            let length = result.len();
            return write!(
                client,
                "HTTP/1.1 200 OK\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{result}"
            );
        }
        Some(Fault::SlowDown) => return respond(client, &request, 503, "SlowDown"),
        Some(Fault::CutBefore) => return Ok(()),
        Some(Fault::Delay(delay)) => std::thread::sleep(delay),
        _ => {}
    }
    let mut server = TcpStream::connect(upstream)?;
    // A server may respond with an error before it has read the body.
    let _ = server.write_all(&message);
    drop(message);
    let name = *state.server.lock();
    if name.is_none() && matches!(fault, None | Some(Fault::Delay(_))) {
        return io::copy(&mut server, &mut client).map(drop);
    }
    let mut response = Vec::new();
    server.read_to_end(&mut response)?;
    match fault {
        Some(Fault::ErrorAfter) => respond(client, &request, 500, "InternalError"),
        Some(Fault::CutResponse) => client.write_all(&response[..body_offset(&response).midpoint(response.len())]),
        None | Some(Fault::Delay(_)) => {
            let (head, body) = response.split_at(body_offset(&response));
            let head = String::from_utf8_lossy(head).replace("MinIO", name.unwrap_or_default());
            client.write_all(&[head.as_bytes(), body].concat())
        }
        _ => Ok(()),
    }
}

/// Returns where the body of an HTTP message starts.
pub(super) fn body_offset(message: &[u8]) -> usize {
    let end = message.windows(4).position(|bytes| bytes == b"\r\n\r\n");
    end.map_or(message.len(), |end| end + 4)
}

/// Reads a request, and returns it with the message to forward.
fn read_request(client: &TcpStream) -> io::Result<(RelayedRequest, Vec<u8>)> {
    let mut reader = BufReader::new(client);
    let mut head = String::new();
    reader.read_line(&mut head)?;
    let mut words = head.split(' ').map(str::to_owned);
    let (method, target) = words.next().zip(words.next()).ok_or(io::ErrorKind::UnexpectedEof)?;
    let mut headers = Vec::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let Some((name, value)) = line.split_once(':') else {
            break;
        };
        headers.push((name.to_lowercase(), value.trim().to_owned()));
        head.push_str(&line);
    }
    let mut request = RelayedRequest {
        method,
        target,
        headers,
        length: 0,
    };
    assert_eq!(request.header("transfer-encoding"), None, "{request:?}");
    request.length = request.header("content-length").map_or(0, |text| text.parse().unwrap());
    let mut message = format!("{head}connection: close\r\n\r\n").into_bytes();
    let start = message.len();
    message.resize(start + request.length, 0);
    reader.read_exact(&mut message[start..])?;
    Ok((request, message))
}

fn respond(mut client: &TcpStream, request: &RelayedRequest, status: u16, code: &str) -> io::Result<()> {
    let body = match request.method.as_str() {
        "HEAD" => String::new(),
        _ => format!("<Error><Code>{code}</Code><Message>injected by the relay</Message></Error>"),
    };
    let length = body.len();
    let response = format!("HTTP/1.1 {status} {code}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}");
    client.write_all(response.as_bytes())
}
