//! One-time codes with real clients. `oathtool` computes the codes.

use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};

use crate::auth::auth_methods::sftp_on_terminal;
use crate::support::ldap::{Slapd, put_provider};
use crate::support::{Account, Cluster, Login, Service, concurrent_guard, eventually, limits, process};
use crate::web::file_api::{curl_response, sign_in_cookie};

const WAIT: &str = "?wait=enforced&timeout=10s";

/// Returns the code that an app with `secret` shows `seconds` from now.
pub fn code(secret: &str, seconds: u32) -> String {
    let mut command = process::command("oathtool");
    command.args(["--totp", "--base32", "--now", &format!("{seconds} seconds"), secret]);
    process::run(command, b"").assert_ok().stdout.trim().to_owned()
}

/// Requires a second factor according to `rule`.
pub fn require(cluster: &Cluster, rule: Value) {
    let spec = json!({"login_delay": "0s", "mfa": {"required_for": [rule]}});
    let path = format!("/api/v1/settings/cluster{WAIT}");
    cluster.api(0).put(&path, &spec).assert_enforced();
}

/// Gives the account a new secret and returns its code, so that no login has to wait for the next one.
fn fresh_code(cluster: &Cluster, account: &Account) -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let octal = format!("{:032o}", NEXT.fetch_add(1, Ordering::Relaxed));
    let secret: String = octal.bytes().map(|digit| char::from(digit - b'0' + b'A')).collect();
    let path = format!("/api/v1/totp-enrollments/account:{}{WAIT}", account.name);
    cluster.api(0).put(&path, &json!({"secret": secret})).assert_enforced();
    code(&secret, 0)
}

fn ftp_accepts(cluster: &Cluster, service: &Service<'_>, node: usize, account: &Account, code: &str) -> bool {
    let mut command = process::command("curl");
    let user = format!("{}:{}{code}", account.name, account.password);
    let url = format!("ftp://{}/", cluster.nodes[node].socket_addr(service.port));
    command.args(["--silent", "--show-error", "--user", &user, &url]);
    let output = process::run(command, b"").combined();
    assert!(output.is_empty() || output.contains("530"), "{output}");
    output.is_empty()
}

#[test]
#[ignore = "full: slow"]
fn every_protocol_asks_for_the_code() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut account = Account::create(&cluster);
    let [ftp, http] = ["ftp", "http"].map(|kind| Service::create_as(&cluster, kind, &json!({})));
    let origin = format!("http://{}", cluster.nodes[0].socket_addr(http.port));
    let files = format!("{origin}/api/files/v1/tree/");
    let status = |arguments: &[&str]| curl_response(&[arguments, &[files.as_str()]].concat()).0;
    let user = format!("{}:{}", account.name, account.password);
    let post = |user: &str, path: &str, body: Value| {
        let url = format!("{origin}/api/account/v1/{path}");
        let body = body.to_string();
        curl_response(&["--user", user, "--json", &body, &url])
    };
    let token = |user: &str, name: &str| {
        let (_, response) = post(user, "tokens", json!({"name": name}));
        let start = response.find("argosy_account_").unwrap_or_else(|| panic!("{response}"));
        format!("Authorization: Bearer {}", response[start..].split('"').next().unwrap())
    };

    // Nothing from before the requirement survives it.
    let old_token = token(&user, "old");
    let cookie = sign_in_cookie(&account, &origin, &[]);
    let cookie = format!("Cookie: {}", cookie.split(';').next().unwrap());
    assert_eq!((status(&["-H", &cookie]), status(&["-H", &old_token])), (200, 200));
    require(&cluster, json!({}));
    account.await_no_sessions(&cluster, 0);
    let by_key = Login::new(&cluster, &account, 0);
    assert!(!by_key.succeeds(), "not enrolled");
    let code = fresh_code(&cluster, &account);
    assert!(!by_key.succeeds() && !ftp_accepts(&cluster, &ftp, 0, &account, ""));
    for arguments in [["-H", &cookie], ["-H", &old_token], ["--user", &user]] {
        assert_eq!(status(&arguments), 401, "{}", arguments[0]);
    }
    assert_eq!(post(&user, "password", json!({"new": "another password"})).0, 401);

    assert!(ftp_accepts(&cluster, &ftp, 0, &account, &code));
    assert!(!ftp_accepts(&cluster, &ftp, 0, &account, &code), "replayed");

    // HTTP Basic repeats the code on each connection.
    let with_code = format!("{user}{}", fresh_code(&cluster, &account));
    assert_eq!(status(&["--user", &with_code]), 200);
    assert_eq!(status(&["-H", &token(&with_code, "new")]), 200);

    let by_password = by_key.clone().with_password();
    let with_code = format!("{}{}", account.password, fresh_code(&cluster, &account));
    process::run(by_password.sftp_with(&[], Some(&with_code)), b"ls\n").assert_ok();

    // With its default order of methods, OpenSSH asks for the code after the key or the password.
    let order = "PreferredAuthentications=publickey,keyboard-interactive,password";
    let identity = format!("IdentityFile={}", account.key.display());
    let converse = |login: &Login, steps: &[(&str, &str)]| {
        let options = [order, "PubkeyAuthentication=yes", &identity];
        let options = &options[..if login.use_key { 3 } else { 1 }];
        let steps = [steps, &[("sftp>", "bye")]].concat();
        sftp_on_terminal(login, options, json!(steps), &[&login.account.password]).assert_ok();
    };
    converse(&by_key, &[("One-time code:", &fresh_code(&cluster, &account))]);
    let password = account.password.clone();
    let code = fresh_code(&cluster, &account);
    converse(&by_password, &[("Password:", &password), ("One-time code:", &code)]);

    // A forced password change comes after the code.
    account.update(&cluster, 0, json!({"password_must_change": true}));
    let new = "a new password";
    let code = fresh_code(&cluster, &account);
    let steps = [
        ("Password:", password.as_str()),
        ("One-time code:", &code),
        ("New password:", new),
        ("Retype new password:", new),
    ];
    converse(&by_password, &steps);
    let with_code = format!("{}:{new}{}", account.name, fresh_code(&cluster, &account));
    assert_eq!(post(&with_code, "password", json!({"new": "another password"})).0, 204);

    // An operator resets the factors of accounts, but not those of administrators.
    let api = cluster.api(0);
    api.put("/api/v1/administrators/olga", &json!({"role": "operator"}))
        .assert_ok();
    let created = api.put("/api/v1/api-tokens/olga", &json!({"administrator": "olga"}));
    let operator = api.with_token(created.json()["secrets"][0]["secret"].as_str());
    let enrolled = cluster
        .cli(0, &["administrator", "totp", "enroll", "olga"], b"")
        .assert_ok();
    assert!(
        enrolled.stdout.contains("otpauth://totp/Argosy:olga"),
        "{}",
        enrolled.stdout
    );
    operator
        .delete("/api/v1/totp-enrollments/administrator:olga")
        .assert_problem(&[403]);
    let path = format!("/api/v1/totp-enrollments/account:{}", account.name);
    let repeated = operator
        .post(&format!("{path}/enroll"), &json!({}))
        .assert_problem(&[412]);
    assert!(repeated.text().contains("argosy account totp delete"));
    operator.delete(&path).assert_ok();
    operator.post(&format!("{path}/enroll"), &json!({})).assert_ok();
    api.put(&path, &json!({"secret": "too short"})).assert_problem(&[422]);
    api.delete(&format!("/api/v1/accounts/{}", account.name)).assert_ok();
    api.get(&path).assert_problem(&[404]);

    // A directory sees the password without the code, also under another spelling of the name.
    let slapd = Slapd::start();
    let mut dora = slapd.add_user(&cluster, "dora");
    put_provider(&cluster, "corp", &slapd.provider_spec());
    let capitalized = "/api/v1/totp-enrollments/account@corp:Dora";
    for refused in [
        api.post(&format!("{capitalized}/enroll"), &json!({})),
        api.put(capitalized, &json!({"secret": "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP"})),
    ] {
        assert!(
            refused
                .assert_problem(&[422])
                .text()
                .contains("use `account@corp:dora`")
        );
    }
    let path = "/api/v1/totp-enrollments/account@corp:dora";
    let enrolled = api.post(&format!("{path}/enroll"), &json!({})).assert_ok().json();
    let next = self::code(enrolled["secret"].as_str().unwrap(), 30);
    dora.name = "Dora".to_owned();
    let accepts = |code: &str| ftp_accepts(&cluster, &ftp, 0, &dora, code);
    assert!(!accepts("") && accepts(&next) && accepts(enrolled["recovery_codes"][0].as_str().unwrap()));
    assert!(!slapd.log().contains("err=49"), "a bind failed");
    api.delete("/api/v1/identity-providers/corp").assert_ok();
    api.get(path).assert_problem(&[404]);
}

