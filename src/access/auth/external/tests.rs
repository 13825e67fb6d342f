use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use argosy_crypto::host_key::{HostKeyAlgorithm, generate_host_key};
use argosy_events::Event;
use argosy_events::metrics::Metrics;
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{
    AllowList, Ban, BanTarget, Group, HttpProvider, LdapProvider, Service, Settings, Tenant, ViewSource,
};
use argosy_model::clock::Clock;
use argosy_model::ids::SessionId;
use argosy_model::units::TimeSpan;
use argosy_session::{NewSession, Registry};
use futures_util::future::join_all;
use parking_lot::Mutex;

use super::*;
use crate::limits::MAX_PROVIDER_CALLS;
use crate::provider::{ProviderFactory, ProviderFuture, ProviderMonitor, Providers};
use crate::tests::{NOW, with_password};
use crate::{AuthProgress, AuthenticatorDeps, MissingMethod};

const PASSWORD: &str = "secret";

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Health {
    #[default]
    Up,
    Refusing,
    Hanging,
}

/// A provider whose users all have the password [`PASSWORD`], and can also log in as `USER.alias`.
struct FakeProvider {
    name: Name,
    clock: Clock,
    users: Mutex<BTreeMap<String, DirectoryEntry>>,
    health: Mutex<Health>,
    calls: AtomicUsize,
}

impl FakeProvider {
    fn add(&self, username: &str, keys: &[&PublicKey]) {
        let identity = ExternalIdentity::new(self.name.clone(), name(username), NOW);
        let keys = keys.iter().map(|key| key.to_openssh().unwrap() + " comment").collect();
        self.users
            .lock()
            .insert(username.to_owned(), DirectoryEntry { identity, keys });
    }

    fn change(&self, username: &str, change: impl FnOnce(&mut DirectoryEntry)) {
        change(self.users.lock().get_mut(username).unwrap());
    }

    /// Returns the number of calls since the last time.
    fn take_calls(&self) -> usize {
        self.calls.swap(0, Ordering::Relaxed)
    }
}

impl Provider for FakeProvider {
    fn authenticate<'a>(&'a self, attempt: &'a LoginAttempt, trace: &'a Trace) -> ProviderFuture<'a, ExternalIdentity> {
        Box::pin(async move {
            let identity = self.look_up(&attempt.username, trace).await?.identity;
            match &attempt.credential {
                LoginCredential::Password(password) if password.as_str() == PASSWORD => Ok(identity),
                _ => Err(ProviderError::denied(
                    ReasonCode::WrongPassword,
                    "wrong",
                    Some(identity.username),
                )),
            }
        })
    }

    fn look_up<'a>(&'a self, username: &'a str, _: &'a Trace) -> ProviderFuture<'a, DirectoryEntry> {
        Box::pin(async move {
            self.calls.fetch_add(1, Ordering::Relaxed);
            let health = *self.health.lock();
            match health {
                Health::Up => {}
                Health::Refusing => return Err(ProviderError::unavailable("connection refused")),
                Health::Hanging => std::future::pending().await,
            }
            let username = short_name(username, true).trim_end_matches(".alias").to_lowercase();
            let mut entry = self
                .users
                .lock()
                .get(&username)
                .cloned()
                .ok_or(ProviderError::UnknownUser)?;
            entry.identity.checked_at = self.clock.now();
            Ok(entry)
        })
    }
}

/// The local account `local`, the directory `corp` with `alice`, and the HTTP service `portal` with `alice` and `bob`.
struct Fixture {
    view: Arc<Mutex<Arc<View>>>,
    clock: Clock,
    authenticator: Authenticator,
    corp: Arc<FakeProvider>,
    portal: Arc<FakeProvider>,
    monitor: Arc<ProviderMonitor>,
    events: Arc<Mutex<Vec<Event>>>,
}

