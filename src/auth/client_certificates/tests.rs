//! Whom a client certificate lets in, and what takes it away: tables over rules, authorities, lists and moments.

use argosy_model::catalog::testing::object;
use argosy_model::catalog::{CertificateRule, RequiredAuth, ServiceKind, ViewSource};
use argosy_model::clock::Clock;
use argosy_model::x509::testing::{
    Issuer, Made, anchor, issued, issuer, issuer_below, revoking, revoking_until, signed_anew,
};
use argosy_model::x509::{RevocationList, name};
use rcgen::{CertificateParams, SanType, SerialNumber, date_time_ymd};

use super::*;
use crate::hash_password;

const HERE: &str = "192.0.2.1";

fn named(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn at(moment: &str) -> UnixMillis {
    UnixMillis::from_rfc3339(moment).unwrap()
}

/// In the middle of what `issued` makes.
fn now() -> UnixMillis {
    at("2030-01-01T00:00:00Z")
}

/// A view whose service `ftps` asks for certificates of the authority `partners`.
fn view(mode: ClientCertificates, authority: Authority) -> View {
    let mut view = View::default();
    let mut service = Service::ftp(ServiceKind::Ftps, 21);
    service.tls.client_certificates = mode;
    service.tls.authorities = vec![named("partners").into(), named("gone").into()];
    view.services.insert(named("ftps"), object("ftps", service));
    view.authorities
        .insert(named("partners"), object("partners", authority));
    view
}

fn trusting(issuer: &Issuer, lists: Vec<RevocationList>) -> Authority {
    Authority::tls_client(vec![anchor(issuer)], lists)
}

/// What a handshake with these certificates gives where `issuer` is trusted.
fn shown(issuer: &Issuer, chain: &[Certificate]) -> ClientCertificate {
    let (name, anchor) = (named("partners"), anchor(issuer));
    ClientCertificate::find(chain, std::iter::once((&name, &anchor))).unwrap()
}

fn of_alice(issuer: &Issuer, change: impl FnOnce(&mut CertificateParams)) -> ClientCertificate {
    shown(issuer, &[issued(issuer, "alice", change).certificate])
}

#[track_caller]
fn check(found: Result<(), impl ToString + std::fmt::Debug>, expected: Option<&str>, what: &str) {
    match (found, expected) {
        (Ok(()), None) => {}
        (Err(reason), Some(word)) => assert!(reason.to_string().contains(word), "{what}: {reason:?}"),
        (found, _) => panic!("{what}: {found:?}, expected {expected:?}"),
    }
}

#[test]
fn an_account_takes_the_certificates_that_it_names_and_no_others() {
    let issuer = issuer("Partners");
    let certificate = of_alice(&issuer, |params| {
        let text = |text: &str| text.try_into().unwrap();
        params.subject_alt_names = vec![
            SanType::DnsName(text("*.Example.org")),
            SanType::DnsName(text("a.example.net\0.evil.example")),
            SanType::Rfc822Name(text("Alice@Example.org")),
            SanType::IpAddress("192.0.2.7".parse().unwrap()),
        ];
    });
    let subject = |text: &str| CertificateRule::Subject(name::canonical(text).unwrap());
    let alternative = |text: &str| CertificateRule::AlternativeName(name::canonical_alternative(text).unwrap());
    let mut other = certificate.fingerprint;
    other[31] ^= 1;
    for (rule, takes) in [
        (subject("CN=alice"), true),
        (subject("cn = alice"), true),
        (subject("CN=Alice"), false),
        (subject("CN=alic"), false),
        (subject("CN=alice,O=Example"), false),
        (subject("CN=*"), false),
        (subject(r"CN=alice\00"), false),
        (alternative("email:Alice@EXAMPLE.org"), true),
        (alternative("email:alice@example.org"), false),
        (alternative("dns:*.example.ORG"), true),
        // A wildcard is a name like any other: it stands for nobody else, and nobody else for it.
        (alternative("dns:files.example.org"), false),
        (alternative("dns:a.example.net"), false),
        (alternative("dns:*"), false),
        (alternative("ip:192.0.2.7"), true),
        (alternative("ip:192.0.2.8"), false),
        (alternative("uri:urn:alice"), false),
        (alternative("upn:Alice@example.org"), false),
        (CertificateRule::Fingerprint(certificate.fingerprint), true),
        (CertificateRule::Fingerprint(other), false),
    ] {
        let what = format!("{rule:?}");
        let account = Account {
            // One of several is enough.
            certificates: vec![CertificateRule::Subject("CN=nobody".to_owned()), rule],
            ..Account::default()
        };
        let expected = (!takes).then_some("does not let this account in");
        check(lets_in(&account, &certificate), expected, &what);
    }
    let nobody = Account::default();
    check(lets_in(&nobody, &certificate), Some("does not let"), "no rule");
    // A name that is cut by a NUL elsewhere is whole here.
    let eve = shown(&issuer, &[issued(&issuer, "alice\0.evil.example", |_| {}).certificate]);
    let account = Account {
        certificates: vec![subject("CN=alice")],
        ..Account::default()
    };
    check(lets_in(&account, &eve), Some("does not let"), "a NUL in the subject");
}

#[test]
fn a_certificate_is_trusted_while_its_service_its_authority_and_its_days_say_so() {
    use ClientCertificates::{Off, Optional, Required};
    let (top, other) = (issuer("Top"), issuer("Top"));
    let middle = issuer_below(&top, "Middle");
    let alice = issued(&middle, "alice", |params| {
        params.serial_number = Some(SerialNumber::from(7));
        params.not_before = date_time_ymd(2025, 1, 1);
        params.not_after = date_time_ymd(2035, 1, 1);
    });
    let alice = shown(&top, &[alice.certificate, anchor(&middle)]);
    let with = |lists: Vec<RevocationList>| trusting(&top, lists);
    let ssh = || Authority::ssh_user(Vec::new());
    let service = named("ftps");
    for (what, mode, authority, moment, expected) in [
        ("all is well", Required, with(vec![]), now(), None),
        ("it is asked for", Optional, with(vec![]), now(), None),
        (
            "nobody is asked",
            Off,
            with(vec![]),
            now(),
            Some("takes no client certificates"),
        ),
        (
            "another of the same name",
            Required,
            trusting(&other, vec![]),
            now(),
            Some("does not trust"),
        ),
        ("an authority for SSH", Required, ssh(), now(), Some("does not trust")),
        (
            "others are revoked",
            Required,
            with(vec![revoking(&middle, 1, &[8])]),
            now(),
            None,
        ),
        (
            "it is revoked",
            Required,
            with(vec![revoking(&middle, 1, &[8, 7])]),
            now(),
            Some("is revoked"),
        ),
        // The authority between has the serial number 1.
        (
            "what signed it is revoked",
            Required,
            with(vec![revoking(&top, 1, &[1])]),
            now(),
            Some("is revoked"),
        ),
        (
            "its number of another",
            Required,
            with(vec![revoking(&top, 1, &[7])]),
            now(),
            None,
        ),
        (
            "in a second list",
            Required,
            with(vec![revoking(&top, 1, &[]), revoking(&middle, 1, &[7])]),
            now(),
            Some("is revoked"),
        ),
        (
            "an unreadable list",
            Required,
            with(vec![RevocationList::kept(b"x")]),
            now(),
            Some("is revoked"),
        ),
        (
            "too early",
            Required,
            with(vec![]),
            at("2024-12-31T23:59:59Z"),
            Some("not valid yet"),
        ),
        (
            "the first second",
            Required,
            with(vec![]),
            at("2025-01-01T00:00:00Z"),
            None,
        ),
        (
            "the last second",
            Required,
            with(vec![]),
            at("2035-01-01T00:00:00.999Z"),
            None,
        ),
        (
            "too late",
            Required,
            with(vec![]),
            at("2035-01-01T00:00:01Z"),
            Some("has expired"),
        ),
    ] {
        let view = view(mode, authority);
        check(trusted(&view, &service, &alice, moment), expected, what);
        // Who only showed it is not concerned once nobody is asked any more.
        let expected = expected.filter(|_| mode != Off);
        check(still_shown(&view, &service, &alice, moment), expected, what);
    }
    let mut gone = view(Required, with(vec![]));
    gone.authorities.clear();
    check(
        trusted(&gone, &service, &alice, now()),
        Some("does not trust"),
        "no authority",
    );
    gone.services.clear();
    check(trusted(&gone, &service, &alice, now()), None, "the service is gone");
}

#[test]
fn an_authority_is_trusted_by_its_name_and_key_until_another_takes_it_back() {
    let top = issuer("Top");
    let (middle, namesake) = (issuer_below(&top, "Middle"), issuer_below(&top, "Middle"));
    let alice = issued(&middle, "alice", |params| {
        params.serial_number = Some(SerialNumber::from(7))
    });
    let alice = shown(&middle, &[alice.certificate]);
    let renewed = signed_anew(&middle, "Middle", &top, 2080);
    // Authorities have the serial number 1.
    for (what, certificates, revoked, expected) in [
        ("as it was", vec![anchor(&middle)], 8, None),
        ("renewed", vec![renewed], 8, None),
        ("with another key", vec![anchor(&namesake)], 8, Some("does not trust")),
        ("another is revoked", vec![anchor(&top), anchor(&middle)], 8, None),
        ("revoked", vec![anchor(&top), anchor(&middle)], 1, Some("is revoked")),
    ] {
        let authority = Authority::tls_client(certificates, vec![revoking(&top, 1, &[revoked])]);
        let view = view(ClientCertificates::Required, authority);
        check(trusted(&view, &named("ftps"), &alice, now()), expected, what);
    }
}

fn authenticator(view: View) -> Authenticator {
    let view = Arc::new(view);
    let views: ViewSource = Arc::new(move || view.clone());
    Authenticator::new(views, Clock::fixed(now())).unwrap()
}

/// Whom this certificate, shown to `ftps`, lets in as `claimed`.
fn asked(view: View, made: &Made, claimed: &str) -> Result<String, String> {
    let authenticator = authenticator(view);
    let der = made.certificate.der().to_vec().into();
    let certificate = authenticator
        .shown_certificate(&[der], &named("ftps"))
        .map_err(|refused| refused.to_string())?
        .ok_or("nothing was shown")?;
    let principal = authenticator
        .client_certificate(claimed, &certificate, &named("ftps"), HERE.parse().unwrap())
        .map_err(|refused| refused.to_string())?;
    assert_eq!(principal.credential, Credential::ClientCertificate(certificate));
    Ok(principal.account.to_string())
}

#[test]
fn a_shown_certificate_lets_in_the_claimed_account_alone() {
    let (ours, theirs) = (issuer("Partners"), issuer("Partners"));
    let (alice, foreign) = (issued(&ours, "alice", |_| {}), issued(&theirs, "alice", |_| {}));
    let expired = issued(&ours, "alice", |params| params.not_after = date_time_ymd(2021, 1, 1));
    let account = |change: fn(&mut Account)| {
        let mut account = Account {
            enabled: true,
            password: Some(hash_password("secret").unwrap()),
            certificates: vec![CertificateRule::Subject("CN=alice".to_owned())],
            ..Account::default()
        };
        change(&mut account);
        account
    };
    type Change = fn(&mut Account);
    let as_it_is: Change = |_| {};
    type Row<'a> = (&'a str, &'a Made, &'a str, Change, Result<&'a str, &'a str>);
    let rows: [Row<'_>; 9] = [
        ("good", &alice, "alice", as_it_is, Ok("alice")),
        ("nobody", &alice, "bob", as_it_is, Err("no such account")),
        ("a path", &alice, "../alice", as_it_is, Err("no such account")),
        ("foreign", &foreign, "alice", as_it_is, Err("leads to no authority")),
        ("expired", &expired, "alice", as_it_is, Err("has expired")),
        (
            "disabled",
            &alice,
            "alice",
            |account| account.enabled = false,
            Err("is disabled"),
        ),
        (
            "by password alone",
            &alice,
            "alice",
            |account| account.required_auth = RequiredAuth::Password,
            Err("signs in by password"),
        ),
        (
            "the half of it",
            &alice,
            "alice",
            |account| account.required_auth = RequiredAuth::PasswordAndKey,
            Ok("alice"),
        ),
        (
            "not named",
            &alice,
            "alice",
            |account| account.certificates.clear(),
            Err("does not let this account in"),
        ),
    ];
    for (what, made, claimed, change, expected) in rows {
        let mut view = view(ClientCertificates::Optional, trusting(&ours, Vec::new()));
        view.accounts.insert(named("alice"), object("alice", account(change)));
        match (asked(view, made, claimed), expected) {
            (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{what}"),
            (Err(reason), Err(word)) => assert!(reason.to_string().contains(word), "{what}: {reason:?}"),
            (found, _) => panic!("{what}: {found:?}, expected {expected:?}"),
        }
    }
}

#[test]
fn who_resumes_a_session_waits_for_a_new_revocation_list_like_everybody() {
    let (ours, others) = (issuer("Partners"), issuer("Others"));
    let alice = issued(&ours, "alice", |_| {});
    let account = Account {
        enabled: true,
        certificates: vec![CertificateRule::Subject("CN=alice".to_owned())],
        ..Account::default()
    };
    for (what, issuer, due, allow_stale_crl, expected) in [
        ("fresh", &ours, 2031, false, None),
        ("late", &ours, 2029, false, Some("older than it promised")),
        ("late, and may be", &ours, 2029, true, None),
        ("another's is late", &others, 2029, false, None),
    ] {
        let lists = vec![revoking_until(issuer, 1, &[], due)];
        let mut authority = Authority::tls_client(vec![anchor(&ours), anchor(&others)], lists);
        authority.allow_stale_crl = allow_stale_crl;
        let mut view = view(ClientCertificates::Required, authority);
        view.accounts.insert(named("alice"), object("alice", account.clone()));
        check(asked(view, &alice, "alice").map(drop), expected, what);
    }
}

#[test]
fn the_journal_tells_why_a_certificate_was_not_enough_though_a_password_was_asked_for_then() {
    let issuer = issuer("Partners");
    let mut view = view(ClientCertificates::Optional, trusting(&issuer, Vec::new()));
    let account = Account {
        enabled: true,
        certificates: vec![CertificateRule::Subject("CN=alice".to_owned())],
        ..Account::default()
    };
    view.accounts.insert(named("alice"), object("alice", account));
    let authenticator = authenticator(view);
    let (service, wrong) = (named("ftps"), "the password is wrong");
    let check = |who: &str, claimed: &str, reason: &str, expected: &str| {
        let shown = Arc::new(shown(&issuer, &[issued(&issuer, who, |_| {}).certificate]));
        let at = (&service, HERE.parse().unwrap());
        let told = authenticator.with_certificate(reason.to_owned(), claimed, &shown, at);
        assert_eq!(told, expected, "{who} as {claimed}");
    };
    let bobs = "the password is wrong; by certificate: the certificate of CN=bob does not let this account in";
    check("bob", "alice", wrong, bobs);
    check("alice", "alice", wrong, wrong);
    let nobody = "there is no such account";
    check("bob", "nobody", nobody, nobody);
}
