use super::*;
use crate::units::TimeSpan;
use crate::x509::RevocationList;
use crate::x509::testing::{Issuer, anchor, issuer, revoking};

/// An authority whose lists are fetched.
fn partners(issuers: [&Issuer; 2], lists: &[&RevocationList]) -> Authority {
    let lists = lists.iter().copied().cloned().collect();
    Authority {
        revocation_source: Some(RevocationSource {
            url: "http://crl.example.org/ca.crl".to_owned(),
            interval: TimeSpan::secs(3_600),
        }),
        ..Authority::tls_client(issuers.map(anchor).to_vec(), lists)
    }
}

fn put_partners(authority: &Authority) -> Transaction {
    put("partners", Spec::Authority(authority.clone()))
}

#[test]
fn lists_that_are_fetched_neither_pile_up_in_the_history_nor_push_out_who_changed_what() {
    let (one, other) = (issuer("One"), issuer("Other"));
    let lists = [1, 2].map(|number| revoking(&one, number, &[7]));
    let [odd, even] = lists.each_ref().map(|list| partners([&one, &other], &[list]));
    let mut case = Case::new();
    assert_eq!(case.root(put_partners(&even)), Outcome::Applied);
    let made = case.revision;
    for _ in 0..limits::HISTORY_REVISIONS_MAX / 2 {
        assert_eq!(case.root(put_partners(&odd)), Outcome::Applied);
        assert_eq!(case.root(put_partners(&even)), Outcome::Applied);
    }
    let told: Vec<_> = case.rows.keys().filter_map(|key| history::parse_row_key(key)).collect();
    assert_eq!(told, [(1, 0), (2, 0), (made, 0), (case.revision, u32::MAX)]);
    let last = codec::decode_record(&case.rows[&history::row_key(case.revision, u32::MAX)]).unwrap();
    let [before, after] = [last.before, last.after].map(|object| object.unwrap().spec);
    assert_eq!((before, after), (Spec::Authority(odd), Spec::Authority(even)));
    case.check_restored();
}

#[test]
fn who_does_more_than_to_bring_a_newer_list_is_told_among_all_changes() {
    let (one, other) = (issuer("One"), issuer("Other"));
    let [first, newer] = [1, 2].map(|number| revoking(&one, number, &[7]));
    let others = revoking(&other, 1, &[7]);
    let with = |lists: &[&RevocationList]| partners([&one, &other], lists);
    let present = with(&[&first, &others]);
    let fetched = with(&[&others, &newer]);
    let by_hand = |authority: &Authority| Authority {
        revocation_source: None,
        ..authority.clone()
    };
    let anna = Actor::Administrator {
        name: name("root"),
        token: name("t"),
        secret_hash: [0; 32],
    };
    let token = Spec::ApiToken(ApiToken {
        administrator: name("root").into(),
        secret_hash: [0; 32],
        expires_at: None,
    });
    let lenient = Authority {
        allow_stale_crl: true,
        ..fetched.clone()
    };
    let mut two = put_partners(&fetched);
    two.puts.push((name("more"), storage()));
    for (what, before, actor, change, among_all) in [
        ("fetched", &present, root(), put_partners(&fetched), false),
        ("the first", &with(&[]), root(), put_partners(&fetched), false),
        ("by a person", &present, anna, put_partners(&fetched), true),
        ("one is gone", &present, root(), put_partners(&with(&[&newer])), true),
        ("more is changed", &present, root(), put_partners(&lenient), true),
        ("more than one", &present, root(), two, true),
        (
            "no source",
            &by_hand(&present),
            root(),
            put_partners(&by_hand(&fetched)),
            true,
        ),
    ] {
        let mut case = Case::new();
        assert_eq!(case.root(put("t", token.clone())), Outcome::Applied);
        assert_eq!(case.root(put_partners(before)), Outcome::Applied);
        assert_eq!(case.change(actor, change), Outcome::Applied, "{what}");
        assert_eq!(case.is_told_among_all(), among_all, "{what}");
    }
}
