use std::sync::atomic::Ordering;

use argosy_catalog::Catalog;
use argosy_model::catalog::{Account, Group, MfaProtocol, MfaRule, Service, Settings, Spec};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::units::TimeSpan;
use argosy_node::ClusterHandle;
use argosy_node::testing::FakeCluster;
use argosy_session::{Credential, Principal};
use futures_util::FutureExt;

use super::*;
use crate::tests::with_password;
use crate::{AuthError, AuthenticatorDeps, password};

const START: UnixMillis = UnixMillis(1_800_000_000_000);

/// Two nodes, and the enrolled account `alice`.
struct Fixture {
    store: Store,
    clock: Clock,
    nodes: [Authenticator; 2],
    secret: TotpSecret,
    recovery: RecoveryCodes,
}

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn peer() -> SocketAddr {
    ([192, 0, 2, 1], 50_000).into()
}

fn alice() -> TotpUser {
    TotpUser::account(None, name("alice"))
}

/// A catalog that several nodes share.
struct Store(Arc<FakeCluster>);

impl Store {
    fn apply(&self, transaction: Transaction) {
        let node = self.0.handle(Clock::fixed(START));
        node.propose(transaction)
            .commit(TOTP_CHANGE_TIMEOUT)
            .now_or_never()
            .unwrap()
            .unwrap();
    }

    fn put(&self, object: &str, spec: impl Into<Spec>) {
        let transaction = Transaction {
            puts: vec![(name(object), spec.into())],
            ..Transaction::default()
        };
        self.apply(transaction);
    }

    fn view(&self) -> Arc<View> {
        self.0.view()
    }
}

impl Fixture {
    async fn new(account: Account) -> Self {
        let store = Store(FakeCluster::new(Catalog::default()));
        let clock = Clock::fixed(START);
        store.put("staff", Group::default());
        store.put("alice", account);
        let nodes = [(); 2].map(|()| store.0.handle(clock.clone()));
        let nodes = nodes.map(|node| Authenticator::new(AuthenticatorDeps::standalone(node)).unwrap());
        let secret = TotpSecret::parse("GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ").unwrap();
        let user = alice();
        let factors = nodes[0].second_factors();
        let unconfirmed = factors.enroll(&user, &secret, "000000", peer()).await;
        assert_eq!(unconfirmed.err(), Some(TotpError::WrongCode));
        let enrolled = factors.enroll(&user, &secret, &secret.code_at(START), peer()).await;
        Self {
            store,
            clock,
            recovery: enrolled.unwrap(),
            nodes,
            secret,
        }
    }

    fn code(&self, step: i64) -> String {
        self.secret.code_at(UnixMillis(START.0 + step * 30_000))
    }

    async fn verify(&self, node: usize, code: &str) -> Result<(), TotpError> {
        let factors = self.nodes[node].second_factors();
        factors.verify(&alice(), code, peer()).await.map(drop)
    }
}

#[test]
fn computes_the_codes_of_rfc_6238_and_finds_suffixes() {
    let secret = TotpSecret::parse("gezd gnbv gy3t qojq gezd gnbv gy3t qojq==").unwrap();
    assert_eq!(secret.code_at(UnixMillis(1_111_111_109_000)), "081804");
    assert!(TotpSecret::parse("GEZDGNBV").is_err() && TotpSecret::parse(&"1".repeat(32)).is_err());
    for (text, expected) in [
        ("s3cret123456", Some(("s3cret", "123456"))),
        ("123456", Some(("", "123456"))),
        ("pwabcd-efgh-ijkl-mn23", Some(("pw", "abcd-efgh-ijkl-mn23"))),
        ("é12345", None),
        ("12345", None),
    ] {
        assert_eq!(split_suffix(text), expected);
    }
}

#[tokio::test]
async fn accepts_each_code_once() {
    let fixture = Fixture::new(Account::default()).await;
    let used = Err(TotpError::CodeUsed);
    let wrong = Err(TotpError::WrongCode);
    assert_eq!(fixture.verify(1, &fixture.code(0)).await, used, "used to enroll");
    fixture.clock.set(UnixMillis(START.0 + 3 * 30_000));
    for (node, step, expected) in [
        (0, 1, &wrong),
        (0, 5, &wrong),
        (0, 2, &Ok(())),
        (1, 2, &used),
        (1, 3, &Ok(())),
    ] {
        assert_eq!(&fixture.verify(node, &fixture.code(step)).await, expected, "{step}");
    }
    let recovery = &fixture.recovery.0;
    assert_eq!(fixture.verify(0, &recovery[0].to_uppercase()).await, Ok(()));
    assert_eq!(fixture.verify(1, &recovery[0]).await, wrong);

    fixture.store.0.quorum.store(false, Ordering::Relaxed);
    for (node, step, expected) in [(0, 3, &used), (0, 4, &Ok(())), (0, 4, &used), (1, 4, &Ok(()))] {
        assert_eq!(&fixture.verify(node, &fixture.code(step)).await, expected, "{step}");
    }
    assert_eq!(fixture.verify(0, &recovery[1]).await, Err(TotpError::NoQuorum));
}

