//! Tests `required_auth`: any method, one specific method, or two methods in either order on one connection.

use serde_json::{Value, json};

use crate::support::account::{public_key, test_key};
use crate::support::service::ssh_keygen;
use crate::support::{Account, Cluster, Login, Service, limits, process, shared_cluster};

fn account_requiring(cluster: &Cluster, required_auth: &str) -> Account {
    let mut account = Account::create(cluster);
    account.update(cluster, 0, json!({"required_auth": required_auth}));
    account
}

/// Runs the authentication `steps` on one connection and checks each result. The script always gets the password, even
/// if `login` uses a key.
#[track_caller]
fn run_auth_steps(login: &Login, steps: Value) {
    let extra = json!({"steps": steps, "password": login.account.password});
    login.python("auth_steps.py", extra).assert_ok();
}

#[test]
#[ignore = "full: slow"]
fn accepts_only_required_method() {
    let shared = shared_cluster();
    for (required_auth, accepts_key, accepts_password) in
        [("any", true, true), ("password", false, true), ("key", true, false)]
    {
        let account = account_requiring(&shared, required_auth);
        for node in 0..shared.nodes.len() {
            let login = Login::new(&shared, &account, node);
            assert_eq!(login.succeeds(), accepts_key, "{required_auth}: public key login");
            let outcome = |is_accepted: bool| if is_accepted { "accepted" } else { "rejected" };
            run_auth_steps(
                &login,
                json!([{"method": "password", "expect": outcome(accepts_password)}]),
            );
            run_auth_steps(
                &login,
                json!([{"method": "interactive", "expect": outcome(accepts_password)}]),
            );
        }
    }
}

#[test]
#[ignore = "full: waits for login delays"]
fn requires_password_and_key_in_either_order() {
    let shared = shared_cluster();
    let account = account_requiring(&shared, "password+key");
    let passwords = json!(["password", "keyboard-interactive"]);
    for node in 0..shared.nodes.len() {
        let login = Login::new(&shared, &account, node);
        for (first, remaining, second) in [
            ("key", &passwords, "password"),
            ("key", &passwords, "interactive"),
            ("password", &json!(["publickey"]), "key"),
            ("interactive", &json!(["publickey"]), "key"),
        ] {
            run_auth_steps(
                &login,
                json!([{"method": first, "expect": remaining}, {"method": second, "expect": "accepted"}]),
            );
        }
    }
    let login = Login::new(&shared, &account, 0);
    run_auth_steps(
        &login,
        json!([
            {"method": "key", "expect": passwords},
            {"method": "key", "expect": "rejected"},
            {"method": "password", "wrong": true, "expect": "rejected"},
            {"method": "password", "expect": "accepted"},
        ]),
    );
    run_auth_steps(
        &login,
        json!([
            {"method": "password", "expect": ["publickey"]},
            {"method": "interactive", "expect": "rejected"},
            {"method": "key", "expect": "accepted"},
        ]),
    );
}

#[test]
#[ignore = "full: slow"]
fn partial_success_does_not_carry_to_other_account() {
    let shared = shared_cluster();
    let alice = account_requiring(&shared, "password+key");
    let bob = account_requiring(&shared, "password+key");
    // Both accounts have the same key. A partial success counts only for the account that it was made for.
    let login = Login::new(&shared, &alice, 1);
    run_auth_steps(
        &login,
        json!([
            {"method": "key", "user": bob.name, "expect": ["password", "keyboard-interactive"]},
            {"method": "password", "expect": ["publickey"]},
            {"method": "key", "user": bob.name, "expect": ["password", "keyboard-interactive"]},
            {"method": "key", "expect": ["password", "keyboard-interactive"]},
            {"method": "password", "expect": "accepted"},
        ]),
    );
}

