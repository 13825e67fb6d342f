//! Table-driven tests of names, fingerprints, certificates, CRLs and certification paths.

use argosy_util::crypto::sha256;
use rcgen::{DnType, ExtendedKeyUsagePurpose, KeyPair, SanType, SerialNumber, date_time_ymd};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use super::testing::{Issuer, anchor, crl_revoking, cross_sign, intermediate_issuer, issue, issuer, params};
use super::*;
use crate::ids::Name;

fn fixture(pem: &str) -> Certificate {
    Certificate::parse(&CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()).unwrap()
}

fn sha1() -> Certificate {
    fixture(include_str!("fixtures/sha1.pem"))
}

fn metadata(certificate: &Certificate) -> &CertificateMetadata {
    certificate.metadata().unwrap()
}

#[test]
fn normalizes_subjects() {
    let check = |text: &str, expected: Result<&str, &str>| match (name::normalize_dn(text), expected) {
        (Ok(actual), Ok(expected)) => assert_eq!(actual, expected, "{text}"),
        (Err(error), Err(message)) => assert!(error.to_string().contains(message), "{text}: {error}"),
        (actual, _) => panic!("{text}: {actual:?}"),
    };
    check("CN=alice", Ok("CN=alice"));
    check("cn = alice , o= Example Ltd ,C=DE", Ok("CN=alice,O=Example Ltd,C=DE"));
    check("EMAILADDRESS=a@example.org", Ok("emailAddress=a@example.org"));
    check("CN=Alice,O=EXAMPLE", Ok("CN=Alice,O=EXAMPLE"));
    check("C=DE,CN=alice", Ok("C=DE,CN=alice"));
    check(r"CN=Smith\, John,O=x", Ok(r"CN=Smith\, John,O=x"));
    check(r"CN=a\ ", Ok(r"CN=a\ "));
    check("CN=a\\\u{a0} ,O=x", Ok("CN=a\\\u{a0},O=x"));
    check("1.2.3.4=x", Ok("1.2.3.4=x"));
    check("alice", Err("is not a subject"));
    check("", Err("is not a subject"));
    check("CN=", Err("empty type or value"));
    check("=alice", Err("empty type or value"));
    check("CN=alice,,O=x", Err("is not a subject"));
}

#[test]
fn normalizes_alternative_names() {
    let check = |text: &str, expected: Option<&str>| {
        let actual = name::normalize_alt_name(text).ok();
        assert_eq!(actual.as_deref(), expected, "{text:?}");
    };
    check("dns:Files.Example.ORG", Some("dns:files.example.org"));
    check("DNS: a.example ", Some("dns:a.example"));
    check("dns:*.example.org", Some("dns:*.example.org"));
    check("email:Alice@Example.ORG", Some("email:Alice@example.org"));
    check("uri:urn:Alice", Some("uri:urn:Alice"));
    check("ip:2001:DB8:0::1", Some("ip:2001:db8::1"));
    check("upn:Alice@corp", Some("upn:Alice@corp"));
    for bad in [
        "alice",
        "dns:",
        "dns: ",
        "mail:a@b",
        "ip:a.example",
        "dns:a\0b",
        "uri:a\nb",
        "",
    ] {
        check(bad, None);
    }
}

#[test]
fn parses_fingerprint_formats() {
    let digits = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";
    let colons: Vec<&str> = (0..32).map(|index| &digits[index * 2..index * 2 + 2]).collect();
    let check = |text: &str, is_valid: bool| {
        let actual = parse_fingerprint(text).map(hex::encode);
        assert_eq!(actual.as_deref(), is_valid.then_some(digits), "{text:?}");
    };
    check(digits, true);
    check(&digits.to_ascii_uppercase(), true);
    check(&colons.join(":"), true);
    check(&format!(" SHA256:{digits}\n"), true);
    check(&format!("sha256:{}", colons.join(":")), true);
    check(&digits[2..], false);
    check(&format!("{digits}00"), false);
    check(&digits.replace("00", "0g"), false);
    check(&digits.replace("00", "+0"), false);
    check(&format!("sha1:{digits}"), false);
    check("é", false);
    check("", false);
}

