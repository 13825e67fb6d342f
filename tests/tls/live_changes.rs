//! Tests live changes to certificates, CAs and CRLs. A change applies to the next handshake on every node and does not
//! interrupt unrelated transfers.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::auth::preauth::connect_from;
use crate::support::account::random_bytes;
use crate::support::tls::{ClientCertificate, SERVER_NAME, TestCa, TlsClient, TlsStream};
use crate::support::{Account, Cluster, Service, address, process, shared_cluster};
use crate::web::file_api::{curl_response, sign_in_cookie};

/// Generates a new self-signed certificate through `node`, waits until every node enforces it, and returns its
/// fingerprint.
pub fn renew(cluster: &Cluster, node: usize, name: &str) -> String {
    let path = format!("/api/v1/certificates/{name}");
    let spec = json!({"self_signed": {"names": [SERVER_NAME], "valid_for": "30d"}});
    cluster.api(node).put(&path, &spec).assert_ok();
    cluster
        .api(node)
        .post(
            &format!("{path}/renew?wait=enforced&timeout=10s"),
            &json!({"new_key": true}),
        )
        .assert_enforced();
    let object = cluster.api(node).get(&path).assert_ok().json();
    let text = object["spec"]["fingerprint"].as_str().unwrap().to_owned();
    text.trim_start_matches("SHA256:").replace(':', "").to_lowercase()
}

/// Creates a service of the given kind with the given TLS settings.
pub fn create_tls_service<'a>(cluster: &'a Cluster, kind: &str, tls: &Value) -> Service<'a> {
    let mut fields = json!({"tls": tls});
    if kind == "ftps-implicit" {
        fields["ftp"] = json!({"passive_ports": "24000-24999"});
    }
    Service::create_as(cluster, kind, &fields)
}

/// Returns the service's address on each node.
pub fn addresses(cluster: &Cluster, service: &Service<'_>) -> Vec<SocketAddr> {
    cluster
        .nodes
        .iter()
        .map(|node| SocketAddr::new(node.address.into(), service.port))
        .collect()
}

#[test]
#[ignore = "full: slow"]
fn revoked_certificate_cannot_connect_or_resume_on_any_node() {
    let shared = shared_cluster();
    renew(&shared, 0, "revoking");
    check_revocation(&shared, "ftps-implicit", "220");
    check_revocation(&shared, "https", "HTTP/1.1 200");
}

/// Revokes one of two client certificates, and checks that a service of this kind rejects it and still accepts the
/// other.
fn check_revocation(cluster: &Cluster, kind: &str, greeting: &str) {
    let ca = TestCa::new("Partners");
    let good = ca.issue("good", 11);
    let bad = ca.issue("bad", 12);
    let path = "/api/v1/authorities/partners-revoking?wait=enforced&timeout=10s";
    let authority = |crls: Value| json!({"type": "tls-client", "certificates": [ca.pem()], "crls": crls});
    cluster.api(0).put(path, &authority(json!([]))).assert_enforced();
    let tls = json!({"certificates": ["revoking"], "client_certificates": "required",
        "authorities": ["partners-revoking"]});
    let service = create_tls_service(cluster, kind, &tls);
    let nodes = addresses(cluster, &service);

    let assert_rejected = |client: &TlsClient, address: SocketAddr, expected: &str| {
        let error = client.probe(address).unwrap_err();
        assert!(
            error.ends_with(expected),
            "expected {expected} at {address}, got {error}"
        );
    };
    assert_rejected(&TlsClient::new().for_service(kind), nodes[0], "CertificateRequired");
    let untrusted = TestCa::new("Strangers").issue("good", 11);
    assert_rejected(
        &TlsClient::with_certificate(&untrusted).for_service(kind),
        nodes[0],
        "UnknownCA",
    );
    let good_client = TlsClient::with_certificate(&good).for_service(kind);
    let bad_client = TlsClient::with_certificate(&bad).for_service(kind);
    for client in [&good_client, &bad_client] {
        assert!(!client.probe(nodes[0]).unwrap().resumed);
        for address in &nodes {
            assert!(
                client.probe(*address).unwrap().resumed,
                "the TLS session was not resumed at {address}"
            );
        }
    }
    let crls = json!([ca.crl(1, &[&bad])]);
    cluster.api(0).put(path, &authority(crls)).assert_enforced();
    for address in &nodes {
        let handshake = good_client.probe(*address).unwrap();
        assert!(handshake.greeting.starts_with(greeting), "{handshake:?}");
        assert_rejected(&bad_client, *address, "CertificateRevoked");
        assert_rejected(
            &TlsClient::with_certificate(&bad).for_service(kind),
            *address,
            "CertificateRevoked",
        );
    }
    drop(service);
    cluster
        .api(0)
        .delete("/api/v1/authorities/partners-revoking")
        .assert_ok();
}