#[test]
fn first_factor_is_revalidated_during_and_after_login() {
    let shared = shared_cluster();
    let mut account = account_requiring(&shared, "password+key");
    let login = Login::new(&shared, &account, 2);
    let start_partial_login = |login: &Login| {
        let extra = json!({"password": login.account.password, "key": login.account.key});
        let mut client = login.spawn_python("partial_auth.py", extra);
        client.expect("remaining_methods");
        client
    };
    let mut client = start_partial_login(&login);
    account.update(&shared, 0, json!({"keys": [public_key(test_key(1))]}));
    client.send("go");
    assert_eq!(
        client.expect("ended")["authenticated"],
        false,
        "the login succeeded although the key was removed between the steps"
    );
    account.update(&shared, 0, json!({"keys": [public_key(test_key(0))]}));
    let mut client = start_partial_login(&login);
    client.send("go");
    client.expect("logged_in");
    let sessions = account.sessions(&shared, 0);
    assert_eq!(sessions.len(), 1, "{sessions:?}");
    let credential = sessions[0]["credential"].as_str().unwrap();
    assert!(
        credential.contains("password") && credential.contains("SHA256:"),
        "{credential}"
    );
    account.update(&shared, 1, json!({"keys": [public_key(test_key(1))]}));
    client.expect_within("ended", limits::ENFORCED);
}

#[test]
fn session_closes_when_required_auth_is_tightened() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    let mut idle = Login::new(&shared, &account, 0).spawn_python("idle.py", json!({}));
    idle.expect("started");
    account.update(&shared, 1, json!({"required_auth": "password+key"}));
    idle.expect_within("ended", limits::ENFORCED);
}

#[test]
#[ignore = "full: slow"]
fn openssh_and_asyncssh_complete_two_factor_login() {
    let shared = shared_cluster();
    let account = account_requiring(&shared, "password+key");
    for node in 0..shared.nodes.len() {
        let login = Login::new(&shared, &account, node);
        for preferred in ["publickey,password", "publickey,keyboard-interactive"] {
            let preferred = format!("PreferredAuthentications={preferred}");
            let command = login.sftp_with(&["BatchMode=no", &preferred], Some(&account.password));
            process::run(command, b"pwd\n").assert_ok();
        }
        let extra = json!({"once": true, "password": account.password, "both": true});
        login.python("idle_asyncssh.py", extra).assert_ok();
    }
}

#[test]
#[ignore = "full: slow"]
fn accepts_all_key_types_and_rejects_weak_keys() {
    let shared = shared_cluster();
    let mut service = Service::create(&shared, &json!({}));
    let generate_key = |kind: &[&str], name: &str| {
        let file = shared.path(&format!("user-key-{name}"));
        ssh_keygen(&[kind, &["-N", "", "-f", file.to_str().unwrap()]].concat());
        file
    };
    let account_with_key = |file: &std::path::Path| {
        let mut account = Account::new(&shared);
        account.key = file.to_owned();
        account.spec["keys"] = json!([public_key(file)]);
        account
    };
    let can_log_in = |service: &Service<'_>, account: &Account, options: &[&str]| {
        let command = service.login(account, 1).sftp_with(options, None);
        process::run(command, b"pwd\n").status.success()
    };
    for (kind, name) in [
        (&["-t", "rsa", "-b", "2048"][..], "rsa-2048"),
        (&["-t", "rsa", "-b", "4096"], "rsa-4096"),
        (&["-t", "ecdsa", "-b", "256"], "p256"),
        (&["-t", "ecdsa", "-b", "384"], "p384"),
        (&["-t", "ecdsa", "-b", "521"], "p521"),
        (&["-t", "ed25519"], "ed25519"),
    ] {
        let account = account_with_key(&generate_key(kind, name));
        account.put(&shared, 0);
        assert!(can_log_in(&service, &account, &[]), "{name}");
        if name == "rsa-2048" {
            assert!(can_log_in(
                &service,
                &account,
                &["PubkeyAcceptedAlgorithms=rsa-sha2-256"]
            ));
            assert!(
                !can_log_in(&service, &account, &["PubkeyAcceptedAlgorithms=ssh-rsa"]),
                "SHA-1"
            );
        }
    }
    let short = account_with_key(&generate_key(&["-t", "rsa", "-b", "1024"], "rsa-1024"));
    let problem = shared
        .api(0)
        .put(&short.api_path(), &short.spec)
        .assert_problem(&[400, 422])
        .json();
    assert!(problem.to_string().contains("1024 bits"), "{problem}");
    // DSA keys are accepted only by services that set `legacy_dsa`.
    let mut dsa = account_with_key(&generate_key(&["-t", "dsa"], "dsa"));
    let dsa_options = &["PubkeyAcceptedAlgorithms=ssh-dss"];
    let problem = shared
        .api(0)
        .put(&dsa.api_path(), &dsa.spec)
        .assert_problem(&[400, 422])
        .json();
    assert!(problem.to_string().contains("legacy_dsa"), "{problem}");
    service.update(&json!({"ssh": {"legacy_dsa": true}}));
    dsa.put(&shared, 0);
    assert!(
        can_log_in(&service, &dsa, dsa_options),
        "DSA was rejected despite legacy_dsa"
    );
    let other = Service::create(&shared, &json!({}));
    assert!(
        !can_log_in(&other, &dsa, dsa_options),
        "DSA was accepted by a service without legacy_dsa"
    );
    service.update(&json!({"ssh": {}}));
    assert!(
        !can_log_in(&service, &dsa, dsa_options),
        "DSA was accepted after legacy_dsa was removed"
    );
    // A stored key that no service accepts any more must not block other changes to the account.
    dsa.update(&shared, 0, json!({"enabled": false}));
}

