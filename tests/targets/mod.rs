//! Tests of the event handlers that write to syslog servers, databases and files, or run scripts.

mod database;
mod file;
mod script;
mod syslog;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::support::{Account, Cluster, Login, eventually, limits};

/// The names contain the separators and escapes of JSON, SQL, CSV, syslog and CEF.
const HOSTILE_USER: &str = "=1+1,\"');-- \\u0000\\\0|\r\n9 <0>1 suser=root \u{1f600}";
const HOSTILE_PATH: &str = "/a,\"');-- $1 ?|\n9 <0>1 suser=root \u{1f600}";
const EVENTS: [&str; 3] = ["login-failed", "file-arrived", "file-open-failed"];

/// Events by ID.
type Events = BTreeMap<String, Value>;

/// A client for each node, and the handlers that select their events. The handlers are deleted on drop.
struct Workload<'a> {
    cluster: &'a Cluster,
    logins: Vec<Login>,
    handlers: Vec<String>,
    runs: usize,
}

impl<'a> Workload<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        let account = Account::create(cluster);
        Self {
            cluster,
            logins: (0..cluster.nodes.len())
                .map(|node| Login::new(cluster, &account, node))
                .collect(),
            handlers: Vec::new(),
            runs: 0,
        }
    }

    #[track_caller]
    fn add_handler(&mut self, name: &str, action: Value) {
        let networks: Vec<_> = self.logins.iter().map(|login| login.source_ip).collect();
        let spec =
            json!({"filter": {"events": EVENTS, "networks": networks}, "action": action, "max_retry_delay": "200ms"});
        let path = format!("/api/v1/event-handlers/{name}?wait=enforced");
        self.cluster.api(0).put(&path, &spec).assert_enforced();
        self.handlers.push(name.to_owned());
    }

    /// Causes one of each of [`EVENTS`] on every node, and returns the events of all runs from the journals.
    #[track_caller]
    fn run(&mut self) -> Events {
        // Each of these characters takes six bytes in JSON, so the whole path would exceed the size limit of rsyslog.
        let missing = format!("/{}", "\u{1}".repeat(250)).repeat(15);
        let arguments = json!({"user": HOSTILE_USER, "paths": [HOSTILE_PATH], "missing": missing});
        std::thread::scope(|scope| {
            for login in &self.logins {
                scope.spawn(|| login.python("hostile_names.py", arguments.clone()).assert_ok());
            }
        });
        self.runs += 1;
        eventually("the events are in the journals", limits::START, || {
            let mut events = Vec::new();
            for (node, login) in self.logins.iter().enumerate() {
                let peer = format!("{}:", login.source_ip);
                events.extend(read_journal(self.cluster, node).into_iter().filter(|event| {
                    EVENTS.iter().any(|name| event["event"] == *name)
                        && event["peer"].as_str().unwrap().starts_with(&peer)
                }));
            }
            if events.len() == self.runs * self.logins.len() * EVENTS.len() {
                Ok(by_id(events))
            } else {
                Err(format!("{events:?}"))
            }
        })
    }

    /// Waits until the handler reports an error that contains `expected`.
    #[track_caller]
    fn await_error(&self, handler: &str, expected: &str) {
        eventually(&format!("{handler} reports {expected:?}"), limits::START, || {
            let statuses = self.cluster.api(0).get("/api/v1/event-handler-status").json();
            let mut statuses = statuses["handlers"].as_array().unwrap().iter();
            let error = statuses.find(|status| status["name"] == handler).unwrap()["last_error"].to_string();
            error.contains(expected).then_some(()).ok_or(error)
        });
    }
}

impl Drop for Workload<'_> {
    fn drop(&mut self) {
        for name in &self.handlers {
            let _ = self
                .cluster
                .api(0)
                .request("DELETE", &format!("/api/v1/event-handlers/{name}"), &[], b"");
        }
    }
}

fn by_id(events: impl IntoIterator<Item = Value>) -> Events {
    let entry = |event: Value| (event["id"].as_str().unwrap().to_owned(), event);
    events.into_iter().map(entry).collect()
}

/// Waits until `read` returns events with exactly the IDs of `expected`, and returns them.
#[track_caller]
fn await_events(target: &str, expected: &Events, read: impl Fn() -> Result<Vec<Value>, String>) -> Events {
    eventually(&format!("the events reach {target}"), limits::START, || {
        let found = by_id(read()?);
        if found.keys().eq(expected.keys()) {
            Ok(found)
        } else {
            Err(format!("found {:?}, expected {:?}", found.keys(), expected.keys()))
        }
    })
}

/// Returns the complete lines of a file that is being written.
fn read_lines(path: &Path) -> Vec<String> {
    let bytes = std::fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    lines.map(str::to_owned).collect()
}

fn parse_json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

#[track_caller]
fn await_port(host: Ipv4Addr, port: u16, log: &Path) {
    eventually("the server listens", limits::START, || {
        TcpStream::connect((host, port)).map_err(|error| format!("{error}; log: {:?}", read_lines(log)))
    });
}

/// Writes `ca.crt`, and `server.crt` and `server.key` for `host`. Returns the TLS settings of a client with a
/// certificate from the same CA.
fn write_certificates(folder: &Path, host: Ipv4Addr) -> Value {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "test CA");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let [server, client] = [host.to_string(), "argosy.example.org".to_owned()].map(|name| {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new([name]).unwrap().signed_by(&key, &ca).unwrap();
        (certificate.pem(), key.serialize_pem())
    });
    for (name, pem) in [("ca.crt", ca.pem()), ("server.crt", server.0), ("server.key", server.1)] {
        std::fs::write(folder.join(name), pem).unwrap();
    }
    json!({"ca_certificates": ca.pem(), "client_certificate": client.0, "client_key": client.1})
}
