//! A storage that moves to another folder or bucket while partners work.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use argosy_storage::testing::{Flavor, ObjectServer};
use serde_json::{Value, json};

use super::archive::{await_output, json_of, run};
use super::moving_in::Stop;
use super::our_side::{collect, login, upload};
use crate::support::account::{random_bytes, test_key};
use crate::support::administrator::words;
use crate::support::{Account, Cluster, Login, Service, concurrent_guard, eventually, limits, process};
use crate::web::file_api::{curl, curl_response};

/// The time of a file that is older than any copy.
const OLD_TIME: &str = "Sun, 09 Sep 2001 01:46:40 GMT";

fn start_with_partner(nodes: usize) -> Cluster {
    let cluster = Cluster::start(nodes);
    let key = test_key(0).with_extension("pub");
    let key = key.display();

    let ours = format!("--our-account erp --our-key-file {key} --wait");
    run(&cluster, &format!("partner create acme --key-file {key} {ours}")).assert_ok();
    cluster
}

fn create_target(cluster: &Cluster, spec: &Value) {
    let path = "/api/v1/storages/new?wait=enforced&timeout=25s";
    cluster.api(0).put(path, spec).assert_enforced();
}

fn await_move(cluster: &Cluster, node: usize) {
    eventually("the switch", limits::CLIENT, || {
        let shown = cluster.cli(node, &words("storage move files"), b"").combined();
        shown.contains("finished").then_some(()).ok_or(shown)
    });
}

fn await_file(path: &Path) {
    eventually("the file", limits::START, || {
        fs::metadata(path).map_err(|error| format!("{}: {error}", path.display()))
    });
}

/// Files that depend on their versions: one that a transfer keeps, one with a link, a held one and an archived one.
struct Belongings<'a> {
    cluster: &'a Cluster,
    account: Account,
    service: Service<'a>,
    link: String,
    entity_tag: String,
    held: String,
    archive: Value,
}

impl<'a> Belongings<'a> {
    fn create(cluster: &'a Cluster) -> Self {
        let mut account = Account::new(cluster);
        account.spec["sharing"] = json!({"allow": "all"});
        account.spec["home"]["quota_files"] = json!(2);
        account.put(cluster, 0);

        let large = account.write_local_file(cluster, "large", &random_bytes(1, 6 << 20));
        let time = UNIX_EPOCH + Duration::from_secs(1_000_000_000);
        fs::File::open(&large).unwrap().set_modified(time).unwrap();
        let large = large.display();
        let script = format!("put {large} gone\nrm gone\nput -p {large} large\nmkdir empty");
        Login::new(cluster, &account, 0).sftp(&script).assert_ok();

        cluster.create_storage("outside", "strict");
        let transfer = json!({
            "source": {"storage": "files", "path": format!("/{}", account.name), "stable_for": "0s"},
            "after": "keep", "destinations": [{"storage": "outside", "path": "/"}],
            "trigger": {"interval": "1s"}, "repeats": {"window": "0s"},
        });
        cluster.api(0).put("/api/v1/transfers/copy", &transfer).assert_ok();
        await_output(cluster, "file list --state delivered", "large", true);
        fs::remove_file(cluster.path("outside/large")).unwrap();

        upload(cluster, "acme", "inbox/payment.csv", "payment");
        assert_eq!(collect(cluster, "erp", "acme/inbox/payment.csv"), "payment");
        upload(cluster, "acme", "inbox/payment.csv", "payment");
        await_output(cluster, "alert list --partner acme", "payment.csv", true);
        let held = json_of(cluster, "file list --name payment.csv")["files"][0]["id"].take();

        let mut belongings = Self {
            cluster,
            archive: json_of(cluster, "file archived --name gone")["files"].take(),
            account,
            service: Service::create_as(cluster, "http", &json!({})),
            link: String::new(),
            entity_tag: String::new(),
            held: held.as_str().unwrap().to_owned(),
        };

        let url = belongings.url("/api/files/v1/shares");
        let created = curl(
            &belongings.account,
            &["--json", r#"{"kind": "download", "path": "/large"}"#, &url],
        );
        let created: Value = serde_json::from_str(&process::run(created, b"").assert_ok().stdout).unwrap();
        belongings.link = format!("/s/{}", created["url"].as_str().unwrap().split_once("/s/").unwrap().1);
        belongings.entity_tag = belongings.header("etag");
        belongings
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.cluster.nodes[0].socket_addr(self.service.port))
    }

