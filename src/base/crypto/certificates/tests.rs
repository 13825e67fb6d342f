//! Table-driven tests for imported PKCS#12 files (written by OpenSSL), keys, PEM text and chains.

use argosy_model::x509::{Certificate, testing};

use super::*;

const CERTIFICATE: &str = include_str!("fixtures/c.pem");
const AUTHORITY: &str = include_str!("fixtures/ca.pem");
const MODERN_PKCS12: &[u8] = include_bytes!("fixtures/new.p12");

#[test]
fn pkcs12_yields_ordered_chain_and_key() {
    let leaf = pem::parse_certificates(CERTIFICATE).unwrap();
    let ca = pem::parse_certificates(AUTHORITY).unwrap();
    let (chain, pair) = pkcs12::open(MODERN_PKCS12, "secret").unwrap();
    assert_eq!(chain, [leaf[0].clone(), ca[0].clone()]);
    assert_eq!(pair.public, leaf[0].metadata().unwrap().spki);
    // A file may have an empty password if it is transferred securely by other means.
    let (chain, pair) = pkcs12::open(include_bytes!("fixtures/open.p12"), "").unwrap();
    assert_eq!(
        (chain, pair.public),
        (leaf.clone(), leaf[0].metadata().unwrap().spki.clone())
    );
}

#[test]
fn unreadable_pkcs12_reports_cause() {
    let check = |file: &[u8], password: &str, expected: &str| match pkcs12::open(file, password) {
        Err(error) => assert!(error.to_string().contains(expected), "{error}"),
        Ok(_) => panic!("expected the error \"{expected}\", but the file was opened"),
    };
    check(MODERN_PKCS12, "wrong", "the password is wrong");
    check(MODERN_PKCS12, "", "the password is wrong");
    check(include_bytes!("fixtures/old.p12"), "wrong", "the password is wrong");
    check(b"", "secret", "not a PKCS#12 file");
    check(CERTIFICATE.as_bytes(), "secret", "not a PKCS#12 file");
    check(
        &MODERN_PKCS12[..MODERN_PKCS12.len() - 1],
        "secret",
        "not a PKCS#12 file",
    );
    check(&[MODERN_PKCS12, &[0]].concat(), "secret", "not a PKCS#12 file");
    let certificate = pem::parse_certificates(CERTIFICATE).unwrap();
    check(certificate[0].der(), "secret", "not a PKCS#12 file");
}

#[test]
fn corrupt_pkcs12_fails_or_yields_same_key() {
    let (_, intact) = pkcs12::open(MODERN_PKCS12, "secret").unwrap();
    for index in (0..MODERN_PKCS12.len()).step_by(5) {
        let mut damaged = MODERN_PKCS12.to_vec();
        damaged[index] ^= 0x01;
        // Some corruptions, such as a higher iteration count, only make opening slower.
        if let Ok((_, pair)) = pkcs12::open(&damaged, "secret") {
            assert_eq!(pair.public, intact.public, "byte {index}");
        }
    }
}

#[test]
#[ignore = "needs openssl"]
fn opens_legacy_pkcs12_from_openssl() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("in.pem"), format!("{}{}", RSA.0, RSA.1)).unwrap();
    let export = |options: &str, password: &str| {
        let mut openssl = std::process::Command::new("openssl");
        openssl.args([
            "pkcs12",
            "-export",
            "-in",
            "in.pem",
            "-passout",
            &format!("pass:{password}"),
        ]);
        let output = openssl
            .args(options.split(' '))
            .current_dir(folder.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    };
    // The algorithms and attributes of the TripleDES-SHA1 export of Windows.
    let windows = "-legacy -descert -iter 2000 -name {guid} -CSP provider -LMK -keyex";
    for options in ["-legacy", windows, "-legacy -nomac"] {
        for password in ["s\u{e9}cret", ""] {
            let file = export(options, password);
            let (chain, _) = pkcs12::open(&file, password).unwrap();
            assert_eq!(chain, pem::parse_certificates(RSA.0).unwrap(), "{options}");
            assert!(pkcs12::open(&file, "wrong").is_err(), "{options}");
        }
    }
    let rc4 = pkcs12::open(&export("-legacy -certpbe PBE-SHA1-RC4-128", "secret"), "secret");
    assert!(matches!(rc4, Err(pkcs12::Pkcs12Error::UnsupportedAlgorithm)));
}

const RSA: (&str, &str) = (
    include_str!("../../model/x509/fixtures/rsa.pem"),
    include_str!("../../model/x509/fixtures/rsa.key"),
);
const WEAK: (&str, &str) = (
    include_str!("../../model/x509/fixtures/weak.pem"),
    include_str!("../../model/x509/fixtures/weak.key"),
);
const P521: (&str, &str) = (
    include_str!("../../model/x509/fixtures/p521.pem"),
    include_str!("../../model/x509/fixtures/p521.key"),
);

