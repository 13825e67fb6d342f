//! Handshakes in memory: what is agreed upon, what is refused, what resumes.

use std::sync::Arc;

use argosy_model::catalog::{Authority, ClientCertificates, TlsSettings, TlsVersion};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_model::x509::testing::{self, Issuer, Made, anchor, revoking_until};
use argosy_model::x509::{Certificate, KeyKind, sha256};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, SerialNumber};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, RootCertStore, ServerConfig, ServerConnection};
use zeroize::Zeroizing;

use super::algorithms::{group_name, group_names, provider, suite_name, suite_names};
use super::{Built, Identity, Ingredients};

const V12: &str = "TLSv1_2";
const V13: &str = "TLSv1_3";

/// Certificates of a service, one for each kind of key.
struct House {
    identities: Vec<Arc<Identity>>,
    roots: Arc<RootCertStore>,
}

/// What both sides agreed upon.
#[derive(Debug, PartialEq)]
struct Agreed {
    version: String,
    suite: String,
    group: String,
    resumed: bool,
}

impl House {
    fn new() -> Self {
        let mut roots = RootCertStore::empty();
        let identities = [&PKCS_ECDSA_P256_SHA256, &PKCS_RSA_SHA256].map(|algorithm| {
            let key = KeyPair::generate_for(algorithm).unwrap();
            let params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
            let made = params.self_signed(&key).unwrap();
            roots.add(made.der().clone()).unwrap();
            let chain = [Certificate::read(made.der()).unwrap()];
            Arc::new(Identity::open(&chain, key.serialize_pem().as_bytes()).unwrap())
        });
        Self {
            identities: identities.to_vec(),
            roots: Arc::new(roots),
        }
    }

    /// What a node makes of the settings, at the time of `clock`.
    fn node(&self, settings: &TlsSettings, authorities: &[&Authority], clock: &Clock) -> Arc<ServerConfig> {
        let built = Built::new(
            Ingredients {
                service: &Name::parse("ftps").unwrap(),
                protocols: &[],
                settings,
                identities: self.identities.clone(),
                authorities: authorities.to_vec(),
                secret: Arc::new(|context| Some(Zeroizing::new(sha256(context)))),
                clock: clock.clone(),
            },
            None,
        );
        built.unwrap().config
    }

    fn server(&self, settings: &TlsSettings) -> Arc<ServerConfig> {
        self.node(settings, &[], &Clock::system())
    }

    /// A client that knows everything but what `limit` takes away.
    fn client(&self, limit: impl FnOnce(&mut CryptoProvider), own: Option<&Made>) -> Arc<ClientConfig> {
        let mut known = aws_lc_rs::default_provider();
        limit(&mut known);
        let has = |version| {
            known
                .cipher_suites
                .iter()
                .any(|suite| suite.version().version == version)
        };
        let versions: Vec<_> = [&rustls::version::TLS12, &rustls::version::TLS13]
            .into_iter()
            .filter(|version| has(version.version))
            .collect();
        let config = ClientConfig::builder_with_provider(Arc::new(known))
            .with_protocol_versions(&versions)
            .unwrap()
            .with_root_certificates(self.roots.clone());
        Arc::new(match own {
            None => config.with_no_client_auth(),
            Some(made) => {
                let chain = vec![CertificateDer::from(made.certificate.der().to_vec())];
                let key = PrivateKeyDer::try_from(made.key.serialize_der()).unwrap();
                config.with_client_auth_cert(chain, key).unwrap()
            }
        })
    }
}

/// A whole handshake, with what the server sends after it.
fn shake(server: &Arc<ServerConfig>, client: &Arc<ClientConfig>) -> Result<Agreed, rustls::Error> {
    let mut server = ServerConnection::new(server.clone()).unwrap();
    let host = ServerName::try_from("localhost").unwrap();
    let mut client = ClientConnection::new(client.clone(), host).unwrap();
    while client.wants_write() || server.wants_write() {
        let mut wire = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut wire).unwrap();
        }
        let mut bytes = &wire[..];
        while !bytes.is_empty() {
            server.read_tls(&mut bytes).unwrap();
            server.process_new_packets()?;
        }
        let mut wire = Vec::new();
        while server.wants_write() {
            server.write_tls(&mut wire).unwrap();
        }
        let mut bytes = &wire[..];
        while !bytes.is_empty() {
            client.read_tls(&mut bytes).unwrap();
            client.process_new_packets()?;
        }
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    Ok(Agreed {
        version: format!("{:?}", server.protocol_version().unwrap()),
        suite: suite_name(server.negotiated_cipher_suite().unwrap()),
        group: server
            .negotiated_key_exchange_group()
            .map(group_name)
            .unwrap_or_default(),
        resumed: server.handshake_kind() == Some(HandshakeKind::Resumed),
    })
}

