use super::*;

fn administrator(role: AdminRole, enabled: bool) -> Transaction {
    let password = None;
    put(
        "anna",
        Spec::Administrator(Administrator {
            file_content: false,
            email: None,
            tenants: AllowList::Any,
            enabled,
            role,
            password,
        }),
    )
}

fn api_token(administrator: &str, secret: u8, expires_at: Option<i64>) -> Transaction {
    let token = ApiToken {
        tenants: AllowList::Any,
        administrator: name(administrator).into(),
        secret_hash: [secret; 32],
        expires_at: expires_at.map(UnixMillis),
    };
    put("laptop", Spec::ApiToken(token))
}

fn issue(fixture: &mut Fixture, id: u8, issuer: Actor, expires_at: i64) -> Outcome {
    let token = JoinToken {
        issuer: issuer.clone(),
        expires_at: UnixMillis(expires_at),
    };
    let name = JoinToken::name(&[id; 16]).unwrap();
    fixture.apply_as(issuer, put(name.as_str(), token.into()))
}

/// Returns a catalog with token 1 from `anna` and token 2 from root.
fn with_tokens() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.apply_as_root(administrator(AdminRole::Owner, true));
    fixture.apply_as_root(api_token("anna", 0, None));
    let anna = Actor::Administrator {
        name: name("anna"),
        token: name("laptop"),
        secret_hash: [0; 32],
    };
    assert_eq!(issue(&mut fixture, 1, anna, 1_000), Outcome::Applied);
    assert_eq!(issue(&mut fixture, 2, root(), 1_000), Outcome::Applied);
    fixture
}

fn redeem(fixture: &mut Fixture, id: u8, now_ms: u64) -> bool {
    fixture.revision += 1;
    let context = ApplyContext {
        revision: fixture.revision,
        feature_level: Catalog::MAX_FEATURE_LEVEL,
    };
    let redemption = TokenRedemption {
        token: [id; 16],
        node: "node-2",
        address: None,
        now_ms,
    };
    fixture.catalog.redeem_join_token(context, redemption).is_some()
}

#[test]
fn join_token_ends_permanently_with_its_issuer() {
    let delete_both = Transaction {
        deletes: vec![key(Kind::Administrator, "anna"), key(Kind::ApiToken, "laptop")],
        ..Transaction::default()
    };
    for (case, change) in [
        ("revoked", delete(Kind::JoinToken, "0101010101010101")),
        ("deleted", delete_both),
        ("disabled", administrator(AdminRole::Owner, false)),
        ("demoted", administrator(AdminRole::Operator, true)),
        ("API token deleted", delete(Kind::ApiToken, "laptop")),
        ("API token rotated", api_token("anna", 1, None)),
        ("API token reassigned", api_token("root", 0, None)),
        ("API token expired", api_token("anna", 0, Some(100))),
    ] {
        let mut fixture = with_tokens();
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied, "{case}");
        assert_eq!(fixture.catalog.view.join_tokens.len(), 1, "{case}");
        fixture.apply_as_root(administrator(AdminRole::Owner, true));
        fixture.apply_as_root(api_token("anna", 0, None));
        assert!(!redeem(&mut fixture, 1, 100), "{case}");
        assert!(redeem(&mut fixture, 2, 100), "{case}");
    }
}

#[test]
fn join_token_is_redeemed_once_while_valid() {
    let mut fixture = with_tokens();
    fixture.apply_as_root(api_token("anna", 0, Some(500)));
    assert!(!redeem(&mut fixture, 3, 100), "the token is unknown");
    assert!(!redeem(&mut fixture, 2, 1_000), "the token has expired");
    assert!(!redeem(&mut fixture, 1, 500), "the API token has expired");
    assert!(redeem(&mut fixture, 1, 499));
    assert!(!redeem(&mut fixture, 1, 499), "the token was used");
}

#[test]
fn only_valid_join_tokens_count_towards_limit() {
    let mut fixture = Fixture::new();
    assert_eq!(issue(&mut fixture, 0, root(), 100), Outcome::Applied);
    for id in 1..=u8::try_from(limits::MAX_JOIN_TOKENS).unwrap() {
        assert_eq!(issue(&mut fixture, id, root(), 1_000), Outcome::Applied);
    }
    let rejected = Outcome::Rejected(Violation::TooManyJoinTokens.into());
    assert_eq!(issue(&mut fixture, u8::MAX, root(), 1_000), rejected);
}