impl Fixture {
    fn new(configure: impl FnOnce(&mut IdentityProvider)) -> Self {
        let mut view = View::default();
        let mut settings = Settings::default();
        let clock = Clock::fixed(NOW);
        settings.login_delay = TimeSpan::millis(0);
        settings.throttle.max_failures_per_address = 10;
        settings.throttle.max_failures_per_account = 4;
        view.settings.insert(name("cluster"), object("cluster", settings));
        view.services.insert(name("files"), object("files", Service::default()));
        view.accounts
            .insert(name("local"), object("local", with_password(PASSWORD)));
        let strict = Group {
            required_auth: RequiredAuth::PasswordAndKey,
            ..Group::default()
        };
        view.groups
            .insert(name("password-and-key"), object("password-and-key", strict));
        let mut spec = IdentityProvider::new(ProviderSource::Ldap(LdapProvider::default()));
        configure(&mut spec);
        view.identity_providers.insert(name("corp"), object("corp", spec));
        let spec = IdentityProvider::new(ProviderSource::Http(HttpProvider::default()));
        view.identity_providers.insert(name("portal"), object("portal", spec));
        let [corp, portal] = ["corp", "portal"].map(|provider| {
            Arc::new(FakeProvider {
                name: name(provider),
                clock: clock.clone(),
                users: Mutex::default(),
                health: Mutex::default(),
                calls: AtomicUsize::new(0),
            })
        });
        corp.add("alice", &[]);
        portal.add("alice", &[]);
        portal.add("bob", &[]);
        let view = Arc::new(Mutex::new(Arc::new(view)));
        let events = Arc::new(Mutex::new(Vec::new()));
        let source = view.clone();
        let recorded = events.clone();
        let fakes = [corp.clone(), portal.clone()];
        let views: ViewSource = Arc::new(move || source.lock().clone());
        let monitor = ProviderMonitor::new(&Metrics::default(), move |event| recorded.lock().push(event));
        let factory: ProviderFactory = Arc::new(move |provider| {
            let fake: Arc<dyn Provider> = fakes.iter().find(|fake| fake.name == provider.name).unwrap().clone();
            Box::pin(async { Ok(fake) })
        });
        let deps = AuthenticatorDeps {
            providers: Providers::new(factory, monitor.clone()),
            ..AuthenticatorDeps::with_views(views, clock.clone())
        };
        let authenticator = Authenticator::new(deps).unwrap();
        Self {
            view,
            clock,
            authenticator,
            corp,
            portal,
            monitor,
            events,
        }
    }

    async fn log_in_on(&self, client: &LoginClient, username: &str, password: &str, has_session: bool) -> Login {
        let password = Zeroizing::new(password.to_owned());
        let login = self
            .authenticator
            .log_in_with_password(username, password, client, || has_session);
        match login.await? {
            PasswordOutcome::Authenticated(principal) | PasswordOutcome::MustChange { principal, .. } => Ok(principal),
        }
    }

    async fn log_in(&self, address: u16, username: &str, password: &str) -> Login {
        self.log_in_on(&client(address), username, password, false).await
    }

    fn advance(&self, seconds: i64) {
        self.clock.set(UnixMillis(self.clock.now().0 + seconds * 1000));
    }
}

type Login = Result<Principal, AuthError>;

fn client(address: u16) -> LoginClient {
    let [high, low] = address.to_be_bytes();
    LoginClient {
        service: name("files"),
        peer: SocketAddr::from(([10, 0, high, low], 4000)),
        protocol: "https",
        on_wait: None,
    }
}

fn new_key() -> PublicKey {
    PublicKey::from_openssh(&generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public).unwrap()
}

fn is_denied(login: &Login, expected: ReasonCode) -> bool {
    matches!(login, Err(AuthError::Provider(_, ProviderError::Denied { code, .. })) if *code == expected)
}

