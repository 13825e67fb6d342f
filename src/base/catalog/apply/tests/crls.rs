use argosy_model::x509::RevocationList;
use argosy_model::x509::testing::{Issuer, anchor, crl_revoking, issuer};

use super::*;

/// Returns a CA whose CRLs are fetched from a URL.
fn partners(issuers: [&Issuer; 2], crls: &[&RevocationList]) -> Authority {
    let crls = crls.iter().copied().cloned().collect();
    Authority {
        crl_url: Some("http://crl.example.org/ca.crl".parse().unwrap()),
        ..Authority::tls_client(issuers.map(anchor).to_vec(), crls)
    }
}

fn put_partners(authority: &Authority) -> Transaction {
    put("partners", Spec::Authority(authority.clone()))
}

#[test]
#[ignore = "full: fills the history"]
fn crl_refreshes_neither_accumulate_nor_evict_history_full_tier() {
    let one = issuer("One");
    let other = issuer("Other");
    let crls = [1, 2].map(|number| crl_revoking(&one, number, &[7]));
    let [odd, even] = crls.each_ref().map(|crl| partners([&one, &other], &[crl]));
    let mut fixture = Fixture::new();
    assert_eq!(fixture.apply_as_root(put_partners(&even)), Outcome::Applied);
    let created = fixture.revision;
    for _ in 0..limits::MAX_HISTORY_REVISIONS / 2 {
        assert_eq!(fixture.apply_as_root(put_partners(&odd)), Outcome::Applied);
        assert_eq!(fixture.apply_as_root(put_partners(&even)), Outcome::Applied);
    }
    let history_rows: Vec<_> = fixture
        .rows
        .keys()
        .filter_map(|key| history::parse_row_key(key))
        .collect();
    assert_eq!(
        history_rows,
        [(1, 0), (2, 0), (created, 0), (fixture.revision, u32::MAX)]
    );
    let last = codec::decode_record(&fixture.rows[&history::row_key(fixture.revision, u32::MAX)]).unwrap();
    let [before, after] = [last.before, last.after].map(|object| object.unwrap().spec);
    assert_eq!((before, after), (Spec::Authority(odd), Spec::Authority(even)));
    fixture.check_restored();
}

#[test]
fn change_beyond_crl_refresh_is_regular_history() {
    let one = issuer("One");
    let other = issuer("Other");
    let [first, newer] = [1, 2].map(|number| crl_revoking(&one, number, &[7]));
    let other_crl = crl_revoking(&other, 1, &[7]);
    let with_crls = |crls: &[&RevocationList]| partners([&one, &other], crls);
    let present = with_crls(&[&first, &other_crl]);
    let fetched = with_crls(&[&other_crl, &newer]);
    let without_source = |authority: &Authority| Authority {
        crl_url: None,
        ..authority.clone()
    };
    let administrator = Actor::Administrator {
        name: name("root"),
        token: name("t"),
        secret_hash: [0; 32],
    };
    let token = Spec::ApiToken(ApiToken {
        tenants: AllowList::Any,
        administrator: name("root").into(),
        secret_hash: [0; 32],
        expires_at: None,
    });
    let lenient = Authority {
        allow_stale_crl: true,
        ..fetched.clone()
    };
    let mut two_objects = put_partners(&fetched);
    two_objects.puts.push((name("more"), storage()));
    for (label, before, actor, change, is_regular) in [
        ("fetched", &present, root(), put_partners(&fetched), false),
        ("first CRL", &with_crls(&[]), root(), put_partners(&fetched), false),
        (
            "by an administrator",
            &present,
            administrator,
            put_partners(&fetched),
            true,
        ),
        (
            "CRL removed",
            &present,
            root(),
            put_partners(&with_crls(&[&newer])),
            true,
        ),
        ("another field changed", &present, root(), put_partners(&lenient), true),
        ("two objects changed", &present, root(), two_objects, true),
        (
            "no source",
            &without_source(&present),
            root(),
            put_partners(&without_source(&fetched)),
            true,
        ),
    ] {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.apply_as_root(put("t", token.clone())), Outcome::Applied);
        assert_eq!(fixture.apply_as_root(put_partners(before)), Outcome::Applied);
        assert_eq!(fixture.apply_as(actor, change), Outcome::Applied, "{label}");
        assert_eq!(fixture.last_change_is_regular(), is_regular, "{label}");
    }
}
