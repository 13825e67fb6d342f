//! Certificates, authorities and revocation lists change while transfers run: the next handshake on every node sees it,
//! and nothing that runs does.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::auth::preauth::connect;
use crate::support::account::noise;
use crate::support::tls::{ASKED_FOR, Certified, Certifier, Secured, Visitor};
use crate::support::{Account, Cluster, Service, address, process, shared};
use crate::web::file_api::{cookie_of, told};

/// Asks node `at` for a new certificate, waits until every node enforces it, and gives its fingerprint.
pub fn renew(cluster: &Cluster, at: usize, name: &str) -> String {
    let path = format!("/api/v1/certificates/{name}");
    let spec = json!({"self_signed": {"names": [ASKED_FOR], "days": 30}});
    cluster
        .api(at)
        .put(&format!("{path}?wait=enforced&timeout=10s"), &spec)
        .enforced();
    let shown = cluster.api(at).get(&path).ok().json();
    let text = shown["spec"]["fingerprint"].as_str().unwrap().to_owned();
    text.trim_start_matches("SHA256:").replace(':', "").to_lowercase()
}

/// A service of this kind with these settings of TLS.
pub fn service<'a>(cluster: &'a Cluster, kind: &str, tls: &Value) -> Service<'a> {
    let mut fields = json!({"tls": tls});
    if kind == "ftps-implicit" {
        fields["ftp"] = json!({"passive_ports": "24000-24999"});
    }
    Service::create_as(cluster, kind, &fields)
}

/// Where it is on each node.
pub fn addresses(cluster: &Cluster, service: &Service<'_>) -> Vec<SocketAddr> {
    cluster
        .nodes
        .iter()
        .map(|node| SocketAddr::new(node.address.into(), service.port))
        .collect()
}

#[test]
fn a_certificate_that_one_node_was_told_is_revoked_lets_nobody_in_anywhere_nor_resumes() {
    let shared = shared();
    renew(&shared, 0, "revoking");
    revokes(&shared, "ftps-implicit", "220");
    revokes(&shared, "https", "HTTP/1.1 200");
}

/// Of two visitors with certificates one is revoked; a service of this kind greets the other as before.
fn revokes(cluster: &Cluster, kind: &str, greeting: &str) {
    let certifier = Certifier::new("Partners");
    let (good, bad) = (certifier.certify("good", 11), certifier.certify("bad", 12));
    let path = "/api/v1/authorities/partners-revoking?wait=enforced&timeout=10s";
    let authority = |lists: Value| json!({"kind": "tls-client", "certificates": [certifier.pem()], "crls": lists});
    cluster.api(0).put(path, &authority(json!([]))).enforced();
    let tls = json!({"certificates": ["revoking"], "client_certificates": "required",
        "authorities": ["partners-revoking"]});
    let service = service(cluster, kind, &tls);
    let nodes = addresses(cluster, &service);

    let refused = |visitor: &Visitor, address: SocketAddr, why: &str| {
        let told = visitor.visit(address).unwrap_err();
        assert!(told.ends_with(why), "{told}, not {why}, at {address}");
    };
    refused(&Visitor::new().of(kind), nodes[0], "CertificateRequired");
    let stranger = Certifier::new("Strangers").certify("good", 11);
    refused(&Visitor::certified(&stranger).of(kind), nodes[0], "UnknownCA");
    let (well, ill) = (Visitor::certified(&good).of(kind), Visitor::certified(&bad).of(kind));
    for visitor in [&well, &ill] {
        assert!(!visitor.visit(nodes[0]).unwrap().resumed);
        for address in &nodes {
            assert!(visitor.visit(*address).unwrap().resumed, "not resumed at {address}");
        }
    }
    let lists = json!([certifier.revoke(1, &[&bad])]);
    cluster.api(0).put(path, &authority(lists)).enforced();
    for address in &nodes {
        let visit = well.visit(*address).unwrap();
        assert!(visit.greeting.starts_with(greeting), "{visit:?}");
        refused(&ill, *address, "CertificateRevoked");
        refused(&Visitor::certified(&bad).of(kind), *address, "CertificateRevoked");
    }
    drop(service);
    cluster.api(0).delete("/api/v1/authorities/partners-revoking").ok();
}