#[tokio::test]
async fn first_provider_that_knows_the_name_decides() {
    let fixture = Fixture::new(|_| {});
    for username in ["alice", "ALICE", "CORP\\alice", "alice@example.org"] {
        let principal = fixture.log_in(1, username, PASSWORD).await.unwrap();
        assert_eq!(principal.id().to_string(), "corp/alice");
    }
    assert!(is_denied(
        &fixture.log_in(1, "alice", "x").await,
        ReasonCode::WrongPassword
    ));
    assert_eq!(fixture.portal.take_calls(), 0);
    assert_eq!(
        fixture.log_in(1, "bob", PASSWORD).await.unwrap().id().to_string(),
        "portal/bob"
    );
    assert_eq!(
        fixture.log_in(1, "nobody", PASSWORD).await,
        Err(AuthError::UnknownAccount)
    );

    fixture.corp.add("local", &[]);
    let is_local = AuthError::ExternalUserRefused(NoAccount::LocalName);
    assert_eq!(fixture.log_in(1, "local.alias", PASSWORD).await, Err(is_local.clone()));
    fixture.corp.take_calls();
    fixture.portal.take_calls();
    let oversized = "x".repeat(MAX_PASSWORD_BYTES + 1);
    let cases = (2..).zip([
        ("local", "wrong", AuthError::WrongPassword),
        ("LOCAL", PASSWORD, is_local.clone()),
        ("CORP\\local", PASSWORD, is_local),
        ("alice", oversized.as_str(), AuthError::WrongPassword),
        ("..", PASSWORD, AuthError::InvalidName),
        ("a..b", PASSWORD, AuthError::InvalidName),
        ("a/b", PASSWORD, AuthError::InvalidName),
        ("a\\b\\c", PASSWORD, AuthError::InvalidName),
        ("alice\0", PASSWORD, AuthError::InvalidName),
        ("", PASSWORD, AuthError::InvalidName),
    ]);
    let fixture = &fixture;
    let refusals = cases.map(|(address, (username, password, expected))| async move {
        let started = Instant::now();
        assert_eq!(fixture.log_in(address, username, password).await, Err(expected));
        assert!(started.elapsed() >= MIN_PASSWORD_REFUSAL, "{username}");
    });
    join_all(refusals).await;
    assert_eq!(fixture.log_in(1, "alice", "").await, Err(AuthError::EmptyPassword));
    assert_eq!((fixture.corp.take_calls(), fixture.portal.take_calls()), (0, 0));
}

#[tokio::test]
async fn input_that_would_change_on_the_way_reaches_no_provider() {
    let fixture = &Fixture::new(|_| {});
    #[rustfmt::skip]
    let names = [
        "@example.org", "alice@", "CORP\\", "CORP\\@example.org", "alice @example.org", "ann  lee", "ann\u{a0}lee",
        "\u{ff41}lice", "\u{212a}ate", "ali\u{34f}ce", "ali\u{1806}ce", "alice\u{fffd}",
    ];
    let refusals = (1..).zip(names).map(|(address, username)| async move {
        let login = fixture.log_in(address, username, PASSWORD).await;
        assert_eq!(login, Err(AuthError::InvalidName), "{username:?}");
    });
    join_all(refusals).await;
    // Logins, challenges, second factors and tests all send through this client.
    let provider = fixture.authenticator.provider(&name("corp")).unwrap();
    for password in [
        "",
        "\0",
        "secret\0",
        "\0secret",
        "secret\n",
        " ",
        "\u{ad}\u{3000}",
        "secret\u{fffd}",
    ] {
        let attempt = client(1).attempt("alice", LoginCredential::Password(Zeroizing::new(password.to_owned())));
        let answer = provider.authenticate(&attempt, &Trace::default()).await;
        assert!(matches!(answer, Err(ProviderError::Denied { .. })), "{password:?}");
    }
    assert_eq!(fixture.corp.take_calls() + fixture.portal.take_calls(), 0);
}