fn settings(versions: (TlsVersion, TlsVersion), suites: &[&str], groups: &[&str]) -> TlsSettings {
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    TlsSettings {
        min_version: versions.0,
        max_version: versions.1,
        cipher_suites: owned(suites),
        groups: owned(groups),
        ..TlsSettings::default()
    }
}

const BOTH: (TlsVersion, TlsVersion) = (TlsVersion::V12, TlsVersion::V13);
const OLD: (TlsVersion, TlsVersion) = (TlsVersion::V12, TlsVersion::V12);
const NEW: (TlsVersion, TlsVersion) = (TlsVersion::V13, TlsVersion::V13);

#[test]
fn settings_that_leave_nothing_to_agree_upon_are_refused_with_the_field_and_what_to_do() {
    let (ec, rsa) = ([KeyKind::P256], [KeyKind::Rsa(3072)]);
    let ecdsa = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let suite = "TLS_AES_128_GCM_SHA256";
    for (settings, keys, field, says) in [
        (settings((NEW.0, OLD.0), &[], &[]), &[][..], "min_version", "newer than"),
        (
            settings(BOTH, &[suite], &[]),
            &[],
            "cipher_suites",
            "nothing for TLS 1.2",
        ),
        (
            settings(BOTH, &[ecdsa], &[]),
            &[],
            "cipher_suites",
            "nothing for TLS 1.3",
        ),
        (
            settings(NEW, &[ecdsa], &[]),
            &[],
            "cipher_suites",
            "nothing for TLS 1.3",
        ),
        (settings(NEW, &[suite, suite], &[]), &[], "cipher_suites", "twice"),
        (
            settings(BOTH, &["TLS_RSA_WITH_AES_128_CBC_SHA"], &[]),
            &[],
            "cipher_suites",
            "not offered",
        ),
        (
            settings(OLD, &[ecdsa], &[]),
            &rsa,
            "cipher_suites",
            "keys of the certificates",
        ),
        (settings(BOTH, &[], &["X25519MLKEM768"]), &[], "groups", "add `X25519`"),
        (settings(NEW, &[], &["X25519", "X25519"]), &[], "groups", "twice"),
        (settings(NEW, &[], &["ffdhe2048"]), &[], "groups", "not offered"),
    ] {
        let unfit = provider(&settings, keys).unwrap_err();
        assert!(unfit.field == field && unfit.reason.contains(says), "{unfit:?}");
    }
    for (settings, keys) in [
        (settings(BOTH, &[], &[]), &rsa),
        (settings(OLD, &[ecdsa], &[]), &ec),
        (settings(NEW, &[suite], &["X25519MLKEM768"]), &rsa),
        (settings(BOTH, &[suite, ecdsa], &["X25519MLKEM768", "X25519"]), &ec),
    ] {
        assert!(provider(&settings, keys).is_ok(), "{settings:?}");
    }
}

#[test]
fn a_certificate_that_was_taken_is_shown_with_its_own_key_also_one_of_version_1() {
    let own = include_str!("../../model/x509/fixtures/v1.key");
    let pem = include_str!("../../model/x509/fixtures/v1.pem");
    let chain = [Certificate::read(&CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()).unwrap()];
    let open = |key: &str| Identity::open(&chain, key.as_bytes()).map(drop);
    assert_eq!(open(own), Ok(()));
    let other = KeyPair::generate().unwrap().serialize_pem();
    assert_eq!(open(&other), Err(super::TlsIdentityError::KeyMismatch));
}

