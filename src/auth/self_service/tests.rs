use std::net::SocketAddr;

use argosy_model::catalog::{RequiredAuth, TokenRights, View};
use argosy_model::path::VirtualPath;
use argosy_session::{NewSession, Registry};

use super::*;
use crate::password_change::ChangeOwnAccount;
use crate::tests::{HERE, NOW, World, account};

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB9dG4kjRhQTtWTVzd2t27+t0DEHBPW7iOD23TUiYLio";

/// Writes into the world's view, as a cluster would; the first `stale` changes find that somebody was faster.
struct Catalog {
    view: std::sync::Weak<parking_lot::Mutex<Arc<View>>>,
    stale: std::sync::atomic::AtomicUsize,
    told: parking_lot::Mutex<Vec<(&'static str, String)>>,
}

impl ChangeOwnAccount for Catalog {
    fn change(&self, change: OwnChange) -> futures_util::future::BoxFuture<'_, Result<(), NotWritten>> {
        use std::sync::atomic::Ordering::SeqCst;
        let faster = self.stale.fetch_update(SeqCst, SeqCst, |left| left.checked_sub(1));
        if faster.is_ok() {
            return Box::pin(std::future::ready(Err(NotWritten::Stale)));
        }
        let shared = self.view.upgrade().unwrap();
        let mut view = View::clone(&shared.lock());
        let mut object = Object::clone(&view.accounts.get(&change.account).unwrap());
        assert_eq!((object.revision, change.peer.ip()), (change.revision, HERE));
        assert_eq!(change.protocol, "http");
        object.spec = change.spec;
        object.revision += 1;
        view.accounts.insert(change.account, Arc::new(object));
        *shared.lock() = Arc::new(view);
        self.told.lock().push((change.what, change.subject));
        Box::pin(std::future::ready(Ok(())))
    }
}

struct Own {
    world: World,
    catalog: Arc<Catalog>,
    registry: Arc<Registry>,
    begun: std::cell::Cell<u128>,
}

fn service() -> Name {
    Name::parse("web").unwrap()
}

impl Own {
    fn with(account: Account) -> Self {
        let world = World::with(account);
        let mut view = View::clone(&world.view.lock());
        let web = Object {
            name: service(),
            spec: argosy_model::catalog::Service::http(argosy_model::catalog::ServiceKind::Http, 80),
            revision: 1,
            changed_by: String::new(),
            changed_at: NOW,
        };
        view.services.insert(service(), Arc::new(web));
        *world.view.lock() = Arc::new(view);
        let catalog = Arc::new(Catalog {
            view: Arc::downgrade(&world.view),
            stale: 0.into(),
            told: parking_lot::Mutex::default(),
        });
        world.authenticator.change_accounts_through(catalog.clone());
        Self {
            world,
            catalog,
            registry: Arc::default(),
            begun: std::cell::Cell::new(0),
        }
    }

    fn session(&self, principal: Principal) -> argosy_session::Registered {
        let new = NewSession {
            principal,
            service: service(),
            protocol: "http",
            peer: SocketAddr::new(HERE, 5),
            started_at: NOW,
            account_max: None,
            service_max: 100,
        };
        let id = self.begun.replace(self.begun.get() + 1);
        self.registry.register(argosy_model::ids::SessionId(id), new).unwrap()
    }

    /// Signed in by the key that the account begins with.
    fn signed_in(&self) -> argosy_session::Registered {
        self.session(Principal {
            account: Name::parse("alice").unwrap(),
            credential: Credential::Key {
                key: "first".to_owned(),
                fingerprint: String::new(),
            },
        })
    }

    async fn make(&self, name: &str, expires_at: Option<UnixMillis>) -> Result<Zeroizing<String>, SelfServiceError> {
        let new = NewToken {
            name: Name::parse(name).unwrap(),
            scope: TokenScope {
                rights: TokenRights::Read,
                folder: VirtualPath::root(),
            },
            expires_at,
        };
        let session = self.signed_in();
        let authenticator = &self.world.authenticator;
        authenticator.make_token(session.session(), "node-1", new).await
    }

