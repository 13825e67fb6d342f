use super::*;

/// Checks the message of each rejection, and that its stored form has no prose and can be decoded again.
#[track_caller]
fn check<const N: usize>(case: &mut Case, refused: [(Actor, Transaction, &str); N]) {
    for (actor, transaction, words) in refused {
        match case.change(actor, transaction) {
            Outcome::Rejected(rejection) => {
                assert_eq!(rejection.to_string(), words);
                let outcome = Outcome::Rejected(rejection);
                let stored = Catalog::encode_outcome(&outcome);
                assert!(!stored.contains(&b' '), "{}", String::from_utf8_lossy(&stored));
                assert_eq!(Catalog::decode_outcome(&stored).unwrap(), outcome);
            }
            Outcome::Applied => panic!("this was taken: {words}"),
        }
    }
}

fn set_up<const N: usize>(objects: [(&str, Spec); N]) -> Case {
    let mut case = Case::new();
    for (text, spec) in objects {
        assert_eq!(case.root(put(text, spec)), Outcome::Applied, "{text}");
    }
    case
}

fn lock(token: u128, who: &str) -> Lock {
    Lock {
        token,
        place: StoragePath {
            storage: name("files"),
            path: VirtualPath::parse(token.to_string().as_bytes()).unwrap(),
        },
        infinite: false,
        exclusive: true,
        account: name(who),
        owner: String::new(),
        until: UnixMillis(1_000),
    }
}

fn held(held: Vec<EphemeralOp>) -> Transaction {
    Transaction {
        held,
        ..Transaction::default()
    }
}

#[test]
fn an_unauthorized_actor_is_rejected_with_the_reason() {
    let administrator = |role, enabled| {
        Spec::Administrator(Administrator {
            enabled,
            role,
            password: None,
        })
    };
    let token = |of: &str, end: Option<i64>| {
        Spec::ApiToken(ApiToken {
            administrator: name(of).into(),
            secret_hash: [0; 32],
            expires_at: end.map(UnixMillis),
        })
    };
    let Spec::Account(plain) = account("files") else {
        unreachable!();
    };
    let alice = Account {
        locked_credentials: vec![OwnCredential::Keys],
        ..plain.clone()
    };
    let idle = Account {
        enabled: false,
        ..plain
    };
    let mut case = set_up([
        ("olga", administrator(AdminRole::Operator, true)),
        ("vera", administrator(AdminRole::Viewer, true)),
        ("off", administrator(AdminRole::Owner, false)),
        ("o", token("olga", None)),
        ("late", token("olga", Some(100))),
        ("v", token("vera", None)),
        ("alice", Spec::Account(alice.clone())),
        ("idle", Spec::Account(idle)),
    ]);
    let by = |who: &str, token: &str, secret| Actor::Administrator {
        name: name(who),
        token: name(token),
        secret_hash: [secret; 32],
    };
    let own = |who: &str| Actor::Account { name: name(who) };
    let any = || put("other", storage());
    let key = AuthorizedKey {
        key: "ssh-ed25519 AAAA".to_owned(),
        comment: String::new(),
        expires_at: None,
    };
    let with_key = Account {
        keys: vec![key],
        ..alice.clone()
    };
    let of_account = AccountToken {
        name: name("laptop"),
        secret_hash: [1; 32],
        scope: TokenScope {
            rights: TokenRights::All,
            folder: VirtualPath::root(),
        },
        created_at: UnixMillis(0),
        expires_at: None,
    };
    let with_tokens = Account {
        tokens: vec![of_account; limits::TOKENS_MAX + 1],
        ..alice
    };
    let seen = Transaction {
        seen: vec![(name("alice"), 1)],
        ..Transaction::default()
    };
    let locking = || held(vec![EphemeralOp::Take(lock(1, "idle"))]);
    check(
        &mut case,
        [
            (
                by("gone", "o", 0),
                any(),
                "administrator `gone` does not exist any more",
            ),
            (by("off", "o", 0), any(), "administrator `off` is disabled"),
            (by("olga", "gone", 0), any(), "token `gone` was deleted"),
            (
                by("vera", "o", 0),
                any(),
                "token `o` is not one of administrator `vera`",
            ),
            (by("olga", "o", 1), any(), "the secret of token `o` was replaced"),
            (by("olga", "late", 0), any(), "token `late` has expired"),
            (
                by("olga", "o", 0),
                any(),
                "changing the kind `storage` needs the role `owner`; olga has `operator`",
            ),
            (
                by("olga", "o", 0),
                seen,
                "only the nodes report which accounts were used",
            ),
            (
                by("vera", "v", 0),
                locking(),
                "vera may not change the locks or web sessions of accounts",
            ),
            (own("gone"), any(), "account `gone` does not exist any more"),
            (own("idle"), any(), "account `idle` is disabled"),
            (
                own("alice"),
                locking(),
                "account `alice` may change only its own locks and web sessions, and nothing else in the same change",
            ),
            (
                own("alice"),
                any(),
                "account `alice` may change its own password, keys and tokens, nothing else",
            ),
            (
                own("alice"),
                put("alice", Spec::Account(with_key)),
                "account `alice` may not change its own keys",
            ),
            (
                own("alice"),
                put("alice", Spec::Account(with_tokens)),
                "account `alice` would have too many keys or tokens",
            ),
        ],
    );
}

