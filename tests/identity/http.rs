//! The `http` provider against a service written in Python.

use serde_json::{Value, json};

use super::ldap::{assert_refused, login_as, root_names, start_cluster};
use crate::support::account::{public_key, test_key};
use crate::support::background::BackgroundClient;
use crate::support::client::python_command;
use crate::support::tls::TestCa;
use crate::support::{Account, Login, Service, concurrent_guard, process};
use crate::web::file_api::curl_response;

const MINIMAL_SPEC: &str = r#"
objects:
- kind: identity-provider
  name: portal
  spec:
    type: http
    allowed_groups: any
    url: "http://127.0.0.1:9001/login"
    allow_private_network: true
    home: {storage: files, folder: "/external/{username}", grants: [{allow: [all], deny: [links]}]}
"#;

#[test]
#[ignore = "full: slow"]
fn http_service_decides_logins() {
    let _guard = concurrent_guard();
    let cluster = start_cluster(1, &[]);
    let ca = TestCa::new("Portal CA");
    let folder = cluster.path("");
    ca.write_server_certificate("127.0.0.1", &folder);
    let key = public_key(test_key(0));
    let args = json!({"ca": ca.pem(), "folder": folder, "key": key.rsplit_once(' ').unwrap().0});
    let mut server = BackgroundClient::start(python_command("auth_service.py", &args.to_string()));
    let ports = server.expect("ports")["ports"].clone();
    let yaml = MINIMAL_SPEC.replace("9001", &ports[0].to_string());
    cluster
        .cli(0, &["apply", "-f", "-", "--wait"], yaml.as_bytes())
        .assert_ok();
    let update = |fields: Value| {
        let api = cluster.api(0);
        let path = "/api/v1/identity-providers/portal";
        let mut spec = api.get(path).assert_ok().json()["spec"].clone();
        spec.as_object_mut()
            .unwrap()
            .extend(fields.as_object().unwrap().clone());
        api.put(&format!("{path}?wait=enforced"), &spec).assert_enforced();
    };
    let user = Account {
        password: "right".to_owned(),
        ..Account::new(&cluster)
    };
    let login = |name: &str| login_as(&cluster, &user, name);
    let key_login = |name: &str| Login {
        use_key: true,
        ..login(name)
    };

    // A password works on every protocol, and the home is created.
    login("ann").sftp("mkdir made").assert_ok();
    assert!(cluster.path("files/external/ann/made").is_dir());
    let request = server.expect("request")["request"].clone();
    assert_eq!(
        (&request["username"], &request["protocol"]),
        (&json!("ann"), &json!("sftp"))
    );
    assert!(request["peer"]["address"].is_string(), "{request}");
    let ftp = Service::create_as(&cluster, "ftp", &json!({}));
    let mut https = Service::create_with_tls(&cluster, "https", &json!({}));
    let mut curl = process::command("curl");
    curl.args([
        "-sS",
        "-u",
        "ann:right",
        &format!("ftp://{}/", cluster.nodes[0].socket_addr(ftp.port)),
    ]);
    assert!(process::run(curl, b"").assert_ok().stdout.contains("made"));
    let tree = format!(
        "https://{}/api/files/v1/tree/",
        cluster.nodes[0].socket_addr(https.port)
    );
    let (status, listing) = curl_response(&["-u", "ann:right", &tree]);
    assert!(status == 200 && listing.contains("made"), "{listing}");
    assert_eq!(curl_response(&["-u", "ann:wrong", &tree]).0, 401);

    // The service would accept a key or a certificate, but receives neither until the spec says so.
    let authority = json!({"type": "tls-client", "certificates": [ca.pem()]});
    cluster.api(0).put("/api/v1/authorities/portal", &authority).assert_ok();
    https.update(
        &json!({"tls": {"certificates": ["ftp-test"], "client_certificates": "optional", "authorities": ["portal"]}}),
    );
    let [certificate, private_key] = ["server.crt", "server.key"].map(|name| folder.join(name).display().to_string());
    let certificate_status = || curl_response(&["--cert", &certificate, "--key", &private_key, "-u", "ann:", &tree]).0;
    assert!(!key_login("ann").succeeds());
    assert_eq!(certificate_status(), 401);
    update(json!({
        "credential_types": ["password", "ssh-key", "client-certificate"],
        "allowed_folders": [{"storage": "files", "folder": "/partners"}],
    }));
    key_login("ann").sftp("ls made").assert_ok();
    assert_eq!(certificate_status(), 200);
    let mut other_key = key_login("ann");
    other_key.account.key = test_key(1).to_owned();
    assert!(!other_key.succeeds());

    assert_eq!(root_names(&login("mounted")), ["shared"]);
    for (name, reason) in [
        ("unknown", "unknown-account"),
        ("expired", "account-expired"),
        ("escaping", "begins with a dot"),
        ("malformed", "not the expected JSON"),
        ("oversized", "exceeds the limit"),
        ("redirected", "not followed"),
        ("failing", "status 500"),
    ] {
        assert_refused(&cluster, &login(name), reason);
    }
    update(json!({"timeout": "100ms"}));
    assert_refused(&cluster, &login("slow"), "100ms");

    let read = |path: &str| std::fs::read_to_string(path).unwrap();
    update(json!({
        "timeout": "30s",
        "url": format!("https://127.0.0.1:{}/", ports[1]),
        "api_format": "sftpplus",
        "allowed_folders": [{"storage": "files", "folder": "/partners", "server_path": "/srv/old"}],
        "secret_headers": "Authorization: Bearer s3cret",
        "tls": {"ca_certificates": ca.pem(), "client_certificate": read(&certificate), "client_key": read(&private_key)},
    }));
    std::fs::create_dir_all(cluster.path("files/partners/u/old")).unwrap();
    let (status, listing) = curl_response(&["-u", "bob:right", &tree]);
    assert!(status == 200 && listing.contains("old"), "{listing}");
    assert_eq!(
        curl_response(&["-u", "bob:right", "-X", "PUT", "-d", "x", &format!("{tree}new")]).0,
        403
    );
}
