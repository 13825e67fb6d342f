use super::*;

#[test]
fn an_account_changes_its_own_credentials_unless_they_are_fixed_and_nothing_else() {
    let mut case = Case::new();
    case.root(put("alice", account("files")));
    case.root(put("bob", account("files")));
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
                rights: TokenRights::All,
                folder: VirtualPath::root(),
            },
            created_at: UnixMillis(0),
            expires_at: None,
        }],
        ..plain.clone()
    };
    let more_sources = Account {
        allowed_networks: vec!["10.0.0.0/8".parse().unwrap()],
        ..with_key.clone()
    };
    let too_many = Account {
        tokens: vec![with_token.tokens[0].clone(); limits::TOKENS_MAX + 1],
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
    for (who, transaction, allowed) in [
        ("alice", put("alice", with_password.clone()), true),
        ("bob", put("alice", with_password.clone()), false),
        ("alice", put("alice", disabled), false),
        ("alice", delete, false),
        ("carol", put("carol", with_password.clone()), false),
        ("alice", put("alice", Spec::Account(plain.clone())), true),
        ("alice", put("alice", Spec::Account(more_sources)), false),
        ("alice", put("alice", Spec::Account(too_many)), false),
        ("alice", put("alice", Spec::Account(with_key.clone())), true),
        ("alice", put("alice", Spec::Account(with_token.clone())), true),
    ] {
        let outcome = case.change(Actor::Account { name: name(who) }, transaction.clone());
        assert_eq!(
            outcome == Outcome::Applied,
            allowed,
            "{who}: {transaction:?}: {outcome:?}"
        );
    }
    let Spec::Account(with_password) = with_password else {
        unreachable!();
    };
    for (own, changed) in [
        (OwnCredential::Password, with_password.clone()),
        (OwnCredential::Keys, with_key),
        (OwnCredential::Tokens, with_token),
    ] {
        for (must_change, allowed) in [(false, false), (true, own == OwnCredential::Password)] {
            let fixed = |account: &Account| Account {
                locked_credentials: vec![own],
                ..account.clone()
            };
            let mut before = fixed(&plain);
            before.password_state.must_change = must_change;
            case.root(put("alice", Spec::Account(before.clone())));
            let mut after = fixed(&changed);
            after.password_state.must_change = must_change && own != OwnCredential::Password;
            let outcome = case.change(
                Actor::Account { name: name("alice") },
                put("alice", Spec::Account(after)),
            );
            assert_eq!(
                outcome == Outcome::Applied,
                allowed,
                "{own:?} {must_change}: {outcome:?}"
            );
        }
    }
}