#[test]
fn parses_certificate_fields() {
    let authority = issuer("Example CA");
    let leaf = issue(&authority, "x", |params| {
        let subject = &mut params.distinguished_name;
        subject.push(DnType::CountryName, "DE");
        subject.push(DnType::OrganizationName, " Smith, Son & \"Co\" ");
        subject.push(DnType::CommonName, "alice\0.example.org\n");
        let text = |text: &str| text.try_into().unwrap();
        params.subject_alt_names = vec![
            SanType::DnsName(text("Files.Example.ORG")),
            SanType::DnsName(text("a\0.example.org")),
            SanType::DnsName(text("*.example.org")),
            SanType::Rfc822Name(text("Alice@Example.ORG")),
            SanType::URI(text("urn:alice")),
            SanType::IpAddress("192.0.2.7".parse().unwrap()),
            SanType::IpAddress("2001:db8::1".parse().unwrap()),
        ];
        params.serial_number = Some(SerialNumber::from_slice(&[0x7f, 0, 1]));
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    });
    let parsed = metadata(&leaf.certificate);
    // Attributes follow the certificate's order, most specific first, and special characters are escaped.
    assert_eq!(
        parsed.subject,
        r#"O=\ Smith\, Son & \"Co\"\ ,C=DE,CN=alice\00.example.org\0a"#
    );
    assert_eq!(name::normalize_dn(&parsed.subject).unwrap(), parsed.subject);
    assert_eq!(
        parsed.names,
        [
            "dns:files.example.org",
            "dns:a\0.example.org",
            "dns:*.example.org",
            "email:Alice@example.org",
            "uri:urn:alice",
            "ip:192.0.2.7",
            "ip:2001:db8::1"
        ]
    );
    assert_eq!(parsed.issuer, "CN=Example CA");
    assert_eq!(hex::encode(&parsed.serial), "7f0001");
    assert_eq!(parsed.fingerprint, sha256(leaf.certificate.der()));
    assert_eq!(
        (parsed.allows_client_auth, parsed.allows_server_auth, parsed.is_ca),
        (true, false, false)
    );
    assert_eq!(parsed.not_before.to_rfc3339(), "2020-01-01T00:00:00.000Z");
    assert_eq!(parsed.not_after.to_rfc3339(), "2090-01-01T00:00:00.000Z");
    assert!(!parsed.is_self_issued());
    let ca = anchor(&authority);
    let ca = metadata(&ca);
    assert!(ca.is_ca && ca.is_self_issued() && ca.allows_client_auth && ca.allows_server_auth);
    // A user principal name as Microsoft directories encode it.
    let upn = fixture(include_str!("fixtures/upn.pem"));
    assert_eq!(metadata(&upn).names, ["upn:alice@example.org"]);
}

#[test]
fn detects_key_type_and_size() {
    let kind_of = |certificate: Certificate| KeyKind::from_spki(&metadata(&certificate).spki);
    let generated = |algorithm| {
        let key = KeyPair::generate_for(algorithm).unwrap();
        kind_of(Certificate::parse(params("x").self_signed(&key).unwrap().der()).unwrap())
    };
    for (actual, expected, name) in [
        (generated(&rcgen::PKCS_ECDSA_P256_SHA256), KeyKind::P256, "ecdsa-p256"),
        (generated(&rcgen::PKCS_ECDSA_P384_SHA384), KeyKind::P384, "ecdsa-p384"),
        (generated(&rcgen::PKCS_ED25519), KeyKind::Ed25519, "ed25519"),
        (
            kind_of(fixture(include_str!("fixtures/rsa.pem"))),
            KeyKind::Rsa(2048),
            "rsa-2048",
        ),
        (
            kind_of(fixture(include_str!("fixtures/weak.pem"))),
            KeyKind::Rsa(1024),
            "rsa-1024",
        ),
        (
            kind_of(fixture(include_str!("fixtures/p521.pem"))),
            KeyKind::Other,
            "unknown",
        ),
    ] {
        assert_eq!((actual, actual.name().as_str()), (expected, name));
    }
    assert_eq!(KeyKind::from_spki(b""), KeyKind::Other);
}

