//! Which of a partner's certificates and URLs are used.

use argosy_model::catalog::Secret;

use super::*;
use crate::client::allows_receipts_at;

#[test]
fn certificates_are_read_from_every_format() {
    let chain = ["partner", "intermediate", "root"].map(|name| certificate(name).der().to_vec());
    let pkcs7 = encode_base64(&fixture("chain.p7b"));
    for (text, count) in [
        (pem("partner intermediate root"), 3),
        (encode_base64(&chain[0]), 1),
        (format!("-----BEGIN PKCS7-----\n{pkcs7}-----END PKCS7-----"), 3),
        (pkcs7, 3),
        (encode_base64(&indefinite(&fixture("chain.p7b"), 4)), 3),
    ] {
        assert_eq!(bundle::from_text(&text).unwrap(), chain[..count]);
    }
    let joined = [
        fixture("partner.pem"),
        chain[1].clone(),
        fixture("root.pem"),
        fixture("chain.p7b").repeat(2),
    ]
    .concat();
    assert_eq!(bundle::from_file(&joined).unwrap(), [&chain[..]; 3].concat());
}

#[test]
fn unusable_or_ambiguous_certificates_are_refused() {
    for (names, allows_weak, is_valid) in [
        ("root partner next intermediate", false, true),
        ("partner next", false, true),
        ("ours ecdsa", false, true),
        ("ours partner intermediate root", false, true),
        ("partner root", false, false),
        ("partner next ecdsa", false, false),
        ("ours intermediate root", false, false),
        ("small", false, false),
        ("small", true, true),
    ] {
        let mut partner = partner(names);
        partner.allow_weak_algorithms = allows_weak;
        assert_eq!(partner.validate(None).is_ok(), is_valid, "{names}");
    }
}

#[test]
fn next_certificate_is_used_from_its_date_and_that_of_a_ca_never() {
    for (names, switch_day, day, expected) in [
        ("next partner", None, 1, Some("partner")),
        ("partner next", Some(5), 4, Some("partner")),
        ("partner next", Some(5), 5, Some("next")),
        ("partner next", None, 40, Some("next")),
        ("partner intermediate root", None, 40, None),
    ] {
        let mut partner = partner(names);
        partner.switch_certificate_at = switch_day.map(|day| now() + DAY * day);
        partner.validate(None).unwrap();
        assert_eq!(
            partner.recipient(now() + DAY * day),
            expected.map(certificate),
            "{names}"
        );
    }
    let mut with_earlier_date = partner("partner next");
    with_earlier_date.switch_certificate_at = Some(now() - DAY);
    with_earlier_date.validate(None).unwrap_err();
}

#[test]
fn url_without_tls_needs_the_setting() {
    for url in ["http://acme.test/as2", "https://acme.test/as2"] {
        let mut partners = [(); 3].map(|()| partner("partner"));
        partners[0].url = Some(url.parse().unwrap());
        partners[1].send.receipt_url = Some(url.parse().unwrap());
        partners[2].receive.receipt_urls = vec![url.to_owned()];

        for mut settings in partners {
            settings.send.sign = false;
            assert_eq!(settings.validate(None).is_ok(), url.starts_with("https"), "{url}");
            settings.allow_plain_http = true;
            settings.validate(None).unwrap();
        }
    }
}

#[test]
fn request_never_chooses_where_credentials_go() {
    let mut anonymous = partner("partner");
    anonymous.url = Some("https://acme.test/as2".parse().unwrap());
    anonymous.receive.receipt_urls = vec!["https://mdn.test/mdn".to_owned()];
    let mut with_password = anonymous.clone();
    with_password.password = Some(Secret::new("secret".into()));
    let mut with_certificate = anonymous.clone();
    with_certificate.tls.client_key = with_password.password.clone();
    for (url, without_credentials, with_credentials) in [
        ("https://ACME.test:443/as2", true, true),
        ("https://mdn.test/mdn", true, true),
        ("https://acme.test/admin", true, false),
        ("https://acme.test/as2?delete", true, false),
        ("https://mdn.test/mdn/below", true, false),
        ("https://mdn.test/mdn/../admin", false, false),
        ("http://acme.test/as2", false, false),
    ] {
        let allowed = [&anonymous, &with_password, &with_certificate].map(|partner| allows_receipts_at(partner, url));
        assert_eq!(
            allowed,
            [without_credentials, with_credentials, with_credentials],
            "{url}"
        );
    }
}
