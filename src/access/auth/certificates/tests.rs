use std::sync::Arc;

use argosy_model::catalog::Service;
use argosy_model::catalog::testing::object;
use argosy_model::ids::SessionId;
use argosy_session::{CloseReason, Credential, NewSession, Principal, Registry};
use russh::keys::PrivateKey;
use russh::keys::key::safe_rng;
use russh::keys::ssh_key::certificate::Builder;

use super::*;
use crate::revalidate::revalidate_session;
use crate::tests::Fixture;

const CLIENT_IP: &str = "192.0.2.1";
const NOW: u64 = 2_000_000_000;

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn new_key() -> PrivateKey {
    PrivateKey::random(&mut safe_rng(), Algorithm::Ed25519).unwrap()
}

fn public_key_line(key: &PrivateKey) -> String {
    keys::validate(key.public_key(), false).unwrap()
}

/// Builds a certificate with serial number 7 and key ID `laptop` that is valid around `NOW`. `change` sets the
/// principals and options.
fn certificate(authority: &PrivateKey, change: impl FnOnce(&mut Builder)) -> Certificate {
    certificate_with_validity(authority, (NOW - 60, NOW + 60), change)
}

/// Like `certificate`, with an explicit validity period.
fn certificate_with_validity(
    authority: &PrivateKey,
    (start, end): (u64, u64),
    change: impl FnOnce(&mut Builder),
) -> Certificate {
    let user = new_key().public_key().key_data().clone();
    let mut builder = Builder::new_with_random_nonce(&mut safe_rng(), user, start, end).unwrap();
    builder.serial(7).unwrap();
    builder.key_id("laptop").unwrap();
    change(&mut builder);
    builder.sign(authority).unwrap()
}

fn for_alice(builder: &mut Builder) {
    builder.valid_principal("alice").unwrap();
}

/// Builds a view with the account `alice`, the service `sftp` and the CA `staff`.
fn view(account: Account, authority: Authority) -> View {
    let mut view = View::default();
    view.accounts.insert(name("alice"), object("alice", account));
    view.authorities.insert(name("staff"), object("staff", authority));
    let mut service = Service::sftp(22, Vec::new());
    service.user_authorities = vec![name("staff").into()];
    view.services.insert(name("sftp"), object("sftp", service));
    view
}

fn trusting(key: &PrivateKey) -> Authority {
    Authority::ssh_user(vec![public_key_line(key)])
}

fn at(seconds: u64) -> UnixMillis {
    UnixMillis(seconds as i64 * 1000)
}

/// Revalidates a session that was authenticated with `certified` against `view` at `now`.
fn revalidate_with(view: &View, certified: &CertifiedKey, now: u64) -> Result<(), String> {
    let registry = Arc::new(Registry::default());
    let new = NewSession {
        tenant: None,
        principal: Principal::local(name("alice"), Credential::Certificate(Box::new(certified.clone()))),
        service: name("sftp"),
        protocol: "sftp",
        peer: (CLIENT_IP.parse::<IpAddr>().unwrap(), 1).into(),
        gateway: None,
        started_at: UnixMillis(0),
        max_account_sessions: None,
        max_service_sessions: 1,
    };
    let registered = registry.register(SessionId(1), new).unwrap();
    revalidate_session(view, registered.session(), "node-1", at(now)).map_err(|reason| match reason {
        CloseReason::Revoked(message) => message,
        other => panic!("{other:?}"),
    })
}

