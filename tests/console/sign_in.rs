//! What every page relies on: sessions, one-time links, the CSRF check, security headers and the search.

use serde_json::Value;

use super::*;
use crate::identity::totp;
use crate::support::cluster::argosy;
use crate::support::oidc::OidcServer;
use crate::support::{concurrent_guard, eventually, limits, process, shared_cluster};

const SIGN_IN: &str = "/console/sign-in";

/// Returns a client of node `index` without a session.
fn visitor(cluster: &Cluster, index: usize) -> Client {
    let api = cluster.api(index).with_token(None);
    let cookie = String::new();
    Client { api, cookie }
}

/// Returns the `Set-Cookie` header for the session.
fn session_cookie(response: &ApiResponse) -> Option<&str> {
    let cookies = response.headers.iter().filter(|(name, _)| name == "set-cookie");
    cookies
        .map(|(_, value)| value.as_str())
        .find(|value| value.starts_with(&format!("{SESSION_COOKIE}=")))
}

impl Client {
    /// Submits the sign-in form, keeps the session, and returns where the browser would go.
    #[track_caller]
    fn submit_sign_in(&mut self, query: &str, fields: &[(&str, &str)]) -> String {
        let response = self.post(&format!("{SIGN_IN}{query}"), fields);
        let cookie = session_cookie(&response).unwrap_or_else(|| panic!("{}", response.text()));
        assert!(cookie.contains("; Secure; HttpOnly"), "{cookie}");
        self.cookie = cookie.split(';').next().unwrap().to_owned();
        response.header("location").unwrap().to_owned()
    }
}

#[test]
fn password_starts_a_session_that_signing_out_revokes() {
    let cluster = shared_cluster();
    let name = create_administrator(&cluster, "viewer");
    let mut client = visitor(&cluster, 0);
    assert_eq!(client.get("/").header("location"), Some("/console"));
    let to_form = client.get("/console/profile");
    assert_eq!(
        to_form.header("location"),
        Some("/console/sign-in?next=%2Fconsole%2Fprofile")
    );
    for (next, target) in [("//example.org", "/console"), ("/console/profile", "/console/profile")] {
        let fields = [("username", name.as_str()), ("password", PASSWORD)];
        assert_eq!(client.submit_sign_in(&format!("?next={next}"), &fields), target);
    }
    for (path, status) in [(SIGN_IN, 200), ("/console/profile", 200), ("/console/missing", 404)] {
        let page = client.get(path);
        assert_eq!(
            (page.status, page.header("cache-control")),
            (status, Some("no-store")),
            "{path}"
        );
        assert!(
            page.header("content-security-policy")
                .unwrap()
                .contains("frame-ancestors 'none'")
        );
    }
    assert_eq!(
        client.get("/api/v1/whoami").status,
        401,
        "the API must ignore the cookie"
    );

    let change = [
        ("password", PASSWORD),
        ("new_password", "a new secret"),
        ("repeated", "a new secret"),
    ];
    let changed = client.post("/console/profile/password", &change);
    client.cookie = session_cookie(&changed).unwrap().split(';').next().unwrap().to_owned();
    client.get("/console/profile").assert_ok();
    assert!(
        session_cookie(&client.post("/console/sign-out", &[]))
            .unwrap()
            .ends_with("Max-Age=0")
    );
    assert_eq!(client.get("/console/profile").status, 303);
}

#[test]
fn changes_from_other_origins_are_rejected() {
    let cluster = shared_cluster();
    let client = Client::sign_in(&cluster, "owner");
    let own = format!("https://{}", cluster.nodes[0].socket_addr(ADMIN_PORT));
    let other_port = format!("https://{}", cluster.nodes[0].socket_addr(443));
    let post = |path: &str, header: (&str, &str)| {
        let headers = [("cookie", client.cookie.as_str()), header];
        client.api.request("POST", path, &headers, b"").unwrap().status
    };
    for header in [
        ("sec-fetch-site", "cross-site"),
        ("sec-fetch-site", "same-site"),
        ("origin", "null"),
        ("origin", &other_port),
        ("referer", &own),
    ] {
        for path in [SIGN_IN, "/console/sign-out", "/console/resources/groups/new"] {
            assert_eq!(post(path, header), 403, "{path} {header:?}");
        }
    }
    assert_eq!(client.get("/console/sign-out").status, 405);
    client.get("/console/profile").assert_ok();
    assert_eq!(client.post(SIGN_IN, &[("username", &"x".repeat(8000))]).status, 413);
    assert_eq!(post("/console/sign-out", ("origin", &own)), 303);
}

