use super::*;

/// Checks the message of each rejection, and that its stored form has no prose and can be decoded again.
#[track_caller]
fn check<const N: usize>(fixture: &mut Fixture, cases: [(Actor, Transaction, &str); N]) {
    for (actor, transaction, message) in cases {
        match fixture.apply_as(actor, transaction) {
            Outcome::Rejected(rejection) => {
                assert_eq!(rejection.to_string(), message);
                let outcome = Outcome::Rejected(rejection);
                let stored = Catalog::encode_outcome(&outcome);
                assert!(!stored.contains(&b' '), "{}", String::from_utf8_lossy(&stored));
                assert_eq!(Catalog::decode_outcome(&stored).unwrap(), outcome);
            }
            _ => panic!("the change was accepted, expected: {message}"),
        }
    }
}

fn set_up<const N: usize>(objects: [(&str, Spec); N]) -> Fixture {
    let mut fixture = Fixture::new();
    for (text, spec) in objects {
        assert_eq!(fixture.apply_as_root(put(text, spec)), Outcome::Applied, "{text}");
    }
    fixture
}

fn lock(token: u128, account_name: &str) -> Lock {
    Lock {
        token,
        location: StoragePath {
            storage: name("files"),
            path: VirtualPath::parse(token.to_string().as_bytes()).unwrap(),
        },
        infinite: false,
        exclusive: true,
        account: name(account_name).into(),
        owner: String::new(),
        until: UnixMillis(1_000),
    }
}

fn ephemeral_change(ops: Vec<EphemeralOp>) -> Transaction {
    Transaction {
        ephemeral_ops: ops,
        ..Transaction::default()
    }
}

#[test]
fn rejects_unauthorized_actor_with_reason() {
    let administrator = |role, enabled| {
        Spec::Administrator(Administrator {
            file_content: false,
            email: None,
            tenants: AllowList::Any,
            enabled,
            role,
            password: None,
        })
    };
    let token = |owner: &str, expiry: Option<i64>| {
        Spec::ApiToken(ApiToken {
            tenants: AllowList::Any,
            administrator: name(owner).into(),
            secret_hash: [0; 32],
            expires_at: expiry.map(UnixMillis),
        })
    };
    let Spec::Account(plain) = account("files") else {
        unreachable!();
    };
    let alice = Account {
        locked_credentials: vec![CredentialKind::Keys],
        ..plain.clone()
    };
    let idle = Account {
        enabled: false,
        ..plain
    };
    let mut fixture = set_up([
        ("olga", administrator(AdminRole::Operator, true)),
        ("vera", administrator(AdminRole::Viewer, true)),
        ("off", administrator(AdminRole::Owner, false)),
        ("o", token("olga", None)),
        ("late", token("olga", Some(100))),
        ("v", token("vera", None)),
        ("alice", Spec::Account(alice.clone())),
        ("idle", Spec::Account(idle)),
    ]);
    let as_admin = |account_name: &str, token: &str, secret| Actor::Administrator {
        name: name(account_name),
        token: name(token),
        secret_hash: [secret; 32],
    };
    let as_account = |account_name: &str| Actor::Account {
        name: name(account_name).into(),
    };
    let any_change = || put("other", storage());
    let key = AuthorizedKey {
        key: "ssh-ed25519 AAAA".to_owned(),
        comment: String::new(),
        expires_at: None,
    };
    let with_key = Account {
        keys: vec![key],
        ..alice.clone()
    };
    let account_token = AccountToken {
        name: name("laptop"),
        secret_hash: [1; 32],
        scope: TokenScope {
            access: TokenAccess::All,
            folder: VirtualPath::root(),
        },
        created_at: UnixMillis(0),
        expires_at: None,
        totp: None,
    };
    let with_tokens = Account {
        tokens: vec![account_token; limits::MAX_TOKENS + 1],
        ..alice
    };
    let usage_report = Transaction {
        last_used: vec![(name("alice"), 1)],
        ..Transaction::default()
    };
    let locking = || ephemeral_change(vec![EphemeralOp::Acquire(lock(1, "idle"))]);
    check(
        &mut fixture,
        [
            (
                as_admin("gone", "o", 0),
                any_change(),
                "administrator `gone` no longer exists",
            ),
            (as_admin("off", "o", 0), any_change(), "administrator `off` is disabled"),
            (as_admin("olga", "gone", 0), any_change(), "token `gone` was deleted"),
            (
                as_admin("vera", "o", 0),
                any_change(),
                "token `o` does not belong to administrator `vera`",
            ),
            (
                as_admin("olga", "o", 1),
                any_change(),
                "the secret of token `o` was rotated",
            ),
            (as_admin("olga", "late", 0), any_change(), "token `late` has expired"),
            (
                as_admin("olga", "o", 0),
                any_change(),
                "changing `storage` objects requires the role `owner`; olga has `operator`",
            ),
            (
                as_admin("olga", "o", 0),
                usage_report,
                "only nodes may report account usage",
            ),
            (
                as_admin("vera", "v", 0),
                locking(),
                "vera may not change the locks or web sessions of accounts",
            ),
            (as_account("gone"), any_change(), "account `gone` no longer exists"),
            (as_account("idle"), any_change(), "account `idle` is disabled"),
            (
                as_account("alice"),
                locking(),
                "account `alice` may change only its own locks and web sessions, and nothing else in the same change",
            ),
            (
                as_account("alice"),
                any_change(),
                "account `alice` may change only its own password, keys and tokens",
            ),
            (
                as_account("alice"),
                put("alice", Spec::Account(with_key)),
                "account `alice` may not change its own keys",
            ),
            (
                as_account("alice"),
                put("alice", Spec::Account(with_tokens)),
                "account `alice` would have too many keys or tokens",
            ),
        ],
    );
}