#[test]
fn parse_rejects_unusable_certificates() {
    let authority = new_key();
    type Change = fn(&mut Builder);
    let table: [(Change, Option<&str>); 8] = [
        (for_alice, None),
        (
            |builder| {
                builder.all_principals_valid().unwrap();
            },
            Some("principal"),
        ),
        (
            |builder| {
                for_alice(builder);
                builder.cert_type(CertType::Host).unwrap();
            },
            Some("host certificate"),
        ),
        (
            |builder| {
                for_alice(builder);
                builder.critical_option("force-command", "/bin/true").unwrap();
            },
            Some("force-command"),
        ),
        (
            |builder| {
                for_alice(builder);
                builder.critical_option("verify-required", "").unwrap();
            },
            Some("verify-required"),
        ),
        (
            |builder| {
                for_alice(builder);
                builder.critical_option("source-address", "here").unwrap();
            },
            Some("source-address"),
        ),
        (
            |builder| {
                for_alice(builder);
                builder.extension("permit-pty", "").unwrap();
            },
            None,
        ),
        (
            |builder| {
                let long = "p".repeat(MAX_CERTIFICATE_TEXT_BYTES + 1);
                builder.valid_principal(long).unwrap();
            },
            Some("too large"),
        ),
    ];
    for (change, expected) in table {
        match (parse(&certificate(&authority, change)), expected) {
            (Ok(_), None) => {}
            (Err(reason), Some(expected)) => assert!(reason.to_string().contains(expected), "{expected}: {reason}"),
            (result, expected) => panic!("{expected:?}: {result:?}"),
        }
    }
}

#[test]
fn revalidation_checks_principals_expiry_and_revocation() {
    let authority = new_key();
    let certified = parse(&certificate(&authority, |builder| {
        for_alice(builder);
        builder
            .critical_option("source-address", "192.0.2.0/24,2001:db8::1")
            .unwrap();
    }))
    .unwrap();
    let account = Account::default();
    let with_principals = |principals: &[&str]| Account {
        principals: principals.iter().map(|text| (*text).to_owned()).collect(),
        ..Account::default()
    };
    let trusted = trusting(&authority);
    let revoking = |change: fn(&mut Authority, &CertifiedKey)| {
        let mut authority = trusted.clone();
        change(&mut authority, &certified);
        authority
    };
    let other_ca = trusting(&new_key());
    for (account, authority, now, expected) in [
        (&account, trusted.clone(), NOW, None),
        (&with_principals(&["root", "alice"]), trusted.clone(), NOW, None),
        (
            &with_principals(&["root"]),
            trusted.clone(),
            NOW,
            Some("other principals"),
        ),
        (&with_principals(&["root", "{username}"]), trusted.clone(), NOW, None),
        (&with_principals(&[]), trusted.clone(), NOW, Some("other principals")),
        (&account, trusted.clone(), NOW - 61, Some("not valid yet")),
        (&account, trusted.clone(), NOW + 60, Some("has expired")),
        (&account, other_ca, NOW, Some("does not trust")),
        (
            &account,
            revoking(|authority, _| authority.revoked_serials.push(7)),
            NOW,
            Some("serial"),
        ),
        (
            &account,
            revoking(|authority, _| authority.revoked_ids.push("laptop".to_owned())),
            NOW,
            Some("key ID is revoked"),
        ),
        (
            &account,
            revoking(|authority, certified_key| authority.revoked_keys.push(certified_key.fingerprint.clone())),
            NOW,
            Some("key is revoked"),
        ),
    ] {
        match (
            revalidate_with(&view(account.clone(), authority), &certified, now),
            expected,
        ) {
            (Ok(()), None) => {}
            (Err(reason), Some(expected)) => assert!(reason.contains(expected), "{expected}: {reason}"),
            (result, expected) => panic!("{expected:?}: {result:?}"),
        }
    }
    // The error explains how to fix the mismatch.
    let error = revalidate_with(&view(with_principals(&["root"]), trusted.clone()), &certified, NOW).unwrap_err();
    assert!(
        error.contains("(alice)") && error.contains("issue a certificate for `root`"),
        "{error}"
    );
    let mut untrusting = view(account, trusted);
    untrusting
        .services
        .insert(name("sftp"), object("sftp", Service::sftp(22, Vec::new())));
    assert!(
        revalidate_with(&untrusting, &certified, NOW)
            .unwrap_err()
            .contains("does not trust")
    );
}