#[tokio::test]
async fn lockout_and_bans_cover_every_spelling_and_spare_the_provider() {
    let fixture = Fixture::new(|_| {});
    let spellings = ["Alice", "CORP\\alice", "alice@example.org", "alice.alias"];
    for (address, username) in (1..).zip(spellings) {
        assert!(is_denied(
            &fixture.log_in(address, username, "x").await,
            ReasonCode::WrongPassword
        ));
    }
    fixture.corp.take_calls();
    for login in join_all(spellings.map(|username| fixture.log_in(9, username, PASSWORD))).await {
        assert!(matches!(login, Err(AuthError::Throttled(_))), "{login:?}");
    }
    assert_eq!(fixture.corp.take_calls(), 0);

    let key = new_key();
    let mut view = View::clone(&fixture.view.lock());
    fixture.corp.add("carol", &[&key]);
    let ban = Ban {
        target: BanTarget::Account(name("carol")),
        reason: String::new(),
        until: None,
        automatic: false,
        services_only: false,
        gateways_only: false,
    };
    view.bans.insert(name("ban"), object("ban", ban));
    *fixture.view.lock() = Arc::new(view);
    // Resolving the alias takes one call to the provider.
    for (username, calls) in [("CORP\\Carol", 0), ("carol.alias", 1), ("carol.alias", 0)] {
        let by_key = fixture.authenticator.log_in_with_key(username, &key, &client(10)).await;
        let by_password = fixture.log_in(10, username, PASSWORD).await;
        assert!(matches!(
            (by_key, by_password),
            (Err(AuthError::Banned(_)), Err(AuthError::Banned(_)))
        ));
        assert_eq!(fixture.corp.take_calls(), calls, "{username}");
    }
}

#[tokio::test]
async fn outage_is_not_counted_and_does_not_fall_through() {
    let fixture = Fixture::new(|_| {});
    *fixture.corp.health.lock() = Health::Refusing;
    let passwords: Vec<_> = (0..20).map(|number| number.to_string()).collect();
    for login in join_all(passwords.iter().map(|password| fixture.log_in(1, "alice", password))).await {
        assert!(login.unwrap_err().is_outage());
    }
    assert_eq!((fixture.corp.take_calls(), fixture.portal.take_calls()), (20, 0));
    assert_eq!(fixture.monitor.warnings().len(), 1);
    *fixture.corp.health.lock() = Health::Up;
    let view = fixture.view.lock().clone();
    fixture.authenticator.inner.providers.probe(&view).await;
    assert!(fixture.monitor.warnings().is_empty());
    assert!(matches!(
        fixture.events.lock()[..],
        [Event::ProviderFailed { .. }, Event::ProviderRecovered { .. }]
    ));
    fixture.log_in(1, "alice", PASSWORD).await.unwrap();
}

#[tokio::test]
async fn logins_that_wait_for_a_provider_block_no_local_login() {
    let fixture = Arc::new(Fixture::new(|spec| spec.timeout = TimeSpan::mins(2)));
    *fixture.corp.health.lock() = Health::Hanging;
    let waiting = Arc::new(AtomicUsize::new(0));
    for number in 0..1000 {
        let fixture = fixture.clone();
        let waiting = waiting.clone();
        let mut client = client(number % 200);
        client.on_wait = Some(Arc::new(move |is_waiting| {
            waiting.fetch_add(if is_waiting { 1 } else { usize::MAX }, Ordering::Relaxed);
        }));
        tokio::spawn(async move {
            fixture
                .log_in_on(&client, &format!("user{number}"), PASSWORD, false)
                .await
        });
    }
    while waiting.load(Ordering::Relaxed) < 1000 || fixture.corp.calls.load(Ordering::Relaxed) < MAX_PROVIDER_CALLS {
        tokio::task::yield_now().await;
    }
    fixture.log_in(0, "local", PASSWORD).await.unwrap();
    assert_eq!(
        (waiting.load(Ordering::Relaxed), fixture.corp.take_calls()),
        (1000, MAX_PROVIDER_CALLS)
    );
}

#[tokio::test]
async fn silent_provider_is_not_called_for_a_while() {
    let fixture = Fixture::new(|spec| spec.timeout = TimeSpan::millis(100));
    *fixture.corp.health.lock() = Health::Hanging;
    let passwords: Vec<_> = (0..20).map(|number| number.to_string()).collect();
    for login in join_all(passwords.iter().map(|password| fixture.log_in(1, "alice", password))).await {
        assert!(login.unwrap_err().is_outage());
    }
    assert!(fixture.corp.take_calls() < 5, "the others fail without a call");
    *fixture.corp.health.lock() = Health::Up;
    tokio::time::sleep(PROVIDER_RETRY_DELAY).await;
    fixture.log_in(1, "alice", PASSWORD).await.unwrap();
}

