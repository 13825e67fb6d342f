//! Invitations and password resets with a real SMTP server and two nodes.

use serde_json::json;

use super::{Fixture, SMTP_PASSWORD};
use crate::identity::totp::code;
use crate::support::{Service, account, concurrent_guard};
use crate::web::file_api::curl_response;

const TOTP_SECRET: &str = "ABCDEFGHABCDEFGHABCDEFGHABCDEFGH";

fn token_in(text: &str, port: u16) -> String {
    let prefix = format!("http://mft.example.org:{port}/set-credentials?token=");
    let token = text.lines().find_map(|line| line.strip_prefix(&prefix));
    token.unwrap_or_else(|| panic!("no link: {text}")).to_owned()
}

#[test]
#[ignore = "full: slow"]
fn links_are_mailed_and_work_once_in_the_cluster() {
    let _guard = concurrent_guard();
    let mut fixture = Fixture::start();
    fixture.cluster.join();
    fixture.account.update(&fixture.cluster, 0, json!({"keys": []}));
    let service = Service::create_as(&fixture.cluster, "http", &json!({}));
    let name = fixture.account.name.clone();
    let port = service.port;
    let nodes = [0, 1].map(|index| fixture.cluster.nodes[index].socket_addr(port));
    let post = |node: usize, path: &str, fields: &[&str]| {
        let url = format!("http://{}{path}", nodes[node]);
        let mut arguments = vec![
            url.as_str(),
            "-H",
            "Sec-Fetch-Site: same-origin",
            "-H",
            "Host: evil.example",
        ];
        arguments.extend(fields.iter().flat_map(|field| ["--data-urlencode", *field]));
        curl_response(&arguments).0
    };
    let submit = |node: usize, token: &str, fields: &[&str]| {
        let token = format!("token={token}");
        post(node, "/set-credentials", &[fields, &[token.as_str()]].concat())
    };
    let cli = |line: &str| {
        fixture
            .cluster
            .cli(0, &line.split(' ').collect::<Vec<_>>(), SMTP_PASSWORD.as_bytes())
    };
    let invite = format!("account invite {name}");
    assert!(cli(&invite).assert_failed().combined().contains("public_host"));
    cli("settings set --public-host mft.example.org --login-delay 0s").assert_ok();

    // Without an SMTP server the link is printed. Revoking it, replacing it or changing the address ends it.
    let new_address = format!("account set {name} --email partner@example.org");
    for end in [&format!("{invite} --revoke"), &invite, &new_address] {
        let token = token_in(&cli(&invite).assert_ok().stdout, port);
        cli(&format!("account set {name} --description kept --wait")).assert_ok();
        assert_eq!(submit(0, &token, &[]), 422);
        cli(end).assert_ok();
        cli(&format!("account set {name} --description ended --wait")).assert_ok();
        assert_eq!(submit(0, &token, &[]), 404, "{end}");
    }

    // So does a new password, whether an administrator or the account sets it.
    let interim = "an interim passphrase";
    let token = token_in(&cli(&invite).assert_ok().stdout, port);
    let set_password = ["account", "set", name.as_str(), "--password-stdin", "--wait"];
    fixture.cluster.cli(0, &set_password, interim.as_bytes()).assert_ok();
    assert_eq!(submit(0, &token, &[]), 404);
    let token = token_in(&cli(&invite).assert_ok().stdout, port);
    let url = format!("http://{}/api/account/v1/password", nodes[0]);
    let user = format!("{name}:{interim}");
    let body = r#"{"new": "yet another passphrase"}"#;
    let change = [
        url.as_str(),
        "-u",
        &user,
        "-H",
        "Content-Type: application/json",
        "-d",
        body,
    ];
    assert_eq!(curl_response(&change).0, 204);
    assert_eq!(submit(0, &token, &[]), 404);

    let smtp_port = &fixture.ports["starttls"];
    let ca = fixture.cluster.path("ca.pem");
    let flags = format!(
        "--from mft@example.org --username mft --password-file - --ca-file {}",
        ca.display()
    );
    cli(&format!(
        "settings smtp-server create mail --host localhost --port {smtp_port} {flags}"
    ))
    .assert_ok();
    cli("settings set --smtp-server mail --password-reset true --wait").assert_ok();
    assert!(!cli(&invite).assert_ok().combined().contains("token="));
    cli(&format!("account set {name} --description invited --wait")).assert_ok();
    let message = fixture.servers.expect("recipients");
    assert_eq!(message["recipients"], json!(["partner@example.org"]));
    let invitation = token_in(message["body"].as_str().unwrap(), port);
    let mut statuses = std::thread::scope(|scope| {
        let submit = &submit;
        let invitation = &invitation;
        let attempts = [0, 1].map(|node| {
            let key = format!("key={}", account::public_key(account::test_key(node)));
            scope.spawn(move || submit(node, invitation, &[&key]))
        });
        attempts.map(|attempt| attempt.join().unwrap())
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 404]);
    let notice = fixture.servers.expect("recipients");
    assert!(notice["body"].as_str().unwrap().contains("was set up"), "{notice}");

    let api = fixture.cluster.api(0);
    let path = fixture.account.api_path();
    assert_eq!(api.get(&path).json()["spec"]["keys"].as_array().unwrap().len(), 1);
    let enrollment = format!("/api/v1/totp-enrollments/account:{name}?wait=enforced");
    api.put(&enrollment, &json!({"secret": TOTP_SECRET})).assert_enforced();
    assert_eq!(post(0, "/forgot-password", &[&format!("name={name}")]), 200);
    let reset = token_in(fixture.servers.expect("recipients")["body"].as_str().unwrap(), port);
    let new = "new=correct horse";
    let confirmation = "confirmation=correct horse";
    assert_eq!(submit(1, &reset, &[new, confirmation]), 403);
    let code = format!("code={}", code(TOTP_SECRET, 0));
    assert_eq!(submit(1, &reset, &[new, confirmation, &code]), 200);
    assert_eq!(submit(1, &reset, &[new, confirmation, &code]), 404);
    let name_field = format!("name={name}");
    let sign_in = |password: &str| post(1, "/sign-in", &[&name_field, &format!("password={password}")]);
    // The new password leads to the page that asks for a code, not to a redirect.
    assert_eq!(
        (sign_in(&fixture.account.password), sign_in("correct horse")),
        (401, 200)
    );

    let listed = api.get(&format!("{path}/endpoints")).assert_ok().text();
    for key in api.get("/api/v1/services/sftp").json()["spec"]["host_keys"]
        .as_array()
        .unwrap()
    {
        let key = api.get(&format!("/api/v1/host-keys/{}", key.as_str().unwrap())).json();
        assert!(
            listed.contains(key["spec"]["fingerprint"].as_str().unwrap()),
            "{listed}"
        );
    }
    fixture.assert_hidden(&[&invitation, &reset]);
    fixture.cluster.assert_no_panics();
}