#[test]
fn enforces_validity_period_including_extremes() {
    let authority = new_key();
    let view = view(Account::default(), trusting(&authority));
    for (start, end, expected) in [
        (0, u64::MAX, None),
        (NOW, NOW + 1, None),
        (0, NOW, Some("has expired")),
        (NOW + 1, u64::MAX, Some("not valid yet")),
        (1 << 54, u64::MAX, Some("not valid yet")),
        (1 << 63, u64::MAX, Some("not valid yet")),
    ] {
        let certified = parse(&certificate_with_validity(&authority, (start, end), for_alice)).unwrap();
        match (revalidate_with(&view, &certified, NOW), expected) {
            (Ok(()), None) => {}
            (Err(reason), Some(expected)) => assert!(reason.contains(expected), "{expected}: {reason}"),
            (result, _) => panic!("{start} {end}: {result:?}"),
        }
    }
}

#[test]
fn enforces_source_address() {
    let authority = new_key();
    let certified = parse(&certificate(&authority, |builder| {
        for_alice(builder);
        builder
            .critical_option("source-address", "10.0.0.0/8, 192.0.2.9")
            .unwrap();
    }))
    .unwrap();
    let view = view(Account::default(), trusting(&authority));
    for (client_ip, allowed) in [
        ("10.1.2.3", true),
        ("::ffff:10.1.2.3", true),
        ("192.0.2.9", true),
        ("192.0.2.1", false),
        ("::1", false),
    ] {
        let account = (&name("alice"), &Account::default());
        let result = validate(
            &view,
            &name("sftp"),
            account,
            &certified,
            (client_ip.parse().unwrap(), at(NOW)),
        );
        assert_eq!(result.is_ok(), allowed, "{client_ip}: {result:?}");
    }
}

#[test]
fn rejects_certificate_after_service_is_deleted() {
    let authority = new_key();
    let other_ca = new_key();
    let with_service = view(Account::default(), trusting(&authority));
    let mut without_service = with_service.clone();
    without_service.services.clear();
    let fixture = Fixture::new(Account::default());
    for (view, authority, expected) in [
        (&with_service, &authority, None),
        (&with_service, &other_ca, Some("does not trust")),
        (&without_service, &authority, Some("no longer exists")),
        (&without_service, &other_ca, Some("no longer exists")),
    ] {
        *fixture.view.lock() = Arc::new(view.clone());
        let presented = certificate_with_validity(authority, (0, u64::MAX), for_alice);
        let client_ip = CLIENT_IP.parse().unwrap();
        let result = fixture
            .authenticator
            .authenticate_certificate("alice", &presented, &name("sftp"), client_ip);
        match (result, expected) {
            (Ok(_), None) => {}
            (Err(error), Some(expected)) => assert!(error.to_string().contains(expected), "{expected}: {error}"),
            (result, expected) => panic!("{expected:?}: {result:?}"),
        }
    }
}

#[test]
fn rejects_forged_ca_key() {
    let real = new_key();
    let forger = new_key();
    let genuine = certificate(&real, for_alice).to_bytes().unwrap();
    let forged = certificate(&forger, for_alice).to_bytes().unwrap();
    // Combine the real CA's key with the forger's signature. These fields have the same length in both certificates.
    let signature = 4 + 4 + 11 + 4 + 64;
    let key = signature + 4 + 4 + 11 + 4 + 32;
    let mut mixed = forged.clone();
    let start = genuine.len() - key;
    let end = genuine.len() - signature;
    mixed[forged.len() - key..forged.len() - signature].copy_from_slice(&genuine[start..end]);
    let mixed = Certificate::from_bytes(&mixed).unwrap();
    assert_eq!(mixed.signature_key(), real.public_key().key_data());
    assert!(parse(&mixed).unwrap_err().to_string().contains("not signed"));
}

#[test]
fn rejects_weak_ca_key() {
    let pair = russh::keys::ssh_key::private::RsaKeypair::random(&mut safe_rng(), 1024).unwrap();
    let weak = certificate(&PrivateKey::from(pair), for_alice);
    assert!(parse(&weak).unwrap_err().to_string().contains("1024"));
}
