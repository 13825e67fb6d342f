//! Tests of password reset links and invitations. The system tests add a real SMTP server, a cluster and a second factor.

use std::time::Duration;

use argosy_auth::limits::{MAX_RESET_LINKS_PER_ACCOUNT, MAX_RESET_REQUESTS_PER_ADDRESS};
use argosy_auth::links::{AccountMail, PATH, new_invitation_token};
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{Account, AllowList, AuthorizedKey, CredentialKind, Invitation, RequiredAuth, Settings};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use tokio::sync::mpsc;

use super::fixture::{Fixture, TestResponse};
use super::pages::{SAME_ORIGIN, get, post_form, sign_in};

const NEW_PASSWORD: &str = "new=correct+horse&confirmation=correct+horse";

fn enable_reset(fixture: &Fixture) -> mpsc::Receiver<AccountMail> {
    let mut settings = Settings {
        public_host: Some("mft.example.org".parse().unwrap()),
        ..Settings::default()
    };
    settings.mail.password_reset = true;
    let settings = object("cluster", settings);
    fixture.change_view(|view| view.settings.insert(settings.name.clone(), settings));
    fixture.change_alice(|alice| alice.email = Some("alice@example.org".to_owned()));
    fixture.outbox.lock().take().unwrap()
}

async fn request(fixture: &Fixture, name: &str) -> TestResponse {
    post_form(fixture, "/forgot-password", &[SAME_ORIGIN], &format!("name={name}")).await
}

async fn next_token(outbox: &mut mpsc::Receiver<AccountMail>) -> String {
    let mail = tokio::time::timeout(Duration::from_secs(60), outbox.recv())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(mail.to, "alice@example.org");
    // The requests have another `Host` header.
    let prefix = format!("http://mft.example.org{PATH}?token=");
    mail.body
        .lines()
        .find_map(|line| line.strip_prefix(&prefix))
        .unwrap()
        .to_owned()
}

async fn open(fixture: &Fixture, token: &str) -> u16 {
    get(fixture, &format!("{PATH}?token={token}&{NEW_PASSWORD}"), "")
        .await
        .status
}

