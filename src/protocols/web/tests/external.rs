//! Tests of the web sessions of the users of identity providers.

use std::sync::Arc;

use argosy_model::catalog::testing::object;
use argosy_model::catalog::{IdentityProvider, View};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::identity::ExternalIdentity;
use argosy_net::tls::SharedSecret;
use serde_json::json;

use super::fixture::{Fixture, TREE};
use super::pages::{SAME_ORIGIN, get, post_form};

/// Adds an OpenID Connect provider, and returns the cookie that another node has issued to its user `carol`.
fn cookie_of_carol(fixture: &Fixture, provider: &str, id: u64) -> String {
    let home =
        json!({ "storage": "disk", "folder": format!("/{provider}/{{username}}"), "grants": [{ "allow": ["all"] }] });
    let spec: IdentityProvider = serde_json::from_value(json!({ "type": "oidc", "home": home })).unwrap();
    let provider = object(provider, spec);
    let now = Clock::system().now();
    let session = json!({
        "id": id,
        "object_id": provider.id,
        "account": "carol",
        "external": ExternalIdentity::new(provider.name.clone(), "carol".parse().unwrap(), UnixMillis(now.0 - 60_000)),
        "single_sign_on": true,
        "issued_at": now,
        "expires_at": UnixMillis(now.0 + 3_600_000),
    });
    fixture.change_view(|view| view.identity_providers.insert(provider.name.clone(), provider));
    let secret: SharedSecret = Arc::new(|_| Some(zeroize::Zeroizing::new([7; 32])));
    let sealed = argosy_net::sealed::seal(&secret, "web session/web", &session).unwrap();
    format!("argosy={sealed}")
}

#[tokio::test(flavor = "multi_thread")]
async fn cookie_carries_the_identity() {
    let fixture = Fixture::new();
    let corp = cookie_of_carol(&fixture, "corp", 1);
    let portal = cookie_of_carol(&fixture, "portal", 2);
    let headers = [SAME_ORIGIN, ("Cookie", &*corp), ("Content-Type", "application/json")];
    let uploaded = fixture.bare_request("PUT", &format!("{TREE}/a"), &headers, b"1").await;
    assert_eq!(uploaded.status, 201, "{uploaded:?}");
    assert!(fixture.file("corp/carol/a").exists());
    assert_eq!(get(&fixture, &format!("{TREE}/a"), &portal).await.status, 404);

    let links = get(&fixture, "/api/files/v1/shares", &corp).await;
    assert_eq!(links.status, 200);

    let page = super::pages::account_tabs(&fixture, &corp).await;
    assert!(page.contains("You sign in through"), "{page}");
    for form in ["Change password", "Add SSH key", "Create token"] {
        assert!(!page.contains(form), "{form}");
    }
    let token = fixture.bare_request(
        "POST",
        "/api/account/v1/tokens",
        &headers,
        br#"{"name":"t","scope":"all"}"#,
    );
    assert_eq!(token.await.status, 403);
    let listed = get(&fixture, "/api/account/v1/sessions", &corp).await.json();
    assert_eq!(listed["sessions"].as_array().unwrap().len(), 1, "{listed}");

    post_form(&fixture, "/sign-out", &headers[..2], "").await;
    assert_eq!(get(&fixture, &format!("{TREE}/"), &corp).await.status, 401);
    assert_eq!(get(&fixture, &format!("{TREE}/"), &portal).await.status, 200);
    fixture.change_view(|view: &mut View| view.identity_providers.clear());
    assert_eq!(get(&fixture, &format!("{TREE}/"), &portal).await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn enrolling_does_not_extend_a_single_sign_on() {
    let fixture = Fixture::new();
    let cookie = cookie_of_carol(&fixture, "corp", 1);
    let page = post_form(&fixture, "/account/totp", &[SAME_ORIGIN, ("Cookie", &*cookie)], "")
        .await
        .text();
    let (_, rest) = page.split_once(r#"name="ticket" value=""#).unwrap();
    let (ticket, _) = rest.split_once('"').unwrap();
    let secret: SharedSecret = Arc::new(|_| Some(zeroize::Zeroizing::new([7; 32])));
    let ticket: serde_json::Value = argosy_net::sealed::open(&secret, "second factor/web", ticket).unwrap();
    let session = &ticket["session"];
    assert!(!session["issued_at"].is_null(), "{session}");
    assert_eq!(session["issued_at"], session["external"]["checked_at"]);
}