#[test]
fn a_revoked_certificate_ends_what_its_client_has_open_over_https_and_nothing_of_others() {
    const LONG: usize = 32 << 20;
    let shared = shared();
    let cluster = &*shared;
    renew(cluster, 0, "keeping");
    let certifier = Certifier::new("Partners");
    let (good, bad) = (certifier.certify("good", 51), certifier.certify("bad", 52));
    let path = "/api/v1/authorities/partners-keeping?wait=enforced&timeout=10s";
    let authority = |lists: Value| json!({"kind": "tls-client", "certificates": [certifier.pem()], "crls": lists});
    cluster.api(0).put(path, &authority(json!([]))).enforced();
    let tls =
        json!({"certificates": ["keeping"], "client_certificates": "required", "authorities": ["partners-keeping"]});
    let service = service(cluster, "https", &tls);
    let server = addresses(cluster, &service)[1];
    // One whom the certificate lets in by itself, and one who shows it beside the password.
    let mut proven = Account::new(cluster);
    proven.spec["certificates"] = json!([{"fingerprint": bad.fingerprint()}]);
    proven.tell(cluster, 0);
    proven.password.clear();
    let beside = Account::create(cluster);
    let long = noise(85, LONG);
    for account in [&proven, &beside] {
        account.plant("long", &long);
    }
    // A connection between two requests, and one with a download of which only the head was read.
    let open = |certified: &Certified, account: &Account| {
        let from = address::of_client();
        ["HEAD", "GET"].map(|method| {
            let mut stream = Visitor::certified(certified).over(connect(from, server));
            let said = ask(&mut stream, account, method);
            assert!(said.starts_with("HTTP/1.1 200 "), "{said}");
            stream
        })
    };
    let ill = [&proven, &beside].map(|account| (account, open(&bad, account)));
    let [mut kept, mut slow] = open(&good, &beside);
    let lists = json!([certifier.revoke(1, &[&bad])]);
    cluster.api(2).put(path, &authority(lists)).enforced();
    for (account, [mut kept, mut slow]) in ill {
        let said = ask(&mut kept, account, "HEAD");
        assert!(said.starts_with("HTTP/1.1 401 "), "{said}");
        let mut rest = Vec::new();
        // It breaks off.
        let _ = slow.read_to_end(&mut rest);
        assert!(rest.len() < LONG, "the download went on to its end");
    }
    let said = ask(&mut kept, &beside, "HEAD");
    assert!(said.starts_with("HTTP/1.1 200 "), "{said}");
    let mut rest = vec![0; LONG];
    slow.read_exact(&mut rest).unwrap();
    assert!(rest == long, "other bytes arrived");
    drop(service);
    cluster.api(0).delete("/api/v1/authorities/partners-keeping").ok();
}

