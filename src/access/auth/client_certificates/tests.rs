//! Table-driven tests of client certificate rules, trust, revocation and expiry.

use argosy_model::catalog::testing::object;
use argosy_model::catalog::{CertificateRule, RequiredAuth, ServiceKind, ViewSource};
use argosy_model::clock::Clock;
use argosy_model::x509::testing::{
    CertificateWithKey, Issuer, anchor, crl_revoking, crl_revoking_until, cross_sign, intermediate_issuer, issue,
    issuer,
};
use argosy_model::x509::{RevocationList, name};
use rcgen::{CertificateParams, SanType, SerialNumber, date_time_ymd};

use super::*;
use crate::{AuthenticatorDeps, hash_password};

const CLIENT_IP: &str = "192.0.2.1";

fn parse_name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn at(timestamp: &str) -> UnixMillis {
    UnixMillis::from_rfc3339(timestamp).unwrap()
}

/// Returns a time within the default validity period of test certificates.
fn now() -> UnixMillis {
    at("2030-01-01T00:00:00Z")
}

/// Builds a view in which the service `ftps` trusts client certificates from the CA `partners`.
fn view(mode: ClientCertificates, authority: Authority) -> View {
    let mut view = View::default();
    let mut service = Service::ftp(ServiceKind::Ftps, 21);
    service.tls.client_certificates = mode;
    service.tls.authorities = vec![parse_name("partners").into(), parse_name("gone").into()];
    view.services.insert(parse_name("ftps"), object("ftps", service));
    view.authorities
        .insert(parse_name("partners"), object("partners", authority));
    view
}

fn trusting(issuer: &Issuer, crls: Vec<RevocationList>) -> Authority {
    Authority::tls_client(vec![anchor(issuer)], crls)
}

/// Returns the result of a handshake that presents `chain` to a service that trusts `issuer`.
fn verify_chain(issuer: &Issuer, chain: &[Certificate]) -> ClientCertificate {
    let name = parse_name("partners");
    let anchor = anchor(issuer);
    ClientCertificate::from_chain(chain, std::iter::once((&name, &anchor))).unwrap()
}

fn alice_certificate(issuer: &Issuer, change: impl FnOnce(&mut CertificateParams)) -> ClientCertificate {
    verify_chain(issuer, &[issue(issuer, "alice", change).certificate])
}

#[track_caller]
fn check(actual: Result<(), impl ToString + std::fmt::Debug>, expected: Option<&str>, case: &str) {
    match (actual, expected) {
        (Ok(()), None) => {}
        (Err(reason), Some(fragment)) => assert!(reason.to_string().contains(fragment), "{case}: {reason:?}"),
        (actual, _) => panic!("{case}: {actual:?}, expected {expected:?}"),
    }
}

#[test]
fn account_accepts_only_matching_certificates() {
    let issuer = issuer("Partners");
    let certificate = alice_certificate(&issuer, |params| {
        let text = |text: &str| text.try_into().unwrap();
        params.subject_alt_names = vec![
            SanType::DnsName(text("*.Example.org")),
            SanType::DnsName(text("a.example.net\0.evil.example")),
            SanType::Rfc822Name(text("Alice@Example.org")),
            SanType::IpAddress("192.0.2.7".parse().unwrap()),
        ];
    });
    let subject = |text: &str| CertificateRule::Subject(name::normalize_dn(text).unwrap());
    let alternative = |text: &str| CertificateRule::AlternativeName(name::normalize_alt_name(text).unwrap());
    let mut other = certificate.fingerprint;
    other[31] ^= 1;
    for (rule, accepted) in [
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
        // Wildcards are compared literally, both in the certificate and in the rule.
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
        let case = format!("{rule:?}");
        let account = Account {
            // One matching rule is enough.
            certificates: vec![CertificateRule::Subject("CN=nobody".to_owned()), rule],
            ..Account::default()
        };
        let expected = (!accepted).then_some("not authorized for this account");
        check(check_authorized(&account, &certificate), expected, &case);
    }
    let without_rules = Account::default();
    check(
        check_authorized(&without_rules, &certificate),
        Some("not authorized"),
        "no rule",
    );
    // A subject must not be truncated at a NUL byte.
    let eve = verify_chain(&issuer, &[issue(&issuer, "alice\0.evil.example", |_| {}).certificate]);
    let account = Account {
        certificates: vec![subject("CN=alice")],
        ..Account::default()
    };
    check(
        check_authorized(&account, &eve),
        Some("not authorized"),
        "NUL in subject",
    );
}