#[test]
fn rejects_malformed_certificates_and_crls() {
    let authority = issuer("Example CA");
    let certificate = anchor(&authority);
    let crl = crl_revoking(&authority, 1, &[7]);
    let mut too_many_names = params("x");
    let name = |index: usize| SanType::DnsName(format!("{index}.example").try_into().unwrap());
    too_many_names.subject_alt_names = (0..=limits::MAX_ALT_NAMES).map(name).collect();
    let too_many_names = too_many_names.self_signed(&KeyPair::generate().unwrap()).unwrap();
    let concat = |bytes: &[u8], rest: &[u8]| [bytes, rest].concat();
    for (bytes, message) in [
        (Vec::new(), "is not a certificate"),
        (b"-----BEGIN CERTIFICATE-----".to_vec(), "is not a certificate"),
        (certificate.der()[1..].to_vec(), "is not a certificate"),
        (
            certificate.der()[..certificate.der().len() - 1].to_vec(),
            "is not a certificate",
        ),
        (concat(certificate.der(), b"\0"), "trailing data after the certificate"),
        (
            vec![0x30; limits::MAX_CERTIFICATE_BYTES + 1],
            "the limit for a certificate",
        ),
        (crl.der().to_vec(), "is not a certificate"),
    ] {
        let error = Certificate::parse(&bytes).unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
    }
    assert!(
        Certificate::parse(too_many_names.der())
            .unwrap_err()
            .to_string()
            .contains("alternative names")
    );
    for (bytes, message) in [
        (Vec::new(), "is not a certificate revocation list"),
        (certificate.der().to_vec(), "is not a certificate revocation list"),
        (
            crl.der()[..crl.der().len() - 1].to_vec(),
            "is not a certificate revocation list",
        ),
        (concat(crl.der(), b"\0"), "trailing data after the CRL"),
        (vec![0x30; limits::MAX_CRL_BYTES + 1], "the limit for a CRL"),
    ] {
        let error = RevocationList::parse(&bytes).unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
    }
    // Stored bytes that cannot be parsed have no metadata, and such a CRL revokes every certificate.
    assert!(Certificate::from_stored(b"x").metadata().is_none());
    assert!(RevocationList::from_stored(b"x").revokes(b"any issuer", b"\x01"));
    assert_eq!(RevocationList::from_stored(b"x").issuer(), None);
    assert_eq!(RevocationList::from_stored(certificate.der()).issuer(), None);
}

#[test]
fn crl_revokes_only_serials_of_its_issuer() {
    let ours = issuer("Ours");
    let theirs = issuer("Theirs");
    let crl = crl_revoking(&ours, 3, &[7, 300]);
    let name_of = |issuer: &Issuer| metadata(&anchor(issuer)).subject_der.clone();
    for (issuer, serial, revoked) in [
        (&ours, &[7][..], true),
        (&ours, &[1, 44], true),
        (&ours, &[44], false),
        (&ours, &[0, 7], false),
        (&ours, &[], false),
        (&theirs, &[7], false),
    ] {
        assert_eq!(crl.revokes(&name_of(issuer), serial), revoked, "{serial:?}");
    }
    let parsed = crl.metadata().unwrap();
    assert_eq!(crl.issuer(), Some(&parsed.issuer_der[..]));
    assert_eq!(
        (parsed.issuer.as_str(), parsed.number.as_deref()),
        ("CN=Ours", Some(&[3][..]))
    );
    assert_eq!(parsed.next_update.unwrap().to_rfc3339(), "2090-01-01T00:00:00.000Z");
    assert!(verify_signature(crl.der(), &metadata(&anchor(&ours)).spki).is_ok());
    assert!(verify_signature(crl.der(), &metadata(&anchor(&theirs)).spki).is_err());
}

