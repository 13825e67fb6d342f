//! A node with a sealed key file starts only with its passphrase and stores no key in plaintext.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::secrets::{list_files, literal_regex};
use crate::support::cluster::{Node, argosy};
use crate::support::{Cluster, concurrent_guard, eventually, limits, process};

fn key_file(node: &Node) -> Vec<u8> {
    std::fs::read(node.data_dir.join("cluster/node.key")).unwrap()
}

fn is_sealed(node: &Node) -> bool {
    key_file(node).starts_with(b"ARGOKEY\x02")
}

/// Returns the 32 secret bytes of a PKCS #8 private key.
fn secret_bytes(pkcs8: &[u8]) -> Vec<u8> {
    let index = pkcs8.windows(2).position(|window| window == [4, 32]).unwrap();
    pkcs8[index + 2..index + 34].to_vec()
}

/// Returns all secrets in an unsealed key file: the data keys, the node's key and the CA key.
fn key_file_secrets(node: &Node) -> Vec<Vec<u8>> {
    type StoredKeys = (Vec<u8>, Option<Vec<u8>>, BTreeMap<u32, [u8; 32]>);
    let bytes = key_file(node);
    let body = bytes.strip_prefix(b"ARGOKEY\x01").unwrap();
    let (node_key, authority_key, data_keys): StoredKeys = postcard::from_bytes(body).unwrap();
    let data_keys = data_keys.into_values().map(Vec::from);
    data_keys
        .chain([secret_bytes(&node_key), secret_bytes(&authority_key.unwrap())])
        .collect()
}

/// Returns the contents of every file in the node's data directory.
fn read_data_dir(node: &Node) -> Vec<Vec<u8>> {
    let files = list_files(&node.data_dir).into_iter();
    files.map(|file| std::fs::read(file).unwrap()).collect()
}

fn contains_secret(disk: &[Vec<u8>], secret: &[u8]) -> bool {
    let secret = literal_regex(secret);
    disk.iter().any(|bytes| secret.is_match(bytes))
}

/// Writes a passphrase file, named like the systemd credential, and returns its path.
fn write_passphrase(cluster: &Cluster, folder: &str, text: &str) -> PathBuf {
    let folder = cluster.path(folder);
    std::fs::create_dir_all(&folder).unwrap();
    let file = folder.join("argosy-node-key");
    std::fs::write(&file, text).unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
    file
}

/// Sets the environment that systemd provides to a service with `LoadCredential=`.
fn systemd_credential(file: &Path) -> impl FnOnce(&mut Command) {
    move |command: &mut Command| {
        command.env("CREDENTIALS_DIRECTORY", file.parent().unwrap());
    }
}

/// Starts the node and asserts that it exits with an error containing `expected` and leaves its key file unchanged.
#[track_caller]
fn assert_start_fails(node: &Node, configure: impl FnOnce(&mut Command), expected: &str) {
    let before = key_file(node);
    let log_offset = node.log_text().len();
    node.start_with(configure);
    let status = node.process().as_mut().unwrap().wait(limits::START);
    let output = node.log_text()[log_offset..].to_owned();
    assert!(
        !status.success() && output.contains(expected),
        "expected a failure with `{expected}`: {output}"
    );
    assert_eq!(key_file(node), before);
}

#[test]
#[ignore = "full: slow"]
fn sealed_node_needs_passphrase_and_leaks_no_keys() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let node = &cluster.nodes[0];
    let correct = write_passphrase(&cluster, "right", "correct horse\n");
    let wrong = write_passphrase(&cluster, "wrong", "battery staple\n");
    let passphrase_path = correct.to_str().unwrap();
    let seal = ["node", "key", "seal", "--new-passphrase-file", passphrase_path];
    let while_running = cluster.cli(0, &seal, b"").assert_failed();
    assert!(
        while_running.stderr.contains("stop it first"),
        "{}",
        while_running.stderr
    );
    node.stop();
    let old_secrets = key_file_secrets(node);
    assert!(
        old_secrets
            .iter()
            .all(|secret| contains_secret(&read_data_dir(node), secret))
    );
    cluster.cli(0, &seal, b"").assert_ok();
    assert!(is_sealed(node));
    assert!(
        !old_secrets
            .iter()
            .any(|secret| contains_secret(&read_data_dir(node), secret))
    );

    assert_start_fails(node, |_| {}, "--passphrase-file");
    assert_start_fails(node, systemd_credential(&wrong), "incorrect passphrase");
    node.start_with(systemd_credential(&correct));
    cluster.wait_ready(0);
    cluster.wait_voters(2);

    // Removing a node creates a new data key, which must be sealed like the others.
    let before = key_file(node);
    cluster.cli(0, &["node", "remove", "n2"], b"").assert_ok();
    eventually("the new data key is stored", limits::START, || {
        let changed = key_file(node) != before;
        changed
            .then_some(())
            .ok_or_else(|| "the key file is unchanged".to_owned())
    });
    node.stop();
    assert!(is_sealed(node));
    let sealed_disk = read_data_dir(node);

    // The passphrase can also come from a configured file, unless other users can read it.
    let configured = |command: &mut Command| {
        command.env("ARGOSY_PASSPHRASE_FILE", passphrase_path);
    };
    std::fs::set_permissions(&correct, std::fs::Permissions::from_mode(0o640)).unwrap();
    assert_start_fails(node, configured, "chmod 600");
    std::fs::set_permissions(&correct, std::fs::Permissions::from_mode(0o600)).unwrap();
    node.start_with(configured);
    cluster.wait_ready(0);
    node.stop();

    cluster.cli(0, &["node", "key", "unseal"], b"").assert_failed();
    let unseal = ["node", "key", "unseal", "--passphrase-stdin"];
    cluster.cli(0, &unseal, b"correct horse\n").assert_ok();
    let new_secrets = key_file_secrets(node);
    assert!(new_secrets.len() > old_secrets.len(), "no new data key was created");
    assert!(!new_secrets.iter().any(|secret| contains_secret(&sealed_disk, secret)));
    node.start();
    cluster.wait_ready(0);
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: slow"]
fn init_and_join_can_seal_key_file() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::empty();
    let first = write_passphrase(&cluster, "first", "one");
    // The configuration records the passphrase file, so starting needs no further option.
    cluster.init_with(&["--passphrase-file", first.to_str().unwrap()]);
    assert!(is_sealed(&cluster.nodes[0]));

    let second = write_passphrase(&cluster, "second", "two");
    let node = cluster.next_node();
    let mut command = argosy();
    command.arg("join");
    node.add_flags(&mut command);
    command.args(["--token-stdin", "--passphrase-stdin"]);
    let input = format!("{}\ntwo\n", cluster.join_token(0));
    process::run(command, input.as_bytes()).assert_ok();
    assert!(is_sealed(&node));
    assert_start_fails(&node, systemd_credential(&first), "incorrect passphrase");
    node.start_with(|command| {
        command.arg("--passphrase-file").arg(&second);
    });
    cluster.nodes.push(node);
    cluster.wait_ready(1);
    cluster.wait_voters(2);
    assert!(cluster.nodes.iter().all(is_sealed));
}