#[test]
fn trust_depends_on_mode_ca_crls_and_validity() {
    use ClientCertificates::{Off, Optional, Required};
    let root = issuer("Top");
    let other = issuer("Top");
    let intermediate = intermediate_issuer(&root, "Middle");
    let alice = issue(&intermediate, "alice", |params| {
        params.serial_number = Some(SerialNumber::from(7));
        params.not_before = date_time_ymd(2025, 1, 1);
        params.not_after = date_time_ymd(2035, 1, 1);
    });
    let alice = verify_chain(&root, &[alice.certificate, anchor(&intermediate)]);
    let with_crls = |crls: Vec<RevocationList>| trusting(&root, crls);
    let ssh = || Authority::ssh_user(Vec::new());
    let service = parse_name("ftps");
    for (case, mode, authority, timestamp, expected) in [
        ("certificates required", Required, with_crls(vec![]), now(), None),
        ("certificates optional", Optional, with_crls(vec![]), now(), None),
        (
            "certificates off",
            Off,
            with_crls(vec![]),
            now(),
            Some("does not accept client certificates"),
        ),
        (
            "different CA with the same name",
            Required,
            trusting(&other, vec![]),
            now(),
            Some("does not trust"),
        ),
        ("SSH CA", Required, ssh(), now(), Some("does not trust")),
        (
            "other certificate revoked",
            Required,
            with_crls(vec![crl_revoking(&intermediate, 1, &[8])]),
            now(),
            None,
        ),
        (
            "leaf revoked",
            Required,
            with_crls(vec![crl_revoking(&intermediate, 1, &[8, 7])]),
            now(),
            Some("is revoked"),
        ),
        // The intermediate CA has serial number 1.
        (
            "intermediate CA revoked",
            Required,
            with_crls(vec![crl_revoking(&root, 1, &[1])]),
            now(),
            Some("is revoked"),
        ),
        (
            "same serial number revoked by another CA",
            Required,
            with_crls(vec![crl_revoking(&root, 1, &[7])]),
            now(),
            None,
        ),
        (
            "revoked by second CRL",
            Required,
            with_crls(vec![crl_revoking(&root, 1, &[]), crl_revoking(&intermediate, 1, &[7])]),
            now(),
            Some("is revoked"),
        ),
        (
            "malformed CRL",
            Required,
            with_crls(vec![RevocationList::from_stored(b"x")]),
            now(),
            Some("is revoked"),
        ),
        (
            "too early",
            Required,
            with_crls(vec![]),
            at("2024-12-31T23:59:59Z"),
            Some("not valid yet"),
        ),
        (
            "first valid second",
            Required,
            with_crls(vec![]),
            at("2025-01-01T00:00:00Z"),
            None,
        ),
        (
            "last valid second",
            Required,
            with_crls(vec![]),
            at("2035-01-01T00:00:00.999Z"),
            None,
        ),
        (
            "too late",
            Required,
            with_crls(vec![]),
            at("2035-01-01T00:00:01Z"),
            Some("has expired"),
        ),
    ] {
        let view = view(mode, authority);
        check(check_trusted(&view, &service, &alice, timestamp), expected, case);
        // A certificate that was only presented is ignored once the service stops requesting certificates.
        let expected = if mode != Off { expected } else { None };
        check(check_presented(&view, &service, &alice, timestamp), expected, case);
    }
    let mut stripped = view(Required, with_crls(vec![]));
    stripped.authorities.clear();
    check(
        check_trusted(&stripped, &service, &alice, now()),
        Some("does not trust"),
        "CA deleted",
    );
    stripped.services.clear();
    check(
        check_trusted(&stripped, &service, &alice, now()),
        None,
        "service deleted",
    );
}

#[test]
fn anchor_is_trusted_by_name_and_key_until_revoked() {
    let root = issuer("Top");
    let intermediate = intermediate_issuer(&root, "Middle");
    let same_name = intermediate_issuer(&root, "Middle");
    let alice = issue(&intermediate, "alice", |params| {
        params.serial_number = Some(SerialNumber::from(7))
    });
    let alice = verify_chain(&intermediate, &[alice.certificate]);
    let renewed = cross_sign(&intermediate, "Middle", &root, 2080);
    // CA certificates have serial number 1.
    for (case, certificates, revoked, expected) in [
        ("unchanged", vec![anchor(&intermediate)], 8, None),
        ("renewed", vec![renewed], 8, None),
        ("different key", vec![anchor(&same_name)], 8, Some("does not trust")),
        (
            "other certificate revoked",
            vec![anchor(&root), anchor(&intermediate)],
            8,
            None,
        ),
        (
            "revoked",
            vec![anchor(&root), anchor(&intermediate)],
            1,
            Some("is revoked"),
        ),
    ] {
        let authority = Authority::tls_client(certificates, vec![crl_revoking(&root, 1, &[revoked])]);
        let view = view(ClientCertificates::Required, authority);
        check(check_trusted(&view, &parse_name("ftps"), &alice, now()), expected, case);
    }
}

fn authenticator(view: View) -> Authenticator {
    let view = Arc::new(view);
    let views: ViewSource = Arc::new(move || view.clone());
    Authenticator::new(AuthenticatorDeps::with_views(views, Clock::fixed(now()))).unwrap()
}