#[test]
fn imports_only_strong_unencrypted_keys() {
    let check = |text: &str, expected: Option<&str>| match (import_private_key(text), expected) {
        (Ok(_), None) => {}
        (Err(error), Some(fragment)) => {
            assert!(error.to_string().contains(fragment), "{error}");
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
        (result, _) => panic!("{:?}, expected {expected:?}", result.err()),
    };
    let section = |label: &str| format!("-----BEGIN {label}-----\nhunter2\n-----END {label}-----\n");
    check(RSA.1, None);
    check(&format!("{}{}", RSA.0, RSA.1), None);
    for algorithm in ["ecdsa-p256", "ecdsa-p384", "ed25519"] {
        let pair = issue::generate(algorithm).unwrap().pair().unwrap();
        check(std::str::from_utf8(&pair.private).unwrap(), None);
    }
    check(WEAK.1, Some("RSA with at least 2048 bits"));
    check(P521.1, Some("uses an unsupported algorithm"));
    check(RSA.0, Some("is not a private key"));
    check("hunter2", Some("is not a private key"));
    check("", Some("is not a private key"));
    check(&section("PRIVATE KEY"), Some("is not usable for TLS"));
    check(&section("ENCRYPTED PRIVATE KEY"), Some("openssl pkey"));
    check(&section("OPENSSH PRIVATE KEY"), Some("is an SSH key"));
    check(&"hunter2 ".repeat(100_000), Some("over the limit"));
    assert!(issue::generate("rsa-1024").is_err_and(|error| error.to_string().contains("must be one of")));
}

#[test]
fn long_name_is_used_only_as_alternative_name() {
    let key = issue::generate("ecdsa-p256").unwrap();
    let now = argosy_model::clock::UnixMillis::from_rfc3339("2030-01-01T00:00:00Z").unwrap();
    let short = format!("{}.example.org", "x".repeat(52));
    let long = format!("x{short}");
    for (names, subject) in [
        (vec![&short, &long], format!("CN={short}")),
        (vec![&long, &short], format!("CN={short}")),
        (vec![&long], "CN=Argosy".to_owned()),
    ] {
        let requested = issue::CertificateSubject {
            names: names.into_iter().cloned().collect(),
            ..issue::CertificateSubject::default()
        };
        let certificate = key.self_signed(&requested, 90, now).unwrap();
        let metadata = certificate.metadata().unwrap();
        assert_eq!(
            (&metadata.subject, metadata.names.len()),
            (&subject, requested.names.len())
        );
        assert!(key.signing_request(&requested).is_ok());
    }
}

#[test]
fn parses_pem_certificates_and_rejects_private_keys() {
    let check = |text: &str, expected: Result<usize, &str>| match (pem::parse_certificates(text), expected) {
        (Ok(result), Ok(count)) => assert_eq!(result.len(), count),
        (Err(error), Err(fragment)) => assert!(error.to_string().contains(fragment), "{error}"),
        (result, _) => panic!("{result:?}, expected {expected:?}"),
    };
    check(RSA.0, Ok(1));
    check(&format!("subject=CN = x\n\n{}\r\n{}", RSA.0, WEAK.0), Ok(2));
    check(
        &format!("\u{feff}{}{}\u{feff}{}", RSA.0.trim_end(), WEAK.0, P521.0),
        Ok(3),
    );
    check(&format!("{}{}", RSA.0, RSA.1), Err("private key"));
    check(&RSA.0.repeat(9), Err("over the limit of 8"));
    check("", Err("contains no certificate"));
    check("-----BEGIN CERTIFICATE-----\n", Err(""));
    check(&RSA.0.replace("-----END", "----END"), Err(""));
    check(&RSA.0.replace("MII", "M!I"), Err(""));
    check(
        "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n",
        Err("number 1"),
    );
    check(&"x".repeat(limits::MAX_CHAIN_PEM_BYTES + 1), Err("over the limit"));
}

#[test]
fn parses_crl_from_pem_and_base64() {
    use base64::Engine as _;
    let authority = testing::issuer("Example CA");
    let list = testing::crl_revoking(&authority, 5, &[7]);
    let pem = pem::encode("X509 CRL", list.der());
    let bare = base64::engine::general_purpose::STANDARD.encode(list.der());
    for text in [&pem, &bare, &bare.replace('A', "A\n")] {
        assert_eq!(pem::parse_crl(text).unwrap(), list);
    }
    for (text, fragment) in [
        (RSA.0.to_owned(), "contains no revocation list"),
        (format!("{pem}{pem}"), "more than one"),
        (String::new(), "is not a certificate revocation list"),
        ("!".to_owned(), "neither PEM nor base64"),
        ("x".repeat(limits::MAX_CRL_PEM_BYTES + 1), "over the limit"),
    ] {
        let error = pem::parse_crl(&text).unwrap_err();
        assert!(error.to_string().contains(fragment), "{error}");
    }
}

#[test]
fn validates_chain_order_validity_key_and_usage() {
    let root_issuer = testing::issuer("Top");
    let intermediate = testing::intermediate_issuer(&root_issuer, "Middle");
    let same_name = testing::intermediate_issuer(&root_issuer, "Middle");
    let issue_leaf =
        |change: fn(&mut rcgen::CertificateParams)| testing::issue(&intermediate, "files.example.org", change);
    let good = issue_leaf(|_| {});
    let key = |issued: &testing::CertificateWithKey| issued.certificate.metadata().unwrap().spki.clone();
    let intermediate_certificate = testing::anchor(&intermediate);
    let root = testing::anchor(&root_issuer);
    let leaf = good.certificate.clone();
    let chain_of = |issued: &testing::CertificateWithKey| {
        (
            vec![issued.certificate.clone(), intermediate_certificate.clone()],
            key(issued),
        )
    };
    let for_clients =
        issue_leaf(|params| params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth]);
    let for_both = issue_leaf(|params| {
        use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
    });
    let expired = issue_leaf(|params| params.not_after = rcgen::date_time_ymd(2029, 12, 31));
    let not_yet_valid = issue_leaf(|params| params.not_before = rcgen::date_time_ymd(2030, 1, 2));
    let other = issue_leaf(|_| {});
    let fixture = |text: &str| {
        let certificate = pem::parse_certificates(text).unwrap().remove(0);
        let public = certificate.metadata().unwrap().spki.clone();
        (vec![certificate], public)
    };
    let sha1 = pem::parse_certificates(include_str!("../../model/x509/fixtures/sha1.pem")).unwrap();
    let now = argosy_model::clock::UnixMillis::from_rfc3339("2030-01-01T00:00:00Z").unwrap();
    let check = |(chain, public): (Vec<Certificate>, Vec<u8>), expected: Option<&str>| match (
        chain::arrange(chain, &public, now).map(drop),
        expected,
    ) {
        (Ok(()), None) => {}
        (Err(error), Some(fragment)) => assert!(error.to_string().contains(fragment), "{error}"),
        (result, _) => panic!("{result:?}, expected {expected:?}"),
    };
    check((vec![leaf.clone()], key(&good)), None);
    check(chain_of(&good), None);
    check(chain_of(&for_both), None);
    check(
        (
            vec![leaf.clone(), intermediate_certificate.clone(), root.clone()],
            key(&good),
        ),
        None,
    );
    check(fixture(RSA.0), None);
    check(fixture(include_str!("../../model/x509/fixtures/v1.pem")), None);
    // The signature of a self-signed CA is not checked, even if it uses SHA-1.
    check((sha1.clone(), sha1[0].metadata().unwrap().spki.clone()), None);

    check((Vec::new(), key(&good)), Some("is empty"));
    check(
        (vec![Certificate::from_stored(b"x")], key(&good)),
        Some("cannot be read"),
    );
    check((vec![leaf.clone()], key(&other)), Some("does not belong to the key"));
    let ordered = vec![leaf.clone(), intermediate_certificate.clone(), root.clone()];
    for order in [&[2, 1, 0][..], &[0, 2, 1], &[1, 0, 2], &[0, 0, 1, 2]] {
        let shuffled = order.iter().map(|index| ordered[*index].clone()).collect();
        assert_eq!(
            chain::arrange(shuffled, &key(&good), now).as_ref(),
            Ok(&ordered),
            "{order:?}"
        );
    }
    check(
        (vec![root.clone(), leaf.clone()], key(&good)),
        Some("is not one chain: certificate 1"),
    );
    let wrong_issuer_key = (vec![leaf.clone(), testing::anchor(&same_name)], key(&good));
    check(wrong_issuer_key, Some("although certificate 2 has its issuer's name"));
    let non_ca_issuer = (vec![leaf.clone(), other.certificate.clone()], key(&good));
    check(non_ca_issuer, Some("but it is not a CA certificate"));
    check(chain_of(&for_clients), Some("does not include serverAuth"));
    check(chain_of(&expired), Some("has expired at 2029-12-31"));
    check(chain_of(&not_yet_valid), Some("is not valid before 2030-01-02"));
    check(
        fixture(include_str!("../../model/x509/fixtures/sha1-leaf.pem")),
        Some("weak or unknown signature algorithm"),
    );
    check(fixture(WEAK.0), Some("1024 bits"));
    check(fixture(P521.0), Some("uses an unsupported algorithm"));
}