#[test]
#[ignore = "full: starts three nodes and stops two"]
fn code_is_accepted_once_per_cluster_or_once_per_node_without_quorum() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let [account, racer] = [(); 2].map(|()| Account::create(&cluster));
    let ftp = Service::create_as(&cluster, "ftp", &json!({}));
    let path = format!("/api/v1/totp-enrollments/account:{}/enroll", account.name);
    let enrolled = cluster.api(0).post(&path, &json!({})).assert_ok().json();
    require(&cluster, json!({"protocols": ["ftp"]}));
    let accepts = |node, code: &str| ftp_accepts(&cluster, &ftp, node, &account, code);
    let secret = enrolled["secret"].as_str().unwrap();
    let recovery = |index: usize| enrolled["recovery_codes"][index].as_str().unwrap();

    let contested = fresh_code(&cluster, &racer);
    let winners = std::thread::scope(|scope| {
        let cluster = &cluster;
        let ftp = &ftp;
        let racer = &racer;
        let code = &contested;
        let logins = [0, 1, 2].map(|node| scope.spawn(move || ftp_accepts(cluster, ftp, node, racer, code)));
        logins.map(|login| login.join().unwrap())
    });
    assert_eq!(winners.iter().filter(|won| **won).count(), 1);

    let history = || cluster.api(0).get("/api/v1/history").assert_ok().json()["entries"].clone();
    let before = history();
    let first = code(secret, 0);
    assert!(accepts(0, &first) && !accepts(1, &first));
    assert!(accepts(2, recovery(0)) && !accepts(0, recovery(0)));
    assert_eq!(history(), before);

    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    let next = code(secret, 30);
    assert!(accepts(0, &next) && !accepts(0, &next));
    assert!(!accepts(0, &first) && !accepts(0, recovery(1)));

    cluster.nodes[1].start();
    cluster.nodes[2].start();
    (0..3).for_each(|node| cluster.wait_ready(node));
    eventually("recovery codes work again", limits::START, || {
        accepts(1, recovery(2))
            .then_some(())
            .ok_or_else(|| "refused".to_owned())
    });
    assert!(!accepts(1, recovery(0)) && !accepts(1, &first));
}
