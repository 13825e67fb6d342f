//! Tests of account self-service, through the account page and the account API.

use argosy_model::catalog::CredentialKind;
use serde_json::{Value, json};

use super::fixture::{Fixture, TREE, TestResponse, basic_auth};
use super::pages::{SAME_ORIGIN, get, post_form, sign_in};

const ACCOUNT_API: &str = "/api/account/v1";
pub(super) const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB9dG4kjRhQTtWTVzd2t27+t0DEHBPW7iOD23TUiYLio";

async fn post(fixture: &Fixture, path: &str, body: &Value) -> TestResponse {
    fixture
        .request(
            "POST",
            &format!("{ACCOUNT_API}{path}"),
            &[],
            body.to_string().as_bytes(),
        )
        .await
}

pub(super) async fn create_token(fixture: &Fixture, body: Value) -> String {
    let created = post(fixture, "/tokens", &body).await;
    assert_eq!(created.status, 201, "{created:?}");
    created.json()["secret"].as_str().unwrap().to_owned()
}

async fn request_with_auth(
    fixture: &Fixture,
    authorization: &str,
    method: &str,
    target: &str,
    body: &[u8],
) -> TestResponse {
    fixture
        .bare_request(method, target, &[("Authorization", authorization)], body)
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn token_is_limited_to_its_scope() {
    let fixture = Fixture::new();
    std::fs::create_dir_all(fixture.file("in/deep")).unwrap();
    std::fs::write(fixture.file("in/old"), b"old").unwrap();
    std::fs::write(fixture.file("secret"), b"secret").unwrap();
    let upload = create_token(&fixture, json!({"name": "up", "scope": "upload", "folder": "/in"})).await;
    let read = create_token(&fixture, json!({"name": "read", "scope": "read", "folder": "/in"})).await;
    let all = create_token(&fixture, json!({"name": "all"})).await;
    for (secret, method, target, status) in [
        (&upload, "PUT", "/api/files/v1/tree/in/new", 201),
        (&upload, "PUT", "/dav/in/deep/new", 201),
        (&upload, "MKCOL", "/dav/in/made", 201),
        (&upload, "PUT", "/api/files/v1/tree/in/old", 403),
        (&upload, "GET", "/api/files/v1/tree/in/old", 403),
        (&upload, "DELETE", "/dav/in/old", 403),
        (&upload, "PUT", "/api/files/v1/tree/new", 403),
        (&read, "GET", "/api/files/v1/tree/in/old", 200),
        (&read, "GET", "/api/files/v1/tree/in/", 200),
        (&read, "GET", "/api/files/v1/tree/secret", 403),
        (&read, "GET", "/api/files/v1/tree/", 403),
        (&read, "PUT", "/api/files/v1/tree/in/more", 403),
        (&read, "POST", "/api/files/v1/tree/in/old?copy-to=/in/copy", 403),
        (&all, "POST", "/api/files/v1/tree/secret?move-to=/in/moved", 201),
    ] {
        let response = request_with_auth(&fixture, &format!("Bearer {secret}"), method, target, b"").await;
        assert_eq!(response.status, status, "{method} {target}: {response:?}");
        if status == 403 {
            let text = response.text();
            assert!(
                text.contains("out-of-token-scope") && text.contains("the token's scope does not allow"),
                "{text}"
            );
        }
    }
    // Clients that support only Basic authentication send the token as the password.
    let basic_read = basic_auth("alice", &read);
    assert_eq!(
        request_with_auth(&fixture, &basic_read, "GET", "/dav/in/old", b"")
            .await
            .status,
        200
    );
    assert_eq!(
        request_with_auth(&fixture, &basic_read, "GET", "/dav/secret", b"")
            .await
            .status,
        403
    );
    assert!(fixture.file("in/new").exists() && fixture.file("in/moved").exists() && !fixture.file("new").exists());
    // A token cannot manage credentials, so a leaked one cannot be used to create more.
    for (method, path) in [
        ("GET", "/tokens"),
        ("POST", "/tokens"),
        ("POST", "/password"),
        ("DELETE", "/tokens/up"),
    ] {
        let response = request_with_auth(
            &fixture,
            &format!("Bearer {all}"),
            method,
            &format!("{ACCOUNT_API}{path}"),
            b"{}",
        )
        .await;
        assert_eq!(response.status, 403, "{method} {path}");
    }
    assert_eq!(
        request_with_auth(&fixture, &basic_auth("bob", &all), "GET", TREE, b"")
            .await
            .status,
        401
    );
    // A token loses any grant that its account loses.
    fixture.change_alice(|alice| alice.home.as_mut().unwrap().grants = Vec::new());
    let denied = request_with_auth(
        &fixture,
        &format!("Bearer {all}"),
        "GET",
        "/api/files/v1/tree/in/old",
        b"",
    )
    .await;
    assert_eq!(
        (denied.status, denied.text().contains(":denied\"")),
        (403, true),
        "{denied:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_deletes_credentials_without_revealing_secrets() {
    let fixture = Fixture::new();
    let body = json!({"name": "a & b", "expires_at": "2100-01-01T00:00:00Z"});
    let secret = create_token(&fixture, body).await;
    let bearer = format!("Bearer {secret}");
    assert_eq!(request_with_auth(&fixture, &bearer, "GET", TREE, b"").await.status, 200);
    let list = fixture.request("GET", &format!("{ACCOUNT_API}/tokens"), &[], b"").await;
    let listed = &list.json()["tokens"][0];
    assert_eq!(
        (&listed["name"], &listed["scope"], &listed["folder"]),
        (&json!("a & b"), &json!("all"), &json!("/"))
    );
    assert_eq!(listed["expires_at"], "2100-01-01T00:00:00.000Z");
    assert!(!list.text().contains(&secret) && listed.get("secret").is_none());
    let key = post(&fixture, "/keys", &json!({"key": format!("{KEY} laptop")})).await;
    assert_eq!((key.status, &key.json()["comment"]), (201, &json!("laptop")), "{key:?}");
    let id = key.json()["id"].as_str().unwrap().to_owned();
    for (target, status) in [
        (format!("{ACCOUNT_API}/tokens/a%20%26%20b"), 204),
        (format!("{ACCOUNT_API}/tokens/a%20%26%20b"), 404),
        (format!("{ACCOUNT_API}/keys/{id}"), 204),
        (format!("{ACCOUNT_API}/keys/{id}"), 404),
        (format!("{ACCOUNT_API}/keys"), 405),
        (format!("{ACCOUNT_API}/more"), 404),
        (format!("{ACCOUNT_API}/sessions/x"), 400),
    ] {
        assert_eq!(
            fixture.request("DELETE", &target, &[], b"").await.status,
            status,
            "{target}"
        );
    }
    assert_eq!(
        request_with_auth(&fixture, &bearer, "GET", TREE, b"").await.status,
        401,
        "deleted"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_input_with_reason_without_echoing_it() {
    let fixture = Fixture::new();
    for (path, body, status, expected) in [
        (
            "/tokens",
            json!({"name": "x", "folder": "in"}),
            422,
            "must be a path that starts with /",
        ),
        (
            "/tokens",
            json!({"name": "x", "folder": "/in/../out"}),
            422,
            "must be a path that starts with /",
        ),
        ("/tokens", json!({"name": ""}), 422, "is empty"),
        (
            "/tokens",
            json!({"name": "x", "expires_at": "2001-01-01T00:00:00Z"}),
            422,
            "must be in the future",
        ),
        (
            "/tokens",
            json!({"name": "x", "expires_at": "soon"}),
            422,
            "not a timestamp",
        ),
        ("/tokens", json!({"name": "x", "scope": "canary"}), 400, "line 1"),
        ("/tokens", json!({"name": "x", "may": "canary"}), 400, "line 1"),
        ("/tokens", json!(["canary"]), 400, "must be a JSON object"),
        (
            "/keys",
            json!({"key": "-----BEGIN PRIVATE KEY-----"}),
            422,
            "private key",
        ),
        ("/keys", json!({"key": "canary"}), 422, "algorithm"),
        ("/password", json!({"new": "short"}), 422, "has 5 characters"),
        ("/password", json!({"new": "for Alice only"}), 422, "account name"),
    ] {
        let response = post(&fixture, path, &body).await;
        assert_eq!(response.status, status, "{path} {body}: {response:?}");
        assert!(response.text().contains(expected), "{path} {body}: {response:?}");
        assert!(path == "/keys" || !response.text().contains("canary"), "{response:?}");
    }
    let long = json!({"name": "x".repeat(100_000)});
    assert_eq!(post(&fixture, "/tokens", &long).await.status, 400);
}

/// Changes alice's password from `old` to `new`.
async fn change_password(fixture: &Fixture, old: &str, new: &str) -> TestResponse {
    let body = json!({ "new": new }).to_string();
    let authorization = basic_auth("alice", old);
    request_with_auth(
        fixture,
        &authorization,
        "POST",
        &format!("{ACCOUNT_API}/password"),
        body.as_bytes(),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn api_changes_password_even_when_change_is_required() {
    let fixture = Fixture::new();
    assert_eq!(fixture.request("GET", TREE, &[], b"").await.status, 200);
    fixture.change_alice(|alice| alice.password_state.must_change = true);
    assert_eq!(fixture.request("GET", TREE, &[], b"").await.status, 401);
    let wrong = change_password(&fixture, "wrong", "a new secret").await;
    assert_eq!(wrong.status, 401);
    let changed = post(&fixture, "/password", &json!({"new": "a new secret"})).await;
    assert_eq!(changed.status, 204, "{changed:?}");
    assert_eq!(
        request_with_auth(&fixture, &basic_auth("alice", "a new secret"), "GET", TREE, b"")
            .await
            .status,
        200
    );
    fixture.change_alice(|alice| alice.locked_credentials = vec![CredentialKind::Password]);
    let again = change_password(&fixture, "a new secret", "another secret").await;
    assert_eq!(
        (again.status, again.text().contains("only an administrator")),
        (422, true),
        "{again:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn account_page_manages_keys_tokens_and_sessions() {
    let fixture = Fixture::new();
    let cookie = sign_in(&fixture).await;
    let headers = [SAME_ORIGIN, ("Cookie", &*cookie)];
    let body = format!(
        "key={}+%3Cb%3Elaptop&comment=&key-expiry=30&password=secret",
        KEY.replace('+', "%2B").replace(' ', "+")
    );
    let added = post_form(&fixture, "/account/keys", &headers, &body).await;
    assert_eq!(
        (added.status, added.header("location")),
        (303, Some("/account?done=key")),
        "{added:?}"
    );
    let page = get(&fixture, "/account?done=key", &cookie).await.text();
    for part in [
        "role=\"status\">SSH key added.",
        "<bdi>&#60;b&#62;laptop</bdi>",
        "SHA256:",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
    let invalid = post_form(
        &fixture,
        "/account/keys",
        &headers,
        "key=no+%22key%22&comment=mine&key-expiry=&password=secret",
    )
    .await;
    assert_eq!(invalid.status, 422);
    for part in [
        "role=\"alert\">The key was rejected",
        ">no &#34;key&#34;</textarea>",
        "value=\"mine\"",
    ] {
        assert!(invalid.text().contains(part), "{part}: {}", invalid.text());
    }
    let body = "token=nightly&scope=read&folder=%2F&token-expiry=90&password=secret";
    let created = post_form(&fixture, "/account/tokens", &headers, body).await;
    assert_eq!(
        (created.status, created.header("cache-control")),
        (200, Some("no-store"))
    );
    let text = created.text();
    let secret = text
        .split("id=\"secret\" value=\"")
        .nth(1)
        .unwrap()
        .split('"')
        .next()
        .unwrap();
    assert_eq!(
        request_with_auth(&fixture, &format!("Bearer {secret}"), "GET", TREE, b"")
            .await
            .status,
        200
    );
    let page = get(&fixture, "/account?tab=tokens", &cookie).await.text();
    assert!(page.contains("<bdi>nightly</bdi>") && !page.contains(secret), "{page}");
    let page = get(&fixture, "/account?tab=sessions", &cookie).await.text();
    // The page lists the token's session and offers to end it, but does not offer to end the current session.
    assert!(
        page.contains("token &#34;nightly&#34;") && page.contains("Current session"),
        "{page}"
    );
    let id = page
        .split("action=\"/account/sessions\"><input type=\"hidden\" name=\"id\" value=\"")
        .nth(1)
        .unwrap();
    let ended = post_form(&fixture, "/account/sessions", &headers, &format!("id={}", &id[..32])).await;
    assert_eq!(ended.header("location"), Some("/account?done=session"));
    assert_eq!(
        fixture
            .registry
            .list()
            .iter()
            .filter(|session| session.check().is_ok())
            .count(),
        1
    );
    let deleted = post_form(&fixture, "/account/tokens/delete", &headers, "id=nightly").await;
    assert_eq!(deleted.header("location"), Some("/account?done=token-deleted"));
    assert_eq!(
        request_with_auth(&fixture, &format!("Bearer {secret}"), "GET", TREE, b"")
            .await
            .status,
        401
    );
    fixture.change_alice(|alice| alice.locked_credentials = CredentialKind::ALL.to_vec());
    let locked = super::pages::account_tabs(&fixture, &cookie).await;
    assert!(
        !locked.contains("/account/keys") && !locked.contains("/account/tokens") && !locked.contains("new-password")
    );
    assert_eq!(
        locked.matches("Only an administrator can change the").count(),
        3,
        "{locked}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn web_session_needs_password_to_create_key_or_token() {
    let fixture = Fixture::new();
    let cookie = sign_in(&fixture).await;
    let headers = [SAME_ORIGIN, ("Cookie", &*cookie)];
    let page = super::pages::account_tabs(&fixture, &cookie).await;
    assert_eq!(page.matches("autocomplete=\"current-password\"").count(), 4, "{page}");
    let post_json = async |path: &str, body: Value| {
        let target = format!("{ACCOUNT_API}/{path}");
        let body = body.to_string();
        fixture.bare_request("POST", &target, &headers, body.as_bytes()).await
    };
    let key_field = format!("key={}", KEY.replace('+', "%2B").replace(' ', "+"));
    for (password, message) in [("", "password is required"), ("canary", "password is incorrect")] {
        for (path, fields, mut body) in [
            ("keys", &*key_field, json!({"key": KEY})),
            ("tokens", "token=t&scope=all", json!({"name": "t"})),
        ] {
            let target = format!("/account/{path}");
            let fields = format!("{fields}&password={password}");
            body["password"] = json!((!password.is_empty()).then_some(password));
            let from_page = post_form(&fixture, &target, &headers, &fields).await;
            for response in [from_page, post_json(path, body).await] {
                let text = response.text();
                assert_eq!(response.status, 403, "{path}: {text}");
                assert!(text.contains(message) && !text.contains("canary"), "{path}: {text}");
            }
        }
    }
    // These would be duplicates if an earlier request had succeeded.
    let key = post_json("keys", json!({"key": KEY, "password": "secret"})).await;
    let token = post_json("tokens", json!({"name": "t", "password": "secret"})).await;
    assert_eq!((key.status, token.status), (201, 201), "{key:?} {token:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn account_api_methods_match_openapi_document() {
    let fixture = Fixture::new();
    let openapi = fixture
        .request("GET", &format!("{ACCOUNT_API}/openapi.json"), &[], b"")
        .await;
    assert_eq!(openapi.status, 200, "{openapi:?}");
    let document = openapi.json();
    let paths = document["paths"].as_object().unwrap();
    for (path, operations) in paths {
        let path = path.replace(['{', '}'], "");
        for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
            let documented = operations.get(method.to_ascii_lowercase()).is_some();
            let response = fixture.request(method, &path, &[], b"{}").await;
            assert_eq!(response.status != 405, documented, "{method} {path}: {response:?}");
        }
    }
    let unauthenticated = fixture
        .bare_request("GET", &format!("{ACCOUNT_API}/openapi.json"), &[], b"")
        .await;
    assert_eq!(unauthenticated.status, 401, "{unauthenticated:?}");
}