#[test]
#[ignore = "full: slow"]
fn accepts_security_key_only_for_its_application() {
    let shared = shared_cluster();
    for kind in ["ed25519", "ecdsa"] {
        let mut account = Account::create(&shared);
        let login = Login::new(&shared, &account, 0);
        let output = login
            .python("security_key.py", json!({"kind": kind, "show": true}))
            .assert_ok();
        account.update(&shared, 0, json!({"keys": [output.stdout.trim()]}));
        for (flags, application, expected) in [
            (1, "ssh:", "accepted"),
            (5, "ssh:", "accepted"),
            (1, "ssh:other", "rejected"),
        ] {
            let extra = json!({"kind": kind, "flags": flags, "application": application, "expect": expected});
            login.python("security_key.py", extra).assert_ok();
        }
    }
}

/// Runs OpenSSH's `sftp` on a pseudo-terminal.
///
/// Each of `steps` is the text to wait for and the line to type, if any. None of `secrets` may appear on the screen.
#[track_caller]
pub fn sftp_on_terminal(login: &Login, options: &[&str], steps: Value, secrets: &[&str]) -> process::CommandOutput {
    let args = ["sftp", "-o", "NumberOfPasswordPrompts=2", "-o", "LogLevel=INFO"];
    let mut command: Vec<String> = args.map(str::to_owned).to_vec();
    for option in options {
        command.extend(["-o".to_owned(), (*option).to_owned()]);
    }
    command.extend(login.clone().with_password().arguments("sftp"));
    command.push(login.destination());
    login.python(
        "terminal.py",
        json!({"command": command, "steps": steps, "secrets": secrets}),
    )
}

