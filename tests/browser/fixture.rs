//! A person with a browser before a cluster: one address for all nodes, and what every scene begins with.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::json;

use crate::support::browser::Browser;
use crate::support::{Account, Cluster, Service, eventually, limits};

/// A name that a browser does not take for its own machine: so pages are what they are in the wild.
const HOST: &str = "files.test";

/// One address that leads to the first node that answers, as a balancer does.
pub struct Balancer {
    port: u16,
    nodes: Arc<Vec<SocketAddr>>,
    /// Where it begins to look.
    first: Arc<AtomicUsize>,
    /// How often it fell over; what was open before is broken.
    falls: Arc<AtomicUsize>,
    /// It leads nowhere any more.
    gone: Arc<AtomicBool>,
}

impl Balancer {
    fn start(nodes: Vec<SocketAddr>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let balancer = Self {
            port: listener.local_addr().unwrap().port(),
            nodes: Arc::new(nodes),
            first: Arc::default(),
            falls: Arc::default(),
            gone: Arc::default(),
        };
        let gone = balancer.gone.clone();
        let (nodes, first, falls) = (balancer.nodes.clone(), balancer.first.clone(), balancer.falls.clone());
        std::thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let at = falls.load(Ordering::SeqCst);
                if gone.load(Ordering::SeqCst) {
                    continue;
                }
                let from = first.load(Ordering::SeqCst);
                let mut order = (0..nodes.len()).map(|step| nodes[(from + step) % nodes.len()]);
                let Some(server) = order.find_map(|node| TcpStream::connect(node).ok()) else {
                    continue;
                };
                let pairs = [(&client, &server), (&server, &client)];
                for (from, into) in pairs.map(|(from, into)| (from.try_clone().unwrap(), into.try_clone().unwrap())) {
                    let falls = falls.clone();
                    std::thread::spawn(move || carry(from, into, || falls.load(Ordering::SeqCst) != at));
                }
            }
        });
        balancer
    }

    /// From now on another node; what is open breaks, and its node does not know why.
    pub fn fall_over(&self) {
        self.first.fetch_add(1, Ordering::SeqCst);
        self.falls.fetch_add(1, Ordering::SeqCst);
    }

    /// From now on nobody is led anywhere; what was open is broken when this returns.
    pub fn go_away(&self) {
        self.gone.store(true, Ordering::SeqCst);
        self.fall_over();
        // This one, who accepts, and each that still carries.
        eventually("what was open is broken", limits::LINE, || {
            match Arc::strong_count(&self.falls) {
                0..=2 => Ok(()),
                count => Err(format!("{} still carry", count - 2)),
            }
        });
    }
}

/// Carries bytes until an end, or until `broken`. It never waits for long, so that all that is open is let go then.
fn carry(mut from: TcpStream, mut into: TcpStream, broken: impl Fn() -> bool) {
    let wait = Some(Duration::from_millis(50));
    from.set_read_timeout(wait).unwrap();
    into.set_write_timeout(wait).unwrap();
    let late = |error: &io::Error| matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut);
    let mut bytes = vec![0; 64 * 1024];
    while !broken() {
        let read = match from.read(&mut bytes) {
            Ok(0) => break,
            Ok(read) => read,
            Err(error) if late(&error) => continue,
            Err(_) => break,
        };
        let mut left = &bytes[..read];
        while !left.is_empty() {
            match into.write(left) {
                Ok(written) => left = &left[written..],
                Err(error) if late(&error) && !broken() => {}
                Err(_) => return,
            }
        }
    }
    let _ = into.shutdown(std::net::Shutdown::Write);
}

/// A browser, an account, and a service of its own.
pub struct Scene<'a> {
    /// Who signs in.
    pub account: Account,
    /// What is served.
    pub service: Service<'a>,
    /// What stands before the nodes.
    pub balancer: Balancer,
    /// With one page.
    pub browser: Browser,
    kind: &'static str,
}

impl<'a> Scene<'a> {
    /// By `http` or `https`; the address leads to node `first`, and to the next ones when that is lost.
    pub fn new(cluster: &'a Cluster, kind: &'static str, first: usize) -> Self {
        let account = Account::create(cluster);
        let service = Service::create_with_tls(cluster, kind, &json!({}));
        let count = cluster.nodes.len();
        let nodes = (first..first + count).map(|at| cluster.nodes[at % count].at(service.port));
        let balancer = Balancer::start(nodes.collect());
        let mut browser = Browser::start(&format!("MAP {HOST} 127.0.0.1"));
        browser.look(1280, 800, false);
        Self {
            account,
            service,
            balancer,
            browser,
            kind,
        }
    }

    /// Where a page is.
    pub fn url(&self, path: &str) -> String {
        format!("{}://{HOST}:{}{path}", self.kind, self.balancer.port)
    }

    /// As a person does; the folder is there afterwards.
    pub fn sign_in(&mut self) {
        self.prove();
        self.browser.until(READY);
    }

    /// Sends name and password; what comes of it is left to who asks.
    pub fn prove(&mut self) {
        self.browser.go(&self.url("/files/"));
        self.browser.value("document.querySelector('#name').focus()");
        self.browser.write(&self.account.name);
        self.browser.value("document.querySelector('#password').focus()");
        self.browser.write(&self.account.password);
        self.browser.press("Enter", 13);
    }

    /// Asks for the page anew.
    pub fn refresh(&mut self) {
        let url = self.browser.value("location.href");
        self.browser.go(url.as_str().unwrap());
        self.browser.until(READY);
    }

    /// Waits until the panel of uploads says this first.
    #[track_caller]
    pub fn until_loads(&mut self, text: &str) {
        let text = json!(text);
        self.browser.until(&format!(
            "document.querySelector('.loads h2')?.textContent.startsWith({text})"
        ));
    }
}

/// A folder is there with its scripts.
pub const READY: &str = "document.querySelector('main[data-folder] .acts:not([hidden])')";

/// A row by its path as it stands in links.
pub fn row(path: &str) -> String {
    format!("tr[data-path=\"{path}\"]")
}

/// Whether there is a row for this path.
pub fn shows(path: &str) -> String {
    format!("document.querySelector('{}')", row(path))
}
