use std::net::SocketAddr;

use argosy_model::catalog::{RequiredAuth, TokenAccess, View};
use argosy_model::path::VirtualPath;
use argosy_session::{NewSession, Registry};

use super::*;
use crate::password_change::AccountWriter;
use crate::tests::{CLIENT_IP, Fixture, NOW, account};

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB9dG4kjRhQTtWTVzd2t27+t0DEHBPW7iOD23TUiYLio";

/// A fake cluster that applies changes to the fixture's view. The first `conflicts` writes fail as stale.
struct FakeWriter {
    view: std::sync::Weak<parking_lot::Mutex<Arc<View>>>,
    conflicts: std::sync::atomic::AtomicUsize,
    written: parking_lot::Mutex<Vec<(&'static str, String)>>,
}

impl AccountWriter for FakeWriter {
    fn write(&self, change: CredentialChange) -> futures_util::future::BoxFuture<'_, Result<(), AccountWriteError>> {
        use std::sync::atomic::Ordering::SeqCst;
        let conflict = self.conflicts.try_update(SeqCst, SeqCst, |left| left.checked_sub(1));
        if conflict.is_ok() {
            return Box::pin(std::future::ready(Err(AccountWriteError::Stale)));
        }
        let shared = self.view.upgrade().unwrap();
        let mut view = View::clone(&shared.lock());
        let mut object = Object::clone(&view.accounts.get(&change.account).unwrap());
        assert_eq!((object.revision, change.peer.ip()), (change.revision, CLIENT_IP));
        assert_eq!(change.protocol, "http");
        object.spec = change.spec;
        object.revision += 1;
        view.accounts.insert(change.account, Arc::new(object));
        *shared.lock() = Arc::new(view);
        self.written.lock().push((change.action, change.subject));
        Box::pin(std::future::ready(Ok(())))
    }
}

struct Harness {
    fixture: Fixture,
    writer: Arc<FakeWriter>,
    registry: Arc<Registry>,
    next_session_id: std::cell::Cell<u128>,
}

fn service() -> Name {
    Name::parse("web").unwrap()
}

impl Harness {
    fn new(account: Account) -> Self {
        let fixture = Fixture::new(account);
        let mut view = View::clone(&fixture.view.lock());
        let web = Object {
            name: service(),
            spec: argosy_model::catalog::Service::http(argosy_model::catalog::ServiceKind::Http, 80),
            revision: 1,
            id: Default::default(),
            changed_by: String::new(),
            changed_at: NOW,
        };
        view.services.insert(service(), Arc::new(web));
        *fixture.view.lock() = Arc::new(view);
        let writer = Arc::new(FakeWriter {
            view: Arc::downgrade(&fixture.view),
            conflicts: 0.into(),
            written: parking_lot::Mutex::default(),
        });
        Self {
            fixture: fixture.with_writer(writer.clone()),
            writer,
            registry: Arc::default(),
            next_session_id: std::cell::Cell::new(0),
        }
    }

    fn session(&self, principal: Principal) -> argosy_session::RegisteredSession {
        let new = NewSession {
            tenant: None,
            principal,
            service: service(),
            protocol: "http",
            peer: SocketAddr::new(CLIENT_IP, 5),
            gateway: None,
            started_at: NOW,
            max_account_sessions: None,
            max_service_sessions: 100,
        };
        let id = self.next_session_id.replace(self.next_session_id.get() + 1);
        self.registry.register(argosy_model::ids::SessionId(id), new).unwrap()
    }

    /// Returns a session authenticated with the account's initial key.
    fn signed_in(&self) -> argosy_session::RegisteredSession {
        self.session(Principal::local(
            Name::parse("alice").unwrap(),
            Credential::Key {
                key: "first".to_owned(),
                fingerprint: String::new(),
            },
        ))
    }

    async fn create_token(
        &self,
        name: &str,
        expires_at: Option<UnixMillis>,
    ) -> Result<Zeroizing<String>, SelfServiceError> {
        let new = NewToken {
            name: Name::parse(name).unwrap(),
            scope: TokenScope {
                access: TokenAccess::Read,
                folder: VirtualPath::root(),
            },
            expires_at,
        };
        let session = self.signed_in();
        let authenticator = &self.fixture.authenticator;
        authenticator.create_token(session.session(), "node-1", new).await
    }

    fn authenticate(&self, presented: &str, username: Option<&str>) -> Result<Principal, String> {
        let result = self
            .fixture
            .authenticator
            .authenticate_token(presented, username, &service(), CLIENT_IP);
        result.map_err(|result| result.to_string())
    }