#[test]
#[ignore = "full: slow"]
fn forced_password_change_over_keyboard_interactive() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    account.update(&shared, 0, json!({"password_must_change": true}));
    let login = Login::new(&shared, &account, 1);
    let old = account.password.clone();
    let new = "a Sea-worthy 7 ships phrase".to_owned();
    login.clone().with_password().sftp("pwd").assert_failed();
    login
        .clone()
        .with_password()
        .python("interactive.py", json!({"wrong": true}))
        .assert_ok();
    let steps = json!([
        ["Password: ", old],
        ["A new password is needed", null],
        ["New password: ", "aa"],
        ["Retype new password: ", "aa"],
        ["Nothing was changed", null],
        ["New password: ", new],
        ["Retype new password: ", "something else"],
        ["The passwords do not match", null],
        ["New password: ", new],
        ["Retype new password: ", new],
        ["sftp> ", "pwd"],
        ["Remote working directory: /", "bye"],
    ]);
    let methods = "PreferredAuthentications=keyboard-interactive";
    sftp_on_terminal(&login, &[methods], steps, &[&old, &new]).assert_ok();
    for node in 0..shared.nodes.len() {
        let login = Login::new(&shared, &account, node).with_password();
        login.sftp("pwd").assert_failed();
        let mut account = account.clone();
        account.password = new.clone();
        Login::new(&shared, &account, node)
            .with_password()
            .sftp("pwd")
            .assert_ok();
    }
}

#[test]
#[ignore = "full: waits for login delays"]
fn forced_password_change_requires_key_first() {
    let shared = shared_cluster();
    let fields = json!({"password_must_change": true, "required_auth": "password+key"});
    let [mut alice, mut bob] = [(), ()].map(|()| Account::create(&shared));
    alice.update(&shared, 0, fields.clone());
    bob.update(&shared, 0, fields);
    let login = Login::new(&shared, &alice, 0);
    // With either password method, the server asks only for the key, not for a new password.
    let password_only =
        json!({"method": "interactive", "expect": "rejected", "remaining": ["publickey"], "prompts": ["Password: "]});
    let by_key = json!({"method": "key", "expect": ["password", "keyboard-interactive"]});
    let by_bobs_key = json!({"method": "key", "user": bob.name, "expect": ["password", "keyboard-interactive"]});
    run_auth_steps(
        &login,
        json!([{"method": "password", "expect": "rejected", "remaining": ["publickey"]}, password_only]),
    );
    run_auth_steps(&login, json!([by_bobs_key, password_only]));
    // Switching to another user name and back discards the accepted key.
    run_auth_steps(&login, json!([by_key, by_bobs_key, password_only]));
    let expected_prompts = [
        &["Password: "][..],
        &["New password: ", "Retype new password: "].repeat(3),
    ]
    .concat();
    run_auth_steps(
        &login,
        json!([
            by_key,
            {"method": "password", "expect": "rejected", "remaining": ["keyboard-interactive"]},
            // Now the server prompts for a new password. The client repeats the old one, which the policy rejects.
            {"method": "interactive", "expect": "rejected", "prompts": expected_prompts},
        ]),
    );
    let spec = shared.api(1).get(&alice.api_path()).assert_ok().json();
    assert_eq!(spec["spec"]["password_must_change"], true, "{spec}");
}

#[test]
#[ignore = "full: slow client test"]
fn forced_password_change_succeeds_after_key() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    account.update(
        &shared,
        0,
        json!({"password_must_change": true, "required_auth": "password+key"}),
    );
    let login = Login::new(&shared, &account, 2);
    let old = account.password.clone();
    let new = "another Sea-worthy 7 ships phrase".to_owned();
    // The first password attempt only makes the server request the key. After the key, it prompts for the password
    // again.
    let dialog = json!([
        ["Password: ", old],
        ["Password: ", old],
        ["A new password is needed", null],
        ["New password: ", new],
        ["Retype new password: ", new],
        ["sftp> ", "pwd"],
        ["Remote working directory: /", "bye"],
    ]);
    let identity = format!("IdentityFile={}", account.key.display());
    let methods = "PreferredAuthentications=keyboard-interactive,password,publickey";
    let options = ["PubkeyAuthentication=yes", &identity, methods];
    sftp_on_terminal(&login, &options, dialog, &[&old, &new]).assert_ok();
    account.password = new;
    let login = Login::new(&shared, &account, 0);
    run_auth_steps(
        &login,
        json!([{"method": "password", "expect": ["publickey"]}, {"method": "key", "expect": "accepted"}]),
    );
}