#[test]
fn compares_crl_numbers_numerically() {
    let authority = issuer("Example CA");
    let numbered = |number: u64| crl_revoking(&authority, number, &[]).metadata().unwrap().clone();
    for (first, second, newer) in [
        (2, 1, true),
        (1, 1, false),
        (1, 2, false),
        (256, 255, true),
        (255, 256, false),
    ] {
        assert_eq!(
            numbered(first).is_newer_than(&numbered(second)),
            newer,
            "{first} {second}"
        );
    }
    // If either CRL has no number, the issue times are compared.
    let mut old = numbered(9);
    let new = numbered(1);
    old.number = None;
    assert!(
        !new.is_newer_than(&old),
        "a CRL with the same issue time must not be newer"
    );
    old.this_update.0 -= 1;
    assert!(new.is_newer_than(&old) && !old.is_newer_than(&new));
}

#[test]
fn signature_requires_matching_key_data_and_strong_algorithm() {
    let ours = issuer("Example CA");
    let impostor = issuer("Example CA");
    let leaf = issue(&ours, "alice", |_| {});
    let der = leaf.certificate.der();
    let mut changed = der.to_vec();
    let offset = der.len() / 3;
    changed[offset] ^= 1;
    let spki = |issuer: &Issuer| metadata(&anchor(issuer)).spki.clone();
    let old = sha1();
    for (signed, key, expected) in [
        (der, spki(&ours), Ok(())),
        (der, spki(&impostor), Err("is not signed by that key")),
        (&changed[..], spki(&ours), Err("")),
        (&der[..offset], spki(&ours), Err("is truncated or malformed")),
        (b"", spki(&ours), Err("is truncated or malformed")),
        (der, b"no key".to_vec(), Err("is truncated or malformed")),
        (
            old.der(),
            metadata(&old).spki.clone(),
            Err("weak or unknown signature algorithm"),
        ),
    ] {
        match (verify_signature(signed, &key), expected) {
            (Ok(()), Ok(())) => {}
            (Err(error), Err(message)) => assert!(error.to_string().contains(message), "{error}"),
            (actual, _) => panic!("{actual:?}, expected {expected:?}"),
        }
    }
}

/// Builds the certification path from `presented` to the named trust anchors.
fn build_path(presented: &[Certificate], anchors: &[(&str, Certificate)]) -> Result<ClientCertificate, TrustPathError> {
    let names: Vec<Name> = anchors.iter().map(|(name, _)| Name::parse(name).unwrap()).collect();
    let anchors = names.iter().zip(anchors.iter().map(|(_, anchor)| anchor));
    ClientCertificate::from_chain(presented, anchors)
}

#[test]
fn builds_path_from_certificates_in_any_order() {
    let top = issuer("Top");
    let middle = intermediate_issuer(&top, "Middle");
    let other = issuer("Other");
    let alice = issue(&middle, "alice", |params| params.not_after = date_time_ymd(2030, 1, 1)).certificate;
    let intermediate = anchor(&middle);
    let roots = [("other", anchor(&other)), ("top", anchor(&top))];
    for presented in [
        vec![alice.clone(), intermediate.clone()],
        vec![alice.clone(), anchor(&other), intermediate.clone()],
        vec![alice.clone(), anchor(&top), intermediate.clone(), intermediate.clone()],
    ] {
        let client = build_path(&presented, &roots).unwrap();
        assert_eq!(
            (client.subject.as_str(), client.authority.as_str()),
            ("CN=alice", "top")
        );
        assert_eq!(client.anchor, metadata(&anchor(&top)).subject_and_key_hash());
        assert_eq!(
            client.path.len(),
            2,
            "expected the leaf and the intermediate certificate"
        );
        assert_eq!(client.not_after.to_rfc3339(), "2030-01-01T00:00:00.000Z");
        assert_eq!(client.fingerprint_hex(), hex::encode(sha256(alice.der())));
    }
    // The path ends at the nearest trusted CA.
    let client = build_path(
        &[alice.clone(), intermediate.clone()],
        &[("middle", intermediate.clone()), roots[1].clone()],
    )
    .unwrap();
    assert_eq!((client.authority.as_str(), client.path.len()), ("middle", 1));
    // A leaf certificate can itself be a trust anchor.
    let client = build_path(std::slice::from_ref(&alice), &[("alice", alice.clone())]).unwrap();
    assert_eq!(client.authority.as_str(), "alice");
}

