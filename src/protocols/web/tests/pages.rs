//! Tests of web sessions and pages, with both browser requests and forged ones.

use argosy_model::catalog::{
    Account, AllowList, Grant, GrantScope, Kind, Object, ObjectId, ObjectKey, Operation, Operations,
};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_model::units::TimeSpan;

use super::fixture::{Fixture, TREE, TestResponse};
use crate::limits::MAX_SEARCH_FOLDERS;
use crate::pages::html::CONTENT_SECURITY_POLICY;

pub(super) const SAME_ORIGIN: (&str, &str) = ("Sec-Fetch-Site", "same-origin");

pub(super) async fn post_form(fixture: &Fixture, target: &str, headers: &[(&str, &str)], body: &str) -> TestResponse {
    let mut all_headers = vec![("Content-Type", "application/x-www-form-urlencoded")];
    all_headers.extend_from_slice(headers);
    fixture
        .bare_request("POST", target, &all_headers, body.as_bytes())
        .await
}

/// Signs alice in and returns the value for the `Cookie` header.
pub(super) async fn sign_in(fixture: &Fixture) -> String {
    sign_in_as(fixture, "alice").await
}

pub(super) async fn sign_in_as(fixture: &Fixture, name: &str) -> String {
    let body = format!("name={name}&password=secret&next=/files/a/");
    let response = post_form(fixture, "/sign-in", &[SAME_ORIGIN], &body).await;
    assert_eq!(
        (response.status, response.header("location")),
        (303, Some("/files/a/")),
        "{response:?}"
    );
    let set_cookie = response.header("set-cookie").unwrap();
    assert!(
        set_cookie.ends_with("; HttpOnly; SameSite=Strict") && set_cookie.contains("; Path=/;"),
        "{set_cookie}"
    );
    set_cookie.split(';').next().unwrap().to_owned()
}

pub(super) async fn get(fixture: &Fixture, target: &str, cookie: &str) -> TestResponse {
    fixture.bare_request("GET", target, &[("Cookie", cookie)], b"").await
}

/// Returns the text of all tabs of the account page.
pub(super) async fn account_tabs(fixture: &Fixture, cookie: &str) -> String {
    let mut text = String::new();
    for tab in ["sign-in", "keys", "tokens", "sessions", "connection"] {
        text += &get(fixture, &format!("/account?tab={tab}"), cookie).await.text();
    }
    text
}

fn clears_cookie(response: &TestResponse) -> bool {
    response
        .header("set-cookie")
        .is_some_and(|set_cookie| set_cookie.starts_with("argosy=; ") && set_cookie.contains("Max-Age=0"))
}