#[test]
fn revocation_closes_only_that_clients_https_sessions() {
    const LONG: usize = 32 << 20;
    let shared = shared_cluster();
    let cluster = &*shared;
    renew(cluster, 0, "keeping");
    let ca = TestCa::new("Partners");
    let good = ca.issue("good", 51);
    let bad = ca.issue("bad", 52);
    let path = "/api/v1/authorities/partners-keeping?wait=enforced&timeout=10s";
    let authority = |crls: Value| json!({"type": "tls-client", "certificates": [ca.pem()], "crls": crls});
    cluster.api(0).put(path, &authority(json!([]))).assert_enforced();
    let tls =
        json!({"certificates": ["keeping"], "client_certificates": "required", "authorities": ["partners-keeping"]});
    let service = create_tls_service(cluster, "https", &tls);
    let server = addresses(cluster, &service)[1];
    // One account authenticates with the certificate alone. The other presents it in addition to a password.
    let mut cert_account = Account::new(cluster);
    cert_account.spec["certificates"] = json!([{"fingerprint": bad.fingerprint()}]);
    cert_account.put(cluster, 0);
    cert_account.password.clear();
    let password_account = Account::create(cluster);
    let long = random_bytes(85, LONG);
    for account in [&cert_account, &password_account] {
        account.write_file("long", &long);
    }
    // Opens an idle keep-alive connection, and a download of which only the response headers are read.
    let open = |client_cert: &ClientCertificate, account: &Account| {
        let from = address::allocate_client();
        ["HEAD", "GET"].map(|method| {
            let mut stream = TlsClient::with_certificate(client_cert).wrap(connect_from(from, server));
            let response = request_file(&mut stream, account, method);
            assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
            stream
        })
    };
    let revoked = [&cert_account, &password_account].map(|account| (account, open(&bad, account)));
    let [mut idle, mut download] = open(&good, &password_account);
    let crls = json!([ca.crl(1, &[&bad])]);
    cluster.api(2).put(path, &authority(crls)).assert_enforced();
    for (account, [mut idle, mut download]) in revoked {
        let response = request_file(&mut idle, account, "HEAD");
        assert!(response.starts_with("HTTP/1.1 401 "), "{response}");
        let mut rest = Vec::new();
        // The read is expected to fail.
        let _ = download.read_to_end(&mut rest);
        assert!(rest.len() < LONG, "the download completed despite the revocation");
    }
    let response = request_file(&mut idle, &password_account, "HEAD");
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    let mut rest = vec![0; LONG];
    download.read_exact(&mut rest).unwrap();
    assert!(rest == long, "the downloaded content differs");
    drop(service);
    cluster
        .api(0)
        .delete("/api/v1/authorities/partners-keeping")
        .assert_ok();
}