#[test]
fn by_default_recorded_traffic_stays_closed_to_a_quantum_computer_and_others_are_served_too() {
    let house = House::new();
    let server = house.server(&TlsSettings::default());
    let only = |name: &'static str| {
        move |known: &mut CryptoProvider| known.kx_groups.retain(|group| group_name(*group) == name)
    };
    let agreed = shake(&server, &house.client(|_| {}, None)).unwrap();
    assert_eq!((&*agreed.version, &*agreed.group), (V13, "X25519MLKEM768"));
    for name in ["X25519", "secp256r1", "secp384r1"] {
        let agreed = shake(&server, &house.client(only(name), None)).unwrap();
        assert_eq!((&*agreed.version, &*agreed.group), (V13, name));
    }
    let old = |known: &mut CryptoProvider| {
        known.cipher_suites.retain(|suite| suite.tls13().is_none());
    };
    let agreed = shake(&server, &house.client(old, None)).unwrap();
    assert_eq!((&*agreed.version, &*agreed.group), (V12, "X25519"));
}

#[test]
fn a_version_that_is_left_out_is_not_spoken() {
    let house = House::new();
    let knows = |new: bool| {
        move |known: &mut CryptoProvider| known.cipher_suites.retain(|suite| suite.tls13().is_some() == new)
    };
    for (versions, old, new) in [(BOTH, true, true), (OLD, true, false), (NEW, false, true)] {
        let server = house.server(&settings(versions, &[], &[]));
        for (client, version, expected) in [(false, V12, old), (true, V13, new)] {
            let agreed = shake(&server, &house.client(knows(client), None));
            assert_eq!(agreed.is_ok(), expected, "{versions:?} {version}: {agreed:?}");
            assert!(agreed.is_err() || agreed.is_ok_and(|agreed| agreed.version == version));
        }
    }
}

#[test]
fn each_suite_is_agreed_upon_where_it_is_the_only_one_and_refused_where_the_client_lacks_it() {
    let house = House::new();
    assert_eq!(suite_names().len(), 9);
    for name in suite_names() {
        let versions = if name.contains("ECDHE") { OLD } else { NEW };
        let server = house.server(&settings(versions, &[&name], &[]));
        assert_eq!(shake(&server, &house.client(|_| {}, None)).unwrap().suite, name);
        let lacking = |known: &mut CryptoProvider| known.cipher_suites.retain(|suite| suite_name(*suite) != name);
        let refused = shake(&server, &house.client(lacking, None));
        assert!(refused.is_err(), "{name}: {refused:?}");
    }
    // Of several the service's order counts.
    for first in [
        ["TLS_CHACHA20_POLY1305_SHA256", "TLS_AES_128_GCM_SHA256"],
        ["TLS_AES_128_GCM_SHA256", "TLS_CHACHA20_POLY1305_SHA256"],
    ] {
        let server = house.server(&settings(NEW, &first, &[]));
        assert_eq!(shake(&server, &house.client(|_| {}, None)).unwrap().suite, first[0]);
    }
}

#[test]
fn each_group_is_agreed_upon_where_it_is_the_only_one_and_refused_where_the_client_lacks_it() {
    let house = House::new();
    let all = |known: &mut CryptoProvider| known.kx_groups = aws_lc_rs::ALL_KX_GROUPS.to_vec();
    for name in group_names() {
        let server = house.server(&settings(NEW, &[], &[&name]));
        assert_eq!(shake(&server, &house.client(all, None)).unwrap().group, name);
        let lacking = |known: &mut CryptoProvider| known.kx_groups.retain(|group| group_name(*group) != name);
        let refused = shake(&server, &house.client(lacking, None));
        assert!(refused.is_err(), "{name}: {refused:?}");
    }
    for name in ["X25519", "secp256r1", "secp384r1"] {
        let server = house.server(&settings(OLD, &[], &[name]));
        assert_eq!(shake(&server, &house.client(all, None)).unwrap().group, name);
    }
    // Of several the client's order counts: rustls asks for no other than the first that both know.
    let server = house.server(&settings(BOTH, &[], &["X25519MLKEM768", "X25519"]));
    let backwards = |known: &mut CryptoProvider| known.kx_groups.reverse();
    let agreed = shake(&server, &house.client(backwards, None)).unwrap();
    assert_eq!(agreed.group, "X25519");
}

