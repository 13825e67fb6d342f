use super::*;

#[test]
fn account_can_change_only_own_unlocked_credentials() {
    let mut fixture = Fixture::new();
    fixture.apply_as_root(put("alice", account("files")));
    fixture.apply_as_root(put("bob", account("files")));
    let Spec::Account(plain) = account("files") else {
        unreachable!();
    };
    let with_password = Spec::Account(Account {
        password: Some(PasswordHash("$argon2id$new".to_owned())),
        ..plain.clone()
    });
    let with_key = Account {
        keys: vec![AuthorizedKey {
            key: "ssh-ed25519 AAAA".to_owned(),
            comment: String::new(),
            expires_at: None,
        }],
        ..plain.clone()
    };
    let with_token = Account {
        tokens: vec![AccountToken {
            name: name("laptop"),
            secret_hash: [1; 32],
            scope: TokenScope {
                access: TokenAccess::All,
                folder: VirtualPath::root(),
            },
            created_at: UnixMillis(0),
            expires_at: None,
            totp: None,
        }],
        ..plain.clone()
    };
    let with_networks = Account {
        allowed_networks: AllowList::Only(vec!["10.0.0.0/8".parse().unwrap()]),
        ..with_key.clone()
    };
    let too_many = Account {
        tokens: vec![with_token.tokens[0].clone(); limits::MAX_TOKENS + 1],
        ..plain.clone()
    };
    let disabled = Spec::Account(Account {
        enabled: false,
        ..plain.clone()
    });
    let delete = Transaction {
        deletes: vec![key(Kind::Account, "alice")],
        ..Transaction::default()
    };
    for (account_name, transaction, allowed) in [
        ("alice", put("alice", with_password.clone()), true),
        ("bob", put("alice", with_password.clone()), false),
        ("alice", put("alice", disabled), false),
        ("alice", delete, false),
        ("carol", put("carol", with_password.clone()), false),
        ("alice", put("alice", Spec::Account(plain.clone())), true),
        ("alice", put("alice", Spec::Account(with_networks)), false),
        ("alice", put("alice", Spec::Account(too_many)), false),
        ("alice", put("alice", Spec::Account(with_key.clone())), true),
        ("alice", put("alice", Spec::Account(with_token.clone())), true),
    ] {
        let outcome = fixture.apply_as(
            Actor::Account {
                name: name(account_name).into(),
            },
            transaction.clone(),
        );
        assert_eq!(
            outcome == Outcome::Applied,
            allowed,
            "{account_name}: {transaction:?}: {outcome:?}"
        );
    }
    let Spec::Account(with_password) = with_password else {
        unreachable!();
    };
    for (credential, changed) in [
        (CredentialKind::Password, with_password.clone()),
        (CredentialKind::Keys, with_key),
        (CredentialKind::Tokens, with_token),
    ] {
        for (must_change, allowed) in [(false, false), (true, credential == CredentialKind::Password)] {
            let with_lock = |account: &Account| Account {
                locked_credentials: vec![credential],
                ..account.clone()
            };
            let mut before = with_lock(&plain);
            before.password_state.must_change = must_change;
            fixture.apply_as_root(put("alice", Spec::Account(before.clone())));
            let mut after = with_lock(&changed);
            after.password_state.must_change = must_change && credential != CredentialKind::Password;
            let outcome = fixture.apply_as(
                Actor::Account {
                    name: name("alice").into(),
                },
                put("alice", Spec::Account(after)),
            );
            assert_eq!(
                outcome == Outcome::Applied,
                allowed,
                "{credential:?} {must_change}: {outcome:?}"
            );
        }
    }
}
