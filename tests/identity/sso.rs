//! Single sign-on to the web client, with a real browser and a real OpenID provider.

use serde_json::json;

use crate::admin::events::await_event;
use crate::browser::fixture::{BrowserFixture, FOLDER_READY, find_row};
use crate::browser::visual::audit_page;
use crate::identity::totp;
use crate::support::ldap::put_provider;
use crate::support::oidc::OidcServer;
use crate::support::{Cluster, Service, concurrent_guard};
use crate::web::file_api::curl_response;

const USERS: &[(&str, &[&str])] = &[("alice", &["staff"]), ("mallory", &["guests"])];

fn create_provider(cluster: &Cluster, server: &OidcServer) {
    let spec = server.spec(&json!({
        "display_name": "Example Corp",
        "allowed_groups": ["staff"],
        "home": {"storage": "files", "folder": "/sso/{username}", "grants": [{"allow": ["all"], "deny": ["links"]}]},
    }));
    put_provider(cluster, "corp", &spec);
}

#[track_caller]
fn await_refusal(cluster: &Cluster, account: &str, reason: &str) {
    await_event(cluster, 0, |event| {
        let has_reason = event["reason"].as_str().is_some_and(|text| text.contains(reason));
        event["event"] == "login-failed" && event["method"] == "sso" && event["account"] == account && has_reason
    });
}

#[test]
#[ignore = "full: starts Chromium"]
fn callback_completes_on_another_node_without_a_quorum() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let mut fixture = BrowserFixture::new(&cluster, "https", 0);
    let server = OidcServer::start(&[&fixture.url("/sign-in/callback")], USERS);
    create_provider(&cluster, &server);
    let reports = cluster.path("files").join("sso/alice/q 1");
    std::fs::create_dir_all(&reports).unwrap();
    std::fs::write(reports.join("a.csv"), "1").unwrap();
    let page = fixture.url("/files/q%201/?sort=size");
    let browser = &mut fixture.browser;

    browser.navigate(&page);
    browser.click("button[value=corp]");
    server.sign_in(browser, "mallory");
    browser.wait_until("document.querySelector('h1').textContent === 'Couldn’t sign in'");
    await_refusal(&cluster, "mallory", "allowed_groups");

    browser.click("main a");
    browser.wait_until("document.querySelector('button[value=corp]')");
    browser.click("button[value=corp]");
    browser.wait_until("document.querySelector('input[name=login]')");
    cluster.nodes[0].kill();
    fixture.balancer.fail_over();
    server.sign_in(browser, "alice");
    browser.wait_until(FOLDER_READY);
    assert_eq!(browser.evaluate("location.href"), page);
    browser.wait_until(&find_row("/q%201/a.csv"));
    await_event(&cluster, 1, |event| {
        event["event"] == "login-accepted" && event["method"] == "sso" && event["provider"] == "corp"
    });
    assert_eq!(browser.page_errors(), Vec::<String>::new());
    // Deleting the service would need a quorum.
    std::mem::forget(fixture.service);
}

/// Returns the text between the first `start` and the following `end`.
#[track_caller]
fn between<'a>(text: &'a str, start: &str, end: char) -> &'a str {
    let (_, rest) = text.split_once(start).unwrap_or_else(|| panic!("no {start} in {text}"));
    rest.split(end).next().unwrap()
}

