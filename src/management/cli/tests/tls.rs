//! Tests of the commands for certificates and TLS client CAs, and for the services and accounts that refer to them.

use argosy_model::catalog::{CertificateRule, ClientCertificates, TlsVersion};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa, KeyIdMethod,
    KeyPair, KeyUsagePurpose, SerialNumber, date_time_ymd,
};

use super::*;

#[test]
fn validates_tls_arguments_before_sending() {
    let check = |line: &str, expected: Result<(), &str>| {
        let parsed = Cli::try_parse_from(format!("argosy {line}").split(' '));
        match (parsed, expected) {
            (Ok(_), Ok(())) => {}
            (Err(error), Err(fragment)) => assert!(error.to_string().contains(fragment), "{line}: {error}"),
            (Ok(_), Err(_)) => panic!("{line} was accepted"),
            (Err(error), Ok(())) => panic!("{line}: {error}"),
        }
    };
    check(
        "certificate create c --self-signed --name a.example --name 192.0.2.7 --valid-for 9d --algorithm ed25519",
        Ok(()),
    );
    check("certificate create c --name a.example", Err("--self-signed"));
    check("certificate create c --self-signed", Err("--name"));
    check(
        "certificate create c --self-signed --name a --valid-for soon",
        Err("--valid-for"),
    );
    check(
        "certificate create c --self-signed --name a --algorithm dsa",
        Err("ecdsa-p256"),
    );
    check("certificate set c --self-signed --name a.example", Ok(()));
    check("certificate set c --auto-renew false", Ok(()));
    check("certificate set c --acme-challenge http-01", Ok(()));
    check("certificate set c --name a.example", Err("--acme"));
    check("certificate set c --valid-for 9d", Err("--self-signed"));
    check("certificate create c --acme --name a --agree-to-terms", Ok(()));
    check("certificate create c --acme --name a", Err("--agree-to-terms"));
    check(
        "certificate create c --acme --name a --agree-to-terms --valid-for 9d",
        Err("cannot be used with"),
    );
    check(
        "certificate create c --self-signed --name a --acme-contact a@b",
        Err("cannot be used with"),
    );
    check("certificate renew c --new-key", Ok(()));
    check("certificate import c --chain c.pem --private-key-file k.pem", Ok(()));
    check("certificate import c --chain c.pem --private-key-file -", Ok(()));
    check("certificate import c --chain c.pem", Ok(()));
    check("certificate import c --private-key-file k.pem", Err("--chain"));
    check("certificate import c", Err("--chain"));
    check("certificate import c --pkcs12 c.p12 --password-stdin", Ok(()));
    check("certificate import c --pkcs12 c.p12", Ok(()));
    check(
        "certificate import c --pkcs12 c.p12 --password x",
        Err("unexpected argument"),
    );
    check(
        "certificate import c --pkcs12 c.p12 --chain c.pem --private-key-file k.pem",
        Err("cannot be used with"),
    );
    check("certificate request c --name a.example --organization Example", Ok(()));
    check("certificate request c", Err("--name"));
    check("certificate chain c --chain c.pem --wait", Ok(()));
    check("certificate chain c", Err("--chain"));
    check("certificate list", Ok(()));
    check("certificate delete c", Ok(()));
    check(
        "certificate authority create a --type tls-client",
        Err("--certificate-file"),
    );
    check(
        "certificate authority create a --type tls-client --certificate-file ca.pem --crl-file ca.crl",
        Ok(()),
    );
    check("certificate authority create a --certificate-file ca.pem", Ok(()));
    check(
        "certificate authority create a --certificate-file ca.pem --key-file k",
        Err("cannot be used with"),
    );
    check("certificate authority set a --crl-url https://a/b", Ok(()));
    check("certificate authority revocation-list a ca.crl", Ok(()));
    check("certificate authority revocation-list a", Err("<FILE>"));
    check(
        "service set s --certificate a --certificate b --tls-min-version 1.2 --tls-max-version 1.3 --cipher-suite A,B --tls-key-exchange x",
        Ok(()),
    );
    check("service set s --tls-min-version 1.1", Err("1.2, 1.3"));
    check("service set s --client-certificates required --tls-authority a", Ok(()));
    check(
        "service set s --client-certificates sometimes",
        Err("off, optional, required"),
    );
    check("account certificate add a --subject CN=a,O=b", Ok(()));
    check("account certificate add a --subject alice", Err("is not a subject"));
    check("account certificate add a --alternative-name email:a@b", Ok(()));
    check("account certificate add a --alternative-name a@b", Err("KIND:VALUE"));
    check("account certificate add a --fingerprint 12", Err("64 hexadecimal"));
    check("account certificate add a", Err("required"));
    check(
        "account certificate remove a --subject CN=a --alternative-name dns:b",
        Err("cannot be used with"),
    );
    check("account certificate list a", Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn creates_imports_requests_and_assigns_certificates() {
    let server = TestServer::new().await;
    let self_signed = |name: &str| rcgen::generate_simple_self_signed(vec![name.to_owned()]).unwrap();
    let first = self_signed("a.example");
    let second = self_signed("b.example");
    let chain = server.write("a.pem", &first.cert.pem());
    let private = server.write("a.key", &first.signing_key.serialize_pem());
    let other = server.write("b.key", &second.signing_key.serialize_pem());
    server.run(
        "certificate create main --self-signed --name ftp.example --valid-for 90d",
        0,
    );
    server.run("certificate create main --self-signed --name ftp.example", 3);
    server.run(
        &format!("certificate import imported --chain {chain} --private-key-file {other}"),
        1,
    );
    server.run(
        &format!("certificate import imported --chain {chain} --private-key-file {private}"),
        0,
    );
    server.run("certificate request pending --name c.example --organization Example", 0);
    for output in ["table", "json"] {
        server.run(&format!("certificate list --output {output}"), 0);
    }
    server.run("service create ftps --type ftps --port 21", 1);
    server.run(
        "service create ftps --type ftps --port 21 --certificate main --certificate imported",
        0,
    );
    server.run("service set ftps --certificate pending", 1);
    server.run(
        "service set ftps --tls-min-version 1.3 --tls-key-exchange X25519MLKEM768",
        0,
    );
    server.run("service set ftps --client-certificates required", 1);
    server.run("certificate delete main", 3);

    let view = server.node.cluster.view();
    let serial = |view: &argosy_model::catalog::View| {
        view.certificates
            .get("main")
            .unwrap()
            .spec
            .metadata()
            .unwrap()
            .serial
            .clone()
    };
    assert!(view.certificates.get("pending").unwrap().spec.requested.is_some());
    let tls = &view.services.get("ftps").unwrap().spec.tls;
    assert_eq!((tls.certificates.len(), tls.min_version), (2, TlsVersion::V13));
    server.run("certificate set main --self-signed --name ftp.example", 0);
    assert_eq!(serial(&server.node.cluster.view()), serial(&view));
    server.run("certificate renew main --new-key", 0);
    assert_ne!(serial(&server.node.cluster.view()), serial(&view));

    // The CA signs the certificate signing request.
    let issuer = issuer("Example CA");
    let pending = &view.certificates.get("pending").unwrap().spec;
    let request = pending.requested.as_ref().unwrap().request.clone();
    let request = rcgen::CertificateSigningRequestParams::from_der(&request.into()).unwrap();
    let signed = request.signed_by(&issuer).unwrap();
    let signed = server.write("signed.pem", &signed.pem());
    server.run(&format!("certificate chain pending --chain {chain}"), 1);
    server.run(&format!("certificate chain pending --chain {signed}"), 0);
    server.run("service set ftps --certificate pending", 0);
}

type Issuer = CertifiedIssuer<'static, KeyPair>;

fn issuer(name: &str) -> Issuer {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn crl(issuer: &Issuer, number: u64) -> Vec<u8> {
    let params = CertificateRevocationListParams {
        this_update: date_time_ymd(2026, 1, 1),
        next_update: date_time_ymd(2036, 1, 1),
        crl_number: SerialNumber::from(number),
        issuing_distribution_point: None,
        revoked_certs: Vec::new(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params.signed_by(issuer).unwrap().der().to_vec()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manages_client_cas_and_account_certificate_rules() {
    let server = TestServer::new().await;
    let partners = issuer("Partners");
    let others = issuer("Others");
    let both = server.write("ca.pem", &(partners.pem() + &others.pem()));
    let file = |name: &str, bytes: &[u8]| {
        std::fs::write(server.path(name), bytes).unwrap();
        server.path(name)
    };
    let older_crl = file("1.crl", &crl(&partners, 1));
    let newer_crl = file("2.crl", &crl(&partners, 2));
    let foreign = file("3.crl", &crl(&others, 1));
    server.run(
        &format!(
            "certificate authority create partners --type tls-client --certificate-file {both} --crl-file {older_crl}"
        ),
        0,
    );
    server.run(
        &format!("certificate authority revocation-list partners {newer_crl}"),
        0,
    );
    server.run(
        &format!("certificate authority revocation-list partners {older_crl}"),
        1,
    );
    server.run(&format!("certificate authority revocation-list partners {foreign}"), 0);
    server.run(&format!("certificate authority revocation-list partners {both}"), 1);
    server.run(
        "certificate authority set partners --crl-url http://crl.example/ca.crl --allow-stale-crl true",
        0,
    );
    server.run("certificate authority list", 0);
    server.run("certificate create main --self-signed --name ftp.example", 0);
    server.run(
        "service create ftps --type ftps-implicit --port 990 --certificate main --tls-authority partners \
         --client-certificates optional"
            .replace("  ", " ")
            .as_str(),
        0,
    );
    server.run("certificate authority set partners --crl-url none", 0);
    server.run("account create alice", 0);
    server.run("account certificate add alice --subject cn=alice,o=Example", 0);
    server.run("account certificate add alice --subject CN=alice,O=Example", 1);
    server.run(
        "account certificate add alice --alternative-name email:alice@Example.org",
        0,
    );
    let fingerprint = "AB:".repeat(31) + "AB";
    server.run(&format!("account certificate add alice --fingerprint {fingerprint}"), 0);
    server.run("account certificate list alice", 0);
    server.run(
        "account certificate remove alice --alternative-name email:alice@example.org",
        0,
    );
    server.run(
        "account certificate remove alice --alternative-name email:alice@example.org",
        1,
    );

    let view = server.node.cluster.view();
    let authority = &view.authorities.get("partners").unwrap().spec;
    assert_eq!((authority.certificates.len(), authority.crls.len()), (2, 2));
    assert!(authority.allow_stale_crl);
    assert_eq!(authority.crl_url, None);
    let tls = &view.services.get("ftps").unwrap().spec.tls;
    assert_eq!(tls.client_certificates, ClientCertificates::Optional);
    assert_eq!(tls.authorities[0].as_str(), "partners");
    let rules = view.accounts.get("alice").unwrap().spec.certificates.clone();
    let subject = CertificateRule::Subject("CN=alice,O=Example".to_owned());
    assert_eq!(rules, &[subject, CertificateRule::Fingerprint([0xab; 32])]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_request_wait_reports_lagging_node() {
    let server = TestServer::new().await;
    server.run("certificate request main --name a.example --wait", 0);
    server.node.cluster.peers.lock().remove(&NodeId(2));
    server.run("certificate request main --name a.example --wait --wait-timeout 1", 6);
    server.run("certificate request main --name a.example", 0);
}

#[test]
fn failed_csr_download_is_partial_success() {
    use std::io::{Read, Write};

    let dir = tempfile::tempdir().unwrap();
    let listener = std::os::unix::net::UnixListener::bind(dir.path().join(SOCKET_NAME)).unwrap();
    let node = std::thread::spawn(move || {
        for (status, body) in [(200, r#"{"revision":7}"#), (503, "{}")] {
            let (mut stream, _) = listener.accept().unwrap();
            assert!(stream.read(&mut [0; 4096]).unwrap() > 0);
            write!(
                stream,
                "HTTP/1.1 {status} x\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            )
            .unwrap();
        }
    });
    let dir = dir.path().display();
    execute_line(
        &format!("argosy --data {dir} certificate request main --name a.example"),
        6,
    );
    node.join().unwrap();
}
