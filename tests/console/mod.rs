//! The admin console, over plain HTTP and in Chromium.

// Access.
mod accounts;

// Activity.
mod activity;
mod alerts;
mod archive;
mod files;
mod jobs_lists;
mod jobs_transfer;
mod transfers;

// Operations.
mod jobs_charts;
mod operations;

// Resources.
mod approval;
mod as2;
mod everyday;
mod jobs_forms;
mod links;
mod partner_list;
mod partners;
mod resources;
mod review;
mod routing;
mod statements;
mod storage_move;
mod tenants;

// Signing in and search.
mod every_page;
mod jobs_nav;
mod sign_in;

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::json;

use crate::support::browser::Browser;
use crate::support::cluster::{ADMIN_PORT, Cluster};
use crate::support::http::{AdminClient, ApiResponse};

const SESSION_COOKIE: &str = "__Host-argosy-console";
const PASSWORD: &str = "correct horse battery staple";

/// Text that breaks out of an attribute or element unless it is escaped. No page may contain `<img src=x`.
const HOSTILE: &str = "\"'><img src=x onerror=alert(1)>";

/// Creates an administrator with `role` and [`PASSWORD`], and returns the name.
fn create_administrator(cluster: &Cluster, role: &str) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    let name = format!("console-{role}-{}", NEXT.fetch_add(1, Ordering::Relaxed));
    let spec = json!({ "role": role, "password": PASSWORD });
    cluster
        .api(0)
        .put(&format!("/api/v1/administrators/{name}"), &spec)
        .assert_ok();
    name
}

/// Creates the administrator `name` with `flags` and [`PASSWORD`] on the local socket.
fn create_on_socket(cluster: &Cluster, name: &str, flags: &str) {
    let line = format!("administrator create {name} {flags} --password-stdin");
    cluster
        .cli(0, &crate::support::administrator::words(&line), PASSWORD.as_bytes())
        .assert_ok();
}

/// A client of the console without a browser. It follows no redirects.
pub struct Client {
    api: AdminClient,
    /// The value of the `Cookie` header.
    cookie: String,
}

impl Client {
    /// Signs in at the first node as a new administrator with `role`.
    pub fn sign_in(cluster: &Cluster, role: &str) -> Self {
        Self::sign_in_as(cluster, &create_administrator(cluster, role))
    }

    fn sign_in_as(cluster: &Cluster, name: &str) -> Self {
        let api = cluster.api(0).with_token(None);
        let login = json!({ "username": name, "password": PASSWORD });
        let session = api.post("/api/v1/login", &login).assert_ok().json();
        let cookie = format!("{SESSION_COOKIE}={}", session["token"].as_str().unwrap());
        Self { api, cookie }
    }

    fn get(&self, path: &str) -> ApiResponse {
        self.api.request("GET", path, &[("cookie", &self.cookie)], b"").unwrap()
    }

    /// Submits a form as a page of the console would.
    pub fn post(&self, path: &str, fields: &[(&str, &str)]) -> ApiResponse {
        let encode = |text: &str| text.bytes().map(|byte| format!("%{byte:02X}")).collect::<String>();
        let fields = fields
            .iter()
            .map(|(name, value)| format!("{}={}", encode(name), encode(value)));
        let body = fields.collect::<Vec<_>>().join("&");
        let headers = [("cookie", self.cookie.as_str()), ("sec-fetch-site", "same-origin")];
        self.api.request("POST", path, &headers, body.as_bytes()).unwrap()
    }
}

/// A browser on the console of the first node. It finds controls by their visible text, as a person would.
struct Console {
    browser: Browser,
    origin: String,
}

impl Console {
    /// Starts a browser without a session.
    fn start(cluster: &Cluster) -> Self {
        let mut browser = Browser::start("");
        browser.set_viewport(1280, 860, false);
        let origin = format!("https://{}", cluster.nodes[0].socket_addr(ADMIN_PORT));
        Self { browser, origin }
    }

    /// Starts a browser with the session of a new administrator with `role`, and opens the overview.
    fn sign_in(cluster: &Cluster, role: &str) -> Self {
        Self::with_session(cluster, 0, &Client::sign_in(cluster, role))
    }