#[tokio::test]
async fn one_lookup_serves_all_keys_and_a_password_completes_the_login() {
    let fixture = Fixture::new(|spec| spec.groups = vec![name("password-and-key").into()]);
    let authenticator = &fixture.authenticator;
    let key = new_key();
    let mut client = client(1);
    fixture.corp.add("alice", &[&key]);
    for _ in 0..5 {
        let offer = authenticator.log_in_with_key("alice", &new_key(), &client).await;
        assert!(is_denied(&offer, ReasonCode::UnknownKey));
    }
    let by_key = authenticator.log_in_with_key("alice", &key, &client).await.unwrap();
    assert_eq!((fixture.corp.take_calls(), fixture.portal.take_calls()), (1, 0));
    let combine = |previous, new| authenticator.combine_credentials(previous, new, &name("files"), client.peer.ip());
    assert!(matches!(
        combine(None, by_key.clone()),
        Ok(AuthProgress::Partial(_, MissingMethod::Password))
    ));
    let by_password = fixture.log_in(1, "ALICE", PASSWORD).await.unwrap();
    assert!(matches!(
        combine(Some(&by_key), by_password),
        Ok(AuthProgress::Complete(_))
    ));
    fixture.corp.add("alice", &[]);
    client.peer.set_port(4001);
    let next_connection = authenticator.log_in_with_key("alice", &key, &client).await;
    assert!(is_denied(&next_connection, ReasonCode::UnknownKey));
}

#[tokio::test]
async fn http_session_reuses_the_answer_for_its_password() {
    let fixture = Fixture::new(|_| {});
    let log_in = async |password, has_session| {
        let login = fixture.log_in_on(&client(1), "alice", password, has_session).await;
        (login.is_ok(), fixture.corp.take_calls())
    };
    assert_eq!(log_in(PASSWORD, false).await, (true, 1));
    assert_eq!(log_in(PASSWORD, true).await, (true, 0));
    assert_eq!(log_in("wrong", true).await, (false, 1));
    fixture.advance(60);
    assert_eq!(log_in(PASSWORD, true).await, (true, 1));
    *fixture.corp.health.lock() = Health::Refusing;
    assert_eq!(log_in(PASSWORD, false).await, (false, 1));
    fixture.advance(3599);
    assert_eq!(log_in(PASSWORD, true).await, (true, 1));
    fixture.advance(1);
    assert_eq!(log_in(PASSWORD, true).await, (false, 0));
}

#[tokio::test]
async fn recheck_updates_or_closes_sessions() {
    let fixture = Fixture::new(|_| {});
    let registry = Arc::new(Registry::default());
    let key = new_key();
    let mut principals = Vec::new();
    for username in ["kept", "kept", "deleted", "replaced", "keyless"] {
        fixture.corp.add(username, &[&key]);
        let login = fixture.authenticator.log_in_with_key(username, &key, &client(1)).await;
        principals.push(login.unwrap());
    }
    principals.push(fixture.log_in(1, "keyless", PASSWORD).await.unwrap());
    principals.push(fixture.log_in(1, "bob", PASSWORD).await.unwrap());
    let cookie = principals[0].external.clone().unwrap();
    let sessions = principals.into_iter().zip(0..).map(|(principal, id)| {
        let new = NewSession {
            tenant: None,
            principal,
            service: name("files"),
            protocol: "sftp",
            peer: client(1).peer,
            gateway: None,
            started_at: NOW,
            max_account_sessions: None,
            max_service_sessions: 100,
        };
        registry.register(SessionId(id), new).unwrap()
    });
    let sessions: Vec<_> = sessions.collect();
    fixture
        .corp
        .change("kept", |entry| entry.identity.groups = vec!["staff".to_owned()]);
    fixture
        .corp
        .change("replaced", |entry| entry.identity.subject = "other".to_owned());
    fixture.corp.change("keyless", |entry| entry.keys.clear());
    fixture.corp.users.lock().remove("deleted");
    fixture.corp.take_calls();
    let open_after = async |seconds| {
        fixture.advance(seconds);
        fixture.authenticator.recheck_sessions(&registry).await;
        let open = sessions
            .iter()
            .enumerate()
            .filter(|(_, open)| open.session().check().is_ok());
        (
            open.map(|(index, _)| index).collect::<Vec<_>>(),
            fixture.corp.take_calls(),
        )
    };
    assert_eq!(open_after(30).await, (vec![0, 1, 2, 3, 4, 5, 6], 0));
    assert_eq!(open_after(30).await, (vec![0, 1, 5, 6], 4));
    assert_eq!(sessions[1].session().identity().unwrap().groups, ["staff"]);

    *fixture.corp.health.lock() = Health::Refusing;
    assert_eq!(open_after(3599).await, (vec![0, 1, 5, 6], 2));
    assert_eq!(fixture.authenticator.recheck(&cookie).await.unwrap().groups, ["staff"]);
    assert_eq!(
        open_after(1).await,
        (vec![6], 0),
        "an HTTP service cannot look users up"
    );
    assert!(fixture.authenticator.recheck(&cookie).await.unwrap_err().is_outage());
}