#[test]
fn requiring_certificates_blocks_logins_on_old_connections() {
    let shared = shared_cluster();
    let cluster = &*shared;
    renew(cluster, 0, "demanding");
    let ca = TestCa::new("Partners");
    let spec = json!({"type": "tls-client", "certificates": [ca.pem()], "crls": []});
    let path = "/api/v1/authorities/partners-demanding?wait=enforced&timeout=10s";
    cluster.api(0).put(path, &spec).assert_enforced();
    let mut service = create_tls_service(cluster, "https", &json!({"certificates": ["demanding"]}));
    let server = addresses(cluster, &service)[1];
    let before = Account::create(cluster);
    let after = Account::create(cluster);
    for account in [&before, &after] {
        account.write_file("long", b"long");
    }
    let mut stream = TlsClient::new().wrap(connect_from(address::allocate_client(), server));
    let response = request_file(&mut stream, &before, "HEAD");
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    let required = json!({"tls": {"certificates": ["demanding"], "client_certificates": "required",
        "authorities": ["partners-demanding"]}});
    service.update(&required);
    let credentials = STANDARD.encode(format!("{}:{}", after.name, after.password));
    let request = format!(
        "HEAD /api/files/v1/tree/long HTTP/1.1\r\nHost: {SERVER_NAME}\r\nAuthorization: Basic {credentials}\r\n\
         Connection: close\r\n\r\n"
    );
    // Either the request is rejected or the connection is already closed. A new connection must present a certificate.
    let mut response = Vec::new();
    let _ = stream
        .write_all(request.as_bytes())
        .and_then(|()| stream.read_to_end(&mut response));
    let response = String::from_utf8_lossy(&response);
    assert!(
        response.is_empty() || response.starts_with("HTTP/1.1 401 "),
        "{response}"
    );
    drop(service);
    cluster
        .api(0)
        .delete("/api/v1/authorities/partners-demanding")
        .assert_ok();
}

/// Requests the account's file `long` and returns the response headers.
fn request_file(stream: &mut TlsStream, account: &Account, method: &str) -> String {
    let credentials = STANDARD.encode(format!("{}:{}", account.name, account.password));
    let request = format!(
        "{method} /api/files/v1/tree/long HTTP/1.1\r\nHost: {SERVER_NAME}\r\nAuthorization: Basic {credentials}\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        head.push(byte[0]);
    }
    String::from_utf8(head).unwrap()
}

#[test]
#[ignore = "full: slow"]
fn enabling_client_certificates_allows_passwordless_login() {
    let shared = shared_cluster();
    renew(&shared, 0, "asking");
    check_certificate_login(&shared, "ftps-implicit", "ftps", "");
    check_certificate_login(&shared, "https", "https", "/api/files/v1/tree");
}

/// Enables client certificates on a running service of this kind. `scheme` and `url_prefix` form the URL of the
/// account's files.
fn check_certificate_login(cluster: &Cluster, kind: &str, scheme: &str, url_prefix: &str) {
    let ca = TestCa::new("Partners");
    let client_cert = ca.issue("partner", 21);
    let spec = json!({"type": "tls-client", "certificates": [ca.pem()], "crls": []});
    let path = "/api/v1/authorities/partners-asking?wait=enforced&timeout=10s";
    cluster.api(1).put(path, &spec).assert_enforced();
    let mut service = create_tls_service(cluster, kind, &json!({"certificates": ["asking"]}));
    let nodes = addresses(cluster, &service);
    let mut account = Account::new(cluster);
    account.spec["certificates"] = json!([{"fingerprint": client_cert.fingerprint()}]);
    account.put(cluster, 0);
    account.write_file("file", b"for the partner");

    let folder = crate::support::temp_dir();
    let cert_args = curl_cert_args(&client_cert, folder.path());
    // Use a dedicated source address, so that the failed logins do not throttle other tests.
    let from = address::allocate_client().to_string();
    let fetch = |address: SocketAddr, with_cert: bool| {
        let mut curl = process::command("curl");
        curl.args(["--silent", "--show-error", "--insecure", "--fail", "--max-time", "30"]);
        curl.args(["--interface", &from]);
        if with_cert {
            curl.args(&cert_args);
        }
        curl.args([
            "--user",
            &format!("{}:", account.name),
            &format!("{scheme}://{address}{url_prefix}/file"),
        ]);
        process::run(curl, b"")
    };
    for address in &nodes {
        fetch(*address, true).assert_failed();
    }
    let settings = json!({"tls": {"certificates": ["asking"], "client_certificates": "optional",
        "authorities": ["partners-asking"]}});
    service.update(&settings);
    for address in &nodes {
        assert_eq!(fetch(*address, true).assert_ok().stdout, "for the partner");
        fetch(*address, false).assert_failed();
    }
    let spec_with_crl = json!({"type": "tls-client", "certificates": [ca.pem()],
        "crls": [ca.crl(1, &[&client_cert])]});
    cluster.api(2).put(path, &spec_with_crl).assert_enforced();
    for address in &nodes {
        fetch(*address, true).assert_failed();
    }
    drop(service);
    cluster.api(0).delete("/api/v1/authorities/partners-asking").assert_ok();
}

