//! Tests public keys as ssh-keygen, puttygen and OpenSSL write them.

use std::path::Path;

use serde_json::json;

use crate::support::{Account, Login, process, shared_cluster, temp_dir};

/// Runs a shell script in `folder` and returns its output.
#[track_caller]
fn shell(folder: &Path, script: &str) -> String {
    let mut command = process::command("sh");
    command.args(["-ec", script]).current_dir(folder);
    process::run(command, b"").assert_ok().stdout
}

#[test]
#[ignore = "full: slow"]
fn accepts_public_keys_from_real_tools() {
    let cluster = shared_cluster();
    let folder = temp_dir();
    let mut account = Account::create(&cluster);
    let path = format!("/api/v1/accounts/{}", account.name);
    let stored = || cluster.api(0).get(&path).assert_ok().json()["spec"]["keys"][0]["key"].clone();
    let rfc4716 = ["ssh-keygen -e -f key.pub", "puttygen key -O public"];
    let pkcs1 = "ssh-keygen -e -m PEM -f key.pub";
    let spki = "ssh-keygen -e -m PKCS8 -f key.pub";
    let windows = "sed 's/$/\\r/' key.pub | iconv -t UTF-16";
    for (algorithm, exports) in [
        ("rsa -b 2048", vec![pkcs1, spki]),
        ("ecdsa -b 256", vec![spki]),
        ("ecdsa -b 384", vec![spki]),
        ("ecdsa -b 521", vec![spki]),
        ("ed25519", vec![windows]),
    ] {
        // puttygen continues a long comment on a second line.
        let generate = format!(
            "rm -f key; ssh-keygen -q -t {algorithm} -N '' -C {} -f key",
            "c".repeat(90)
        );
        let expected = shell(folder.path(), &format!("{generate}; cut -d ' ' -f 1,2 key.pub"));
        for export in rfc4716.into_iter().chain(exports) {
            shell(folder.path(), &format!("{export} > exported"));
            let file = folder.path().join("exported");
            let args = ["account", "set", &account.name, "--key-file", file.to_str().unwrap()];
            cluster.cli(0, &args, b"").assert_ok();
            assert_eq!(stored(), expected.trim(), "{algorithm}: {export}");
        }
    }

    // ssh-keygen cannot write Ed25519 keys in PEM format. Both encodings end with the 32 bytes of the key.
    let pem = shell(
        folder.path(),
        "openssl genpkey -algorithm ed25519 | openssl pkey -pubout | tee key.pem",
    );
    account.update(&cluster, 0, json!({"keys": [format!("\u{feff}{pem}")]}));
    let stored = stored();
    let data = stored.as_str().unwrap().strip_prefix("ssh-ed25519 ").unwrap();
    let compare = "openssl pkey -pubin -in key.pem -outform DER | tail -c 32 | cmp - raw";
    shell(
        folder.path(),
        &format!("echo {data} | base64 -d | tail -c 32 > raw; {compare}"),
    );
}

#[test]
fn adds_file_with_mixed_formats_unless_an_option_restricts_access() {
    let cluster = shared_cluster();
    let folder = temp_dir();
    let mut account = Account::create(&cluster);
    let generate = "for key in first second; do ssh-keygen -q -t ed25519 -N '' -f $key; done";
    let export = "puttygen first -O public; echo '# laptop'; printf 'restrict,no-pty '; cat second.pub";
    let keys = shell(folder.path(), &format!("{generate}; {export}"));
    let name = account.name.clone();
    let add = |keys: &str| cluster.cli(0, &["account", "key", "add", &name, "--wait"], keys.as_bytes());
    let rejected = add(&keys.replace("restrict", "from=\"192.0.2.7\"")).assert_failed();
    assert!(
        rejected.stderr.contains("`from` is not supported"),
        "{}",
        rejected.stderr
    );
    add(&keys).assert_ok();
    for key in ["first", "second"] {
        account.key = folder.path().join(key);
        Login::new(&cluster, &account, 0).sftp("ls /").assert_ok();
    }
}
