use super::*;

/// All commands here are of the moment 100.
fn ban(until: i64, automatic: bool) -> Spec {
    Spec::Ban(Ban {
        target: BanTarget::Account(name("alice")),
        reason: String::new(),
        until: Some(UnixMillis(until)),
        automatic,
    })
}

/// As many bans as may be automatic; the first ends first.
fn many(prefix: &str, automatic: bool) -> Transaction {
    let numbers = (1_000..).take(limits::AUTOMATIC_BANS_MAX);
    Transaction {
        puts: numbers
            .map(|until| (name(&format!("{prefix}{until}")), ban(until, automatic)))
            .collect(),
        ..Transaction::default()
    }
}

#[test]
fn strangers_who_are_banned_push_nobodys_change_out_of_the_history() {
    let mut case = Case::new();
    case.root(put("alice", account("files")));
    let made_by_people = case.revision;
    for number in 0..limits::HISTORY_REVISIONS_MAX {
        assert_eq!(
            case.root(put(&format!("b{number}"), ban(1_000, true))),
            Outcome::Applied
        );
    }
    let told: Vec<_> = case.rows.keys().filter_map(|key| history::parse_row_key(key)).collect();
    let (of_people, of_bans) = told.split_at(3);
    assert_eq!(of_people.last(), Some(&(made_by_people, 0)));
    assert_eq!(of_bans.len(), limits::HISTORY_BANS_MAX);
    assert_eq!(case.catalog.view(case.revision).bans_told_after, of_bans[0].0);
    case.check_restored();
}

#[test]
fn a_ban_that_an_administrator_makes_changes_or_lifts_is_told_among_the_changes_of_people() {
    let mut case = Case::new();
    for (change, among_all) in [
        (put("own", ban(1_000, false)), true),
        (put("auto", ban(1_000, true)), false),
        (put("auto", ban(1_000, false)), true),
        (delete(Kind::Ban, "auto"), true),
        (put("auto", ban(1_000, true)), false),
        // Lifted before its end, then removed after it.
        (delete(Kind::Ban, "auto"), true),
        (put("auto", ban(100, true)), false),
        (delete(Kind::Ban, "auto"), false),
    ] {
        let what = format!("{change:?}");
        assert_eq!(case.root(change), Outcome::Applied, "{what}");
        assert_eq!(case.is_told_among_all(), among_all, "{what}");
    }
}

#[test]
fn automatic_bans_make_room_for_one_another_and_take_none_from_administrators() {
    let mut case = Case::new();
    assert_eq!(case.root(many("auto-", true)), Outcome::Applied);
    assert_eq!(case.root(put("newest", ban(500, true))), Outcome::Applied);
    let bans = |case: &Case| case.catalog.view.bans.len();
    assert_eq!(bans(&case), limits::AUTOMATIC_BANS_MAX);
    let gone = key(Kind::Ban, "auto-1000");
    assert!(!case.catalog.view.bans.contains_key(&gone.name) && !case.rows.contains_key(&codec::row_key(&gone)));
    assert!(case.catalog.view.bans.contains_key(&name("newest")));
    assert!(!case.is_told_among_all(), "nobody has lifted it");

    assert_eq!(case.root(many("own-", false)), Outcome::Applied);
    assert_eq!(bans(&case), limits::BANS_MAX);
    assert_eq!(
        case.root(put("own", ban(1_000, false))),
        Outcome::Rejected(Violation::TooManyBans.into())
    );
    assert_eq!(case.root(put("another", ban(1_000, true))), Outcome::Applied);
    assert_eq!(bans(&case), limits::BANS_MAX);
}

#[test]
fn a_dry_run_evicts_automatic_bans_like_a_real_change() {
    let mut case = Case::new();
    for (prefix, automatic) in [("auto-", true), ("own-", false)] {
        assert_eq!(case.root(many(prefix, automatic)), Outcome::Applied);
    }
    let command = Command {
        actor: root(),
        from: None,
        at: UnixMillis(100),
        transaction: put("another", ban(1_000, true)),
    };
    let view = case.catalog.view(case.revision);
    assert_eq!(Catalog::dry_run(&view, &command.encode()), Outcome::Applied);
}
