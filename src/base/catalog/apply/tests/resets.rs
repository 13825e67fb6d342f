use argosy_model::catalog::tables::shares::ShareOp;

use super::shares::{only, share};
use super::*;

fn alice(password: Option<&str>, changed_at: i64) -> Transaction {
    let spec = Account {
        password: password.map(|hash| PasswordHash(hash.to_owned())),
        password_state: PasswordState {
            changed_at: Some(UnixMillis(changed_at)),
            ..PasswordState::default()
        },
        ..Account::default()
    };
    put("alice", Spec::Account(spec))
}

fn anna(password: &str) -> Transaction {
    let spec = Administrator {
        password: Some(PasswordHash(password.to_owned())),
        ..Administrator::new(AdminRole::Owner)
    };
    put("anna", Spec::Administrator(spec))
}

fn keeping(mut transaction: Transaction) -> Transaction {
    transaction.keep_credentials = transaction.keys().collect();
    transaction
}

#[test]
fn reset_revokes_links_and_a_self_enrolled_second_factor() {
    let owner = Actor::Account {
        name: name("alice").into(),
    };

    for (case, actor, change, self_enrolled, has_factor, has_link) in [
        ("reset", root(), alice(Some("new"), 2), true, false, false),
        ("issued factor", root(), alice(Some("new"), 2), false, true, false),
        ("kept", root(), keeping(alice(Some("new"), 2)), true, true, true),
        ("removal", root(), alice(None, 2), true, true, false),
        ("rehash", root(), alice(Some("new"), 1), true, true, true),
        ("own change", owner, alice(Some("new"), 2), true, true, false),
    ] {
        let mut fixture = Fixture::new();
        let totp = Totp {
            self_enrolled,
            ..Totp::default()
        };
        for transaction in [
            alice(Some("old"), 1),
            put("account:alice", Spec::Totp(totp)),
            only(OperationalOp::Share(ShareOp::Create(Box::new(share("a", 200))))),
        ] {
            assert_eq!(fixture.apply_as_root(transaction), Outcome::Applied, "{case}");
        }

        assert_eq!(fixture.apply_as(actor, change), Outcome::Applied, "{case}");

        let view = &fixture.catalog.view;
        assert_eq!(view.contains(Kind::Totp, &name("account:alice")), has_factor, "{case}");
        assert_eq!(view.operational.shares.all().len(), usize::from(has_link), "{case}");
        fixture.check_restored();
    }
}

#[test]
fn reset_revokes_the_api_tokens_that_came_from_the_password() {
    let token = |token: &str, secret: u8| {
        let spec = ApiToken {
            administrator: name("root").into(),
            tenants: AllowList::Any,
            secret_hash: [secret; 32],
            expires_at: None,
        };
        put(token, Spec::ApiToken(spec))
    };

    for (by_holder, change, survives) in [
        (false, anna("new"), false),
        (false, keeping(anna("new")), true),
        (false, anna("old"), true),
        (true, anna("new"), true),
    ] {
        let mut fixture = Fixture::new();
        fixture.apply_as_root(anna("old"));

        let session = Actor::Session(Box::new(AdminSession {
            id: [1; 16],
            user: AdminUser::Local {
                name: name("anna"),
                revision: fixture.revision,
            },
            totp: None,
            started_at: UnixMillis(0),
            expires_at: UnixMillis(1000),
        }));
        let first = Actor::Administrator {
            name: name("root"),
            token: name("first"),
            secret_hash: [1; 32],
        };
        let resetter = if by_holder { session.clone() } else { root() };

        for (actor, transaction) in [
            (session, token("first", 1)),
            (first, token("second", 2)),
            (root(), token("other", 3)),
            (resetter, change),
        ] {
            assert_eq!(fixture.apply_as(actor, transaction), Outcome::Applied);
        }

        let exists = |token: &str| fixture.catalog.view.contains(Kind::ApiToken, &name(token));
        assert_eq!(["first", "second", "other"].map(exists), [survives, survives, true]);
        fixture.check_restored();
    }
}