#[test]
fn a_session_resumes_on_another_node_on_the_next_day_but_not_after_twelve_hours() {
    let house = House::new();
    let evening = UnixMillis::from_rfc3339("2026-11-23T23:00:00Z").unwrap();
    let after = |hours: i64| Clock::fixed(UnixMillis(evening.0 + hours * 3_600_000 + 1_000));
    for versions in [OLD, NEW] {
        let settings = settings(versions, &[], &[]);
        let node = |clock: Clock| house.node(&settings, &[], &clock);
        for (hours, expected) in [(0, true), (2, true), (11, true), (12, false)] {
            let client = house.client(|_| {}, None);
            assert!(!shake(&node(Clock::fixed(evening)), &client).unwrap().resumed);
            let later = shake(&node(after(hours)), &client).unwrap();
            assert_eq!(later.resumed, expected, "{versions:?}, {hours} hours later");
        }
    }
}

#[test]
fn a_revocation_list_that_is_late_shuts_its_issuers_certificates_out_unless_it_is_taken_all_the_same() {
    let house = House::new();
    let (ours, theirs) = (testing::issuer("Partners"), testing::issuer("Others"));
    let certificate = |issuer: &Issuer, serial: u64| {
        testing::issued(issuer, "alice", |params| {
            params.serial_number = Some(SerialNumber::from(serial));
        })
    };
    let (good, bad, other) = (certificate(&ours, 7), certificate(&ours, 8), certificate(&theirs, 7));
    let in_time = Authority::tls_client(vec![anchor(&theirs)], vec![revoking_until(&theirs, 1, &[99], 2090)]);
    for versions in [OLD, NEW] {
        let settings = TlsSettings {
            client_certificates: ClientCertificates::Required,
            ..settings(versions, &[], &[])
        };
        for (due, allow_stale_crl, lets_in) in [(2090, false, true), (2025, false, false), (2025, true, true)] {
            let authority = Authority {
                allow_stale_crl,
                ..Authority::tls_client(vec![anchor(&ours)], vec![revoking_until(&ours, 1, &[8], due)])
            };
            let server = house.node(&settings, &[&authority, &in_time], &Clock::system());
            let comes_in = |own: &Made| shake(&server, &house.client(|_| {}, Some(own)));
            let case = format!("{versions:?}, due {due}, {allow_stale_crl}");
            assert_eq!(comes_in(&good).is_ok(), lets_in, "{case}: {:?}", comes_in(&good));
            assert!(comes_in(&bad).is_err(), "{case}: a revoked one");
            assert!(
                comes_in(&other).is_ok(),
                "{case}: another issuer's, whose list is in time"
            );
        }
    }
}

#[test]
fn a_list_counts_for_every_key_of_its_issuer_and_for_authorities_that_it_names() {
    let house = House::new();
    let (former, present) = (testing::issuer("Partners"), testing::issuer("Partners"));
    let below = testing::issuer_below(&present, "Below");
    // Authorities have the serial number 1.
    for (what, issuer, serial, revoked, lets_in) in [
        ("by the former key", &former, 7, 8, true),
        ("by the former key, revoked", &former, 8, 8, false),
        ("by the present key", &present, 7, 8, true),
        ("by the present key, revoked", &present, 8, 8, false),
        ("by an authority below that is trusted too", &below, 8, 8, true),
        ("by an authority below, which is revoked", &below, 8, 1, false),
    ] {
        let own = testing::issued(issuer, "alice", |params| {
            params.serial_number = Some(SerialNumber::from(serial));
        });
        let authority = Authority::tls_client(
            vec![anchor(&former), anchor(&present), anchor(&below)],
            vec![revoking_until(&present, 1, &[revoked], 2090)],
        );
        for versions in [OLD, NEW] {
            let settings = TlsSettings {
                client_certificates: ClientCertificates::Required,
                ..settings(versions, &[], &[])
            };
            let server = house.node(&settings, &[&authority], &Clock::system());
            let found = shake(&server, &house.client(|_| {}, Some(&own)));
            assert_eq!(found.is_ok(), lets_in, "{versions:?}, {what}: {found:?}");
        }
    }
}