    fn header(&self, name: &str) -> String {
        let head = curl(&self.account, &["--head", &self.url("/api/files/v1/tree/large")]);
        let headers = process::run(head, b"").assert_ok().stdout;
        let value = headers
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        value.expect(&headers).to_owned()
    }

    /// Checks that nothing about them has changed. `round` makes the name of a new file.
    fn check(&self, round: usize) {
        let cluster = self.cluster;
        assert_eq!(self.header("etag"), self.entity_tag);
        assert_eq!(self.header("last-modified"), OLD_TIME);
        assert_eq!(json_of(cluster, "file archived --name gone")["files"], self.archive);
        assert_eq!(self.archive.as_array().unwrap().len(), 1);

        let download = cluster.path("shared");
        let (status, _) = curl_response(&["-d", "", "-L", "-o", download.to_str().unwrap(), &self.url(&self.link)]);
        assert!(status < 400 && fs::read(&download).unwrap() == random_bytes(1, 6 << 20));

        // The quota has room for one more file, whose delivery shows that the transfer has scanned its source.
        let login = Login::new(cluster, &self.account, 0);
        let local = self
            .account
            .write_local_file(cluster, "later", round.to_string().as_bytes());
        let local = local.display();
        login
            .sftp(&format!("rmdir empty\nput {local} later{round}"))
            .assert_ok();
        login.sftp(&format!("put {local} surplus")).assert_failed();

        await_file(&cluster.path(&format!("outside/later{round}")));
        login.sftp(&format!("rm later{round}\nmkdir empty")).assert_ok();
        assert!(!cluster.path("outside/large").exists());

        let alerts = json_of(cluster, "alert list --partner acme").to_string();
        assert!(alerts.contains("payment.csv"), "{alerts}");
    }

    fn release_held_file(&self) {
        run(self.cluster, &format!("file release {}", self.held)).assert_ok();
        assert_eq!(collect(self.cluster, "erp", "acme/inbox/payment.csv"), "payment");
        await_output(self.cluster, "alert list", "no alerts", true);
    }
}

/// Runs `work` while acme uploads orders in three ways, and checks that each reaches our account once.
fn under_load(cluster: &Cluster, round: usize, node: &AtomicUsize, work: impl FnOnce()) {
    let is_done = AtomicBool::new(false);
    let count = AtomicUsize::new(0);
    let script = |way: &str| {
        let mut sent = BTreeSet::new();
        while !is_done.load(Ordering::Relaxed) && sent.len() < 1_000 {
            let name = format!("order-{round}-{}.csv", count.fetch_add(1, Ordering::Relaxed));
            let local = cluster.path(&name);
            fs::write(&local, &name).unwrap();

            let account = login(cluster, "acme").account;
            let commands = way.replace("LOCAL", local.to_str().unwrap()).replace("NAME", &name);
            let login = Login::new(cluster, &account, node.load(Ordering::Relaxed));
            login.sftp(&commands).assert_ok();
            sent.insert(name);
        }
        sent
    };
    let await_uploads = || {
        let wanted = count.load(Ordering::Relaxed) + 6;
        eventually("uploads", limits::CLIENT, || {
            let count = count.load(Ordering::Relaxed);
            (count >= wanted).then_some(()).ok_or(count.to_string())
        });
    };

    let sent = std::thread::scope(|scope| {
        let stop = Stop(&is_done);
        let ways = [
            "put LOCAL inbox/NAME",
            "put LOCAL inbox/NAME.part\nls inbox\nrename inbox/NAME.part inbox/NAME",
            "put LOCAL inbox/NAME.part\n!sleep 2\nrename inbox/NAME.part inbox/NAME",
        ];
        let scripts = ways.map(|way| scope.spawn(|| script(way)));

        await_uploads();
        work();
        await_uploads();
        drop(stop);
        BTreeSet::from_iter(scripts.into_iter().flat_map(|script| script.join().unwrap()))
    });

    let erp = login(cluster, "erp");
    let received = cluster.path(&format!("received-{round}"));
    fs::create_dir(&received).unwrap();
    eventually("every order, once", limits::CLIENT, || {
        let listing = erp.sftp("ls -1 acme/inbox").assert_ok().stdout;
        let found = BTreeSet::from_iter(listing.lines().filter_map(|line| line.strip_prefix("acme/inbox/")));
        let found = BTreeSet::from_iter(found.into_iter().map(str::to_owned));
        let difference = Vec::from_iter(found.symmetric_difference(&sent));
        let alerts = run(cluster, "alert list").stdout;
        difference
            .is_empty()
            .then_some(())
            .ok_or(format!("{difference:?}\n{alerts}"))
    });

    let script = format!("get acme/inbox/* {}\nrm acme/inbox/*", received.display());
    erp.sftp(&script).assert_ok();
    for name in &sent {
        assert_eq!(&fs::read_to_string(received.join(name)).unwrap(), name);
    }
    eventually("an empty inbox", limits::START, || {
        let listing = login(cluster, "acme").sftp("ls -1 inbox").assert_ok().stdout;
        if listing.contains("order-") {
            Err(listing)
        } else {
            Ok(())
        }
    });
}