#[test]
fn prefers_cross_signed_certificate_that_expires_last() {
    let old = issuer("Old");
    let new = issuer("New");
    let middle = intermediate_issuer(&old, "Middle");
    let alice = issue(&middle, "alice", |_| {}).certificate;
    let by_old = cross_sign(&middle, "Middle", &old, 2025);
    let by_new = cross_sign(&middle, "Middle", &new, 2080);
    let old = ("old", anchor(&old));
    let new = ("new", anchor(&new));
    for presented in [
        [alice.clone(), by_old.clone(), by_new.clone()],
        [alice.clone(), by_new.clone(), by_old.clone()],
    ] {
        for (trusted, authority, expiry) in [
            (vec![old.clone()], "old", "2025-01-01T00:00:00.000Z"),
            (vec![new.clone()], "new", "2080-01-01T00:00:00.000Z"),
            (vec![old.clone(), new.clone()], "new", "2080-01-01T00:00:00.000Z"),
        ] {
            let client = build_path(&presented, &trusted).unwrap();
            assert_eq!((client.authority.as_str(), client.path.len()), (authority, 2));
            assert_eq!(client.not_after.to_rfc3339(), expiry);
        }
    }
    // Two CAs that signed each other form a cycle that reaches no trust anchor.
    let one = issuer("One");
    let other = issuer("Other");
    let cycle = [
        issue(&one, "eve", |_| {}).certificate,
        cross_sign(&one, "One", &other, 2080),
        cross_sign(&other, "Other", &one, 2080),
    ];
    assert!(build_path(&cycle, &[new]).is_err());
}

#[test]
fn rejects_certificate_without_path_to_anchor() {
    let top = issuer("Top");
    let middle = intermediate_issuer(&top, "Middle");
    let impostor = issuer("Top");
    let alice = issue(&middle, "alice", |_| {}).certificate;
    let trusted = [("top", anchor(&top))];
    let no_path = "does not chain to a CA";
    let assert_rejected = |presented: &[Certificate], anchors: &[(&str, Certificate)], message: &str| {
        let error = build_path(presented, anchors).unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
    };
    assert_rejected(&[], &trusted, "cannot be parsed");
    assert_rejected(&[Certificate::from_stored(b"x")], &trusted, "cannot be parsed");
    assert_rejected(std::slice::from_ref(&alice), &trusted, no_path);
    assert_rejected(&[alice.clone(), anchor(&middle)], &[], no_path);
    assert_rejected(
        &[alice.clone(), anchor(&middle)],
        &[("top", anchor(&impostor))],
        no_path,
    );
    // A certificate that is not a CA cannot be an issuer in the path, even if its name and signature match.
    let bob = issue(&top, "bob", |_| {});
    let bob_params = params("bob");
    let by_bob = rcgen::Issuer::from_params(&bob_params, &bob.key);
    let key = KeyPair::generate().unwrap();
    let eve = params("eve").signed_by(&key, &by_bob).unwrap();
    let eve = Certificate::parse(eve.der()).unwrap();
    assert!(verify_signature(eve.der(), &metadata(&bob.certificate).spki).is_ok());
    assert_rejected(&[eve, bob.certificate], &trusted, no_path);
    // The length of a chain is limited.
    let mut chain = vec![intermediate_issuer(&top, "1")];
    for _ in 0..=limits::MAX_CHAIN_LENGTH {
        chain.push(intermediate_issuer(chain.last().unwrap(), "x"));
    }
    let mut presented: Vec<_> = chain.iter().map(anchor).collect();
    presented.reverse();
    assert!(build_path(&presented, &trusted).is_err());
}