#[tokio::test]
async fn enrollment_ends_with_its_owner_and_is_restored_without_recovery_codes() {
    let fixture = Fixture::new(Account::default()).await;
    let store = &fixture.store;
    let old = alice().enrollment(&store.view()).unwrap().spec.clone();
    store.put("account:alice", old.clone());
    assert_eq!(alice().recovery_codes_left(&store.view()), 10, "the secret is the same");
    let transaction = Transaction {
        deletes: vec![alice().owner.parent()],
        ..Transaction::default()
    };
    store.apply(transaction);
    store.put("alice", Account::default());
    assert_eq!(fixture.verify(0, &fixture.code(1)).await, Err(TotpError::NotEnrolled));
    let subject = Some("first".to_owned());
    store.put("account:alice", Totp { subject, ..old });
    assert_eq!(alice().recovery_codes_left(&store.view()), 0);
    let subject = Some("second".to_owned());
    assert!(TotpUser { subject, ..alice() }.enrollment(&store.view()).is_none());
}

#[tokio::test]
async fn rules_decide_which_logins_need_a_code() {
    let account = with_password("secret");
    let hash_digest = password::digest(&account.password.as_ref().unwrap().0);
    let fixture = Fixture::new(account).await;
    let mut view = View::clone(&fixture.store.view());
    let service = argosy_model::catalog::testing::object("sftp", Service::sftp(22, Vec::new()));
    view.services.insert(name("sftp"), service);
    let key = Credential::Key {
        key: String::new(),
        fingerprint: String::new(),
    };
    let credentials = [Credential::Password { hash_digest }, key];
    let rule = |groups: &[&str], protocols: &[MfaProtocol], networks: &[&str]| MfaRule {
        provider: None,
        groups: groups.iter().map(|group| name(group).into()).collect(),
        protocols: protocols.to_vec(),
        except_networks: networks.iter().map(|network| network.parse().unwrap()).collect(),
    };
    let account = Account {
        groups: vec![name("staff").into()],
        ..Account::default()
    };
    let office = rule(&[], &[], &["192.0.2.0/24"]);
    // The rules, and whether a password and a key need a code.
    for (rules, expected) in [
        (vec![], [true, false]),
        (vec![rule(&["others"], &[], &[])], [true, false]),
        (vec![rule(&[], &[], &["10.0.0.0/8"])], [true, true]),
        (vec![rule(&["staff"], &[MfaProtocol::Ftp], &[])], [false, false]),
        (vec![office.clone()], [false, false]),
        (vec![office, rule(&["staff"], &[MfaProtocol::Ssh], &[])], [true, true]),
    ] {
        let mut settings = Settings::default();
        settings.mfa.required_for.clone_from(&rules);
        let settings = argosy_model::catalog::testing::object("cluster", settings);
        view.settings.insert(name("cluster"), settings);
        let service = name("sftp");
        let context = fixture.nodes[0].auth_context(&view, &service, peer().ip());
        for (credential, needs_code) in credentials.iter().zip(expected) {
            let mut principal = Principal::local(name("alice"), credential.clone());
            let result = context.check_second_factor(&principal, &account);
            assert_eq!(result.err(), needs_code.then_some(TotpError::CodeRequired), "{rules:?}");
            principal.second_factor = Some(fixture.secret.id());
            assert_eq!(context.check_second_factor(&principal, &account), Ok(()));
            principal.second_factor = Some(TotpId::default());
            assert_eq!(
                context.check_second_factor(&principal, &account),
                Err(TotpError::Replaced)
            );
        }
    }
}

#[tokio::test]
async fn correct_password_does_not_reset_the_count_of_wrong_codes() {
    let fixture = Fixture::new(with_password("secret")).await;
    let mut settings = Settings {
        login_delay: TimeSpan::millis(0),
        ..Settings::default()
    };
    settings.throttle.max_failures_per_account = 3;
    fixture.store.put("cluster", settings);
    let node = &fixture.nodes[0];
    let service = name("sftp");
    let log_in = async |text: &str| {
        let (password, code) = node.split_code("alice", text, &service, peer());
        let principal = node
            .authenticate_password("alice", password, &service, peer().ip())
            .await?;
        node.verify_appended_code(principal, code, peer()).await
    };
    for _ in 0..3 {
        assert_eq!(log_in("secret000000").await, Err(TotpError::WrongCode.into()));
    }
    let result = log_in(&format!("secret{}", fixture.code(1))).await;
    assert!(matches!(result, Err(AuthError::Throttled(_))), "{result:?}");
    assert_eq!(node.split_code("bob", "secret000000", &service, peer()).1, None);
}
