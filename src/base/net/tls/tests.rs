//! In-memory handshakes that test negotiation, rejection and resumption.

use std::sync::Arc;

use argosy_model::catalog::{Authority, ClientCertificates, TlsSettings, TlsVersion};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_model::x509::testing::{self, CertificateWithKey, Issuer, anchor, crl_revoking_until};
use argosy_model::x509::{Certificate, KeyKind};
use argosy_util::crypto::sha256;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, SerialNumber};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, RootCertStore, ServerConfig, ServerConnection};
use zeroize::Zeroizing;

use super::algorithms::{group_name, group_names, provider, suite_name, suite_names};
use super::{Identity, ServiceTlsConfig, TlsConfigParams};

const V12: &str = "TLSv1_2";
const V13: &str = "TLSv1_3";

/// Server certificates, one for each key type.
struct Fixture {
    identities: Vec<Arc<Identity>>,
    roots: Arc<RootCertStore>,
}

/// The parameters negotiated by a handshake.
#[derive(Debug, PartialEq)]
struct Negotiated {
    version: String,
    suite: String,
    group: String,
    resumed: bool,
}

impl Fixture {
    fn new() -> Self {
        let mut roots = RootCertStore::empty();
        let identities = [&PKCS_ECDSA_P256_SHA256, &PKCS_RSA_SHA256].map(|algorithm| {
            let key = KeyPair::generate_for(algorithm).unwrap();
            let params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
            let certificate = params.self_signed(&key).unwrap();
            roots.add(certificate.der().clone()).unwrap();
            let chain = [Certificate::parse(certificate.der()).unwrap()];
            Arc::new(Identity::load(&chain, key.serialize_pem().as_bytes()).unwrap())
        });
        Self {
            identities: identities.to_vec(),
            roots: Arc::new(roots),
        }
    }