#[test]
fn who_came_over_https_before_a_certificate_was_required_begins_no_session_after() {
    let shared = shared();
    let cluster = &*shared;
    renew(cluster, 0, "demanding");
    let certifier = Certifier::new("Partners");
    let spec = json!({"kind": "tls-client", "certificates": [certifier.pem()], "crls": []});
    let path = "/api/v1/authorities/partners-demanding?wait=enforced&timeout=10s";
    cluster.api(0).put(path, &spec).enforced();
    let mut service = service(cluster, "https", &json!({"certificates": ["demanding"]}));
    let server = addresses(cluster, &service)[1];
    let (before, after) = (Account::create(cluster), Account::create(cluster));
    for account in [&before, &after] {
        account.plant("long", b"long");
    }
    let mut stream = Visitor::new().over(connect(address::of_client(), server));
    let said = ask(&mut stream, &before, "HEAD");
    assert!(said.starts_with("HTTP/1.1 200 "), "{said}");
    let required = json!({"tls": {"certificates": ["demanding"], "client_certificates": "required",
        "authorities": ["partners-demanding"]}});
    service.change(&required);
    let proof = STANDARD.encode(format!("{}:{}", after.name, after.password));
    let request = format!(
        "HEAD /api/files/v1/tree/long HTTP/1.1\r\nHost: {ASKED_FOR}\r\nAuthorization: Basic {proof}\r\n\
         Connection: close\r\n\r\n"
    );
    // It is refused, or the connection has ended by now: the next one is asked for a certificate.
    let mut said = Vec::new();
    let _ = stream
        .write_all(request.as_bytes())
        .and_then(|()| stream.read_to_end(&mut said));
    let said = String::from_utf8_lossy(&said);
    assert!(said.is_empty() || said.starts_with("HTTP/1.1 401 "), "{said}");
    drop(service);
    cluster.api(0).delete("/api/v1/authorities/partners-demanding").ok();
}

