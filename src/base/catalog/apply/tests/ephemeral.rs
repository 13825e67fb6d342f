use super::*;

#[test]
fn locks_are_per_account_skip_history_and_cascade() {
    let mut fixture = Fixture::new();
    for account_name in ["alice", "bob"] {
        fixture.apply_as_root(put(account_name, account("files")));
    }
    let actor = |account_name: &str| Actor::Account {
        name: account_name.parse().unwrap(),
    };
    let acquire = |account_name: &str, token| Transaction {
        ephemeral_ops: vec![EphemeralOp::Acquire(Lock {
            token,
            location: StoragePath {
                storage: name("files"),
                path: VirtualPath::parse(b"/a").unwrap(),
            },
            infinite: false,
            exclusive: true,
            account: account_name.parse().unwrap(),
            owner: String::new(),
            until: UnixMillis(1_000),
        })],
        ..Transaction::default()
    };
    let history = fixture.catalog.history.clone();
    let forbidden = fixture.apply_as(actor("bob"), acquire("alice", 1));
    assert!(
        matches!(forbidden, Outcome::Rejected(Rejection::Forbidden { .. })),
        "{forbidden:?}"
    );
    assert_eq!(fixture.apply_as(actor("alice"), acquire("alice", 1)), Outcome::Applied);
    let locked = Outcome::Rejected(Rejection::Locked { token: 1 });
    assert_eq!(fixture.apply_as(actor("bob"), acquire("bob", 2)), locked);
    let signed_out = RevokedSession {
        account: name("bob").into(),
        until: UnixMillis(1_000),
    };
    let sign_out = Transaction {
        ephemeral_ops: vec![EphemeralOp::SignOut {
            session: 7,
            revoked: signed_out,
        }],
        ..Transaction::default()
    };
    assert_eq!(fixture.apply_as(actor("bob"), sign_out.clone()), Outcome::Applied);
    assert_eq!(fixture.catalog.history, history);
    // A disabled account can still sign out.
    let mut disabled = fixture.catalog.view.accounts.get(&name("bob")).unwrap().spec.clone();
    disabled.enabled = false;
    fixture.apply_as_root(put("bob", disabled.into()));
    assert_eq!(fixture.apply_as(actor("bob"), sign_out), Outcome::Applied);
    fixture.apply_as_root(put("bob", account("files")));
    // Restoring from the stored rows yields the same state.
    let rows = || fixture.rows.iter().map(|(key, value)| (&key[..], value));
    assert_eq!(
        Catalog::restore(&mut rows()).unwrap().view.ephemeral,
        fixture.catalog.view.ephemeral
    );
    let delete = Transaction {
        deletes: vec![key(Kind::Account, "alice")],
        ..Transaction::default()
    };
    assert_eq!(fixture.apply_as_root(delete), Outcome::Applied);
    assert!(fixture.catalog.view.ephemeral.lock(1).is_none() && fixture.catalog.view.ephemeral.is_signed_out(7));
    assert!(!fixture.rows.keys().any(|key| key.starts_with(b"lock/")));
    assert_eq!(fixture.apply_as(actor("bob"), acquire("bob", 2)), Outcome::Applied);

    // A user of a provider owns neither the locks nor the account of the same name.
    let release = |account_name: &str| Transaction {
        ephemeral_ops: vec![EphemeralOp::Release {
            token: 2,
            account: account_name.parse().unwrap(),
        }],
        ..Transaction::default()
    };
    let is_forbidden = |outcome| matches!(outcome, Outcome::Rejected(Rejection::Forbidden(_)));
    assert!(is_forbidden(fixture.apply_as(actor("corp/bob"), release("corp/bob"))));
    fixture.apply_as_root(put("corp", argosy_model::catalog::IdentityProvider::default().into()));
    assert!(is_forbidden(fixture.apply_as(actor("corp/bob"), release("bob"))));
    assert!(is_forbidden(
        fixture.apply_as(actor("corp/bob"), put("bob", account("files")))
    ));
    assert_eq!(
        fixture.apply_as(actor("corp/bob"), release("corp/bob")),
        Outcome::Applied
    );
    assert!(fixture.catalog.view.ephemeral.lock(2).is_some());
    fixture.apply_as(actor("bob"), release("bob"));
    assert_eq!(
        fixture.apply_as(actor("corp/bob"), acquire("corp/bob", 3)),
        Outcome::Applied
    );
    fixture.apply_as_root(super::delete(Kind::Account, "bob"));
    assert!(fixture.catalog.view.ephemeral.lock(3).is_some());
    fixture.apply_as_root(super::delete(Kind::IdentityProvider, "corp"));
    assert!(fixture.catalog.view.ephemeral.lock(3).is_none());
}
