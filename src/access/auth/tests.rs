use argosy_crypto::host_key::{HostKeyAlgorithm, generate_host_key};
use argosy_model::catalog::{Account, AllowList, AuthorizedKey, Object, PasswordHash, Service, Settings, ViewSource};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use argosy_node::testing::FakeCluster;
use futures_util::FutureExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use russh::keys::PublicKey;

use super::*;
use crate::{AccountWriter, AuthenticatorDeps};

pub(super) const CLIENT_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
pub(super) const NOW: UnixMillis = UnixMillis(1_000_000);

fn sftp() -> Name {
    Name::parse("sftp").unwrap()
}

/// Returns an enabled account without credentials.
pub(super) fn account() -> Account {
    Account {
        enabled: true,
        expires_at: None,
        password: None,
        keys: Vec::new(),
        home: None,
        mounts: Vec::new(),
        allowed_networks: AllowList::Any,
        max_sessions: None,
        ..Account::default()
    }
}

pub(super) struct Fixture {
    pub(super) view: Arc<Mutex<Arc<View>>>,
    pub(super) authenticator: Authenticator,
    pub(super) cluster: Arc<FakeCluster>,
}

impl Fixture {
    pub(super) fn new(account: Account) -> Self {
        let view = Arc::new(Mutex::new(Arc::new(View::default())));
        let source = view.clone();
        let views: ViewSource = Arc::new(move || source.lock().clone());
        let cluster = FakeCluster::with_views(views);
        let deps = AuthenticatorDeps::standalone(cluster.handle(Clock::fixed(NOW)));
        let fixture = Self {
            view,
            authenticator: Authenticator::new(deps).unwrap(),
            cluster,
        };
        fixture.set_account(account);
        fixture.set_settings(Settings {
            login_delay: TimeSpan::millis(0),
            ..Settings::default()
        });
        fixture
    }

    pub(super) fn with_writer(mut self, writer: Arc<dyn AccountWriter>) -> Self {
        Arc::get_mut(&mut self.authenticator.inner).unwrap().account_writer = writer;
        self
    }

    /// Replaces the cluster settings. The fixture starts without a login delay, because delays use the real clock.
    pub(super) fn set_settings(&self, settings: Settings) {
        let name = Name::parse("cluster").unwrap();
        let object = Object {
            name: name.clone(),
            spec: settings,
            revision: 1,
            id: Default::default(),
            changed_by: "test".to_owned(),
            changed_at: NOW,
        };
        let mut view = View::clone(&self.view.lock());
        view.settings.insert(name, Arc::new(object));
        *self.view.lock() = Arc::new(view);
    }

    pub(super) fn set_account(&self, account: Account) {
        let name = Name::parse("alice").unwrap();
        let object = Object {
            name: name.clone(),
            spec: account,
            revision: 1,
            id: Default::default(),
            changed_by: "test".to_owned(),
            changed_at: NOW,
        };
        let mut view = View::clone(&self.view.lock());
        view.accounts.insert(name, Arc::new(object));
        *self.view.lock() = Arc::new(view);
    }

    async fn log_in(&self, username: &str, password: &str) -> Result<Principal, String> {
        self.authenticator
            .authenticate_password(username, Zeroizing::new(password.to_owned()), &sftp(), CLIENT_IP)
            .await
            .map_err(|error| error.to_string())
    }
}

pub(super) fn with_password(password: &str) -> Account {
    Account {
        password: Some(hash_password(password).unwrap()),
        ..account()
    }
}

#[tokio::test]
async fn accepts_only_correct_password_of_known_account() {
    let fixture = Fixture::new(with_password("secret"));
    let principal = fixture.log_in("alice", "secret").await.unwrap();
    assert_eq!(principal.account.as_str(), "alice");
    for (username, password, expected) in [
        ("alice", "Secret", "wrong"),
        ("alice", "", "no password was entered"),
        ("bob", "secret", "no such"),
        ("' OR 1=1 --", "secret", "no such"),
        ("../alice", "secret", "no such"),
    ] {
        let reason = fixture.log_in(username, password).await.unwrap_err();
        assert!(reason.contains(expected), "{username}: {reason}");
    }
}

