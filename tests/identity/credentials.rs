//! Imported password hashes and temporary credentials.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use serde_json::{Value, json};

use crate::admin::events::await_event;
use crate::auth::bans::timestamp_in;
use crate::support::account::{public_key, test_key};
use crate::support::{Account, Cluster, Login, Service, eventually, limits, process, shared_cluster};
use crate::web::file_api::{curl_response, sign_in_cookie};

/// The hash of `pässword`, from `mkpasswd` with Debian's default cost.
const YESCRYPT_HASH: &str = "$y$j9T$kdm4DvsCjKda05AAvADF6.$navBMdVlgMFtwNi2ltOYKGIGXrMmZsWV0g7Q9LTGiT8";

/// Signs in to the web client, and returns the `Cookie` header.
fn sign_in(login: &Login, origin: &str) -> String {
    let cookie = sign_in_cookie(&login.account, origin, &["--interface", &login.source_ip.to_string()]);
    format!("Cookie: {}", cookie.split(';').next().unwrap())
}

#[test]
fn imported_hash_is_replaced_without_ending_sessions() {
    let cluster = shared_cluster();
    let mut account = Account {
        password: "pässword".to_owned(),
        ..Account::new(&cluster)
    };
    account.update(
        &cluster,
        0,
        json!({"password_hash": YESCRYPT_HASH, "locked_credentials": ["password"]}),
    );
    let shown = cluster
        .cli(0, &["account", "show", &account.name], b"")
        .assert_ok()
        .stdout;
    assert!(shown.contains("imported yescrypt hash"), "{shown}");
    let read = || cluster.api(0).get(&account.api_path()).assert_ok().json()["spec"].clone();
    let mut expected = read();
    expected.as_object_mut().unwrap().remove("password_imported");

    let http = Service::create_as(&cluster, "http", &json!({}));
    let origin = |node: usize| format!("http://{}", cluster.nodes[node].socket_addr(http.port));
    let login = Login::new(&cluster, &account, 2).with_password();
    let cookie = sign_in(&login, &origin(1));
    await_event(&cluster, 1, |event| {
        event["event"] == "password-rehashed" && event["account"] == *account.name
    });
    assert_eq!(read(), expected);

    // The same import again keeps the new hash.
    account.put(&cluster, 0);
    assert_eq!(read(), expected);
    assert_eq!(
        curl_response(&["-H", &cookie, &format!("{}/api/files/v1/tree/", origin(0))]).0,
        200
    );
    login.attempt().unwrap();
}

fn create(cluster: &Cluster, account: &Account, fields: Value) -> Value {
    let mut body = json!({"expires_at": timestamp_in(Duration::from_secs(3600))});
    body.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    let path = format!("{}/temporary-credentials?wait=enforced&timeout=10s", account.api_path());
    cluster.api(1).post(&path, &body).assert_enforced().json()
}

