//! Tests large folders, mounts, and the confinement of an account to its own folders.

use std::os::unix::fs::symlink;

use serde_json::{Value, json};

use crate::support::{Account, Cluster, Login, concurrent_guard, exclusive_guard, shared_cluster};

/// Maximum extra memory that a node may use to list a folder three times as large. The additional names alone are about
/// twice this size.
const MAX_GROWTH_KIB: u64 = 4 * 1024;

/// Creates a folder with `count` entries directly on disk.
fn fill(account: &Account, name: &str, count: usize) {
    let folder = account.home.join(name);
    std::fs::create_dir_all(&folder).unwrap();
    for number in 0..count {
        let entry = format!("entry-{number:05}-{}", "x".repeat(150 + number % 80));
        std::fs::write(folder.join(entry), b"").unwrap();
    }
}

/// Lists a folder with a packet-level SFTP client and returns the number of packets.
fn list(login: &Login, name: &str, count: usize) -> u64 {
    let arguments = json!({"path": format!("/{name}"), "count": count});
    let output = login.python("list_many.py", arguments).assert_ok();
    let report: Value = serde_json::from_str(output.stdout.trim()).unwrap();
    report["packets"].as_u64().unwrap()
}

#[test]
#[ignore = "full: takes 20 s"]
fn large_folder_is_listed_completely_in_many_packets() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    fill(&account, "many", 20_000);
    for node in [0, 1, 2] {
        let packets = list(&Login::new(&shared, &account, node), "many", 20_000);
        assert!(packets >= 20, "{packets} packets");
    }
    let login = Login::new(&shared, &account, 0);
    let output = login.sftp("ls -1 /many").assert_ok();
    assert_eq!(
        output.stdout.lines().filter(|line| line.contains("entry-")).count(),
        20_000
    );
}

#[test]
#[ignore = "full: lists very large folders"]
fn listing_memory_does_not_grow_with_folder_size() {
    // A separate node, because the shared ones allocate memory for background work that other tests have caused.
    let concurrent = concurrent_guard();
    let cluster = &Cluster::start(1);
    let account = Account::create(cluster);
    fill(&account, "many", 20_000);
    fill(&account, "more", 60_000);
    // Take the exclusive lock only now, so that other tests can run while the files are created.
    drop(concurrent);
    let _exclusive = exclusive_guard();
    let login = Login::new(cluster, &account, 0);
    let status = |field| cluster.nodes[0].process().as_ref().unwrap().status_kib(field);
    cluster.nodes[0].process().as_ref().unwrap().reset_peak_memory();
    // Compare peaks, because the allocator returns and reclaims a few MiB at any time. The smaller folder is listed
    // repeatedly, so that both measurements take as long and a new node has stopped growing.
    for _ in 0..3 {
        list(&login, "many", 20_000);
    }
    let before = status("VmHWM");
    list(&login, "more", 60_000);
    let growth = status("VmHWM").saturating_sub(before);
    assert!(growth < MAX_GROWTH_KIB, "memory grew by {growth} KiB");
}

#[test]
#[ignore = "full: slow"]
fn paths_and_links_cannot_escape_account() {
    let shared = shared_cluster();
    let account = Account::create_with_links(&shared);
    let neighbour = Account::create(&shared);
    let marker = "what the outside holds";
    std::fs::create_dir_all(&account.home).unwrap();
    let outside = shared.path("outside").join(&account.name);
    std::fs::create_dir_all(&outside).unwrap();
    let file = outside.join("outside-marker");
    std::fs::write(&file, marker).unwrap();
    let neighbour_file = neighbour.write_file("outside-marker", marker.as_bytes());
    symlink(&file, account.home.join("link-to-file")).unwrap();
    symlink(&outside, account.home.join("link-to-folder")).unwrap();
    symlink(format!("../{}", neighbour.name), account.home.join("relative-link")).unwrap();
    let arguments = json!({"marker": marker, "outside": [file, neighbour_file]});
    Login::new(&shared, &account, 0)
        .python("traversal.py", arguments)
        .assert_ok();
    for file in [&file, &neighbour_file] {
        assert_eq!(
            std::fs::read_to_string(file).unwrap(),
            marker,
            "{} was changed",
            file.display()
        );
    }
    let entries = |folder: &std::path::Path| std::fs::read_dir(folder).unwrap().count();
    assert_eq!(
        (entries(&outside), entries(&neighbour.home)),
        (1, 1),
        "an entry was created outside the account's folders"
    );
    shared.assert_no_panics();
}

#[test]
fn mount_enforces_grants_and_allows_rename_between_storages() {
    let shared = shared_cluster();
    shared.create_storage("second", "relaxed");
    let mut account = Account::create(&shared);
    let mounted_folder = shared.path("second").join("common");
    std::fs::create_dir_all(&mounted_folder).unwrap();
    std::fs::write(mounted_folder.join("read-me"), b"common").unwrap();
    let mount =
        |grants: Value| json!([{"path": "/shared", "storage": "second", "folder": "/common", "grants": grants}]);
    account.update(
        &shared,
        0,
        json!({"mounts": mount(json!([{"path": "/shared", "allow": ["read", "list"]}]))}),
    );
    for node in [0, 1, 2] {
        let login = Login::new(&shared, &account, node);
        assert!(
            login.sftp("ls -1 /").assert_ok().stdout.contains("shared"),
            "the mount is not listed"
        );
        login.sftp("get /shared/read-me /dev/null").assert_ok();
        login.sftp("put /etc/hostname /shared/new").assert_failed();
        login.sftp("rm /shared/read-me").assert_failed();
        login.sftp("rmdir /shared").assert_failed();
        login.sftp("rename /shared /stolen").assert_failed();
    }
    account.update(
        &shared,
        0,
        json!({"mounts": mount(json!([{"path": "/shared", "allow": ["all"]}]))}),
    );
    let login = Login::new(&shared, &account, 1);
    login
        .sftp("put /etc/hostname /mine\nput /etc/hostname /shared/new")
        .assert_ok();
    login.sftp("rename /mine /shared/mine").assert_ok();
    login.sftp("get /mine /dev/null").assert_failed();
    assert!(mounted_folder.join("mine").exists());
    login.sftp("rename /shared/new /shared/newer").assert_ok();
    account.update(&shared, 2, json!({"mounts": []}));
    login.sftp("get /shared/newer /dev/null").assert_failed();
    assert!(mounted_folder.join("newer").exists());
}

#[test]
fn homes_are_created_on_demand_and_isolated() {
    let shared = shared_cluster();
    let first = Account::create(&shared);
    let second = Account::create(&shared);
    for (account, node) in [(&first, 0), (&second, 1)] {
        assert!(!account.home.exists());
        Login::new(&shared, account, node)
            .sftp("put /etc/hostname /mine\nls /")
            .assert_ok();
        assert!(account.home.join("mine").exists());
    }
    std::fs::write(first.home.join("mine"), b"of one").unwrap();
    let download = shared.path("mine-back");
    Login::new(&shared, &second, 2)
        .sftp(&format!("get /mine {}", download.display()))
        .assert_ok();
    assert_ne!(std::fs::read(download).unwrap(), b"of one");
}
