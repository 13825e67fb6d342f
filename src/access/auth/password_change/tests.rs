use std::sync::Weak;
use std::time::Duration;

use argosy_crypto::host_key::{HostKeyAlgorithm, generate_host_key};
use argosy_model::catalog::{AuthorizedKey, PasswordRules, PasswordState, RequiredAuth, Settings, View};
use argosy_model::clock::UnixMillis;
use argosy_model::units::TimeSpan;
use parking_lot::Mutex;

use super::*;
use crate::hash_password;
use crate::tests::{CLIENT_IP, Fixture, NOW, account, with_password};

const DAY: i64 = 24 * 3600 * 1000;

/// A fake cluster that applies changes to the fixture's view, or fails them if `fails` is set.
struct FakeWriter {
    view: Weak<Mutex<Arc<View>>>,
    fails: bool,
    requests: Mutex<Vec<CredentialChange>>,
}

impl AccountWriter for FakeWriter {
    fn write(&self, change: CredentialChange) -> BoxFuture<'_, Result<(), AccountWriteError>> {
        Box::pin(async move {
            self.requests.lock().push(change.clone());
            if self.fails {
                return Err(AccountWriteError::Unknown("there is no leader".to_owned()));
            }
            let shared = self.view.upgrade().unwrap();
            let mut view = View::clone(&shared.lock());
            let mut object = Object::clone(&view.accounts.get(&change.account).unwrap());
            object.spec = change.spec;
            object.revision += 1;
            view.accounts.insert(change.account, Arc::new(object));
            *shared.lock() = Arc::new(view);
            Ok(())
        })
    }
}

fn setup(account: Account, fails: bool) -> (Fixture, Arc<FakeWriter>) {
    let fixture = Fixture::new(account);
    let writer = Arc::new(FakeWriter {
        view: Arc::downgrade(&fixture.view),
        fails,
        requests: Mutex::default(),
    });
    (fixture.with_writer(writer.clone()), writer)
}

fn must_change(password: &str) -> Account {
    Account {
        password_state: PasswordState {
            must_change: true,
            ..PasswordState::default()
        },
        ..with_password(password)
    }
}

fn secret(text: &str) -> Zeroizing<String> {
    Zeroizing::new(text.to_owned())
}

impl Fixture {
    async fn verify(&self, password: &str) -> Result<PasswordOutcome, AuthError> {
        let service = Name::parse("sftp").unwrap();
        self.authenticator
            .verify_password("alice", secret(password), &service, CLIENT_IP)
            .await
    }

    async fn change(&self, old: &str, new: &str) -> Result<Principal, PasswordChangeError> {
        self.change_with(None, old, new).await
    }

    async fn change_with(
        &self,
        previous: Option<&Principal>,
        old: &str,
        new: &str,
    ) -> Result<Principal, PasswordChangeError> {
        let service = Name::parse("sftp").unwrap();
        let context = PasswordChangeContext {
            choice: Default::default(),
            previous,
            second_factor: None,
            service: &service,
            peer: (CLIENT_IP, 50_000).into(),
            protocol: "sftp",
        };
        let changed = self
            .authenticator
            .change_password("alice", secret(old), secret(new), context);
        changed.await
    }

    fn set_policy(&self, passwords: PasswordRules) {
        self.set_settings(Settings {
            login_delay: TimeSpan::millis(0),
            passwords,
            ..Settings::default()
        });
    }
}

#[tokio::test]
async fn forced_change_blocks_login_until_done() {
    let (fixture, writer) = setup(must_change("first secret"), false);
    assert!(matches!(
        fixture.verify("first secret").await,
        Ok(PasswordOutcome::MustChange { .. })
    ));
    assert!(fixture.verify("wrong").await.is_err());
    let service = Name::parse("sftp").unwrap();
    let plain = fixture
        .authenticator
        .authenticate_password("alice", secret("first secret"), &service, CLIENT_IP);
    assert!(plain.await.unwrap_err().to_string().contains("must be changed"));

    let principal = fixture.change("first secret", "second secret").await.unwrap();
    assert_eq!(
        fixture.verify("second secret").await,
        Ok(PasswordOutcome::Authenticated(principal))
    );
    assert!(fixture.verify("first secret").await.is_err());
    let requests = writer.requests.lock();
    let [change] = requests.as_slice() else {
        panic!("{requests:?}")
    };
    assert_eq!(
        (change.revision, change.peer.ip(), change.protocol),
        (1, CLIENT_IP, "sftp")
    );
    assert_eq!(change.spec.password_state.changed_at, Some(NOW));
    assert!(!change.spec.password_state.must_change);
}

#[tokio::test]
async fn expired_password_must_be_changed() {
    let check = |changed_at: Option<i64>, max_days: Option<u64>, expected: bool| async move {
        let state = PasswordState {
            changed_at: changed_at.map(|days| UnixMillis(NOW.0 - days * DAY)),
            ..PasswordState::default()
        };
        let account = Account {
            password_state: state,
            ..with_password("a secret")
        };
        let (fixture, _) = setup(account, false);
        fixture.set_policy(PasswordRules {
            max_age: max_days.map(TimeSpan::days),
            ..PasswordRules::default()
        });
        let outcome = fixture.verify("a secret").await.unwrap();
        let actual = matches!(outcome, PasswordOutcome::MustChange { .. });
        assert_eq!(actual, expected, "{changed_at:?} days old, at most {max_days:?}");
    };
    check(Some(9), Some(10), false).await;
    check(Some(10), Some(10), true).await;
    check(Some(10_000), None, false).await;
    check(None, Some(1), false).await;
}