#[test]
#[ignore = "full: slow"]
fn encrypted_folder_moves_to_a_bucket_and_nobody_notices() {
    let _guard = concurrent_guard();
    let mut cluster = start_with_partner(1);
    cluster.encrypt("files");
    let belongings = Belongings::create(&cluster);
    let old = belongings.account.home.join("large");
    let old_spec = json_of(&cluster, "storage show files")["spec"].clone();

    let bucket = ObjectServer::shared(Flavor::Minio).create_bucket("moved-encrypted");
    create_target(&cluster, &bucket.spec());
    under_load(&cluster, 0, &AtomicUsize::new(0), || {
        let shown = run(&cluster, "storage move files --to new --wait").assert_ok().stdout;
        assert!(shown.contains("The old files are still in"), "{shown}");
    });

    belongings.check(0);
    belongings.release_held_file();
    assert_eq!(json_of(&cluster, "storage show files")["spec"]["type"], "s3");
    run(&cluster, "storage show new").assert_failed();
    let old_file = json!([{"kind": "storage", "name": "files", "spec": old_spec}]).to_string();
    let refusal = cluster.cli(0, &["apply", "--file", "-", "--overwrite"], old_file.as_bytes());
    let refusal = refusal.assert_failed().combined();
    assert!(refusal.contains("those files are out of date"), "{refusal}");
    run(&cluster, "storage check files --wait").assert_ok();
    await_output(&cluster, "events search --type storage-moved", "storage-moved", true);

    let key = format!("{}/large", belongings.account.name);
    assert!(bucket.get(&key).unwrap() == fs::read(old).unwrap());
}