/// Presents a certificate to `ftps`, logs in as `username`, and returns the authenticated account name.
fn log_in(view: View, leaf: &CertificateWithKey, username: &str) -> Result<String, String> {
    let authenticator = authenticator(view);
    let der = leaf.certificate.der().to_vec().into();
    let certificate = authenticator
        .verify_client_chain(&[der], &parse_name("ftps"))
        .map_err(|error| error.to_string())?
        .ok_or("no certificate was presented")?;
    let principal = authenticator
        .authenticate_client_certificate(username, &certificate, &parse_name("ftps"), CLIENT_IP.parse().unwrap())
        .map_err(|error| error.to_string())?;
    assert_eq!(principal.credential, Credential::ClientCertificate(certificate));
    Ok(principal.account.to_string())
}

#[test]
fn certificate_authenticates_only_requested_account() {
    let ours = issuer("Partners");
    let theirs = issuer("Partners");
    let alice = issue(&ours, "alice", |_| {});
    let foreign = issue(&theirs, "alice", |_| {});
    let expired = issue(&ours, "alice", |params| params.not_after = date_time_ymd(2021, 1, 1));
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
    let unchanged: Change = |_| {};
    type Row<'a> = (
        &'a str,
        &'a CertificateWithKey,
        &'a str,
        Change,
        Result<&'a str, &'a str>,
    );
    let rows: [Row<'_>; 9] = [
        ("good", &alice, "alice", unchanged, Ok("alice")),
        ("unknown account", &alice, "bob", unchanged, Err("no such account")),
        ("a path", &alice, "../alice", unchanged, Err("no such account")),
        ("foreign", &foreign, "alice", unchanged, Err("does not chain to a CA")),
        ("expired", &expired, "alice", unchanged, Err("has expired")),
        (
            "disabled",
            &alice,
            "alice",
            |account| account.enabled = false,
            Err("is disabled"),
        ),
        (
            "password required",
            &alice,
            "alice",
            |account| account.required_auth = RequiredAuth::Password,
            Err("key authentication is not allowed"),
        ),
        (
            "first of two credentials",
            &alice,
            "alice",
            |account| account.required_auth = RequiredAuth::PasswordAndKey,
            Ok("alice"),
        ),
        (
            "no matching rule",
            &alice,
            "alice",
            |account| account.certificates.clear(),
            Err("not authorized for this account"),
        ),
    ];
    for (case, leaf, username, change, expected) in rows {
        let mut view = view(ClientCertificates::Optional, trusting(&ours, Vec::new()));
        view.accounts
            .insert(parse_name("alice"), object("alice", account(change)));
        match (log_in(view, leaf, username), expected) {
            (Ok(actual), Ok(expected)) => assert_eq!(actual, expected, "{case}"),
            (Err(reason), Err(fragment)) => assert!(reason.to_string().contains(fragment), "{case}: {reason:?}"),
            (actual, _) => panic!("{case}: {actual:?}, expected {expected:?}"),
        }
    }
}

#[test]
fn stale_crl_blocks_resumed_session() {
    let ours = issuer("Partners");
    let others = issuer("Others");
    let alice = issue(&ours, "alice", |_| {});
    let account = Account {
        enabled: true,
        certificates: vec![CertificateRule::Subject("CN=alice".to_owned())],
        ..Account::default()
    };
    for (case, issuer, next_update, allow_stale_crl, expected) in [
        ("fresh", &ours, 2031, false, None),
        ("stale", &ours, 2029, false, Some("out of date")),
        ("stale but allowed", &ours, 2029, true, None),
        ("stale CRL of another CA", &others, 2029, false, None),
    ] {
        let crls = vec![crl_revoking_until(issuer, 1, &[], next_update)];
        let mut authority = Authority::tls_client(vec![anchor(&ours), anchor(&others)], crls);
        authority.allow_stale_crl = allow_stale_crl;
        let mut view = view(ClientCertificates::Required, authority);
        view.accounts
            .insert(parse_name("alice"), object("alice", account.clone()));
        check(log_in(view, &alice, "alice").map(drop), expected, case);
    }
}

#[test]
fn failure_reason_includes_certificate_error() {
    let issuer = issuer("Partners");
    let mut view = view(ClientCertificates::Optional, trusting(&issuer, Vec::new()));
    let account = Account {
        enabled: true,
        certificates: vec![CertificateRule::Subject("CN=alice".to_owned())],
        ..Account::default()
    };
    view.accounts.insert(parse_name("alice"), object("alice", account));
    let authenticator = authenticator(view);
    let service = parse_name("ftps");
    let wrong = "the password is wrong";
    let check = |subject: &str, username: &str, reason: &str, expected: &str| {
        let certificate = Arc::new(verify_chain(&issuer, &[issue(&issuer, subject, |_| {}).certificate]));
        let origin = (&service, CLIENT_IP.parse().unwrap());
        let message = authenticator.append_certificate_error(reason.to_owned(), username, &certificate, origin);
        assert_eq!(message, expected, "{subject} as {username}");
    };
    let combined =
        "the password is wrong; client certificate: the certificate for CN=bob is not authorized for this account";
    check("bob", "alice", wrong, combined);
    check("alice", "alice", wrong, wrong);
    let unknown = "no such account";
    check("bob", "nobody", unknown, unknown);
}
