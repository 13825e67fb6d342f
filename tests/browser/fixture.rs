//! Shared setup of the browser tests: an account, a service, a load balancer in front of the nodes, and a browser.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::json;

use crate::support::browser::Browser;
use crate::support::{Account, Cluster, Service, eventually, limits};

/// A host name that the browser does not treat as localhost, so pages behave as they do in production.
const HOST: &str = "files.test";

/// A TCP load balancer that forwards each connection to the first node that accepts it.
pub struct Balancer {
    port: u16,
    nodes: Arc<Vec<SocketAddr>>,
    /// Index of the node to try first.
    first: Arc<AtomicUsize>,
    /// Number of failovers so far. Each failover drops the open connections.
    failovers: Arc<AtomicUsize>,
    /// Whether the balancer has been shut down.
    stopped: Arc<AtomicBool>,
}

impl Balancer {
    fn start(nodes: Vec<SocketAddr>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let balancer = Self {
            port: listener.local_addr().unwrap().port(),
            nodes: Arc::new(nodes),
            first: Arc::default(),
            failovers: Arc::default(),
            stopped: Arc::default(),
        };
        let stopped = balancer.stopped.clone();
        let nodes = balancer.nodes.clone();
        let first = balancer.first.clone();
        let failovers = balancer.failovers.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let generation = failovers.load(Ordering::SeqCst);
                if stopped.load(Ordering::SeqCst) {
                    continue;
                }
                let start = first.load(Ordering::SeqCst);
                let mut candidates = (0..nodes.len()).map(|offset| nodes[(start + offset) % nodes.len()]);
                let Some(server) = candidates.find_map(|node| TcpStream::connect(node).ok()) else {
                    continue;
                };
                let pairs = [(&client, &server), (&server, &client)];
                for (from, to) in pairs.map(|(from, to)| (from.try_clone().unwrap(), to.try_clone().unwrap())) {
                    let failovers = failovers.clone();
                    std::thread::spawn(move || forward(from, to, || failovers.load(Ordering::SeqCst) != generation));
                }
            }
        });
        balancer
    }

    /// Switches to the next node and drops the open connections without notifying their node.
    pub fn fail_over(&self) {
        self.first.fetch_add(1, Ordering::SeqCst);
        self.failovers.fetch_add(1, Ordering::SeqCst);
    }

    /// Stops forwarding, and waits until all open connections are dropped.
    pub fn shut_down(&self) {
        self.stopped.store(true, Ordering::SeqCst);
        self.fail_over();
        // `self`, the accept thread and each forwarding thread hold one reference.
        eventually(
            "the open connections are dropped",
            limits::LINE,
            || match Arc::strong_count(&self.failovers) {
                0..=2 => Ok(()),
                count => Err(format!("{} forwarding threads are still running", count - 2)),
            },
        );
    }
}

/// Copies bytes until EOF, an error, or until `cancelled` returns true. Short timeouts ensure that the sockets are
/// closed promptly after cancellation.
fn forward(mut from: TcpStream, mut to: TcpStream, cancelled: impl Fn() -> bool) {
    let timeout = Some(Duration::from_millis(50));
    from.set_read_timeout(timeout).unwrap();
    to.set_write_timeout(timeout).unwrap();
    let is_timeout = |error: &io::Error| matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut);
    let mut buffer = vec![0; 64 * 1024];
    while !cancelled() {
        let read = match from.read(&mut buffer) {
            Ok(0) => break,
            Ok(read) => read,
            Err(error) if is_timeout(&error) => continue,
            Err(_) => break,
        };
        let mut remaining = &buffer[..read];
        while !remaining.is_empty() {
            match to.write(remaining) {
                Ok(written) => remaining = &remaining[written..],
                Err(error) if is_timeout(&error) && !cancelled() => {}
                Err(_) => return,
            }
        }
    }
    let _ = to.shutdown(std::net::Shutdown::Write);
}

/// A browser with a dedicated account and service.
pub struct BrowserFixture<'a> {
    /// The account to sign in with.
    pub account: Account,
    /// The HTTP or HTTPS service under test.
    pub service: Service<'a>,
    /// The load balancer through which the browser reaches the nodes.
    pub balancer: Balancer,
    /// The browser, with a single tab.
    pub browser: Browser,
    scheme: &'static str,
}

impl<'a> BrowserFixture<'a> {
    /// Creates a fixture for `scheme`, which is `http` or `https`. The balancer forwards to node `first` and fails over
    /// to the following nodes.
    pub fn new(cluster: &'a Cluster, scheme: &'static str, first: usize) -> Self {
        let account = Account::create(cluster);
        let service = Service::create_with_tls(cluster, scheme, &json!({}));
        let count = cluster.nodes.len();
        let nodes = (first..first + count).map(|index| cluster.nodes[index % count].socket_addr(service.port));
        let balancer = Balancer::start(nodes.collect());
        let mut browser = Browser::start(&format!("MAP {HOST} 127.0.0.1"));
        browser.set_viewport(1280, 800, false);
        Self {
            account,
            service,
            balancer,
            browser,
            scheme,
        }
    }

    /// Returns the URL of `path` on the balancer.
    pub fn url(&self, path: &str) -> String {
        format!("{}://{HOST}:{}{path}", self.scheme, self.balancer.port)
    }

    /// Signs in through the form and waits for the folder page.
    pub fn sign_in(&mut self) {
        self.submit_sign_in();
        self.browser.wait_until(FOLDER_READY);
    }

    /// Submits the sign-in form without waiting for the result.
    pub fn submit_sign_in(&mut self) {
        self.browser.navigate(&self.url("/files/"));
        self.browser.evaluate("document.querySelector('#name').focus()");
        self.browser.type_text(&self.account.name);
        self.browser.evaluate("document.querySelector('#password').focus()");
        self.browser.type_text(&self.account.password);
        self.browser.press("Enter", 13);
    }

    /// Reloads the folder page and waits until it is ready.
    pub fn refresh(&mut self) {
        let url = self.browser.evaluate("location.href");
        self.browser.navigate(url.as_str().unwrap());
        self.browser.wait_until(FOLDER_READY);
    }

    /// Waits until the heading of the upload panel starts with `text`.
    #[track_caller]
    pub fn wait_for_upload_status(&mut self, text: &str) {
        let text = json!(text);
        self.browser.wait_until(&format!(
            "document.querySelector('.uploads h2')?.textContent.startsWith({text})"
        ));
    }
}

/// A JavaScript condition that is true once a folder page has loaded and its scripts have run.
pub const FOLDER_READY: &str = "document.querySelector('main[data-folder] .actions:not([hidden])')";

/// Returns the CSS selector of the row for a percent-encoded `path`.
pub fn row(path: &str) -> String {
    format!("tr[data-path=\"{path}\"]")
}

/// Returns a JavaScript expression that evaluates to the row for `path`, or to `null` if there is none.
pub fn find_row(path: &str) -> String {
    format!("document.querySelector('{}')", row(path))
}