#[test]
#[ignore = "full: moves a storage twice on three nodes, and needs Garage"]
fn move_to_garage_and_back_survives_the_loss_of_its_node() {
    let _guard = concurrent_guard();
    let cluster = start_with_partner(3);
    let belongings = Belongings::create(&cluster);
    let server = ObjectServer::start(Flavor::Garage);
    create_target(&cluster, &server.bucket().spec());

    // A bucket has no links, so the move waits until this one is gone.
    let link = cluster.path("files/link");
    std::os::unix::fs::symlink("erp", &link).unwrap();
    run(&cluster, "storage move files --to new").assert_ok();
    await_output(&cluster, "storage move files", "/link", true);

    let jobs = cluster.api(0).get("/api/v1/jobs").assert_ok().json();
    let mut jobs = jobs["jobs"].as_array().unwrap().iter();
    let job = jobs.find(|job| job["name"] == "storage-move/files").unwrap();
    let lost = cluster.nodes.iter().position(|node| job["node"] == *node.name).unwrap();
    let survivor = (lost + 1) % 3;

    under_load(&cluster, 0, &AtomicUsize::new(survivor), || {
        cluster.nodes[lost].kill();
        fs::remove_file(&link).unwrap();
        await_move(&cluster, survivor);
        cluster.nodes[lost].start();
        cluster.wait_ready(lost);
    });
    belongings.check(0);

    cluster.create_storage("new", "strict");
    under_load(&cluster, 1, &AtomicUsize::new(lost), || {
        run(&cluster, "storage move files --to new --wait").assert_ok();
    });
    belongings.check(1);
    belongings.release_held_file();

    let large = cluster.path("new").join(&belongings.account.name).join("large");
    assert!(fs::read(large).unwrap() == random_bytes(1, 6 << 20));
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: slow"]
fn copies_that_are_damaged_or_outdated_are_made_again() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    fs::create_dir_all(account.home.join("folder")).unwrap();
    fs::create_dir_all(account.home.join("gone/inner")).unwrap();
    for name in ["cut", "private", "folder/removed", "gone/inner/file"] {
        account.write_file(name, name.as_bytes());
    }

    // The move waits as long as there is a link that cannot be copied.
    let link = cluster.path("files/link");
    std::os::unix::fs::symlink("/etc", &link).unwrap();
    cluster.create_storage("new", "strict");
    run(&cluster, "storage move files --to new").assert_ok();
    await_output(&cluster, "storage move files", "/link", true);

    let copy = cluster.path("new").join(&account.name);
    fs::write(copy.join("cut"), "").unwrap();
    fs::remove_file(copy.join("folder/removed")).unwrap();
    fs::remove_dir_all(account.home.join("gone")).unwrap();
    let modes = [("private", 0o600), ("folder", 0o700)];
    for (name, mode) in modes {
        fs::set_permissions(account.home.join(name), fs::Permissions::from_mode(mode)).unwrap();
    }

    fs::remove_file(link).unwrap();
    await_move(&cluster, 0);
    assert!(!copy.join("gone").exists());
    for name in ["cut", "folder/removed"] {
        assert_eq!(fs::read_to_string(copy.join(name)).unwrap(), name);
    }
    for (name, mode) in modes {
        assert_eq!(copy.join(name).metadata().unwrap().permissions().mode() & 0o777, mode);
    }
}

#[test]
#[ignore = "full: slow"]
fn move_needs_an_empty_and_unused_target_and_can_be_cancelled() {
    let _guard = concurrent_guard();
    let cluster = start_with_partner(1);
    let refused = |line: &str, reason: &str| {
        let refusal = run(&cluster, line).assert_failed().combined();
        assert!(refusal.contains(reason), "{line}: {refusal}");
    };

    cluster.create_storage("new", "strict");
    refused("storage move files --to typo", "does not exist");
    refused("storage move files --to files", "files in common");
    refused("storage move new --to files", "the target is in use");
    refused("storage move files --cancel", "no move");

    let foreign = cluster.path("new/foreign");
    fs::write(&foreign, "not ours").unwrap();
    run(&cluster, "storage move files --to new").assert_ok();
    await_output(&cluster, "storage move files", "the target is not empty", true);
    refused("storage delete new --yes", "is being moved");
    refused("transfer create stray --from new:/in --to files:/out", "is being moved");

    let cancelled = run(&cluster, "storage move files --cancel").assert_ok().stdout;
    assert!(cancelled.contains("No file was copied"), "{cancelled}");
    refused("storage move files --wait", "has not been moved");
    assert_eq!(fs::read_to_string(&foreign).unwrap(), "not ours");

    // A file that waits keeps its identity when its transfer sets it aside.
    fs::remove_file(foreign).unwrap();
    std::os::unix::fs::symlink("erp", cluster.path("files/link")).unwrap();
    run(&cluster, "transfer pause acme-in").assert_ok();
    upload(&cluster, "acme", "inbox/order.csv", "order");
    await_file(&cluster.path("files/partners/acme/inbox/order.csv"));
    let id = json_of(&cluster, "file list --name order.csv")["files"][0]["id"].take();

    run(&cluster, "storage move files --to new --wait").assert_ok();
    run(&cluster, "transfer resume acme-in").assert_ok();
    assert_eq!(collect(&cluster, "erp", "acme/inbox/order.csv"), "order");
    await_output(&cluster, "file list --state collected", id.as_str().unwrap(), true);

    assert_eq!(fs::read_link(cluster.path("new/link")).unwrap(), Path::new("erp"));
    assert!(cluster.path("files/partners/acme/inbox/order.csv").exists());
    assert!(
        !run(&cluster, "storage browse files")
            .assert_ok()
            .stdout
            .contains("moved")
    );
}