/// Asks for the account's file `long`, and reads the head of the answer.
fn ask(stream: &mut Secured, account: &Account, method: &str) -> String {
    let proof = STANDARD.encode(format!("{}:{}", account.name, account.password));
    let request = format!(
        "{method} /api/files/v1/tree/long HTTP/1.1\r\nHost: {ASKED_FOR}\r\nAuthorization: Basic {proof}\r\n\r\n"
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
fn client_certificates_can_be_asked_for_live_and_let_an_account_in_without_a_password() {
    let shared = shared();
    renew(&shared, 0, "asking");
    asks(&shared, "ftps-implicit", "ftps", "");
    asks(&shared, "https", "https", "/api/files/v1/tree");
}

/// A service of this kind begins to ask for certificates; `scheme` and `top` say where an account's files are by it.
fn asks(cluster: &Cluster, kind: &str, scheme: &str, top: &str) {
    let certifier = Certifier::new("Partners");
    let certified = certifier.certify("partner", 21);
    let spec = json!({"kind": "tls-client", "certificates": [certifier.pem()], "crls": []});
    let path = "/api/v1/authorities/partners-asking?wait=enforced&timeout=10s";
    cluster.api(1).put(path, &spec).enforced();
    let mut service = service(cluster, kind, &json!({"certificates": ["asking"]}));
    let nodes = addresses(cluster, &service);
    let mut account = Account::new(cluster);
    account.spec["certificates"] = json!([{"fingerprint": certified.fingerprint()}]);
    account.tell(cluster, 0);
    account.plant("file", b"for the partner");

    let folder = crate::support::folder();
    let shown = words_of(&certified, folder.path());
    // Who comes without the certificate fails to sign in: no other test's client pays for that.
    let from = address::of_client().to_string();
    let fetch = |address: SocketAddr, with: bool| {
        let mut curl = process::command("curl");
        curl.args(["--silent", "--show-error", "--insecure", "--fail", "--max-time", "30"]);
        curl.args(["--interface", &from]);
        if with {
            curl.args(&shown);
        }
        curl.args([
            "--user",
            &format!("{}:", account.name),
            &format!("{scheme}://{address}{top}/file"),
        ]);
        process::run(curl, b"")
    };
    for address in &nodes {
        fetch(*address, true).refused();
    }
    let asked = json!({"tls": {"certificates": ["asking"], "client_certificates": "optional",
        "authorities": ["partners-asking"]}});
    service.change(&asked);
    for address in &nodes {
        assert_eq!(fetch(*address, true).ok().out, "for the partner");
        fetch(*address, false).refused();
    }
    let lists = json!({"kind": "tls-client", "certificates": [certifier.pem()],
        "crls": [certifier.revoke(1, &[&certified])]});
    cluster.api(2).put(path, &lists).enforced();
    for address in &nodes {
        fetch(*address, true).refused();
    }
    drop(service);
    cluster.api(0).delete("/api/v1/authorities/partners-asking").ok();
}

/// What makes curl show a certificate, whose files come into `folder`.
fn words_of(certified: &Certified, folder: &Path) -> Vec<String> {
    let name = certified.fingerprint();
    let file = |ending: &str| folder.join(format!("{name}.{ending}")).display().to_string();
    let (certificate, key) = (file("der"), file("pem"));
    std::fs::write(&certificate, &certified.certificate).unwrap();
    std::fs::write(&key, certified.key.serialize_pem()).unwrap();
    let words = [
        "--cert-type",
        "DER",
        "--cert",
        &certificate,
        "--key-type",
        "PEM",
        "--key",
        &key,
    ];
    words.map(str::to_owned).to_vec()
}

#[test]
fn a_cookie_opens_nothing_without_the_certificate_that_it_began_with() {
    let shared = shared();
    let cluster = &*shared;
    renew(cluster, 0, "baking");
    let certifier = Certifier::new("Partners");
    let (own, foreign) = (certifier.certify("own", 41), certifier.certify("foreign", 42));
    let path = "/api/v1/authorities/partners-baking?wait=enforced&timeout=10s";
    let authority = |lists: Value| json!({"kind": "tls-client", "certificates": [certifier.pem()], "crls": lists});
    cluster.api(0).put(path, &authority(json!([]))).enforced();
    let tls =
        json!({"certificates": ["baking"], "client_certificates": "optional", "authorities": ["partners-baking"]});
    let service = service(cluster, "https", &tls);
    let folder = crate::support::folder();
    let (with_own, with_foreign) = (words_of(&own, folder.path()), words_of(&foreign, folder.path()));
    let place = |at: usize| format!("https://{}", cluster.nodes[at].at(service.port));
    // One whom the certificate lets in by itself, and one who shows it beside the password.
    let mut proven = Account::new(cluster);
    proven.spec["certificates"] = json!([{"fingerprint": own.fingerprint()}]);
    proven.tell(cluster, 0);
    proven.password.clear();
    let beside = Account::create(cluster);
    let mut cookies = Vec::new();
    for account in [&proven, &beside] {
        let words: Vec<_> = with_own.iter().map(String::as_str).collect();
        let set = cookie_of(account, &place(0), &words);
        cookies.push(format!("Cookie: {}", set.split(';').next().unwrap()));
    }
    let ask = |at: usize, cookie: &str, shown: &[String]| {
        let mut words: Vec<_> = shown.iter().map(String::as_str).collect();
        let files = format!("{}/files/", place(at));
        words.extend(["-H", cookie, &files]);
        told(&words).0
    };
    for cookie in &cookies {
        for at in 0..cluster.nodes.len() {
            assert_eq!(ask(at, cookie, &with_own), 200, "node {at}");
            assert_eq!(ask(at, cookie, &with_foreign), 401, "node {at}, another's certificate");
            assert_eq!(ask(at, cookie, &[]), 401, "node {at}, no certificate");
        }
    }
    let lists = json!([certifier.revoke(1, &[&own])]);
    cluster.api(1).put(path, &authority(lists)).enforced();
    for (at, cookie) in cookies.iter().enumerate() {
        let mut curl = process::command("curl");
        curl.args(["--silent", "--insecure", "--fail", "--max-time", "30"])
            .args(&with_own);
        curl.args(["-H", cookie, &format!("{}/files/", place(at))]);
        process::run(curl, b"").refused();
        assert_eq!(
            ask(at, cookie, &[]),
            401,
            "node {at}, after the certificate was revoked"
        );
    }
    drop(service);
    cluster.api(0).delete("/api/v1/authorities/partners-baking").ok();
}