#[tokio::test]
async fn new_password_must_satisfy_policy_and_history() {
    let hash_of = |password: &str| hash_password(password).unwrap();
    let account = Account {
        password_state: PasswordState {
            previous_hashes: vec![hash_of("one before"), hash_of("two before")],
            ..PasswordState::default()
        },
        ..with_password("the present one")
    };
    let (fixture, writer) = setup(account, false);
    fixture.set_policy(PasswordRules {
        min_length: 10,
        min_entropy: 30,
        history_count: 1,
        ..PasswordRules::default()
    });
    for (new, fragments) in [
        ("short", &["characters", "bits"][..]),
        ("aaaaaaaaaaaaaaaa", &["bits"]),
        ("the present one", &["current password"]),
        ("one before", &["the previous 1"]),
        ("a line\nbreak in the middle", &["line break"]),
        (&"long and longer ".repeat(100), &["1024 bytes"]),
    ] {
        match fixture.change("the present one", new).await {
            Err(PasswordChangeError::Policy(violations)) => {
                assert_eq!(violations.len(), fragments.len(), "{new}: {violations:?}");
                for (violation, fragment) in violations.iter().zip(fragments) {
                    assert!(violation.contains(fragment), "{new}: {violations:?}");
                }
            }
            other => panic!("{new}: {other:?}"),
        }
    }
    assert!(writer.requests.lock().is_empty());
    // The history holds one password, so the one before it can be reused.
    fixture.change("the present one", "two before").await.unwrap();
    let requests = writer.requests.lock();
    assert_eq!(requests[0].spec.password_state.previous_hashes.len(), 1);
}

#[tokio::test]
async fn change_requires_key_if_account_requires_both() {
    let public = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public;
    let other_key = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public;
    let key = |line: &str| AuthorizedKey {
        key: line.to_owned(),
        comment: String::new(),
        expires_at: None,
    };
    let account = Account {
        required_auth: RequiredAuth::PasswordAndKey,
        keys: vec![key(&public)],
        ..must_change("first secret")
    };
    let (fixture, writer) = setup(account.clone(), false);
    let service = Name::parse("sftp").unwrap();
    let parsed = public.parse().unwrap();
    let key_principal = fixture
        .authenticator
        .authenticate_key("alice", &parsed, &service, CLIENT_IP)
        .unwrap();
    let assert_rejected = |changed: Result<Principal, PasswordChangeError>, expected: &str| match changed {
        Err(PasswordChangeError::Auth(error)) => assert!(error.to_string().contains(expected), "{error}"),
        other => panic!("{other:?}"),
    };
    assert_rejected(
        fixture.change("first secret", "second secret").await,
        "requires key authentication",
    );
    // The password cannot serve as both credentials.
    let Ok(PasswordOutcome::MustChange { principal, .. }) = fixture.verify("first secret").await else {
        panic!("expected MustChange");
    };
    let twice = fixture
        .change_with(Some(&principal), "first secret", "second secret")
        .await;
    assert_rejected(twice, "already used");
    // A key that was removed after it was verified no longer counts.
    fixture.set_account(Account {
        keys: vec![key(&other_key)],
        ..account.clone()
    });
    let late = fixture
        .change_with(Some(&key_principal), "first secret", "second secret")
        .await;
    assert_rejected(late, "key is not authorized");
    assert!(writer.requests.lock().is_empty());
    fixture.set_account(account);
    let changed = fixture
        .change_with(Some(&key_principal), "first secret", "second secret")
        .await;
    assert_eq!(changed.unwrap().account.as_str(), "alice");
}

#[tokio::test]
async fn password_changes_are_rate_limited() {
    let (fixture, writer) = setup(with_password("a secret"), false);
    let alice = Name::parse("alice").unwrap();
    for _ in 1..MAX_SELF_SERVICE_CHANGES {
        fixture.authenticator.count_self_service_change(&alice).unwrap();
    }
    fixture.change("a secret", "another secret").await.unwrap();
    match fixture.change("another secret", "a third secret").await {
        Err(PasswordChangeError::Policy(violations)) => {
            assert!(violations[0].contains("changes per hour"), "{violations:?}")
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(writer.requests.lock().len(), 1);
}

#[tokio::test]
async fn wrong_password_or_unavailable_cluster_changes_nothing() {
    let (fixture, writer) = setup(with_password("a secret"), true);
    assert!(matches!(
        fixture.change("wrong", "another secret").await,
        Err(PasswordChangeError::Auth(_))
    ));
    assert!(writer.requests.lock().is_empty());
    assert!(matches!(
        fixture.change("a secret", "another secret").await,
        Err(PasswordChangeError::Unavailable(_))
    ));
    assert!(fixture.verify("a secret").await.is_ok());
    let without_quorum = Fixture::new(with_password("a secret"));
    assert!(matches!(
        without_quorum.change("a secret", "another secret").await,
        Err(PasswordChangeError::Unavailable(_))
    ));
}

#[tokio::test]
async fn stale_node_rejects_logins() {
    let fixture = Fixture::new(with_password("a secret"));
    let age = &fixture.cluster.leader_contact_age;
    let limit = |seconds: Option<u64>| {
        fixture.set_settings(Settings {
            login_delay: TimeSpan::millis(0),
            max_staleness: seconds.map(TimeSpan::secs),
            ..Settings::default()
        });
    };
    *age.lock() = Duration::from_secs(61);
    assert!(
        fixture.verify("a secret").await.is_ok(),
        "logins must succeed without a staleness limit"
    );
    limit(Some(60));
    assert!(
        fixture
            .verify("a secret")
            .await
            .unwrap_err()
            .to_string()
            .contains("confirmed leader")
    );
    assert!(fixture.authenticator.check_staleness().is_err());
    *age.lock() = Duration::from_secs(60);
    assert!(fixture.verify("a secret").await.is_ok());
    let _ = account();
}
