//! Tests the files in `packaging/`: the Debian package, the HAProxy configuration and the container image.

pub mod haproxy;

use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

use crate::support::cluster::argosy;
use crate::support::{
    Cluster, concurrent_guard, exclusive_guard, limits, process, repository_root, target_dir, temp_dir,
};

/// Time to build and check a package or an image.
const BUILD_TIMEOUT: Duration = Duration::from_secs(600);
/// The UID and GID of the service user.
const SERVICE_ID: u32 = 740;

#[test]
#[ignore = "full: starts a cluster for one case"]
fn systemd_is_notified_without_a_quorum() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    cluster.nodes.iter().for_each(|node| node.kill());
    // The path of a socket is limited to about 100 bytes.
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    systemd.set_read_timeout(Some(limits::START)).unwrap();
    let receive = || {
        let mut message = [0; 64];
        let length = systemd.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    cluster.nodes[0].start_with(|command| {
        command.env("NOTIFY_SOCKET", &path);
    });
    assert_eq!(receive(), "READY=1\n");
    cluster.cli(0, &["account", "list", "--local"], b"").assert_ok();
    cluster.nodes[0].process().as_ref().unwrap().terminate();
    assert_eq!(receive(), "STOPPING=1\n");
}

#[test]
fn root_leaves_files_to_the_owner_of_the_data_directory() {
    let _guard = concurrent_guard();
    // The service user may not be able to reach the target directory.
    let data = tempfile::tempdir().unwrap();
    std::os::unix::fs::chown(data.path(), Some(SERVICE_ID), Some(SERVICE_ID)).unwrap();
    // Only root can read this file.
    let passphrase = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&passphrase, "a long passphrase for the node").unwrap();
    let passphrase = passphrase.path().display();
    let ip = crate::support::address::allocate_cluster()[0];
    for line in [
        format!("init --name n1 --peer {ip}:7400"),
        "node recover --yes".to_owned(),
        format!("node key seal --new-passphrase-file {passphrase}"),
    ] {
        let mut command = argosy();
        command.args(line.split(' ')).arg("--data").arg(data.path());
        process::run(command, b"").assert_ok();
        assert_owned_by_service_user(data.path());
    }
}

fn assert_owned_by_service_user(path: &Path) {
    assert_eq!(path.metadata().unwrap().uid(), SERVICE_ID, "{}", path.display());
    for entry in std::fs::read_dir(path).into_iter().flatten() {
        assert_owned_by_service_user(&entry.unwrap().path());
    }
}

/// Runs a script in this folder with the binary under test, a temporary directory and the test tools as its arguments.
/// The script has its own namespaces, so its processes, mounts and network interfaces end with it.
fn run_isolated(script: &str) {
    let folder = temp_dir();
    let mut command = process::command("unshare");
    command
        .args(["--net", "--mount", "--pid", "--kill-child", "--mount-proc"])
        .arg(repository_root().join("tests/packaging").join(script))
        .arg(env!("CARGO_BIN_EXE_argosy"))
        .arg(folder.path())
        .arg(target_dir().join("test-tools"));
    process::run_with_timeout(command, b"", BUILD_TIMEOUT).assert_ok();
}

#[test]
#[ignore = "full: runs lintian"]
fn package_passes_lintian_and_purge_keeps_the_data() {
    let _guard = concurrent_guard();
    run_isolated("debian_package");
}

#[test]
#[ignore = "full: builds an image and runs containers"]
fn compose_file_forms_a_cluster() {
    let _guard = exclusive_guard();
    run_isolated("compose.py");
}

#[test]
#[ignore = "full: starts the demo twice"]
fn demo_container_serves_its_published_ports() {
    let _guard = concurrent_guard();
    run_isolated("demo_container.py");
}
