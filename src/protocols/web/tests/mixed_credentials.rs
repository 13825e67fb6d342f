//! Tests of cookies, tokens and `Authorization` headers in combination. An invalid credential is not accepted alongside
//! others, and a failed login is recorded even if the client disconnects.

use std::time::Duration;

use serde_json::json;
use tokio::io::AsyncWriteExt;

use super::account_api::create_token;
use super::fixture::{Fixture, TREE, basic_auth};
use super::pages::{SAME_ORIGIN, sign_in, sign_in_as};

/// Method, target and a valid body of the requests that API clients and page scripts send.
const API_REQUESTS: [(&str, &str, &str); 15] = [
    ("GET", "/api/files/v1/tree/kept", ""),
    ("GET", "/api/files/v1/openapi.json", ""),
    ("PUT", "/api/files/v1/tree/new", "x"),
    ("DELETE", "/api/files/v1/tree/kept", ""),
    ("POST", "/api/files/v1/tree/kept?move-to=/gone", ""),
    ("POST", "/api/files/v1/archive", "entry=kept"),
    ("POST", "/api/files/v1/uploads", ""),
    ("GET", "/api/account/v1/tokens", ""),
    ("POST", "/api/account/v1/tokens", r#"{"name": "more"}"#),
    ("GET", "/api/account/v1/sessions", ""),
    ("POST", "/api/account/v1/password", r#"{"new": "a new secret"}"#),
    ("PROPFIND", "/dav/", ""),
    ("GET", "/dav/kept", ""),
    ("PUT", "/dav/new", "x"),
    ("DELETE", "/dav/kept", ""),
];

/// Page requests, which are authenticated by cookie only.
const PAGE_REQUESTS: [(&str, &str, &str); 7] = [
    ("GET", "/files/", ""),
    ("GET", "/account", ""),
    ("POST", "/account", "new=x&confirmation=x"),
    ("POST", "/account/keys", "id=x"),
    ("POST", "/account/tokens", "id=x"),
    ("POST", "/account/tokens/delete", "id=x"),
    ("POST", "/account/sessions", "id=x"),
];

/// Sends each request with every combination of a cookie and a list of `Authorization` headers, and asserts that all
/// get 401.
async fn assert_all_unauthorized(
    fixture: &Fixture,
    requests: &[(&str, &str, &str)],
    cookies: &[&str],
    authorization_lists: &[&[&str]],
) {
    for (method, target, body) in requests {
        for cookie in cookies {
            for authorizations in authorization_lists {
                let mut headers = vec![SAME_ORIGIN, ("Tus-Resumable", "1.0.0")];
                if !cookie.is_empty() {
                    headers.push(("Cookie", *cookie));
                }
                headers.extend(
                    authorizations
                        .iter()
                        .map(|authorization| ("Authorization", *authorization)),
                );
                let response = fixture.bare_request(method, target, &headers, body.as_bytes()).await;
                assert_eq!(response.status, 401, "{method} {target} {headers:?}: {response:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_every_mix_of_missing_wrong_and_foreign_credentials() {
    let fixture = Fixture::new();
    let other_server = Fixture::new();
    fixture.disable_throttle();
    std::fs::write(fixture.file("kept"), b"x").unwrap();
    other_server.add_account("bob");
    let foreign_cookie = sign_in_as(&other_server, "bob").await;
    let foreign_token = create_token(&other_server, json!({"name": "all"})).await;
    let wrong = basic_auth("alice", "wrong");
    let foreign = format!("Bearer {foreign_token}");
    let token_as_password = basic_auth("alice", &foreign_token);
    let bad: [&[&str]; 7] = [
        &[],
        &[&wrong],
        &[&foreign],
        &[&token_as_password],
        &["Bearer"],
        &["Basic !"],
        &["AWS4-HMAC-SHA256 Credential=alice/"],
    ];
    let cookies = ["", "argosy=AAAA", &foreign_cookie];
    assert_all_unauthorized(&fixture, &API_REQUESTS, &cookies, &bad).await;
    assert_all_unauthorized(&fixture, &PAGE_REQUESTS, &cookies, &bad).await;
    assert!(
        fixture.registry.list().is_empty(),
        "a rejected request started a session"
    );

    // A valid credential does not make up for another one that is sent with it.
    let valid = basic_auth("alice", "secret");
    let good_cookie = sign_in(&fixture).await;
    assert_all_unauthorized(&fixture, &API_REQUESTS, &[&good_cookie], &bad[1..]).await;
    let pairs: [&[&str]; 3] = [&[&valid, &foreign], &[&foreign, &valid], &[&valid, &valid]];
    assert_all_unauthorized(&fixture, &API_REQUESTS, &["", &good_cookie], &pairs).await;
    assert!(fixture.file("kept").exists() && !fixture.file("new").exists());
    assert_eq!(fixture.request("GET", "/dav/kept", &[], b"").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_failed_login_when_client_disconnects_early() {
    let fixture = Fixture::new();
    let failed_logins = || {
        let logins = fixture.journal.counters().counts().logins;
        logins.get(&("password", "failed")).copied().unwrap_or_default()
    };
    let wrong = basic_auth("alice", "wrong");
    let response = fixture
        .bare_request("GET", TREE, &[("Authorization", &wrong)], b"")
        .await;
    assert_eq!((response.status, failed_logins()), (401, 1));
    let request = format!("GET {TREE} HTTP/1.1\r\nHost: files.example.org\r\nAuthorization: {wrong}\r\n\r\n");
    let recorded = async {
        while failed_logins() == 1 {
            let mut stream = fixture.connect().await;
            stream.write_all(request.as_bytes()).await.unwrap();
            // Disconnect before the response: the login delay caused by the first failure is longer than this.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let recorded = tokio::time::timeout(Duration::from_secs(60), recorded).await;
    recorded.expect("the failed login was not recorded");
}

/// Sends a request as alice on an open connection and returns the status.
async fn status_on(stream: &mut tokio::net::TcpStream, password: &str) -> u16 {
    use tokio::io::AsyncReadExt;

    let authorization = basic_auth("alice", password);
    let request =
        format!("HEAD {TREE}/f HTTP/1.1\r\nHost: files.example.org\r\nAuthorization: {authorization}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    head.split(' ').nth(1).unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn cached_session_does_not_confirm_guesses_beyond_limit() {
    let fixture = Fixture::new();
    fixture.set_throttle(argosy_model::catalog::Throttle {
        max_failures_per_address: 2,
        ..Default::default()
    });
    std::fs::write(fixture.file("f"), "x").unwrap();
    let mut owner = fixture.connect().await;
    assert_eq!(status_on(&mut owner, "secret").await, 200);
    for guess in ["first", "second", "secret"] {
        assert_eq!(status_on(&mut fixture.connect().await, guess).await, 401, "{guess}");
    }
    assert_eq!(status_on(&mut owner, "secret").await, 200, "the session was ended");
    for guess in ["third", "secret"] {
        assert_eq!(
            status_on(&mut owner, guess).await,
            401,
            "{guess} on a shared connection"
        );
    }
}