#[tokio::test(flavor = "multi_thread")]
async fn user_signs_in_lists_files_and_signs_out() {
    let fixture = Fixture::new();
    let first = get(&fixture, "/", "").await;
    assert_eq!((first.status, first.header("location")), (303, Some("/files/")));
    let sign_in_page = get(&fixture, "/files/?sort=size", "").await;
    assert_eq!(sign_in_page.status, 401);
    assert!(
        sign_in_page
            .text()
            .contains("name=\"next\" value=\"/files/?sort=size\""),
        "{}",
        sign_in_page.text()
    );
    let cookie = sign_in(&fixture).await;
    std::fs::write(fixture.file("report.txt"), b"12345").unwrap();
    std::fs::create_dir(fixture.file("more")).unwrap();
    let page = get(&fixture, "/files/", &cookie).await;
    assert_eq!(page.status, 200);
    for part in [
        "<bdi>report.txt</bdi>",
        "5 B",
        "/files/more/",
        "2 items",
        "Sign out",
        "<bdi>alice</bdi>",
    ] {
        assert!(page.text().contains(part), "{part}: {}", page.text());
    }
    assert_eq!(
        fixture.registry.list().len(),
        1,
        "all requests of a browser must share one session"
    );
    let api = get(&fixture, &format!("{TREE}/report.txt"), &cookie).await;
    assert_eq!((api.status, &*api.body), (200, &b"12345"[..]));
    let file = get(&fixture, "/files/report.txt", &cookie).await;
    assert_eq!(file.header("location"), Some("/api/files/v1/tree/report.txt"));
    let folder = get(&fixture, "/files/more", &cookie).await;
    assert_eq!(folder.header("location"), Some("/files/more/"));
    let signed_out = post_form(&fixture, "/sign-out", &[SAME_ORIGIN, ("Cookie", &cookie)], "").await;
    assert_eq!((signed_out.status, clears_cookie(&signed_out)), (303, true));
    for target in ["/files/", "/account"] {
        let stolen = get(&fixture, target, &cookie).await;
        assert_eq!(
            (stolen.status, clears_cookie(&stolen)),
            (401, true),
            "the cookie was accepted after sign-out: {target}"
        );
    }
    let stolen = get(&fixture, &format!("{TREE}/report.txt"), &cookie).await;
    assert_eq!((stolen.status, stolen.header("www-authenticate")), (401, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_account_does_not_get_its_sessions_back() {
    let fixture = Fixture::new();
    let old = sign_in(&fixture).await;
    fixture.change_view(|view| {
        let mut restored = Object::<Account>::clone(&view.account("alice").unwrap());
        restored.id = ObjectId::new(&ObjectKey::new(Kind::Account, &restored.name), 9, UnixMillis(9));
        view.accounts
            .insert(restored.name.clone(), std::sync::Arc::new(restored));
    });
    // The second request no longer finds a cached session.
    for _ in 0..2 {
        assert_eq!(get(&fixture, "/files/", &old).await.status, 401);
    }
    let new = sign_in(&fixture).await;
    assert_eq!(get(&fixture, "/files/", &new).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_name_and_wrong_password_get_same_message() {
    let fixture = Fixture::new();
    for body in [
        "name=alice&password=wrong",
        "name=nobody&password=secret",
        "name=&password=",
        "x=%",
    ] {
        let response = post_form(&fixture, "/sign-in", &[SAME_ORIGIN], body).await;
        let expected = if body == "x=%" { 400 } else { 401 };
        assert_eq!(
            (response.status, response.header("set-cookie")),
            (expected, None),
            "{body}"
        );
        assert!(
            expected == 400
                || response
                    .text()
                    .contains("Incorrect username or password, or this account can’t sign in here."),
            "{body}"
        );
    }
    let long = post_form(
        &fixture,
        "/sign-in",
        &[SAME_ORIGIN],
        &format!("name={}", "a".repeat(20_000)),
    )
    .await;
    assert_eq!(long.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn account_changes_invalidate_cookie() {
    type Change = fn(&mut Account);
    let changes: [(&str, Change); 5] = [
        ("password changed", |alice| {
            alice.password = Some(argosy_auth::hash_password("other").unwrap())
        }),
        ("no password", |alice| alice.password = None),
        ("password change required", |alice| {
            alice.password_state.must_change = true
        }),
        ("disabled", |alice| alice.enabled = false),
        ("network not allowed", |alice| {
            alice.allowed_networks = AllowList::Only(vec!["192.0.2.0/24".parse().unwrap()])
        }),
    ];
    for (case, change) in changes {
        let fixture = Fixture::new();
        let cookie = sign_in(&fixture).await;
        assert_eq!(get(&fixture, "/files/", &cookie).await.status, 200, "{case}");
        fixture.change_alice(change);
        let page = get(&fixture, "/files/", &cookie).await;
        assert_eq!((page.status, clears_cookie(&page)), (401, true), "{case}");
        assert_eq!(get(&fixture, TREE, &cookie).await.status, 401, "{case}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_expired_and_invalid_cookies() {
    let fixture = Fixture::with_service(|service| service.http.web_session_lifetime = TimeSpan::secs(0));
    let expired = sign_in(&fixture).await;
    assert_eq!(get(&fixture, "/files/", &expired).await.status, 401, "expired");
    let fixture = Fixture::new();
    let good = sign_in(&fixture).await;
    let other = if &good[20..21] == "A" { "B" } else { "A" };
    let tampered = format!("{}{other}{}", &good[..20], &good[21..]);
    for (case, invalid) in [
        ("tampered", &*tampered),
        ("truncated", &good[..good.len() - 1]),
        ("empty", "argosy="),
        ("wrong cookie name", &good.replace("argosy=", "__Host-argosy=")),
        ("malformed", "argosy=%%%"),
    ] {
        assert_eq!(get(&fixture, "/files/", invalid).await.status, 401, "{case}");
    }
    let with_other_cookies = format!("other=1; {good}; more=2");
    assert_eq!(get(&fixture, "/files/", &with_other_cookies).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_cross_site_changes() {
    let fixture = Fixture::new();
    let cookie = sign_in(&fixture).await;
    std::fs::write(fixture.file("kept"), b"x").unwrap();
    let cookie_header = ("Cookie", &*cookie);
    let own_origin = ("Origin", "http://files.example.org");
    for forged in [
        &[("Sec-Fetch-Site", "cross-site"), own_origin][..],
        &[("Sec-Fetch-Site", "same-site"), own_origin],
        &[("Sec-Fetch-Site", "none"), own_origin],
        &[("Origin", "http://evil.example")],
        &[("Origin", "null")],
        &[("Origin", "https://files.example.org")],
        &[("Origin", "http://files.example.org.evil.example")],
        &[],
    ] {
        let headers = [&[cookie_header], forged].concat();
        for (method, target) in [
            ("DELETE", "/api/files/v1/tree/kept"),
            ("POST", "/api/files/v1/tree/kept?move-to=/gone"),
            ("PUT", "/api/files/v1/tree/new"),
            ("POST", "/sign-out"),
            ("POST", "/sign-in"),
            ("POST", "/account"),
            ("POST", "/account/keys"),
            ("POST", "/account/tokens"),
            ("POST", "/account/tokens/delete"),
            ("POST", "/api/account/v1/tokens"),
            ("POST", "/api/account/v1/password"),
            ("DELETE", "/api/account/v1/sessions/00000000000000000000000000000000"),
        ] {
            let response = fixture.bare_request(method, target, &headers, b"").await;
            assert_eq!(response.status, 403, "{method} {target} {forged:?}");
        }
    }
    assert!(fixture.file("kept").exists() && !fixture.file("new").exists());
    let deleted = fixture
        .bare_request("DELETE", &format!("{TREE}/kept"), &[cookie_header, own_origin], b"")
        .await;
    assert_eq!(
        deleted.status, 204,
        "a matching Origin must suffice for browsers that send no Sec-Fetch-Site"
    );
    let api_client = fixture.request("PUT", &format!("{TREE}/by-program"), &[], b"x").await;
    assert_eq!(api_client.status, 201);
    for foreign in [("Sec-Fetch-Site", "cross-site"), ("Origin", "http://evil.example")] {
        for (method, target) in [
            ("DELETE", "/api/files/v1/tree/by-program"),
            ("POST", "/api/account/v1/keys"),
            ("POST", "/api/account/v1/password"),
        ] {
            let cross_site = fixture.request(method, target, &[foreign], b"{}").await;
            assert_eq!(
                cross_site.status, 403,
                "a cross-site request with cached Basic credentials was accepted: {method} {target}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cross_site_link_reloads_as_same_site() {
    let fixture = Fixture::new();
    let link = ("Sec-Fetch-Site", "cross-site");
    let response = fixture.bare_request("GET", "/files/a/?q=%22", &[link], b"").await;
    assert_eq!(response.status, 200);
    assert!(
        response.text().contains("content=\"0;url=/files/a/?q=%22\""),
        "{}",
        response.text()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn form_without_session_returns_to_page_after_sign_in() {
    let fixture = Fixture::new();
    for target in [
        "/account",
        "/account/keys",
        "/account/tokens/delete",
        "/account/sessions",
    ] {
        let sign_in_page = post_form(&fixture, target, &[SAME_ORIGIN], "id=x").await;
        let text = sign_in_page.text();
        assert_eq!(sign_in_page.status, 401, "{target}");
        assert!(text.contains("name=\"next\" value=\"/account\""), "{target}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn escapes_file_names_and_encodes_links() {
    let fixture = Fixture::new();
    let cookie = sign_in(&fixture).await;
    let names: [&[u8]; 5] = [
        b"\"><script>alert(1)<\xff",
        "annual\u{202e}gpj.exe".as_bytes(),
        b"it's & so.txt",
        b"page.html.png",
        b"<img src=x onerror=alert(1)>",
    ];
    for name in names {
        use std::os::unix::ffi::OsStrExt;
        let path = fixture.folder.path().join(std::ffi::OsStr::from_bytes(name));
        std::fs::write(path, b"<script>alert(1)</script>").unwrap();
    }
    let page = get(&fixture, "/files/", &cookie).await;
    let text = page.text();
    for part in [
        "<bdi>&#34;&#62;&#60;script&#62;alert(1)&#60;\u{fffd}</bdi>",
        "href=\"/files/%22%3E%3Cscript%3Ealert%281%29%3C%FF?account=alice\"",
        "<bdi>annual⟨U+202E⟩gpj.exe</bdi>",
        "<bdi>it&#39;s &#38; so.txt</bdi>",
        "<bdi>&#60;img src=x onerror=alert(1)&#62;</bdi>",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("<script>alert") && !text.contains("<img src=x") && !text.contains('\u{202e}'));
    for (header, expected) in [
        ("x-content-type-options", "nosniff"),
        ("content-security-policy", CONTENT_SECURITY_POLICY),
        ("cross-origin-resource-policy", "same-origin"),
        ("cache-control", "no-store"),
        ("referrer-policy", "same-origin"),
    ] {
        assert_eq!(page.header(header), Some(expected));
    }
    let download = get(&fixture, "/api/files/v1/tree/page.html.png", &cookie).await;
    assert!(
        download
            .header("content-disposition")
            .unwrap()
            .starts_with("attachment;")
    );
    assert_eq!(download.header("content-type"), Some("application/octet-stream"));
    assert_eq!(download.header("x-content-type-options"), Some("nosniff"));
    let filtered = get(&fixture, "/files/?q=%22%3E%3Cscript", &cookie).await.text();
    assert!(
        filtered.contains("1 of 5 items") && !filtered.contains("<script>"),
        "{filtered}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn shows_escaped_brand_name_once_configured() {
    let fixture = Fixture::new();
    let cookie = sign_in(&fixture).await;
    let pages = [
        ("/sign-in", ""),
        ("/files/", &*cookie),
        ("/account", &*cookie),
        ("/nothing", &*cookie),
    ];
    for (target, cookie) in pages {
        let page = get(&fixture, target, cookie).await.text();
        assert!(page.contains(" - Argosy</title>"), "{target}: {page}");
        assert!(!page.contains("class=\"brand-name\""), "{target}: {page}");
    }
    fixture.change_service(|service| {
        service.http.brand_name = "</title><script>Smith & \u{202e}Sons\"".to_owned();
    });
    let name = "&#60;/title&#62;&#60;script&#62;Smith &#38; ⟨U+202E⟩Sons&#34;";
    for (target, cookie) in pages {
        let page = get(&fixture, target, cookie).await.text();
        assert!(page.contains(&format!(" - {name}</title>")), "{target}: {page}");
        assert_eq!(
            page.matches(name).count(),
            2,
            "the name must appear in the title and body of {target}: {page}"
        );
        assert!(
            !page.contains("Argosy") && !page.contains("<script>"),
            "{target}: {page}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_uploads_as_sandboxed_attachments() {
    let fixture = Fixture::new();
    std::fs::write(fixture.file("page.html"), b"<script>alert(1)</script>").unwrap();
    for target in [&*format!("{TREE}/page.html"), "/dav/page.html"] {
        for (method, headers, status) in [
            ("GET", &[][..], 200),
            ("HEAD", &[], 200),
            ("GET", &[("Range", "bytes=0-24")], 206),
        ] {
            let download = fixture.request(method, target, headers, b"").await;
            assert_eq!(download.status, status, "{method} {target}: {download:?}");
            for (header, expected) in [
                ("content-disposition", "attachment; filename=\"page.html\""),
                ("content-type", "application/octet-stream"),
                ("content-security-policy", "sandbox; default-src 'none'"),
                ("x-content-type-options", "nosniff"),
            ] {
                let value = download.header(header).unwrap_or_default();
                assert!(value.starts_with(expected), "{method} {target}: {header}: {value}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_page_requests_get_proper_status() {
    let fixture = Fixture::new();
    let cookie = sign_in(&fixture).await;
    for (method, target, status) in [
        ("GET", "/files/none/", 404),
        ("GET", "/nothing", 404),
        ("GET", "/filesystem", 404),
        ("GET", "/files/..%2f..%2fetc/", 400),
        ("GET", "/files/%2e%2e/", 400),
        ("GET", "/files/%", 400),
        ("PUT", "/files/", 405),
        ("GET", "/sign-out", 405),
        ("HEAD", "/files/", 200),
        ("GET", "/files/?page=99999999999999999999999&after=%ff&q=%ff", 200),
    ] {
        let response = fixture
            .bare_request(method, target, &[SAME_ORIGIN, ("Cookie", &cookie)], b"")
            .await;
        assert_eq!(response.status, status, "{method} {target}");
        assert!(method != "HEAD" || response.body.is_empty());
    }
    let disabled = Fixture::with_service(|service| service.http.web_client = false);
    for target in ["/", "/files/", "/sign-in", "/assets/x/app.js"] {
        assert_eq!(get(&disabled, target, "").await.status, 404, "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hides_actions_that_account_cannot_perform() {
    let fixture = Fixture::new();
    let cookie = sign_in(&fixture).await;
    std::fs::write(fixture.file("file"), b"x").unwrap();
    std::fs::create_dir(fixture.file("shut")).unwrap();
    let full_access = get(&fixture, "/files/", &cookie).await.text();
    assert!(
        full_access.contains("data-action=\"upload\"") && full_access.contains("data-permissions=\"rnd\""),
        "{full_access}"
    );
    assert!(
        full_access.contains("data-folder=\"\" data-permissions=\"wmc\""),
        "the folder must be offered as a copy destination: {full_access}"
    );
    fixture.change_alice(|alice| {
        let read_and_list = Operations::NONE.with(Operation::Read).with(Operation::List);
        let home = alice.home.as_mut().unwrap();
        let grant = |path: &[u8], allow, deny| Grant {
            scope: GrantScope::Below(VirtualPath::parse(path).unwrap()),
            allow,
            deny,
        };
        home.grants = vec![
            grant(b"/", read_and_list, Operations::NONE),
            grant(b"/shut", Operations::NONE, Operations::NONE.with(Operation::Read)),
        ];
    });
    let read_only = get(&fixture, "/files/", &cookie).await.text();
    for absent in [
        "data-action=\"upload\"",
        "data-action=\"create-folder\"",
        "data-permissions=\"rnd\"",
    ] {
        assert!(!read_only.contains(absent), "{absent}: {read_only}");
    }
    for present in [
        "data-permissions=\"r\"",
        // There is no writable destination for copies.
        "data-folder=\"\" data-permissions=\"\"",
        // The folder can be listed, but its files cannot be downloaded.
        "data-path=\"/shut\" data-kind=\"folder\" data-permissions=\"\"",
        "href=\"/files/shut/\"",
    ] {
        assert!(read_only.contains(present), "{present}: {read_only}");
    }
    fixture.change_alice(|alice| {
        let home = alice.home.as_mut().unwrap();
        for grant in home.grants.iter_mut() {
            grant.allow = Operations::NONE.with(Operation::Write);
        }
    });
    let write_only = get(&fixture, "/files/", &cookie).await.text();
    assert!(
        write_only.contains("data-action=\"upload\"")
            && write_only.contains("but not see")
            && !write_only.contains("data-path"),
        "{write_only}"
    );
}

/// Returns the page of a search that ran to completion. Retries, because a search can hit its time limit on a busy
/// machine.
async fn search_to_completion(fixture: &Fixture, target: &str, cookie: &str) -> String {
    for _ in 0..20 {
        let page = get(fixture, target, cookie).await.text();
        if !page.contains("Some subfolders were not searched") {
            return page;
        }
    }
    panic!("no search ran to completion");
}

#[tokio::test(flavor = "multi_thread")]
async fn search_covers_subfolders_and_reports_truncation() {
    let fixture = Fixture::new();
    let cookie = sign_in(&fixture).await;
    std::fs::create_dir_all(fixture.file("offers/smith & co")).unwrap();
    std::fs::write(fixture.file("offers/smith & co/Offer 7.pdf"), b"x").unwrap();
    std::fs::write(fixture.file("offers/else.txt"), b"x").unwrap();
    let page = search_to_completion(&fixture, "/files/?q=offer", &cookie).await;
    for part in [
        "data-path=\"/offers\"",
        "data-path=\"/offers/smith%20%26%20co/Offer%207.pdf\"",
        "<bdi>offers/smith &#38; co/Offer 7.pdf</bdi>",
        "2 of 4 items",
        " in this folder and its subfolders<",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
    assert!(
        !page.contains("else.txt"),
        "a file matched only by the name of its folder: {page}"
    );
    assert!(
        !page.contains("Search in all folders"),
        "the search already covered all folders: {page}"
    );
    let no_results = get(&fixture, "/files/offers/?q=a%26b&order=desc", &cookie).await.text();
    for part in [
        "placeholder=\"Search this folder\"",
        "value=\"a&#38;b\"",
        "No results found.",
        "<a href=\"/files/?sort=name&#38;order=desc&#38;q=a%26b\">Search in all folders</a>",
        "<a href=\"?sort=name&amp;order=desc\">Clear search</a>",
    ] {
        assert!(no_results.contains(part), "{part}: {no_results}");
    }
    for number in 0..=MAX_SEARCH_FOLDERS {
        std::fs::create_dir(fixture.file(&format!("many-{number}"))).unwrap();
    }
    let truncated = get(&fixture, "/files/?q=offer", &cookie).await.text();
    assert!(truncated.contains("Some subfolders were not searched"), "{truncated}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_have_icons_and_read_only_badges() {
    let fixture = Fixture::new();
    let cookie = sign_in(&fixture).await;
    for folder in ["out", "out/old", "in"] {
        std::fs::create_dir(fixture.file(folder)).unwrap();
    }
    for file in ["a.tar.GZ", "zip"] {
        std::fs::write(fixture.file(file), b"x").unwrap();
    }
    fixture.change_alice(|alice| {
        let is_change = |operation: &Operation| ![Operation::Read, Operation::List].contains(operation);
        alice.grants = vec![Grant {
            scope: GrantScope::Below(VirtualPath::parse(b"/out").unwrap()),
            allow: Operations::NONE,
            deny: Operation::ALL
                .into_iter()
                .filter(is_change)
                .fold(Operations::NONE, Operations::with),
        }];
    });
    let root = get(&fixture, "/files/", &cookie).await.text();
    assert_eq!(
        (root.matches("data-icon").count(), root.matches("Read-only").count()),
        (1, 1),
        "{root}"
    );
    for part in [
        "data-icon=\"archive\"",
        "<bdi>out</bdi></a><small class=\"badge\">Read-only",
        "Drop files",
    ] {
        assert!(root.contains(part), "{part}: {root}");
    }
    let out = get(&fixture, "/files/out/", &cookie).await.text();
    let (heading, rows) = out.split_once("<table").unwrap();
    assert!(
        heading.contains("Read-only") && !rows.contains("Read-only") && !out.contains("Drop files"),
        "{out}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn logo_is_served_in_a_sandbox_and_never_inlined() {
    let logo = "<svg xmlns='http://www.w3.org/2000/svg'><script>canary()</script></svg>";
    let fixture = Fixture::with_service(|service| service.http.brand_logo = Some(logo.to_owned()));
    let page = get(&fixture, "/sign-in", "").await.text();
    assert!(!page.contains("canary"), "{page}");
    let url = page
        .split("class=\"logo\" src=\"")
        .nth(1)
        .unwrap()
        .split('"')
        .next()
        .unwrap();
    let served = get(&fixture, url, "").await;
    assert_eq!(
        (served.header("content-type"), &*served.text()),
        (Some("image/svg+xml"), logo)
    );
    let policy = served.header("content-security-policy").unwrap();
    assert!(
        policy.starts_with("default-src 'none'") && policy.ends_with("; sandbox"),
        "{policy}"
    );
    fixture.change_service(|service| service.http.brand_logo = None);
    assert_eq!(get(&fixture, url, "").await.status, 404);
}