async fn submit(fixture: &Fixture, token: &str, fields: &str) -> TestResponse {
    post_form(fixture, PATH, &[SAME_ORIGIN], &format!("token={token}&{fields}")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn reset_link_works_once_and_ends_sessions() {
    let fixture = Fixture::new();
    assert_eq!(request(&fixture, "alice").await.status, 404);
    assert!(!get(&fixture, "/sign-in", "").await.text().contains("/forgot-password"));
    let mut outbox = enable_reset(&fixture);
    let cookie = sign_in(&fixture).await;
    fixture.change_alice(|alice| {
        let key = AuthorizedKey {
            key: super::account_api::KEY.to_owned(),
            comment: String::new(),
            expires_at: None,
        };
        alice.record_self_added(&key);
        alice.keys = vec![key];
    });
    request(&fixture, "Alice%40Example.org").await;
    let token = next_token(&mut outbox).await;

    let [name, expiry, mac] = <[&str; 3]>::try_from(token.split('.').collect::<Vec<_>>()).unwrap();
    let remaining = expiry.parse::<i64>().unwrap() - Clock::system().now().0;
    assert!((1..=3_600_000).contains(&remaining), "{remaining}");
    for forged in [
        format!("{name}.{expiry}0.{mac}"),
        format!("{name}.{mac}"),
        format!("{token}A"),
        String::new(),
    ] {
        assert_eq!(submit(&fixture, &forged, NEW_PASSWORD).await.status, 404, "{forged}");
    }
    let cross_site = [("Sec-Fetch-Site", "cross-site")];
    let fields = format!("token={token}&{NEW_PASSWORD}");
    assert_eq!(post_form(&fixture, PATH, &cross_site, &fields).await.status, 403);
    for rejected in [
        "new=short&confirmation=short",
        "new=correct+horse&confirmation=other",
        "new=password1234&confirmation=password1234",
        "key=x",
    ] {
        assert_eq!(submit(&fixture, &token, rejected).await.status, 422, "{rejected}");
    }
    assert_eq!((open(&fixture, &token).await, open(&fixture, &token).await), (200, 200));

    let changed = submit(&fixture, &token, NEW_PASSWORD).await;
    assert_eq!((changed.status, changed.header("set-cookie")), (200, None));
    assert_eq!(open(&fixture, &token).await, 404);
    assert_eq!(get(&fixture, "/files/", &cookie).await.status, 401);
    fixture.change_alice(|alice| assert!(alice.keys.is_empty()));

    let notice = tokio::time::timeout(Duration::from_secs(60), outbox.recv()).await;
    assert_eq!(notice.unwrap().unwrap().subject, "Your password was reset");

    let signed_in = post_form(
        &fixture,
        "/sign-in",
        &[SAME_ORIGIN],
        "name=alice&password=correct+horse",
    )
    .await;
    assert_eq!(signed_in.status, 303);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_limited_and_reveal_no_account() {
    let fixture = Fixture::new();
    let mut outbox = enable_reset(&fixture);
    let unknown = request(&fixture, "nobody").await;
    for _ in 1..MAX_RESET_REQUESTS_PER_ADDRESS {
        let known = request(&fixture, "alice").await;
        assert_eq!((known.status, known.text()), (200, unknown.text()));
    }
    assert_eq!(request(&fixture, "nobody").await.status, 429);
    let mut token = String::new();
    for _ in 0..MAX_RESET_LINKS_PER_ACCOUNT {
        token = next_token(&mut outbox).await;
    }
    // The fixture keeps the revision, so each change is rejected for its own reason.
    let changes: [fn(&mut Account); 5] = [
        |alice| alice.enabled = false,
        |alice| alice.email = Some("other@example.org".to_owned()),
        |alice| alice.required_auth = RequiredAuth::Key,
        |alice| alice.locked_credentials = vec![CredentialKind::Password],
        |alice| alice.allowed_networks = AllowList::Only(vec!["192.0.2.0/24".parse().unwrap()]),
    ];
    for (index, change) in changes.into_iter().enumerate() {
        assert_eq!(open(&fixture, &token).await, 200);
        let mut original = Account::default();
        fixture.change_alice(|alice| {
            original = alice.clone();
            change(alice);
        });
        assert_eq!(open(&fixture, &token).await, 404, "change {index}");
        fixture.change_alice(|alice| *alice = original);
    }
    assert!(outbox.try_recv().is_err(), "too many links were sent");
    // A link cannot verify the second factor of a provider.
    fixture.change_view(|view| {
        let mut settings = view.settings.get("cluster").unwrap().spec.clone();
        settings.mfa = serde_json::from_str(r#"{"required_for": [{"provider": "duo"}]}"#).unwrap();
        let settings = object("cluster", settings);
        view.settings.insert(settings.name.clone(), settings)
    });
    assert_eq!(open(&fixture, &token).await, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn invitation_expires_and_asks_for_the_required_credentials() {
    let fixture = Fixture::new();
    let token = new_invitation_token(&Name::parse("alice").unwrap()).unwrap();
    let invite = |millis: i64| {
        fixture.change_alice(|alice| {
            alice.required_auth = RequiredAuth::PasswordAndKey;
            alice.invitation = Some(Invitation {
                sender: String::new(),
                message: String::new(),
                token_hash: argosy_util::crypto::sha256(token.as_bytes()),
                expires_at: UnixMillis(Clock::system().now().0 + millis),
            });
        });
    };
    invite(-1000);
    assert_eq!(open(&fixture, &token).await, 404);
    invite(3_600_000);
    let page = get(&fixture, &format!("{PATH}?token={token}&key=planted"), "").await;
    assert_eq!(page.status, 200);
    assert!(!page.text().contains("planted"));
    assert_eq!(open(&fixture, &format!("{token}A")).await, 404);
    assert_eq!(submit(&fixture, &token, NEW_PASSWORD).await.status, 422);
    let key = super::account_api::KEY.replace('+', "%2B").replace(' ', "+");
    let accepted = submit(&fixture, &token, &format!("{NEW_PASSWORD}&key={key}")).await;
    assert!(
        accepted.text().contains("http://files.example.org/dav/"),
        "{accepted:?}"
    );
    assert_eq!(open(&fixture, &token).await, 404);
}