    fn token(&self, shown: &str, claimed: Option<&str>) -> Result<Principal, String> {
        let proven = self.world.authenticator.token(shown, claimed, &service(), HERE);
        proven.map_err(|refused| refused.to_string())
    }

    fn change(&self, change: impl FnOnce(&mut Account)) {
        let present = self.world.view.lock().account("alice").unwrap();
        let mut spec = present.spec.clone();
        change(&mut spec);
        self.world.put(spec);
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
async fn a_token_lets_in_whatever_the_account_must_prove_and_ends_with_what_it_stands_on() {
    let own = Own::with(with_key());
    let secret = own.make("laptop", Some(UnixMillis(NOW.0 + 1))).await.unwrap();
    assert!(secret.starts_with(TOKEN_PREFIX) && secret.len() <= TOKEN_BYTES_MAX);
    let stored = own.world.view.lock().account("alice").unwrap();
    assert!(
        !format!("{stored:?}").contains(&secret[TOKEN_PREFIX.len()..]),
        "the secret is not kept"
    );
    for claimed in [None, Some("alice")] {
        let principal = own.token(&secret, claimed).unwrap();
        assert_eq!(principal.credential.shown(), "token \"laptop\"");
        let session = own.session(principal);
        let judged = |own: &Own| own.world.authenticator.judge_new(session.session(), "node-1");
        assert_eq!(judged(&own), Ok(()));
        for proofs in [RequiredAuth::Password, RequiredAuth::Key, RequiredAuth::PasswordAndKey] {
            own.change(|alice| alice.required_auth = proofs);
            assert_eq!(judged(&own), Ok(()), "{proofs:?}");
        }
        own.change(|alice| alice.enabled = false);
        assert!(judged(&own).is_err() && own.token(&secret, claimed).is_err());
        own.change(|alice| alice.enabled = true);
        let tokens = stored.spec.tokens.clone();
        own.change(|alice| alice.tokens.clear());
        assert!(judged(&own).unwrap_err().to_string().contains("deleted"));
        assert!(own.token(&secret, claimed).unwrap_err().contains("no such token"));
        own.change(|alice| alice.tokens = tokens.clone());
        own.change(|alice| alice.tokens[0].expires_at = Some(NOW));
        assert!(judged(&own).unwrap_err().to_string().contains("expired"));
        assert!(own.token(&secret, claimed).unwrap_err().contains("expired"));
        own.change(|alice| alice.tokens = tokens);
    }
    assert!(own.token(&secret, Some("bob")).unwrap_err().contains("another account"));
}

#[tokio::test]
async fn what_is_no_token_is_refused() {
    let own = Own::with(with_key());
    let secret = own.make("laptop", None).await.unwrap();
    let name = URL_SAFE_NO_PAD.encode("alice");
    let bob = secret.replace(&name, &URL_SAFE_NO_PAD.encode("bob"));
    let mut wrong = secret.to_string();
    wrong.replace_range(TOKEN_PREFIX.len()..=TOKEN_PREFIX.len(), "_");
    for shown in [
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
        if shown != &**secret {
            assert!(own.token(shown, None).is_err(), "{shown}");
        }
    }
    assert!(own.token(&secret, None).is_ok());
}

#[tokio::test]
async fn tokens_are_bounded_and_a_name_is_used_once() {
    let own = Own::with(with_key());
    own.make("laptop", None).await.unwrap();
    assert!(matches!(
        own.make("laptop", None).await,
        Err(SelfServiceError::Invalid(_))
    ));
    assert!(matches!(
        own.make("past", Some(NOW)).await,
        Err(SelfServiceError::Invalid(_))
    ));
    for number in 1..TOKENS_MAX {
        own.make(&format!("t{number}"), None).await.unwrap();
    }
    let one_more = own.make("one more", None).await.unwrap_err();
    assert!(one_more.to_string().contains("50 tokens"), "{one_more}");
    // One that has ended makes room.
    own.change(|alice| alice.tokens[3].expires_at = Some(NOW));
    own.make("one more", None).await.unwrap();
}

#[tokio::test]
async fn an_account_changes_its_keys_and_tokens_also_while_others_change_it_but_not_by_a_token() {
    let own = Own::with(with_key());
    let authenticator = &own.world.authenticator;
    let registered = own.signed_in();
    let session = registered.session();
    let key = |line: &str| NewKey {
        line: line.to_owned(),
        comment: Some(String::new()),
        expires_at: None,
    };
    own.catalog.stale.store(2, std::sync::atomic::Ordering::SeqCst);
    let line = format!("{KEY} alice@laptop\n");
    let fingerprint = authenticator.add_key(session, "node-1", key(&line)).await.unwrap();
    let twice = authenticator.add_key(session, "node-1", key(&line)).await;
    assert!(matches!(twice, Err(SelfServiceError::Invalid(_))), "{twice:?}");
    let private = authenticator
        .add_key(session, "node-1", key("-----BEGIN PRIVATE KEY-----"))
        .await;
    assert!(private.unwrap_err().to_string().contains("private key"));
    let secret = own.make("laptop", None).await.unwrap();
    let by_token = own.session(own.token(&secret, None).unwrap());
    let refused = authenticator
        .delete_key(by_token.session(), "node-1", &fingerprint)
        .await;
    assert!(matches!(refused, Err(SelfServiceError::Forbidden(_))), "{refused:?}");
    for (gone, found) in [("SHA256:none", false), (&*fingerprint, true), (&*fingerprint, false)] {
        let deleted = authenticator.delete_key(session, "node-1", gone).await;
        assert_eq!(deleted.is_ok(), found, "{gone}: {deleted:?}");
    }
    authenticator.delete_token(session, "node-1", "laptop").await.unwrap();
    let missing = authenticator.delete_token(session, "node-1", "laptop").await;
    assert!(matches!(missing, Err(SelfServiceError::Missing(_))), "{missing:?}");
    let told = own.catalog.told.lock().clone();
    let expected = [
        ("key-added", &*fingerprint),
        ("token-created", "laptop"),
        ("key-deleted", &fingerprint),
        ("token-deleted", "laptop"),
    ];
    assert_eq!(told, expected.map(|(what, subject)| (what, subject.to_owned())));
    // What it came by was taken away: it changes nothing any more.
    own.change(|alice| alice.keys.clear());
    let late = authenticator.add_key(session, "node-1", key(&line)).await;
    assert!(matches!(late, Err(SelfServiceError::Forbidden(_))), "{late:?}");
}

#[tokio::test]
async fn what_an_administrator_keeps_the_account_does_not_change() {
    let own = Own::with(Account {
        locked_credentials: vec![OwnCredential::Tokens],
        ..with_key()
    });
    let refused = own.make("laptop", None).await;
    assert!(matches!(refused, Err(SelfServiceError::Forbidden(_))), "{refused:?}");
    own.change(|alice| alice.locked_credentials = vec![OwnCredential::Keys]);
    own.make("laptop", None).await.unwrap();
}

#[tokio::test]
async fn an_account_cannot_fill_the_history_with_changes_of_itself() {
    let own = Own::with(with_key());
    let session = own.signed_in();
    let delete = || {
        own.world
            .authenticator
            .delete_token(session.session(), "node-1", "laptop")
    };
    for _ in 0..OWN_CHANGES_MAX / 2 {
        own.make("laptop", None).await.unwrap();
        delete().await.unwrap();
    }
    assert!(matches!(
        own.make("laptop", None).await,
        Err(SelfServiceError::TooMany(_))
    ));
    let later = UnixMillis(NOW.0 + OWN_CHANGES_WITHIN_MILLIS);
    own.world.authenticator.inner.clock.set(later);
    own.make("laptop", None).await.unwrap();
}