#[tokio::test]
async fn another_spelling_does_not_bypass_the_second_factor() {
    use argosy_model::catalog::{AdminRole, GroupMapping, Totp};

    use crate::administrators::AdminCredential;
    use crate::totp::TotpError;

    let fixture = Fixture::new(|_| {});
    let mut view = View::clone(&fixture.view.lock());
    let mut portal = IdentityProvider::new(ProviderSource::Http(HttpProvider::default()));
    portal.group_mappings.push(GroupMapping {
        tenants: AllowList::Any,
        external: "admins".to_owned(),
        groups: Vec::new(),
        admin_role: Some(AdminRole::Owner),
    });
    view.identity_providers.insert(name("portal"), object("portal", portal));
    for owner in ["account@portal:bob", "administrator@portal:bob"] {
        view.totps.insert(name(owner), object(owner, Totp::default()));
    }
    *fixture.view.lock() = Arc::new(view);
    for (spelling, user, administrator) in [
        ("BOB", Some(TotpError::OtherSpelling), Some(TotpError::OtherSpelling)),
        ("bob", None, Some(TotpError::CodeRequired)),
        ("Bobby", None, None),
    ] {
        fixture.portal.change("bob", |entry| {
            entry.identity.username = name(spelling);
            entry.identity.groups = vec!["admins".to_owned()];
        });
        assert_eq!(
            fixture.log_in(1, "BOB", PASSWORD).await.err(),
            user.map(AuthError::from)
        );
        let username = "BOB".to_owned();
        let password = Zeroizing::new(PASSWORD.to_owned());
        let credential = AdminCredential::Password { username, password };
        let signed_in = fixture
            .authenticator
            .authenticate_administrator(credential, None, client(2).peer);
        assert_eq!(signed_in.await.err(), administrator.map(AuthError::from));
    }
}

#[tokio::test]
async fn name_of_a_tenant_never_reaches_a_provider() {
    let fixture = Fixture::new(|_| {});
    let mut view = View::clone(&fixture.view.lock());
    view.tenants.insert(name("farm"), object("farm", Tenant::default()));
    view.accounts
        .insert(name("farm.alice"), object("farm.alice", with_password(PASSWORD)));
    *fixture.view.lock() = Arc::new(view);
    fixture.corp.add("farm.bob", &[]);
    let names = (1..).zip(["farm.bob", "FARM.alice", "CORP\\farm.bob", "farm.bob@example.org"]);
    for result in join_all(names.map(|(address, username)| fixture.log_in(address, username, PASSWORD))).await {
        assert_eq!(result, Err(AuthError::ExternalUserRefused(NoAccount::TenantPrefix)));
    }
    assert_eq!(fixture.corp.take_calls(), 0);
    let alice = fixture.log_in(9, "alice", PASSWORD).await.unwrap();
    assert_eq!(alice.id().to_string(), "corp/alice");
}