#[test]
#[ignore = "full: slow"]
fn refuses_foreign_and_replayed_callbacks_and_does_not_bypass_the_second_factor() {
    /// The address of a reverse proxy that terminates TLS.
    const ORIGIN: &str = "https://files.example.org";
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut service = Service::create_as(&cluster, "http", &json!({}));
    let server = OidcServer::start(&[&format!("{ORIGIN}/sign-in/callback")], USERS);
    create_provider(&cluster, &server);
    let node = format!("http://{}", cluster.nodes[0].socket_addr(service.port));
    let post = |site: &str| {
        let origin = format!("Origin: {ORIGIN}");
        let site = format!("Sec-Fetch-Site: {site}");
        let form = "provider=corp&next=//evil.example";
        let url = format!("{node}/sign-in/sso");
        curl_response(&["-H", &origin, "-H", &site, "-d", form, &url])
    };
    // Returns the cookie and the callback of a new sign-on.
    let authorize = |user: &str| {
        let (_, page) = post("same-origin");
        let callback = server.authorize(&between(&page, "0;url=", '"').replace("&#38;", "&"), user);
        (
            between(&page, "set-cookie: ", ';').to_owned(),
            callback.replace(ORIGIN, &node),
        )
    };
    let call_back = |cookie: &str, url: &str| curl_response(&["-H", &format!("Cookie: {cookie}"), url]);
    let assert_refused = |cookie: &str, url: &str, reason: &str| {
        let (status, page) = call_back(cookie, url);
        assert!(
            status == 401 && !page.contains("set-cookie: argosy=") && !page.contains(reason),
            "{page}"
        );
        await_refusal(&cluster, "", reason);
    };

    assert_eq!(post("cross-site").0, 403);
    let (cookie, callback) = authorize("alice");
    let (other_cookie, cancelled) = authorize("nobody");
    assert_refused("other=1", &callback, "no sign-on in progress");
    assert_refused(&other_cookie, &callback, "`state`");
    assert_refused(&other_cookie, &cancelled, "access_denied");
    let (_, page) = call_back(&cookie, &callback);
    assert_eq!(between(&page, "0;url=", '"'), "/files/");
    let session = format!("argosy={}", between(&page, "set-cookie: argosy=", ';'));
    assert_eq!(call_back(&session, &format!("{node}/files/")).0, 200);
    assert!(cluster.path("files").join("sso/alice").is_dir());
    assert_refused(&cookie, &callback, "invalid_grant");
    assert!(!cluster.nodes[0].log_text().contains("client secret"));

    totp::require(&cluster, json!({}));
    let (cookie, callback) = authorize("alice");
    let (_, page) = call_back(&cookie, &callback);
    assert!(!page.contains("set-cookie: argosy="), "{page}");
    let code = format!(
        "code={}",
        totp::code(&between(&page, "id=\"secret\">", '<').replace(' ', ""), 0)
    );
    let ticket = format!("ticket={}", between(&page, "name=\"ticket\" value=\"", '"'));
    let origin = format!("Origin: {node}");
    let url = format!("{node}/sign-in/code");
    let (_, page) = curl_response(&["-H", &origin, "-d", &code, "-d", &ticket, &url]);
    let session = format!("argosy={}", between(&page, "set-cookie: argosy=", ';'));
    assert_eq!(call_back(&session, &format!("{node}/files/")).0, 200);

    service.update(&json!({"identity_providers": []}));
    assert_eq!(post("same-origin").0, 401);
    assert!(!curl_response(&[&format!("{node}/sign-in")]).1.contains("Example Corp"));
}

#[test]
#[ignore = "full: runs axe on the pages in two layouts"]
fn pages_are_accessible() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut fixture = BrowserFixture::new(&cluster, "http", 0);
    let server = OidcServer::start(&[&fixture.url("/sign-in/callback")], USERS);
    create_provider(&cluster, &server);
    let long_name = "The Identity Service of the Example Partners Trading Company";
    put_provider(&cluster, "partners", &server.spec(&json!({"display_name": long_name})));
    for (name, path) in [("sso-failed", "/sign-in/callback"), ("sso-sign-in", "/sign-in")] {
        fixture.browser.navigate(&fixture.url(path));
        for (layout, width, dark) in [("narrow", 390, true), ("light", 1280, false)] {
            fixture.browser.set_viewport(width, 800, dark);
            audit_page(&mut fixture.browser, &format!("{name}-{layout}"));
        }
    }
    // Over plain HTTP, the browser sends no `Sec-Fetch-Site`.
    fixture.browser.click("button[value=corp]");
    server.sign_in(&mut fixture.browser, "alice");
    fixture.browser.wait_until(FOLDER_READY);
}
