//! Tests of pages that were opened by one account before another account signed in with the same browser.

use super::fixture::Fixture;
use super::pages::{SAME_ORIGIN, get, post_form, sign_in_as};

const ACCOUNT_CHANGED: &str = "`b\u{f6}b` has signed in with this browser since this page was opened";

#[tokio::test(flavor = "multi_thread")]
async fn stale_page_cannot_change_files_of_another_account() {
    let fixture = Fixture::new();
    fixture.add_account("b\u{f6}b");
    std::fs::write(fixture.file("kept"), b"x").unwrap();
    let cookie = sign_in_as(&fixture, "b\u{f6}b").await;
    let page = get(&fixture, "/files/", &cookie).await.text();
    assert!(page.contains("<body data-account=\"b%C3%B6b\">"), "{page}");
    let headers_for = |account| {
        [
            SAME_ORIGIN,
            ("Cookie", &*cookie),
            ("Tus-Resumable", "1.0.0"),
            ("Argosy-Account", account),
        ]
    };
    for (method, target) in [
        ("PUT", "/api/files/v1/tree/new"),
        ("DELETE", "/api/files/v1/tree/kept"),
        ("POST", "/api/files/v1/tree/kept?move-to=/gone"),
        ("POST", "/api/files/v1/uploads"),
        ("HEAD", "/api/files/v1/uploads/00"),
        ("PATCH", "/api/files/v1/uploads/00"),
        ("GET", "/files/"),
    ] {
        let response = fixture.bare_request(method, target, &headers_for("alice"), b"").await;
        let challenge = response.header("www-authenticate");
        assert_eq!(
            (response.status, challenge),
            (401, None),
            "{method} {target}: {response:?}"
        );
        assert!(
            method == "HEAD" || response.text().contains(ACCOUNT_CHANGED),
            "{method} {target}: {response:?}"
        );
    }
    assert!(fixture.file("kept").exists() && !fixture.file("new").exists());
    let matching = fixture
        .bare_request("DELETE", "/api/files/v1/tree/kept", &headers_for("b%C3%B6b"), b"")
        .await;
    assert_eq!(matching.status, 204, "{matching:?}");
    let api_client = fixture
        .request("PUT", "/api/files/v1/tree/new", &[("Argosy-Account", "other")], b"x")
        .await;
    assert_eq!(
        api_client.status, 201,
        "the account header must be ignored for requests with their own credentials"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_form_cannot_change_another_account() {
    let fixture = Fixture::new();
    fixture.add_account("b\u{f6}b");
    let cookie = sign_in_as(&fixture, "b\u{f6}b").await;
    let headers = [SAME_ORIGIN, ("Cookie", &*cookie)];
    let page = super::pages::account_tabs(&fixture, &cookie).await;
    let forms = page.matches("action=\"/account").count();
    let with_account = page.matches("name=\"account\" value=\"b\u{f6}b\"></form>").count();
    assert!(
        forms > 0 && with_account == forms,
        "only {with_account} of {forms} forms name their account: {page}"
    );
    for (target, fields) in [
        (
            "/account",
            "password=secret&new=a+new+secret+1&confirmation=a+new+secret+1",
        ),
        ("/account/keys", "key=x"),
        ("/account/keys/delete", "id=x"),
        ("/account/tokens", "token=laptop&scope=all&folder=/&token-expiry="),
        ("/account/tokens/delete", "id=x"),
        ("/account/sessions", "id=x"),
    ] {
        let response = post_form(&fixture, target, &headers, &format!("{fields}&account=alice")).await;
        assert_eq!(response.status, 401, "{target}: {response:?}");
        assert!(response.text().contains(ACCOUNT_CHANGED), "{target}: {response:?}");
    }
    let created = post_form(
        &fixture,
        "/account/tokens",
        &headers,
        "token=laptop&scope=all&password=secret&account=b%C3%B6b",
    )
    .await;
    assert_eq!(
        created.status, 200,
        "the form of the signed-in account was rejected: {created:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_link_does_not_open_file_of_another_account() {
    let fixture = Fixture::new();
    fixture.add_account("b\u{f6}b");
    std::fs::write(fixture.file("kept"), b"x").unwrap();
    let cookie = sign_in_as(&fixture, "b\u{f6}b").await;
    let page = get(&fixture, "/files/", &cookie).await.text();
    assert!(page.contains("href=\"/files/kept?account=b%C3%B6b\""), "{page}");
    let file = Some("/api/files/v1/tree/kept");
    for (target, site, status, location) in [
        ("/files/kept?account=b%C3%B6b", "same-origin", 303, file),
        ("/files/kept?account=alice", "same-origin", 401, None),
        // A link that was shared, rather than followed from a page, is treated like any other link.
        ("/files/kept?account=alice", "none", 303, Some("/files/kept")),
        ("/files/kept", "none", 303, file),
    ] {
        let headers = [("Sec-Fetch-Site", site), ("Cookie", &*cookie)];
        let response = fixture.bare_request("GET", target, &headers, b"").await;
        let actual = (response.status, response.header("location"));
        assert_eq!(actual, (status, location), "{target} {site}: {response:?}");
        assert!(
            status != 401 || response.text().contains(ACCOUNT_CHANGED),
            "{response:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offers_sign_in_when_another_name_is_requested() {
    let fixture = Fixture::new();
    let cookie = sign_in_as(&fixture, "alice").await;
    for (target, status) in [
        ("/sign-in", 303),
        ("/sign-in?name=alice", 303),
        ("/sign-in?name=bob", 200),
        ("/sign-in?name=", 200),
    ] {
        let response = get(&fixture, target, &cookie).await;
        assert_eq!(response.status, status, "{target}");
        assert!(
            status != 200 || response.text().contains("Signing in here will replace it"),
            "{target}: {response:?}"
        );
    }
}