    /// Starts a browser with the session of `client`, and opens the overview of `node`.
    fn with_session(cluster: &Cluster, node: usize, client: &Client) -> Self {
        let (name, value) = client.cookie.split_once('=').unwrap();
        let mut console = Self::start(cluster);
        console.origin = format!("https://{}", cluster.nodes[node].socket_addr(ADMIN_PORT));
        let cookie = json!({ "name": name, "value": value, "url": console.origin, "path": "/", "secure": true });
        console.command("Network.setCookie", cookie);
        console.open("/console");
        console
    }

    #[track_caller]
    fn open(&mut self, path: &str) {
        self.browser.navigate(&format!("{}{path}", self.origin));
    }

    /// Opens a generated form, and enters the fields that the query of `path` names by their dotted paths.
    #[track_caller]
    fn open_and_edit(&mut self, path: &str) {
        self.open(path);
        self.wait_until("document.readyState === 'complete'");
        self.evaluate(include_str!("edit_form.js"));
        self.wait_until("!document.querySelector('#editing')");
    }

    /// Waits for a visible element that matches `selector` and has `text`, and marks it with `data-found`. An open dialog
    /// hides the page, an exact match precedes a prefix, and the page's content precedes the sidebar.
    #[track_caller]
    fn find(&mut self, selector: &str, text: &str) {
        let selector = json!(selector);
        let text = json!(text);
        self.wait_until(&format!(
            "(() => {{
                if (document.readyState !== 'complete') return false;
                document.querySelector('[data-found]')?.removeAttribute('data-found');
                const roots = document.querySelector('dialog[open]') ? ['dialog[open]'] : ['main', 'body'];
                const all = roots.flatMap((root) => [...document.querySelector(root).querySelectorAll({selector})])
                    .filter((one) => one.checkVisibility() && !one.disabled);
                const texts = (one) => [one.innerText.trim(), one.ariaLabel ?? ''];
                const found = all.find((one) => texts(one).includes({text}))
                    ?? all.find((one) => texts(one).some((text) => text.startsWith({text})));
                return (found?.control ?? found)?.toggleAttribute('data-found', true);
            }})()"
        ));
    }

    /// Clicks the link, button, summary, checkbox or radio button with `text`. If that loads a page, call
    /// [`wait_for_text`](Self::wait_for_text) next.
    #[track_caller]
    fn click_text(&mut self, text: &str) {
        // The next runs of a schedule move what is below them.
        self.wait_until("!document.querySelector('output[aria-busy=true]')");
        self.find("a, button, summary, label, input[aria-label]", text);
        self.click("[data-found]");
    }

    /// Sets the input or text area with `label`, or selects the option whose text or value is `value`.
    #[track_caller]
    fn fill(&mut self, label: &str, value: &str) {
        self.find("label, :is(input, select, textarea)[aria-label]", label);
        let value = json!(value);
        self.evaluate(&format!(
            "(() => {{
                const control = document.querySelector('[data-found]');
                control.focus();
                control.value = control.options
                    ? [...control.options].find((option) => [option.text, option.value].includes({value})).value
                    : {value};
                for (const type of ['input', 'change']) control.dispatchEvent(new Event(type, {{ bubbles: true }}));
            }})()"
        ));
    }

    #[track_caller]
    fn wait_for_text(&mut self, text: &str) {
        let text = json!(text);
        self.wait_until(&format!(
            "document.readyState === 'complete' && document.body.innerText.includes({text})"
        ));
    }

    /// Asserts that the page has had no script error or policy violation, and that axe finds nothing serious.
    #[track_caller]
    fn assert_accessible(&mut self) {
        let problems = [self.page_errors(), self.accessibility_violations()].concat();
        assert!(problems.is_empty(), "{}: {problems:#?}", self.evaluate("location.href"));
    }

    /// Saves the page in the dark, narrow and light layouts, as `target/screenshots/console-NAME-LAYOUT.png`.
    fn screenshots(&mut self, name: &str) {
        for (layout, width, dark) in [("dark", 1280, true), ("narrow", 390, false), ("light", 1280, false)] {
            self.set_viewport(width, 860, dark);
            self.screenshot(&format!("console-{name}-{layout}"));
        }
    }
}

impl Deref for Console {
    type Target = Browser;

    fn deref(&self) -> &Browser {
        &self.browser
    }
}

impl DerefMut for Console {
    fn deref_mut(&mut self) -> &mut Browser {
        &mut self.browser
    }
}