/// Writes the certificate and its key to `folder` and returns the curl arguments that present them.
fn curl_cert_args(client_cert: &ClientCertificate, folder: &Path) -> Vec<String> {
    let name = client_cert.fingerprint();
    let file = |extension: &str| folder.join(format!("{name}.{extension}")).display().to_string();
    let certificate = file("der");
    let key = file("pem");
    std::fs::write(&certificate, &client_cert.certificate).unwrap();
    std::fs::write(&key, client_cert.key.serialize_pem()).unwrap();
    let args = [
        "--cert-type",
        "DER",
        "--cert",
        &certificate,
        "--key-type",
        "PEM",
        "--key",
        &key,
    ];
    args.map(str::to_owned).to_vec()
}

#[test]
#[ignore = "full: slow"]
fn cookie_is_bound_to_client_certificate() {
    let shared = shared_cluster();
    let cluster = &*shared;
    renew(cluster, 0, "baking");
    let ca = TestCa::new("Partners");
    let own = ca.issue("own", 41);
    let foreign = ca.issue("foreign", 42);
    let path = "/api/v1/authorities/partners-baking?wait=enforced&timeout=10s";
    let authority = |crls: Value| json!({"type": "tls-client", "certificates": [ca.pem()], "crls": crls});
    cluster.api(0).put(path, &authority(json!([]))).assert_enforced();
    let tls =
        json!({"certificates": ["baking"], "client_certificates": "optional", "authorities": ["partners-baking"]});
    let service = create_tls_service(cluster, "https", &tls);
    let folder = crate::support::temp_dir();
    let with_own = curl_cert_args(&own, folder.path());
    let with_foreign = curl_cert_args(&foreign, folder.path());
    let origin = |node: usize| format!("https://{}", cluster.nodes[node].socket_addr(service.port));
    // One account authenticates with the certificate alone. The other presents it in addition to a password.
    let mut cert_account = Account::new(cluster);
    cert_account.spec["certificates"] = json!([{"fingerprint": own.fingerprint()}]);
    cert_account.put(cluster, 0);
    cert_account.password.clear();
    let password_account = Account::create(cluster);
    let mut cookies = Vec::new();
    for account in [&cert_account, &password_account] {
        let args: Vec<_> = with_own.iter().map(String::as_str).collect();
        let set_cookie = sign_in_cookie(account, &origin(0), &args);
        cookies.push(format!("Cookie: {}", set_cookie.split(';').next().unwrap()));
    }
    let get_status = |node: usize, cookie: &str, cert_args: &[String]| {
        let mut args: Vec<_> = cert_args.iter().map(String::as_str).collect();
        let files = format!("{}/files/", origin(node));
        args.extend(["-H", cookie, &files]);
        curl_response(&args).0
    };
    for cookie in &cookies {
        for node in 0..cluster.nodes.len() {
            assert_eq!(get_status(node, cookie, &with_own), 200, "node {node}");
            assert_eq!(
                get_status(node, cookie, &with_foreign),
                401,
                "node {node}, different certificate"
            );
            assert_eq!(get_status(node, cookie, &[]), 401, "node {node}, no certificate");
        }
    }
    let crls = json!([ca.crl(1, &[&own])]);
    cluster.api(1).put(path, &authority(crls)).assert_enforced();
    for (node, cookie) in cookies.iter().enumerate() {
        let mut curl = process::command("curl");
        curl.args(["--silent", "--insecure", "--fail", "--max-time", "30"])
            .args(&with_own);
        curl.args(["-H", cookie, &format!("{}/files/", origin(node))]);
        process::run(curl, b"").assert_failed();
        assert_eq!(
            get_status(node, cookie, &[]),
            401,
            "node {node}, after the certificate was revoked"
        );
    }
    drop(service);
    cluster.api(0).delete("/api/v1/authorities/partners-baking").assert_ok();
}
