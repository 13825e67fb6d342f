//! A node whose key file is sealed starts by its passphrase alone, and its disk holds nothing that opens anything.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::secrets::{files, finds};
use crate::support::cluster::{Node, argosy};
use crate::support::{Cluster, among_others, eventually, limits, process};

fn key_file(node: &Node) -> Vec<u8> {
    std::fs::read(node.data.join("cluster/node.key")).unwrap()
}

fn is_sealed(node: &Node) -> bool {
    key_file(node).starts_with(b"ARGOKEY\x02")
}

/// The 32 bytes that are secret in a private key (PKCS #8).
fn private_part(pkcs8: &[u8]) -> Vec<u8> {
    let at = pkcs8.windows(2).position(|window| window == [4, 32]).unwrap();
    pkcs8[at + 2..at + 34].to_vec()
}

/// All secrets in a key file that is in the clear: the node's key, the authority's, the data keys.
fn secrets(node: &Node) -> Vec<Vec<u8>> {
    type Stored = (Vec<u8>, Option<Vec<u8>>, BTreeMap<u32, [u8; 32]>);
    let bytes = key_file(node);
    let body = bytes.strip_prefix(b"ARGOKEY\x01").unwrap();
    let (node_key, authority_key, data_keys): Stored = postcard::from_bytes(body).unwrap();
    let data_keys = data_keys.into_values().map(Vec::from);
    data_keys
        .chain([private_part(&node_key), private_part(&authority_key.unwrap())])
        .collect()
}

/// Everything that the node has on its disk.
fn disk(node: &Node) -> Vec<Vec<u8>> {
    let files = files(&node.data).into_iter();
    files.map(|file| std::fs::read(file).unwrap()).collect()
}

fn holds(disk: &[Vec<u8>], secret: &[u8]) -> bool {
    let secret = finds(secret);
    disk.iter().any(|bytes| secret.is_match(bytes))
}

/// A file with a passphrase; its name is the one under which systemd hands it over.
fn passphrase(cluster: &Cluster, folder: &str, text: &str) -> PathBuf {
    let folder = cluster.path(folder);
    std::fs::create_dir_all(&folder).unwrap();
    let file = folder.join("argosy-node-key");
    std::fs::write(&file, text).unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
    file
}

/// What systemd sets for a service with `LoadCredential=`.
fn credential(file: &Path) -> impl FnOnce(&mut Command) {
    move |command: &mut Command| {
        command.env("CREDENTIALS_DIRECTORY", file.parent().unwrap());
    }
}

/// Starts the node, which must end at once, say `word`, and leave its key file as it was.
#[track_caller]
fn refused(node: &Node, with: impl FnOnce(&mut Command), word: &str) {
    let (before, said) = (key_file(node), node.said().len());
    node.start_with(with);
    let status = node.process().as_mut().unwrap().wait(limits::START);
    let said = node.said()[said..].to_owned();
    assert!(
        !status.success() && said.contains(word),
        "`{word}` was expected: {said}"
    );
    assert_eq!(key_file(node), before);
}

#[test]
fn a_sealed_node_starts_by_its_passphrase_alone_and_its_disk_gives_no_key_away() {
    let _among = among_others();
    let cluster = Cluster::start(2);
    let node = &cluster.nodes[0];
    let right = passphrase(&cluster, "right", "correct horse\n");
    let wrong = passphrase(&cluster, "wrong", "battery staple\n");
    let by_file = right.to_str().unwrap();
    let seal = ["node-key", "seal", "--new-file", by_file];
    let running = cluster.cli(0, &seal, b"").refused();
    assert!(running.err.contains("stop it first"), "{}", running.err);
    node.stop();
    let planted = secrets(node);
    assert!(planted.iter().all(|secret| holds(&disk(node), secret)));
    cluster.cli(0, &seal, b"").ok();
    assert!(is_sealed(node));
    assert!(!planted.iter().any(|secret| holds(&disk(node), secret)));

    refused(node, |_| {}, "--passphrase-file");
    refused(node, credential(&wrong), "not the passphrase");
    node.start_with(credential(&right));
    cluster.wait_ready(0);
    cluster.wait_voters(2);

    // A removal makes a new data key, which is kept as the others are.
    let before = key_file(node);
    cluster.cli(0, &["node", "remove", "n2"], b"").ok();
    eventually("the new data key is kept", limits::START, || {
        let changed = key_file(node) != before;
        changed.then_some(()).ok_or_else(|| "not yet".to_owned())
    });
    node.stop();
    assert!(is_sealed(node));
    let sealed_disk = disk(node);

    // From a file that the configuration names; not from one that others can read.
    let configured = |command: &mut Command| {
        command.env("ARGOSY_PASSPHRASE_FILE", by_file);
    };
    std::fs::set_permissions(&right, std::fs::Permissions::from_mode(0o640)).unwrap();
    refused(node, configured, "chmod 600");
    std::fs::set_permissions(&right, std::fs::Permissions::from_mode(0o600)).unwrap();
    node.start_with(configured);
    cluster.wait_ready(0);
    node.stop();

    cluster.cli(0, &["node-key", "unseal"], b"").refused();
    let unseal = ["node-key", "unseal", "--unlock-stdin"];
    cluster.cli(0, &unseal, b"correct horse\n").ok();
    let found = secrets(node);
    assert!(found.len() > planted.len(), "there is no new data key");
    assert!(!found.iter().any(|secret| holds(&sealed_disk, secret)));
    node.start();
    cluster.wait_ready(0);
    cluster.no_panics();
}

#[test]
fn nodes_can_be_made_with_their_keys_sealed() {
    let _among = among_others();
    let mut cluster = Cluster::empty();
    let first = passphrase(&cluster, "first", "one");
    // The configuration remembers the file: the start needs nothing more.
    cluster.init_with(&["--passphrase-file", first.to_str().unwrap()]);
    assert!(is_sealed(&cluster.nodes[0]));

    let second = passphrase(&cluster, "second", "two");
    let node = cluster.next_node();
    let mut command = argosy();
    command.arg("join");
    node.flags(&mut command);
    command.args(["--token-stdin", "--unlock-stdin"]);
    let input = format!("{}\ntwo\n", cluster.join_token(0));
    process::run(command, input.as_bytes()).ok();
    assert!(is_sealed(&node));
    refused(&node, credential(&first), "not the passphrase");
    node.start_with(|command| {
        command.arg("--passphrase-file").arg(&second);
    });
    cluster.nodes.push(node);
    cluster.wait_ready(1);
    cluster.wait_voters(2);
    assert!(cluster.nodes.iter().all(is_sealed));
}