    fn update_account(&self, change: impl FnOnce(&mut Account)) {
        let current = self.fixture.view.lock().account("alice").unwrap();
        let mut spec = current.spec.clone();
        change(&mut spec);
        self.fixture.set_account(spec);
    }
}

fn with_key() -> Account {
    Account {
        keys: vec![AuthorizedKey {
            key: "first".to_owned(),
            comment: String::new(),
            expires_at: None,
        }],
        ..account()
    }
}

#[tokio::test]
async fn token_satisfies_required_auth_until_revoked() {
    let harness = Harness::new(with_key());
    let secret = harness
        .create_token("laptop", Some(UnixMillis(NOW.0 + 1)))
        .await
        .unwrap();
    assert!(secret.starts_with(TOKEN_PREFIX) && secret.len() <= MAX_TOKEN_BYTES);
    let stored = harness.fixture.view.lock().account("alice").unwrap();
    assert!(
        !format!("{stored:?}").contains(&secret[TOKEN_PREFIX.len()..]),
        "the token secret must not be stored"
    );
    for username in [None, Some("alice")] {
        let principal = harness.authenticate(&secret, username).unwrap();
        assert_eq!(principal.credential.describe(), "token \"laptop\"");
        let session = harness.session(principal);
        let validate = |harness: &Harness| {
            harness
                .fixture
                .authenticator
                .validate_new_session(session.session(), "node-1")
        };
        assert_eq!(validate(&harness), Ok(()));
        for required_auth in [RequiredAuth::Password, RequiredAuth::Key, RequiredAuth::PasswordAndKey] {
            harness.update_account(|alice| alice.required_auth = required_auth);
            assert_eq!(validate(&harness), Ok(()), "{required_auth:?}");
        }
        harness.update_account(|alice| alice.enabled = false);
        assert!(validate(&harness).is_err() && harness.authenticate(&secret, username).is_err());
        harness.update_account(|alice| alice.enabled = true);
        let tokens = stored.spec.tokens.clone();
        harness.update_account(|alice| alice.tokens.clear());
        assert!(validate(&harness).unwrap_err().to_string().contains("deleted"));
        assert!(
            harness
                .authenticate(&secret, username)
                .unwrap_err()
                .contains("no such token")
        );
        harness.update_account(|alice| alice.tokens = tokens.clone());
        harness.update_account(|alice| alice.tokens[0].expires_at = Some(NOW));
        assert!(validate(&harness).unwrap_err().to_string().contains("expired"));
        assert!(harness.authenticate(&secret, username).unwrap_err().contains("expired"));
        harness.update_account(|alice| alice.tokens = tokens);
    }
    assert!(
        harness
            .authenticate(&secret, Some("bob"))
            .unwrap_err()
            .contains("another account")
    );
}

#[tokio::test]
async fn rejects_malformed_and_unknown_tokens() {
    let harness = Harness::new(with_key());
    let secret = harness.create_token("laptop", None).await.unwrap();
    let name = URL_SAFE_NO_PAD.encode("alice");
    let bob = secret.replace(&name, &URL_SAFE_NO_PAD.encode("bob"));
    let mut wrong = secret.to_string();
    wrong.replace_range(TOKEN_PREFIX.len()..=TOKEN_PREFIX.len(), "_");
    for presented in [
        "",
        TOKEN_PREFIX,
        "secret",
        &secret[..secret.len() - 2],
        &secret[1..],
        &format!("{TOKEN_PREFIX}.{name}"),
        &format!("{TOKEN_PREFIX}{}.{name}", "A".repeat(100_000)),
        &bob,
        &wrong,
    ] {
        if presented != &**secret {
            assert!(harness.authenticate(presented, None).is_err(), "{presented}");
        }
    }
    assert!(harness.authenticate(&secret, None).is_ok());
}

#[tokio::test]
async fn enforces_token_limit_and_unique_names() {
    let harness = Harness::new(with_key());
    harness.create_token("laptop", None).await.unwrap();
    assert!(matches!(
        harness.create_token("laptop", None).await,
        Err(SelfServiceError::Invalid(_))
    ));
    assert!(matches!(
        harness.create_token("past", Some(NOW)).await,
        Err(SelfServiceError::Invalid(_))
    ));
    for number in 1..MAX_TOKENS {
        harness.create_token(&format!("t{number}"), None).await.unwrap();
    }
    let one_more = harness.create_token("one more", None).await.unwrap_err();
    assert!(one_more.to_string().contains("50 tokens"), "{one_more}");
    // An expired token does not count toward the limit.
    harness.update_account(|alice| alice.tokens[3].expires_at = Some(NOW));
    harness.create_token("one more", None).await.unwrap();
}