#[tokio::test]
async fn rejects_unusable_account_despite_correct_password() {
    let account = with_password("secret");
    for (account_spec, expected) in [
        (
            Account {
                enabled: false,
                ..account.clone()
            },
            "disabled",
        ),
        (
            Account {
                expires_at: Some(NOW),
                ..account.clone()
            },
            "expired",
        ),
        (
            Account {
                allowed_networks: AllowList::Only(vec!["10.0.0.0/8".parse().unwrap()]),
                ..account.clone()
            },
            "192.0.2.1",
        ),
        (
            Account {
                password: None,
                ..account.clone()
            },
            "no password",
        ),
        (
            Account {
                password: Some(PasswordHash("garbage".to_owned())),
                ..account.clone()
            },
            "wrong",
        ),
    ] {
        let fixture = Fixture::new(account_spec);
        let reason = fixture.log_in("alice", "secret").await.unwrap_err();
        assert!(reason.contains(expected), "{expected}: {reason}");
    }
}

#[tokio::test]
async fn account_change_overrides_cached_password() {
    let fixture = Fixture::new(with_password("secret"));
    fixture.log_in("alice", "secret").await.unwrap();
    let same = fixture
        .authenticator
        .inner
        .node
        .view()
        .account("alice")
        .unwrap()
        .spec
        .clone();
    fixture.set_account(Account {
        enabled: false,
        ..same.clone()
    });
    assert!(fixture.log_in("alice", "secret").await.is_err());
    fixture.set_account(Account { enabled: true, ..same });
    fixture.log_in("alice", "secret").await.unwrap();
    fixture.set_account(with_password("other"));
    assert!(fixture.log_in("alice", "secret").await.is_err());
}

#[tokio::test]
async fn skips_hash_only_if_login_would_succeed() {
    let good = with_password("secret");
    let hash = good.password.clone().unwrap().0;
    let fixture = Fixture::new(good.clone());
    fixture.log_in("alice", "secret").await.unwrap();
    let skips_hash = |client_ip: IpAddr| {
        let origin = (&sftp(), client_ip);
        fixture.authenticator.can_skip_hash("alice", &hash, "secret", origin)
    };
    assert!(skips_hash(CLIENT_IP));
    fixture.set_account(Account {
        allowed_networks: AllowList::Only(vec!["192.0.2.0/24".parse().unwrap()]),
        ..good.clone()
    });
    assert!(skips_hash(CLIENT_IP) && !skips_hash([10, 0, 0, 1].into()));
    fixture.set_account(Account {
        enabled: false,
        ..good.clone()
    });
    assert!(!skips_hash(CLIENT_IP));
    fixture.set_account(good);
    assert!(skips_hash(CLIENT_IP));
    *fixture.cluster.leader_contact_age.lock() = Duration::from_secs(61);
    fixture.set_settings(Settings {
        max_staleness: Some(TimeSpan::secs(60)),
        ..Settings::default()
    });
    assert!(!skips_hash(CLIENT_IP));
}

#[tokio::test]
async fn correct_password_on_forbidden_service_counts_as_failure() {
    let fixture = Fixture::new(with_password("secret"));
    fixture.set_settings(Settings {
        login_delay: TimeSpan::millis(1),
        ..Settings::default()
    });
    fixture.log_in("alice", "secret").await.unwrap();
    let service = Object {
        name: sftp(),
        spec: Service {
            accounts: AllowList::Only(vec![Name::parse("bob").unwrap()]),
            ..Service::sftp(22, Vec::new())
        },
        revision: 1,
        id: Default::default(),
        changed_by: String::new(),
        changed_at: NOW,
    };
    let mut view = View::clone(&fixture.view.lock());
    view.services.insert(sftp(), Arc::new(service));
    *fixture.view.lock() = Arc::new(view);
    let hash = stored_hash(&fixture.view.lock(), "alice").unwrap();
    let origin = (&sftp(), CLIENT_IP);
    assert!(!fixture.authenticator.can_skip_hash("alice", &hash, "secret", origin));
    let reason = fixture.log_in("alice", "secret").await.unwrap_err();
    assert!(reason.contains("does not allow this account"), "{reason}");
    assert_eq!(
        fixture.authenticator.delay("alice", CLIENT_IP),
        Duration::from_millis(1)
    );
}