#[test]
fn rejects_inconsistent_objects_with_reason() {
    let unsigned = Certificate::default();
    let mut fixture = set_up([
        ("one", Spec::Service(Service::sftp(22, Vec::new()))),
        ("asked", Spec::Certificate(unsigned)),
        ("ssh", Spec::Authority(Authority::ssh_user(Vec::new()))),
    ]);
    let groups: Vec<Name> = (0..=limits::MAX_INHERITED)
        .map(|number| name(&format!("g{number}")))
        .collect();
    let all = Transaction {
        puts: groups.iter().map(|name| (name.clone(), group(&[]))).collect(),
        ..Transaction::default()
    };
    assert_eq!(fixture.apply_as_root(all), Outcome::Applied);
    let member = |groups: &[Name]| {
        Spec::Account(Account {
            groups: groups.iter().cloned().map(Ref::from).collect(),
            ..Account::default()
        })
    };
    assert_eq!(
        fixture.apply_as_root(put("bob", member(&groups[1..]))),
        Outcome::Applied
    );
    let over_limit = Group {
        groups: groups.iter().cloned().map(Ref::from).collect(),
        ..Group::default()
    };
    let https = |tls| {
        Spec::Service(Service {
            tls,
            ..Service::http(ServiceKind::Https, 443)
        })
    };
    let with_unsigned = TlsSettings {
        certificates: vec![name("asked").into()],
        ..TlsSettings::default()
    };
    let with_ssh_ca = Service {
        tls: TlsSettings {
            authorities: vec![name("ssh").into()],
            ..TlsSettings::default()
        },
        ..Service::sftp(23, Vec::new())
    };
    let mut twice = put("alice", account("files"));
    twice.deletes.push(key(Kind::Account, "alice"));
    let cases = [
        (twice, "account `alice` appears twice in one transaction"),
        (
            put("other", Spec::Settings(Settings::default())),
            "only one settings object can exist, and it must be named `cluster`",
        ),
        (
            delete(Kind::Administrator, "root"),
            "no enabled administrator with the role `owner` would remain; create another owner first",
        ),
        (
            put("a", group(&["a"])),
            "group `a` would inherit from itself through `a`; break the cycle",
        ),
        (
            put("above", Spec::Group(over_limit)),
            "group `above` would inherit from more than 200 groups; remove some of them",
        ),
        (
            put("alice", member(&groups)),
            "account `alice` would inherit from more than 200 groups; remove some of them",
        ),
        (
            put("g7", group(&["g0"])),
            "account `bob` would inherit from more than 200 groups and be denied all access; remove \
                 some from the account or from this object",
        ),
        (
            put("two", Spec::Service(Service::sftp(22, Vec::new()))),
            "services `one` and `two` both use port 22",
        ),
        (
            put("two", https(TlsSettings::default())),
            "service `two` has no certificate; add one to `tls.certificates`, or disable the service",
        ),
        (
            put("two", https(with_unsigned)),
            "service `two` would use certificate `asked`, which is not signed yet; add its chain first",
        ),
        (
            put("two", Spec::Service(with_ssh_ca)),
            "service `two` cannot trust authority `ssh` here; an authority of type `tls-client` is required",
        ),
    ];
    check(&mut fixture, cases.map(|(change, message)| (root(), change, message)));
}

#[test]
fn rejects_change_over_limit_with_reason() {
    let mut fixture = set_up([("bob", account("files"))]);
    let acquire = |tokens: std::ops::Range<u128>| {
        ephemeral_change(tokens.map(|token| EphemeralOp::Acquire(lock(token, "bob"))).collect())
    };
    for batch in 0..20 {
        let locks = acquire(batch * 100..(batch + 1) * 100);
        assert_eq!(fixture.apply_as_root(locks), Outcome::Applied);
    }
    let long = Lock {
        owner: "x".repeat(1_025),
        ..lock(5_000, "bob")
    };
    let renewing = EphemeralOp::Renew {
        token: 5_000,
        account: name("bob").into(),
        until: UnixMillis(2_000),
    };
    let steps = Transaction {
        deletes: vec![key(Kind::Ban, "b"); 10_001],
        ..Transaction::default()
    };
    let usage_report = Transaction {
        last_used: vec![(name("bob"), 1); 10_001],
        ..Transaction::default()
    };
    let cases = [
        (steps, "10001 changes in one transaction exceed the limit of 10000"),
        (usage_report, "a usage report must not contain more than 10000 accounts"),
        (
            acquire(5_000..5_101),
            "a transaction must not contain more than 100 changes to locks or web sessions",
        ),
        (
            ephemeral_change(vec![EphemeralOp::Acquire(long)]),
            "the lock owner must not exceed 1024 bytes",
        ),
        (acquire(7..8), "a lock with this token already exists"),
        (
            acquire(5_000..5_001),
            "too many locks (the limit is 2000 per account, fewer with long paths, and 20000 in total); release some or wait until \
                 they expire",
        ),
        (ephemeral_change(vec![renewing]), "the lock has expired"),
    ];
    check(&mut fixture, cases.map(|(change, message)| (root(), change, message)));
}