#[test]
fn search_finds_pages_and_objects() {
    let cluster = shared_cluster();
    let client = Client::sign_in(&cluster, "viewer");
    let path = "groups/searched%22%3E%3Cimg%20src%3Dx%3E";
    cluster.api(0).put(&format!("/api/v1/{path}"), &json!({})).assert_ok();
    let search = |text: &str| client.get(&format!("/console/search?q={text}")).assert_ok().text();
    let found = search("earched");
    assert!(
        found.contains(&format!("\"/console/resources/{path}\"")) && !found.contains("<img"),
        "{found}"
    );
    assert!(search("smtp").contains("/console/resources/smtp-servers"));
    assert!(
        !search("activity").contains("/console/activity"),
        "viewers cannot read events"
    );
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn link_works_once_and_session_outlasts_its_node_and_the_quorum() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let printed = cluster.cli(0, &["console", "-o", "json"], b"").assert_ok().stdout;
    let printed: Value = serde_json::from_str(&printed).unwrap();
    let url = printed["url"].as_str().unwrap();
    let link = url.strip_prefix(&format!(
        "https://{}{SIGN_IN}/link#",
        cluster.nodes[0].socket_addr(ADMIN_PORT)
    ));
    let fields = [("link", link.unwrap())];
    let attempts = std::thread::scope(|scope| {
        let cluster = &cluster;
        let fields = &fields;
        let attempts = [0, 1, 0].map(|index| scope.spawn(move || visitor(cluster, index).post(SIGN_IN, fields)));
        attempts.map(|attempt| attempt.join().unwrap())
    });
    let statuses = attempts.each_ref().map(|response| response.status);
    assert_eq!(attempts.iter().filter_map(session_cookie).count(), 1, "{statuses:?}");

    let mut client = visitor(&cluster, 0);
    let name = create_administrator(&cluster, "owner");
    client.submit_sign_in("", &[("username", &name), ("password", PASSWORD)]);
    client.api = cluster.api(1).with_token(None);
    assert!(!client.get("/console/profile").assert_ok().text().contains("Read-only"));
    cluster.nodes[0].kill();
    eventually("the banner appears", limits::LINE, || {
        let page = client.get("/console/profile").assert_ok().text();
        page.contains("Read-only").then_some(()).ok_or(page)
    });
    let accounts = client.get("/console/accounts").assert_ok().text();
    assert!(!accounts.contains("/console/partners/new"), "{accounts}");
}

#[test]
#[ignore = "full: slow"]
fn setup_asks_for_a_password_and_a_backup() {
    const SETUP: &str = "/console/setup";

    let _guard = concurrent_guard();
    let mut cluster = Cluster::empty();
    cluster.init();
    let printed = cluster.cli(0, &["console", "-o", "json"], b"").assert_ok().stdout;
    let printed: Value = serde_json::from_str(&printed).unwrap();
    let (_, link) = printed["url"].as_str().unwrap().split_once('#').unwrap();
    let mut client = visitor(&cluster, 0);
    client.submit_sign_in("", &[("link", link)]);

    let is_done = |step: &str| {
        let page = client.get(SETUP).assert_ok().text();
        assert!(!page.contains(PASSWORD));
        let (_, section) = page.split_once(&format!("id=\"step-{step}\"")).unwrap();
        section.split_once("</h2>").unwrap().0.contains("Done")
    };
    let set_password = |password: &str, repeated: &str| {
        let fields = [("password", password), ("repeated", repeated)];
        client.post("/console/setup/password", &fields)
    };

    assert!(set_password("short", "short").text().contains("are required"));
    assert!(set_password(PASSWORD, "another").text().contains("differ"));
    assert!(!is_done("password"));
    assert_eq!(set_password(PASSWORD, PASSWORD).header("location"), Some(SETUP));
    assert!(is_done("password"));
    assert_eq!(set_password("Winter-harbor-2027", "Winter-harbor-2027").status, 422);

    let mut returning = visitor(&cluster, 0);
    returning.submit_sign_in("", &[("username", "admin"), ("password", PASSWORD)]);
    returning.get(SETUP).assert_ok();

    assert!(!is_done("backup"));
    let passphrases = [("passphrase", PASSWORD), ("repeated", PASSWORD)];
    assert_eq!(returning.post("/console/backup", &passphrases).status, 200);
    eventually("the backup step is done", limits::LINE, || {
        is_done("backup").then_some(()).ok_or("not done".to_owned())
    });

    let page = Client::sign_in(&cluster, "operator").get(SETUP).assert_ok().text();
    assert!(!page.contains("step-password") && !page.contains("step-backup"));
}