#[test]
fn inconsistent_objects_are_rejected_with_the_reason() {
    let waits = Certificate {
        issued: None,
        requested: None,
        created_at: UnixMillis(0),
    };
    let mut case = set_up([
        ("one", Spec::Service(Service::sftp(22, Vec::new()))),
        ("asked", Spec::Certificate(waits)),
        ("ssh", Spec::Authority(Authority::ssh_user(Vec::new()))),
    ]);
    let groups: Vec<Name> = (0..=limits::INHERITED_MAX)
        .map(|number| name(&format!("g{number}")))
        .collect();
    let all = Transaction {
        puts: groups.iter().map(|name| (name.clone(), group(&[]))).collect(),
        ..Transaction::default()
    };
    assert_eq!(case.root(all), Outcome::Applied);
    let member = |groups: &[Name]| {
        Spec::Account(Account {
            groups: groups.iter().cloned().map(Ref::from).collect(),
            ..Account::default()
        })
    };
    assert_eq!(case.root(put("bob", member(&groups[1..]))), Outcome::Applied);
    let above = Group {
        groups: groups.iter().cloned().map(Ref::from).collect(),
        ..Group::default()
    };
    let https = |tls| {
        Spec::Service(Service {
            tls,
            ..Service::http(ServiceKind::Https, 443)
        })
    };
    let showing = TlsSettings {
        certificates: vec![name("asked").into()],
        ..TlsSettings::default()
    };
    let trusting = Service {
        tls: TlsSettings {
            authorities: vec![name("ssh").into()],
            ..TlsSettings::default()
        },
        ..Service::sftp(23, Vec::new())
    };
    let mut twice = put("alice", account("files"));
    twice.deletes.push(key(Kind::Account, "alice"));
    let refused = [
        (twice, "account `alice` is named twice in one change"),
        (
            put("other", Spec::Settings(Settings::default())),
            "there is one settings object, and its name is `cluster`",
        ),
        (
            delete(Kind::Administrator, "root"),
            "no enabled administrator with the role `owner` would be left; make another owner first",
        ),
        (
            put("a", group(&["a"])),
            "group `a` would inherit from itself, through `a`; break the circle",
        ),
        (
            put("above", Spec::Group(above)),
            "group `above` would inherit from more than 200 groups or roles; name fewer",
        ),
        (
            put("alice", member(&groups)),
            "account `alice` would inherit from more than 200 groups or roles; name fewer",
        ),
        (
            put("g7", group(&["g0"])),
            "account `bob` would inherit from more than 200 groups or roles, and so be denied everything; take it out of \
             some first, or name fewer here",
        ),
        (
            put("two", Spec::Service(Service::sftp(22, Vec::new()))),
            "services `one` and `two` both want port 22",
        ),
        (
            put("two", https(TlsSettings::default())),
            "service `two` has no certificate; name one in `tls.certificates`, or disable the service",
        ),
        (
            put("two", https(showing)),
            "service `two` would use certificate `asked`, which is not signed yet; add its chain first",
        ),
        (
            put("two", Spec::Service(trusting)),
            "service `two` would trust authority `ssh` here, which is not of the kind `tls-client`",
        ),
    ];
    check(&mut case, refused.map(|(change, words)| (root(), change, words)));
}

#[test]
fn a_change_over_a_limit_is_rejected_with_the_limit() {
    let mut case = set_up([("bob", account("files"))]);
    let take =
        |tokens: std::ops::Range<u128>| held(tokens.map(|token| EphemeralOp::Take(lock(token, "bob"))).collect());
    for hundred in 0..20 {
        let locks = take(hundred * 100..(hundred + 1) * 100);
        assert_eq!(case.root(locks), Outcome::Applied);
    }
    let long = Lock {
        owner: "x".repeat(1_025),
        ..lock(5_000, "bob")
    };
    let renewing = EphemeralOp::Renew {
        token: 5_000,
        account: name("bob"),
        until: UnixMillis(2_000),
    };
    let steps = Transaction {
        deletes: vec![key(Kind::Ban, "b"); 10_001],
        ..Transaction::default()
    };
    let seen = Transaction {
        seen: vec![(name("bob"), 1); 10_001],
        ..Transaction::default()
    };
    let refused = [
        (steps, "10001 changes at a time are over the limit of 10000"),
        (seen, "a report of more than 10000 accounts is refused"),
        (
            take(5_000..5_101),
            "more than 100 changes of locks or web sessions at a time are refused",
        ),
        (
            held(vec![EphemeralOp::Take(long)]),
            "a lock's owner has more than 1024 bytes",
        ),
        (take(7..8), "there is a lock with this token already"),
        (
            take(5_000..5_001),
            "there are too many locks (2000 of an account, 20000 of all); release some or wait for their end",
        ),
        (held(vec![renewing]), "the lock has ended"),
    ];
    check(&mut case, refused.map(|(change, words)| (root(), change, words)));
}