#[tokio::test]
async fn changes_retry_on_conflict_and_reject_token_sessions() {
    let harness = Harness::new(with_key());
    let authenticator = &harness.fixture.authenticator;
    let registered = harness.signed_in();
    let session = registered.session();
    let key = |line: &str| NewKey {
        line: line.to_owned(),
        comment: Some(String::new()),
        expires_at: None,
    };
    harness.writer.conflicts.store(2, std::sync::atomic::Ordering::SeqCst);
    let line = format!("{KEY} alice@laptop\n");
    let fingerprint = authenticator.add_key(session, "node-1", key(&line)).await.unwrap();
    let twice = authenticator.add_key(session, "node-1", key(&line)).await;
    assert!(matches!(twice, Err(SelfServiceError::Invalid(_))), "{twice:?}");
    let private = authenticator
        .add_key(session, "node-1", key("-----BEGIN PRIVATE KEY-----"))
        .await;
    assert!(private.unwrap_err().to_string().contains("private key"));
    let secret = harness.create_token("laptop", None).await.unwrap();
    let by_token = harness.session(harness.authenticate(&secret, None).unwrap());
    let result = authenticator
        .delete_key(by_token.session(), "node-1", &fingerprint)
        .await;
    assert!(matches!(result, Err(SelfServiceError::Forbidden(_))), "{result:?}");
    for (target, found) in [("SHA256:none", false), (&*fingerprint, true), (&*fingerprint, false)] {
        let deleted = authenticator.delete_key(session, "node-1", target).await;
        assert_eq!(deleted.is_ok(), found, "{target}: {deleted:?}");
    }
    authenticator.delete_token(session, "node-1", "laptop").await.unwrap();
    let missing = authenticator.delete_token(session, "node-1", "laptop").await;
    assert!(matches!(missing, Err(SelfServiceError::NotFound(_))), "{missing:?}");
    let written = harness.writer.written.lock().clone();
    let expected = [
        ("key-added", &*fingerprint),
        ("token-created", "laptop"),
        ("key-deleted", &fingerprint),
        ("token-deleted", "laptop"),
    ];
    assert_eq!(written, expected.map(|(action, subject)| (action, subject.to_owned())));
    // The session's key was removed, so the session can no longer change the account.
    harness.update_account(|alice| alice.keys.clear());
    let late = authenticator.add_key(session, "node-1", key(&line)).await;
    assert!(matches!(late, Err(SelfServiceError::Forbidden(_))), "{late:?}");
}

#[tokio::test]
async fn rejects_changes_to_locked_credentials() {
    let harness = Harness::new(Account {
        locked_credentials: vec![CredentialKind::Tokens],
        ..with_key()
    });
    let result = harness.create_token("laptop", None).await;
    assert!(matches!(result, Err(SelfServiceError::Forbidden(_))), "{result:?}");
    harness.update_account(|alice| alice.locked_credentials = vec![CredentialKind::Keys]);
    harness.create_token("laptop", None).await.unwrap();
}

#[tokio::test]
async fn changes_are_rate_limited() {
    let harness = Harness::new(with_key());
    let session = harness.signed_in();
    let delete = || {
        harness
            .fixture
            .authenticator
            .delete_token(session.session(), "node-1", "laptop")
    };
    for _ in 0..MAX_SELF_SERVICE_CHANGES / 2 {
        harness.create_token("laptop", None).await.unwrap();
        delete().await.unwrap();
    }
    assert!(matches!(
        harness.create_token("laptop", None).await,
        Err(SelfServiceError::RateLimited(_))
    ));
    let later = UnixMillis(NOW.0 + SELF_SERVICE_WINDOW_MILLIS);
    harness.fixture.authenticator.inner.node.clock.set(later);
    harness.create_token("laptop", None).await.unwrap();
}

#[test]
fn hint_is_separate_in_the_api_and_a_sentence_on_a_page() {
    let message = Message::hinted("The server is busy", "try again");
    let error = SelfServiceError::Unavailable(message.clone());
    assert_eq!(error.explain(), message);
    assert_eq!(error.to_string(), "The server is busy. Try again");
}