    /// Builds the server configuration of a node that uses `clock`.
    fn node(&self, settings: &TlsSettings, authorities: &[&Authority], clock: &Clock) -> Arc<ServerConfig> {
        let built = ServiceTlsConfig::new(
            TlsConfigParams {
                service: &Name::parse("ftps").unwrap(),
                alpn_protocols: &[],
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

    /// Builds a client configuration with the default algorithms, as modified by `restrict`.
    fn client(
        &self,
        restrict: impl FnOnce(&mut CryptoProvider),
        identity: Option<&CertificateWithKey>,
    ) -> Arc<ClientConfig> {
        let mut crypto = aws_lc_rs::default_provider();
        restrict(&mut crypto);
        let supports = |version| {
            crypto
                .cipher_suites
                .iter()
                .any(|suite| suite.version().version == version)
        };
        let versions: Vec<_> = [&rustls::version::TLS12, &rustls::version::TLS13]
            .into_iter()
            .filter(|version| supports(version.version))
            .collect();
        let config = ClientConfig::builder_with_provider(Arc::new(crypto))
            .with_protocol_versions(&versions)
            .unwrap()
            .with_root_certificates(self.roots.clone());
        Arc::new(match identity {
            None => config.with_no_client_auth(),
            Some(issued) => {
                let chain = vec![CertificateDer::from(issued.certificate.der().to_vec())];
                let key = PrivateKeyDer::try_from(issued.key.serialize_der()).unwrap();
                config.with_client_auth_cert(chain, key).unwrap()
            }
        })
    }
}

/// Runs a complete handshake, including the server's post-handshake messages.
fn handshake(server: &Arc<ServerConfig>, client: &Arc<ClientConfig>) -> Result<Negotiated, rustls::Error> {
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
    Ok(Negotiated {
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
        key_exchanges: owned(groups),
        ..TlsSettings::default()
    }
}

const BOTH: (TlsVersion, TlsVersion) = (TlsVersion::V12, TlsVersion::V13);
const ONLY_12: (TlsVersion, TlsVersion) = (TlsVersion::V12, TlsVersion::V12);
const ONLY_13: (TlsVersion, TlsVersion) = (TlsVersion::V13, TlsVersion::V13);

#[test]
fn rejects_unusable_settings_with_field_and_hint() {
    let ec = [KeyKind::P256];
    let rsa = [KeyKind::Rsa(3072)];
    let ecdsa = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let suite = "TLS_AES_128_GCM_SHA256";
    for (settings, keys, field, expected) in [
        (
            settings((ONLY_13.0, ONLY_12.0), &[], &[]),
            &[][..],
            "min_version",
            "newer than",
        ),
        (
            settings(BOTH, &[suite], &[]),
            &[],
            "cipher_suites",
            "no cipher suite for TLS 1.2",
        ),
        (
            settings(BOTH, &[ecdsa], &[]),
            &[],
            "cipher_suites",
            "no cipher suite for TLS 1.3",
        ),
        (
            settings(ONLY_13, &[ecdsa], &[]),
            &[],
            "cipher_suites",
            "no cipher suite for TLS 1.3",
        ),
        (settings(ONLY_13, &[suite, suite], &[]), &[], "cipher_suites", "twice"),
        (
            settings(BOTH, &["TLS_RSA_WITH_AES_128_CBC_SHA"], &[]),
            &[],
            "cipher_suites",
            "not offered",
        ),
        (
            settings(ONLY_12, &[ecdsa], &[]),
            &rsa,
            "cipher_suites",
            "keys of the certificates",
        ),
        (
            settings(BOTH, &[], &["X25519MLKEM768"]),
            &[],
            "key_exchanges",
            "add `X25519`",
        ),
        (
            settings(ONLY_13, &[], &["X25519", "X25519"]),
            &[],
            "key_exchanges",
            "twice",
        ),
        (
            settings(ONLY_13, &[], &["ffdhe2048"]),
            &[],
            "key_exchanges",
            "not offered",
        ),
    ] {
        let error = provider(&settings, keys).unwrap_err();
        assert!(
            error.field == field && error.reason.to_string().contains(expected),
            "{error:?}"
        );
    }
    for (settings, keys) in [
        (settings(BOTH, &[], &[]), &rsa),
        (settings(ONLY_12, &[ecdsa], &[]), &ec),
        (settings(ONLY_13, &[suite], &["X25519MLKEM768"]), &rsa),
        (settings(BOTH, &[suite, ecdsa], &["X25519MLKEM768", "X25519"]), &ec),
    ] {
        assert!(provider(&settings, keys).is_ok(), "{settings:?}");
    }
}

#[test]
fn loads_x509_v1_certificate_only_with_matching_key() {
    let matching_key = include_str!("../../model/x509/fixtures/v1.key");
    let pem = include_str!("../../model/x509/fixtures/v1.pem");
    let chain = [Certificate::parse(&CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()).unwrap()];
    let open = |key: &str| Identity::load(&chain, key.as_bytes()).map(drop);
    assert_eq!(open(matching_key), Ok(()));
    let other = KeyPair::generate().unwrap().serialize_pem();
    assert_eq!(open(&other), Err(super::TlsIdentityError::KeyMismatch));
}

#[test]
fn defaults_prefer_post_quantum_and_allow_classic_groups() {
    let fixture = Fixture::new();
    let server = fixture.server(&TlsSettings::default());
    let only = |name: &'static str| {
        move |crypto: &mut CryptoProvider| crypto.kx_groups.retain(|group| group_name(*group) == name)
    };
    let negotiated = handshake(&server, &fixture.client(|_| {}, None)).unwrap();
    assert_eq!((&*negotiated.version, &*negotiated.group), (V13, "X25519MLKEM768"));
    for name in ["X25519", "secp256r1", "secp384r1"] {
        let negotiated = handshake(&server, &fixture.client(only(name), None)).unwrap();
        assert_eq!((&*negotiated.version, &*negotiated.group), (V13, name));
    }
    let tls12_only = |crypto: &mut CryptoProvider| {
        crypto.cipher_suites.retain(|suite| suite.tls13().is_none());
    };
    let negotiated = handshake(&server, &fixture.client(tls12_only, None)).unwrap();
    // This is the first group of rustls's client that TLS 1.2 supports.
    assert_eq!((&*negotiated.version, &*negotiated.group), (V12, "secp384r1"));
}

#[test]
fn disabled_version_is_not_negotiated() {
    let fixture = Fixture::new();
    let only_version = |tls13: bool| {
        move |crypto: &mut CryptoProvider| crypto.cipher_suites.retain(|suite| suite.tls13().is_some() == tls13)
    };
    for (versions, allows_12, allows_13) in [(BOTH, true, true), (ONLY_12, true, false), (ONLY_13, false, true)] {
        let server = fixture.server(&settings(versions, &[], &[]));
        for (client_tls13, version, expected) in [(false, V12, allows_12), (true, V13, allows_13)] {
            let negotiated = handshake(&server, &fixture.client(only_version(client_tls13), None));
            assert_eq!(negotiated.is_ok(), expected, "{versions:?} {version}: {negotiated:?}");
            assert!(negotiated.is_err() || negotiated.is_ok_and(|negotiated| negotiated.version == version));
        }
    }
}

#[test]
fn negotiates_each_suite_only_if_client_supports_it() {
    let fixture = Fixture::new();
    assert_eq!(suite_names().len(), 9);
    for name in suite_names() {
        let versions = if name.contains("ECDHE") { ONLY_12 } else { ONLY_13 };
        let server = fixture.server(&settings(versions, &[&name], &[]));
        assert_eq!(handshake(&server, &fixture.client(|_| {}, None)).unwrap().suite, name);
        let lacking = |crypto: &mut CryptoProvider| crypto.cipher_suites.retain(|suite| suite_name(*suite) != name);
        let result = handshake(&server, &fixture.client(lacking, None));
        assert!(result.is_err(), "{name}: {result:?}");
    }
    // With several suites, the server's order of preference applies.
    for suites in [
        ["TLS_CHACHA20_POLY1305_SHA256", "TLS_AES_128_GCM_SHA256"],
        ["TLS_AES_128_GCM_SHA256", "TLS_CHACHA20_POLY1305_SHA256"],
    ] {
        let server = fixture.server(&settings(ONLY_13, &suites, &[]));
        assert_eq!(
            handshake(&server, &fixture.client(|_| {}, None)).unwrap().suite,
            suites[0]
        );
    }
}

#[test]
fn negotiates_each_group_only_if_client_supports_it() {
    let fixture = Fixture::new();
    let all = |crypto: &mut CryptoProvider| crypto.kx_groups = aws_lc_rs::ALL_KX_GROUPS.to_vec();
    for name in group_names() {
        let server = fixture.server(&settings(ONLY_13, &[], &[&name]));
        assert_eq!(handshake(&server, &fixture.client(all, None)).unwrap().group, name);
        let lacking = |crypto: &mut CryptoProvider| crypto.kx_groups.retain(|group| group_name(*group) != name);
        let result = handshake(&server, &fixture.client(lacking, None));
        assert!(result.is_err(), "{name}: {result:?}");
    }
    for name in ["X25519", "secp256r1", "secp384r1"] {
        let server = fixture.server(&settings(ONLY_12, &[], &[name]));
        assert_eq!(handshake(&server, &fixture.client(all, None)).unwrap().group, name);
    }
    // With several groups, the client's order applies: rustls picks the first one that both sides support.
    let server = fixture.server(&settings(BOTH, &[], &["X25519MLKEM768", "X25519"]));
    let backwards = |crypto: &mut CryptoProvider| crypto.kx_groups.reverse();
    let negotiated = handshake(&server, &fixture.client(backwards, None)).unwrap();
    assert_eq!(negotiated.group, "X25519");
}

#[test]
fn session_resumes_across_nodes_and_midnight_for_12_hours() {
    let fixture = Fixture::new();
    let evening = UnixMillis::from_rfc3339("2026-11-23T23:00:00Z").unwrap();
    let after = |hours: i64| Clock::fixed(UnixMillis(evening.0 + hours * 3_600_000 + 1_000));
    for versions in [ONLY_12, ONLY_13] {
        let settings = settings(versions, &[], &[]);
        let node = |clock: Clock| fixture.node(&settings, &[], &clock);
        for (hours, expected) in [(0, true), (2, true), (11, true), (12, false)] {
            let client = fixture.client(|_| {}, None);
            assert!(!handshake(&node(Clock::fixed(evening)), &client).unwrap().resumed);
            let later = handshake(&node(after(hours)), &client).unwrap();
            assert_eq!(later.resumed, expected, "{versions:?}, {hours} hours later");
        }
    }
}

#[test]
fn stale_crl_rejects_issuers_certificates_unless_allowed() {
    let fixture = Fixture::new();
    let ours = testing::issuer("Partners");
    let theirs = testing::issuer("Others");
    let certificate = |issuer: &Issuer, serial: u64| {
        testing::issue(issuer, "alice", |params| {
            params.serial_number = Some(SerialNumber::from(serial));
        })
    };
    let good = certificate(&ours, 7);
    let bad = certificate(&ours, 8);
    let other = certificate(&theirs, 7);
    let fresh_authority =
        Authority::tls_client(vec![anchor(&theirs)], vec![crl_revoking_until(&theirs, 1, &[99], 2090)]);
    for versions in [ONLY_12, ONLY_13] {
        let settings = TlsSettings {
            client_certificates: ClientCertificates::Required,
            ..settings(versions, &[], &[])
        };
        for (next_update_year, allow_stale_crl, accepted) in
            [(2090, false, true), (2025, false, false), (2025, true, true)]
        {
            let authority = Authority {
                allow_stale_crl,
                ..Authority::tls_client(
                    vec![anchor(&ours)],
                    vec![crl_revoking_until(&ours, 1, &[8], next_update_year)],
                )
            };
            let server = fixture.node(&settings, &[&authority, &fresh_authority], &Clock::system());
            let connect = |identity: &CertificateWithKey| handshake(&server, &fixture.client(|_| {}, Some(identity)));
            let case = format!("{versions:?}, due {next_update_year}, {allow_stale_crl}");
            assert_eq!(connect(&good).is_ok(), accepted, "{case}: {:?}", connect(&good));
            assert!(connect(&bad).is_err(), "{case}: a revoked certificate was accepted");
            assert!(
                connect(&other).is_ok(),
                "{case}: a certificate of another issuer with a fresh CRL was rejected"
            );
        }
    }
}

#[test]
fn crl_covers_all_issuer_keys_and_subordinate_cas() {
    let fixture = Fixture::new();
    let previous = testing::issuer("Partners");
    let current = testing::issuer("Partners");
    let subordinate = testing::intermediate_issuer(&current, "Below");
    // CA certificates have the serial number 1.
    for (case, issuer, serial, revoked, accepted) in [
        ("issued by the previous key", &previous, 7, 8, true),
        ("issued by the previous key, revoked", &previous, 8, 8, false),
        ("issued by the current key", &current, 7, 8, true),
        ("issued by the current key, revoked", &current, 8, 8, false),
        ("issued by a trusted subordinate CA", &subordinate, 8, 8, true),
        ("issued by a revoked subordinate CA", &subordinate, 8, 1, false),
    ] {
        let identity = testing::issue(issuer, "alice", |params| {
            params.serial_number = Some(SerialNumber::from(serial));
        });
        let authority = Authority::tls_client(
            vec![anchor(&previous), anchor(&current), anchor(&subordinate)],
            vec![crl_revoking_until(&current, 1, &[revoked], 2090)],
        );
        for versions in [ONLY_12, ONLY_13] {
            let settings = TlsSettings {
                client_certificates: ClientCertificates::Required,
                ..settings(versions, &[], &[])
            };
            let server = fixture.node(&settings, &[&authority], &Clock::system());
            let result = handshake(&server, &fixture.client(|_| {}, Some(&identity)));
            assert_eq!(result.is_ok(), accepted, "{versions:?}, {case}: {result:?}");
        }
    }
}
