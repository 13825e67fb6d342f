use super::*;

/// Returns a ban that expires at `until`. Every command in these tests has the timestamp 100.
fn ban(until: i64, automatic: bool) -> Spec {
    Spec::Ban(Ban {
        target: BanTarget::Account(name("alice")),
        reason: String::new(),
        until: Some(UnixMillis(until)),
        automatic,
        services_only: false,
        gateways_only: false,
    })
}

/// Creates as many bans as the limit on automatic bans allows, in order of expiry.
fn put_max_bans(prefix: &str, automatic: bool) -> Transaction {
    let numbers = (1_000..).take(limits::MAX_AUTOMATIC_BANS);
    Transaction {
        puts: numbers
            .map(|until| (name(&format!("{prefix}{until}")), ban(until, automatic)))
            .collect(),
        ..Transaction::default()
    }
}

#[test]
#[ignore = "full: fills the history"]
fn automatic_bans_do_not_evict_regular_history_full_tier() {
    let mut fixture = Fixture::new();
    fixture.apply_as_root(put("alice", account("files")));
    let regular_revision = fixture.revision;
    for number in 0..limits::MAX_HISTORY_REVISIONS {
        assert_eq!(
            fixture.apply_as_root(put(&format!("b{number}"), ban(1_000, true))),
            Outcome::Applied
        );
    }
    let history_rows: Vec<_> = fixture
        .rows
        .keys()
        .filter_map(|key| history::parse_row_key(key))
        .collect();
    let (regular_rows, ban_rows) = history_rows.split_at(3);
    assert_eq!(regular_rows.last(), Some(&(regular_revision, 0)));
    assert_eq!(ban_rows.len(), limits::MAX_HISTORY_BANS);
    assert_eq!(
        fixture.catalog.view(fixture.revision).ban_history_complete_after,
        ban_rows[0].0
    );
    fixture.check_restored();
}

#[test]
fn manual_ban_changes_are_regular_history() {
    let mut fixture = Fixture::new();
    for (change, is_regular) in [
        (put("own", ban(1_000, false)), true),
        (put("auto", ban(1_000, true)), false),
        (put("auto", ban(1_000, false)), true),
        (delete(Kind::Ban, "auto"), true),
        (put("auto", ban(1_000, true)), false),
        // First deleted before it expires, then deleted after it has expired.
        (delete(Kind::Ban, "auto"), true),
        (put("auto", ban(100, true)), false),
        (delete(Kind::Ban, "auto"), false),
    ] {
        let label = format!("{change:?}");
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied, "{label}");
        assert_eq!(fixture.last_change_is_regular(), is_regular, "{label}");
    }
}

#[test]
fn automatic_bans_evict_only_automatic_bans() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.apply_as_root(put_max_bans("auto-", true)), Outcome::Applied);
    assert_eq!(fixture.apply_as_root(put("newest", ban(500, true))), Outcome::Applied);
    let bans = |fixture: &Fixture| fixture.catalog.view.bans.len();
    assert_eq!(bans(&fixture), limits::MAX_AUTOMATIC_BANS);
    let evicted = key(Kind::Ban, "auto-1000");
    assert!(
        !fixture.catalog.view.bans.contains_key(&evicted.name) && !fixture.rows.contains_key(&codec::row_key(&evicted))
    );
    assert!(fixture.catalog.view.bans.contains_key(&name("newest")));
    assert!(
        !fixture.last_change_is_regular(),
        "an eviction was recorded as a regular change"
    );

    assert_eq!(fixture.apply_as_root(put_max_bans("own-", false)), Outcome::Applied);
    assert_eq!(bans(&fixture), limits::MAX_BANS);
    assert_eq!(
        fixture.apply_as_root(put("own", ban(1_000, false))),
        Outcome::Rejected(Violation::TooManyBans.into())
    );
    assert_eq!(
        fixture.apply_as_root(put("another", ban(1_000, true))),
        Outcome::Applied
    );
    assert_eq!(bans(&fixture), limits::MAX_BANS);
}

#[test]
fn dry_run_evicts_automatic_bans_like_real_change() {
    let mut fixture = Fixture::new();
    for (prefix, automatic) in [("auto-", true), ("own-", false)] {
        assert_eq!(fixture.apply_as_root(put_max_bans(prefix, automatic)), Outcome::Applied);
    }
    let command = Command {
        actor: root(),
        from: None,
        at: UnixMillis(100),
        transaction: put("another", ban(1_000, true)),
    };
    let view = fixture.catalog.view(fixture.revision);
    assert_eq!(Catalog::dry_run(&view, &command.encode()), Outcome::Applied);
}

#[test]
fn bans_for_gateways_do_not_displace_others() {
    let mut fixture = Fixture::new();
    let mut flood = put_max_bans("gateway-", true);
    for (_, spec) in &mut flood.puts {
        if let Spec::Ban(ban) = spec {
            ban.gateways_only = true;
        }
    }
    for change in [flood, put("direct", ban(500, true)), put("later", ban(600, true))] {
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
    }
    assert!(fixture.catalog.view.bans.contains_key(&name("direct")));
}