#[test]
#[ignore = "full: slow"]
fn temporary_password_is_scoped_and_revocable() {
    let cluster = shared_cluster();
    let mut account = Account::create(&cluster);
    account.write_file("private", b"");
    std::fs::create_dir(account.home.join("in")).unwrap();
    let cli = |verb: &str, args: &[&str]| {
        let command = ["account", "temporary-credential", verb, &account.name];
        cluster.cli(0, &[&command, args].concat(), b"")
    };
    let flags = [
        "order",
        "--expires-at",
        "1h",
        "--scope",
        "upload",
        "--folder",
        "/in",
        "--wait",
    ];
    let password = cli("create", &flags).assert_ok().stdout.trim().to_owned();
    cli("create", &flags).assert_failed();
    for args in [&[][..], &["--expires-at", "91d"], &["--expires-at", "2001-01-01"]] {
        cli("create", args).assert_failed();
    }
    let listed = cli("list", &[]).assert_ok().stdout;
    assert!(listed.contains("order") && !listed.contains(&password), "{listed}");
    // An update of the account keeps the credential, and the state of its own password does not matter.
    account.update(&cluster, 0, json!({"password_must_change": true}));

    let partner = Account {
        password: password.clone(),
        ..account.clone()
    };
    let login = Login::new(&cluster, &partner, 2).with_password();
    let mut sftp = login.spawn_python("idle.py", json!({}));
    sftp.expect("started");
    for (command, is_allowed) in [
        ("put /in/a", true),
        ("get /in/a", false),
        ("put /b", false),
        ("get /private", false),
    ] {
        sftp.send(command);
        assert_eq!(sftp.expect("command")["error"].is_null(), is_allowed, "{command}");
    }
    let events = await_event(&cluster, 2, |event| {
        event["account"] == *account.name && event["credential"] == "temporary credential \"order\" (password)"
    });
    assert!(!json!(events).to_string().contains(&password));

    let [ftp, http] = ["ftp", "http"].map(|kind| Service::create_as(&cluster, kind, &json!({})));
    let user = format!("{}:{password}", account.name);
    let source = login.source_ip.to_string();
    let mut curl = process::command("curl");
    curl.args([
        "-sS",
        "-u",
        &user,
        "-T",
        "-",
        &format!("ftp://{}/in/f", cluster.nodes[0].socket_addr(ftp.port)),
    ]);
    process::run(curl, b"data").assert_ok();
    let origin = format!("http://{}", cluster.nodes[1].socket_addr(http.port));
    let status = |args: &[&str], path: &str| {
        curl_response(&[args, &["--interface", &source, &format!("{origin}{path}")]].concat()).0
    };
    let cookie = sign_in(&login, &origin);
    assert_eq!(
        status(&["-u", &user, "-X", "PUT", "-d", "x"], "/api/files/v1/tree/in/h"),
        201
    );
    assert_eq!(status(&["-H", &cookie], "/api/files/v1/tree/private"), 403);
    assert_eq!(status(&["-H", &cookie], "/account"), 403);
    assert_eq!(
        status(&["-u", &user, "--json", r#"{"name": "t"}"#], "/api/account/v1/tokens"),
        403
    );
    assert_eq!(
        status(
            &["-u", &user, "--json", r#"{"new": "another password"}"#],
            "/api/account/v1/password"
        ),
        401
    );

    let path = format!(
        "{}/temporary-credentials/order?wait=enforced&timeout=10s",
        account.api_path()
    );
    cluster.api(0).delete(&path).assert_enforced();
    sftp.expect("ended");
    assert_eq!(status(&["-H", &cookie], "/api/files/v1/tree/private"), 401);
    assert!(!login.succeeds());
}

#[test]
fn temporary_key_follows_required_auth_and_expires() {
    let cluster = shared_cluster();
    let mut account = Account::create(&cluster);
    let generated = create(&cluster, &account, json!({"type": "password+key"}));
    let key = account.write_local_file(&cluster, "key", generated["private_key"].as_str().unwrap().as_bytes());
    std::fs::set_permissions(&key, PermissionsExt::from_mode(0o600)).unwrap();
    let password = generated["password"].as_str().unwrap().to_owned();
    let login = Login::new(
        &cluster,
        &Account {
            key,
            password,
            ..account.clone()
        },
        0,
    );
    login.sftp("ls").assert_ok();

    account.update(&cluster, 0, json!({"required_auth": "password+key"}));
    assert!(!login.succeeds() && !login.clone().with_password().succeeds());
    let both = |password: &str| {
        let options = ["BatchMode=no", "PreferredAuthentications=publickey,password"];
        process::run(login.sftp_with(&options, Some(password)), b"ls\n")
    };
    both(&login.account.password).assert_ok();
    both(create(&cluster, &account, json!({}))["password"].as_str().unwrap()).assert_failed();

    account.update(&cluster, 0, json!({"required_auth": "any"}));
    let expires_at = timestamp_in(Duration::from_secs(2));
    create(
        &cluster,
        &account,
        json!({"public_key": public_key(test_key(1)), "expires_at": expires_at}),
    );
    let login = Login::new(
        &cluster,
        &Account {
            key: test_key(1).to_owned(),
            ..account.clone()
        },
        0,
    );
    // On a slow machine the key may expire before the login. Either way no session remains.
    let _session = login.spawn_python("idle.py", json!({}));
    eventually("the key is rejected", limits::LINE, || {
        if login.succeeds() {
            Err("it is accepted".to_owned())
        } else {
            Ok(())
        }
    });
    await_event(&cluster, 0, |event| {
        event.to_string().contains(&account.name) && event["reason_code"] == "credential-expired"
    });
    eventually("the session is closed", limits::LINE, || {
        match account.sessions(&cluster, 0).as_slice() {
            [] => Ok(()),
            sessions => Err(format!("{sessions:?}")),
        }
    });
}