#[tokio::test]
async fn counts_failure_if_client_disconnects_during_hashing() {
    let fixture = Fixture::new(with_password("secret"));
    fixture.set_settings(Settings::default());
    assert!(fixture.log_in("alice", "Secret").now_or_never().is_none());
    let counted = async {
        while fixture.authenticator.delay("alice", CLIENT_IP).is_zero() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let counted = tokio::time::timeout(Duration::from_secs(60), counted).await;
    counted.expect("the failed login was not counted");
}

/// Returns a fixture in which alice's password is cached and an address is blocked after three failures.
async fn fixture_with_limit() -> Fixture {
    let fixture = Fixture::new(with_password("secret"));
    let mut settings = Settings {
        login_delay: TimeSpan::millis(0),
        ..Settings::default()
    };
    settings.throttle.max_failures_per_address = 3;
    fixture.set_settings(settings);
    fixture.log_in("alice", "secret").await.unwrap();
    fixture
}

#[tokio::test]
async fn concurrent_guesses_cannot_exceed_limit() {
    let fixture = fixture_with_limit().await;
    let mut guesses: Vec<_> = (0..200).map(|number| format!("guess {number}")).collect();
    guesses[100] = "secret".to_owned();
    let results = join_all(guesses.iter().map(|guess| fixture.log_in("alice", guess))).await;
    assert!(results.iter().all(Result::is_err), "the cached password was found");
    let wrong = Err(AuthError::WrongPassword.to_string());
    assert_eq!(results.iter().filter(|result| **result == wrong).count(), 3);
}

#[tokio::test]
async fn correct_repeated_and_empty_passwords_do_not_use_up_limit() {
    let fixture = fixture_with_limit().await;
    for (password, expected) in [
        ("outdated", Err(AuthError::WrongPassword.to_string())),
        ("", Err(AuthError::EmptyPassword.to_string())),
        ("also outdated", Err(AuthError::WrongPassword.to_string())),
        ("secret", Ok(())),
    ] {
        for result in join_all((0..50).map(|_| fixture.log_in("alice", password))).await {
            assert_eq!(result.map(drop), expected, "{password}");
        }
    }
}

#[tokio::test]
async fn password_change_shares_limit() {
    let fixture = fixture_with_limit().await;
    let service = sftp();
    let change = |old: &str| {
        let context = PasswordChangeContext {
            choice: Default::default(),
            previous: None,
            second_factor: None,
            service: &service,
            peer: (CLIENT_IP, 1234).into(),
            protocol: "sftp",
        };
        let old = Zeroizing::new(old.to_owned());
        let new = Zeroizing::new("tkvx wpzb Qj5".to_owned());
        fixture.authenticator.change_password("alice", old, new, context)
    };
    let results = join_all(["a", "b", "c", "secret"].map(change)).await;
    assert!(
        matches!(
            results[3],
            Err(PasswordChangeError::Auth(
                AuthError::Banned(_) | AuthError::Throttled(_)
            ))
        ),
        "{results:?}"
    );
}

#[tokio::test]
async fn rejected_password_works_once_account_is_enabled() {
    let account = with_password("secret");
    let fixture = Fixture::new(Account {
        enabled: false,
        ..account.clone()
    });
    assert!(fixture.log_in("alice", "secret").await.is_err());
    fixture.set_account(account);
    fixture.log_in("alice", "secret").await.unwrap();
}

#[tokio::test]
async fn delay_grows_with_each_failure() {
    let fixture = Fixture::new(with_password("secret"));
    let settings = Settings {
        login_delay: TimeSpan::millis(5),
        ..Settings::default()
    };
    fixture.set_settings(settings);
    for millis in [0, 5, 10, 20] {
        assert_eq!(
            fixture.authenticator.delay("alice", CLIENT_IP),
            Duration::from_millis(millis)
        );
        let start = Instant::now();
        assert!(fixture.log_in("alice", &format!("wrong {millis}")).await.is_err());
        assert!(start.elapsed() >= Duration::from_millis(millis));
    }
    fixture.log_in("alice", "secret").await.unwrap();
    assert_eq!(
        fixture.authenticator.delay("alice", [10, 0, 0, 1].into()),
        Duration::ZERO
    );
}

#[test]
fn accepts_only_authorized_unexpired_keys() {
    let key = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public;
    let parsed = PublicKey::from_openssh(&key).unwrap();
    let entry = |expires_at| AuthorizedKey {
        key: key.clone(),
        comment: String::new(),
        expires_at,
    };
    let check = |account: Account, expected: Option<&str>| {
        let fixture = Fixture::new(account);
        let result = fixture
            .authenticator
            .authenticate_key("alice", &parsed, &sftp(), CLIENT_IP);
        match (result, expected) {
            (Ok(principal), None) => assert!(matches!(principal.credential, Credential::Key { .. })),
            (Err(error), Some(expected)) => assert!(error.to_string().contains(expected), "{expected}: {error}"),
            (result, expected) => panic!("{expected:?}: {result:?}"),
        }
        assert!(
            fixture
                .authenticator
                .authenticate_key("bob", &parsed, &sftp(), CLIENT_IP)
                .is_err()
        );
    };
    let with_keys = |keys| Account { keys, ..account() };
    check(with_keys(vec![entry(None)]), None);
    check(with_keys(vec![entry(Some(UnixMillis(NOW.0 + 1)))]), None);
    check(with_keys(vec![entry(Some(NOW)), entry(None)]), None);
    // The error includes the fingerprint, which is the only way to identify which of the client's keys failed.
    let fingerprint = keys::fingerprint(&parsed);
    check(
        with_keys(vec![]),
        Some(&format!("not authorized for this account: {fingerprint}")),
    );
    check(
        with_keys(vec![entry(Some(NOW))]),
        Some(&format!("expired: {fingerprint}")),
    );
    check(
        Account {
            enabled: false,
            ..with_keys(vec![entry(None)])
        },
        Some("disabled"),
    );
}

#[test]
fn sanitize_for_log_truncates_and_escapes() {
    assert_eq!(sanitize_for_log("a\nb\x1b[0m"), "a\\nb\\u{1b}[0m");
    assert_eq!(sanitize_for_log(&"x".repeat(1000)).len(), limits::MAX_USERNAME_CHARS);
}

#[test]
fn sanitize_for_log_redacts_tokens() {
    let secret = "Ab0-_".repeat(9);
    for (text, expected) in [
        (format!("argosy_{secret}"), "argosy_[redacted]"),
        (
            format!("{}{secret}.Ym9i", self_service::TOKEN_PREFIX),
            "argosy_[redacted]",
        ),
        (format!("argosy-join-{secret}"), "argosy-join-[redacted]"),
        (format!("b\u{f6}b:ARGOSY_{secret}\n"), "b\u{f6}b:ARGOSY_[redacted]"),
        ("argosy_backup".to_owned(), "argosy_backup"),
    ] {
        assert_eq!(sanitize_for_log(&text), expected);
    }
}

mod revalidation {
    use argosy_model::ids::SessionId;
    use argosy_session::{CloseReason, NewSession, Registry};

    use super::*;

    fn revalidate_with(credential: Credential, account: Option<Account>) -> Result<(), String> {
        let registry = Arc::new(Registry::default());
        let name = Name::parse("alice").unwrap();
        let registered = registry
            .register(
                SessionId(1),
                NewSession {
                    tenant: None,
                    principal: Principal::local(name, credential),
                    service: Name::parse("sftp").unwrap(),
                    protocol: "sftp",
                    peer: (CLIENT_IP, 1234).into(),
                    gateway: None,
                    started_at: NOW,
                    max_account_sessions: None,
                    max_service_sessions: 1,
                },
            )
            .unwrap();
        let fixture = Fixture::new(super::account());
        match account {
            Some(account) => fixture.set_account(account),
            None => *fixture.view.lock() = Arc::new(View::default()),
        }
        let mut view = View::clone(&fixture.view.lock());
        let service = Object {
            name: Name::parse("sftp").unwrap(),
            spec: Service::sftp(22, Vec::new()),
            revision: 1,
            id: Default::default(),
            changed_by: String::new(),
            changed_at: NOW,
        };
        view.services.insert(service.name.clone(), Arc::new(service));
        revalidate_session(&view, registered.session(), "node-1", NOW).map_err(|reason| match reason {
            CloseReason::Revoked(message) => message,
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn session_is_revoked_with_its_credential() {
        let hash = "hash-1".to_owned();
        let password = Credential::Password {
            hash_digest: password::digest(&hash),
        };
        let key = Credential::Key {
            key: "ssh-ed25519 AAAA".to_owned(),
            fingerprint: String::new(),
        };
        let authorized_key = |expires_at| AuthorizedKey {
            key: "ssh-ed25519 AAAA".to_owned(),
            comment: String::new(),
            expires_at,
        };
        let good = Account {
            password: Some(PasswordHash(hash)),
            keys: vec![authorized_key(None)],
            ..account()
        };
        let changed = Account {
            password: Some(PasswordHash("hash-2".to_owned())),
            ..good.clone()
        };
        let expired_key = Account {
            keys: vec![authorized_key(Some(NOW))],
            ..good.clone()
        };
        let other_network = Account {
            allowed_networks: AllowList::Only(vec!["10.0.0.0/8".parse().unwrap()]),
            ..good.clone()
        };
        let same_network = Account {
            allowed_networks: AllowList::Only(vec!["192.0.2.0/24".parse().unwrap()]),
            ..good.clone()
        };
        for (credential, account, expected) in [
            (&password, Some(good.clone()), None),
            (&key, Some(good.clone()), None),
            (&password, Some(same_network), None),
            (&password, None, Some("deleted")),
            (
                &password,
                Some(Account {
                    enabled: false,
                    ..good.clone()
                }),
                Some("disabled"),
            ),
            (
                &password,
                Some(Account {
                    expires_at: Some(NOW),
                    ..good.clone()
                }),
                Some("expired"),
            ),
            (&password, Some(changed), Some("changed")),
            (
                &password,
                Some(Account {
                    password: None,
                    ..good.clone()
                }),
                Some("removed"),
            ),
            (
                &key,
                Some(Account {
                    keys: vec![],
                    ..good.clone()
                }),
                Some("key"),
            ),
            (&key, Some(expired_key), Some("key has expired")),
            (&key, Some(other_network), Some("from")),
        ] {
            match (revalidate_with(credential.clone(), account), expected) {
                (Ok(()), None) => {}
                (Err(reason), Some(expected)) => assert!(reason.contains(expected), "{expected}: {reason}"),
                (result, expected) => panic!("{expected:?}: {result:?}"),
            }
        }
    }
}

#[tokio::test]
async fn password_resets_through_gateways_do_not_limit_direct_clients() {
    let fixture = Fixture::new(account());
    let request = |authenticator: &Authenticator| {
        let client = crate::links::LinkClient {
            service: Name::parse("web").unwrap(),
            peer: (CLIENT_IP, 1).into(),
            protocol: "https",
        };
        authenticator.request_password_reset("nobody".to_owned(), client, CLIENT_IP)
    };
    let gateway = fixture.authenticator.for_gateways();
    for _ in 0..crate::limits::MAX_RESET_REQUESTS_PER_ADDRESS {
        assert!(request(&gateway));
    }
    assert!(!request(&gateway));
    assert!(request(&fixture.authenticator));
}