#[test]
#[ignore = "full: starts Chromium"]
fn first_administrator_uses_the_link_of_init_and_enrolls() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::empty();
    let node = cluster.next_node();
    let mut init = argosy();
    node.add_flags(init.args(["init", "-o", "json"]));
    let created: Value = serde_json::from_str(&process::run(init, b"").assert_ok().stdout).unwrap();
    node.start();
    cluster.token = created["token"].as_str().unwrap().to_owned();
    cluster.nodes.push(node);
    cluster.wait_ready(0);
    let mut console = Console::start(&cluster);
    for _scanner_then_person in 0..2 {
        console.open(SIGN_IN);
        console.command("Page.navigate", json!({ "url": created["console"] }));
        console.wait_for_text("This link works once");
    }
    console.assert_accessible();
    console.click_text("Sign in");
    console.wait_for_text("Owner on n1");
    console.click_text("Sign out");
    console.wait_for_text("You are signed out");
    console.screenshots("sign-in");

    let name = create_administrator(&cluster, "operator");
    let settings = json!({ "mfa": { "required_for_administrators": true } });
    cluster.api(0).put("/api/v1/settings/cluster", &settings).assert_ok();
    let submit = |console: &mut Console, password: &str, expected: &str| {
        console.fill("Name", &name);
        console.fill("Password", password);
        console.click_text("Sign in");
        console.wait_for_text(expected);
        console.assert_accessible();
    };
    submit(&mut console, "wrong", "The name, password or code is wrong");
    submit(&mut console, PASSWORD, "Set up a second factor");
    console.screenshots("enroll");
    let secret = console.evaluate("document.querySelector('.copy code').textContent");
    for (code, expected) in [
        ("0".to_owned(), "The code is wrong"),
        (totp::code(secret.as_str().unwrap(), 0), "Save your"),
    ] {
        console.fill("Code", &code);
        console.fill("Password", PASSWORD);
        console.click_text("Confirm");
        console.wait_for_text(expected);
    }
    let recovery_code = console.evaluate("document.querySelector('pre').textContent.split('\\n')[0]");
    console.click_text("Continue");
    console.wait_for_text("Operator on n1");
    console.click_text("Sign out");
    console.wait_for_text("You are signed out");
    submit(&mut console, PASSWORD, "From your authenticator app");
    console.fill("Code", recovery_code.as_str().unwrap());
    console.click_text("Sign in");
    console.wait_for_text("Operator on n1");

    console.press_with_control("k", 75);
    console.wait_for_text("Mail servers");
    console.assert_accessible();
    console.screenshots("search");
    console.type_text("profile");
    console.press("Enter", 13);
    console.wait_for_text("Replace the app");
    console.screenshots("profile");
}

#[test]
#[ignore = "full: starts Chromium and an OpenID provider"]
fn single_sign_on_returns_to_the_requested_page() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut console = Console::start(&cluster);
    let callback = format!("{}/api/v1/login/callback", console.origin);
    let server = OidcServer::start(&[&callback], &[("alice", &["admins"]), ("mallory", &["guests"])]);
    let fields =
        json!({ "display_name": "Corp", "group_mappings": [{ "external": "admins", "admin_role": "auditor" }] });
    cluster
        .api(0)
        .put("/api/v1/identity-providers/corp?wait=enforced", &server.spec(&fields))
        .assert_ok();
    for (user, expected) in [("mallory", "The single sign-on failed"), ("alice", "Set up an app")] {
        console.command("Network.clearBrowserCookies", json!({}));
        let page = json!({ "url": format!("{}/console/profile", console.origin) });
        console.command("Page.navigate", page);
        console.wait_for_text("No password?");
        console.click_text("Continue with Corp");
        server.sign_in(&mut console, user);
        console.wait_for_text(expected);
    }
    console.wait_for_text("corp/alice");
}
