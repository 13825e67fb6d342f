//! Destroys a file in every way that there is, gets it back from the archive, and then erases it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use argosy_storage::testing::{Flavor, ObjectServer};
use serde_json::{Value, json};

use super::scanning::{Server, eicar};
use crate::console::Client;
use crate::ftp::curl;
use crate::support::account::random_bytes;
use crate::support::administrator::{Administrator, words};
use crate::support::process::{self, CommandOutput};
use crate::support::{Account, Cluster, Service, bucket, concurrent_guard, eventually, limits};
use crate::web::file_api::sign_in_cookie;

/// The size of a file that is destroyed. No other file is as large, so its size finds it even where it is encrypted.
const SIZE: usize = 30_000;

/// How to destroy the file `WAY/f`, given `WAY`. The small file `WAY/other` is beside it.
type Destroy = fn(&Site<'_>, &str);

/// The name of each way, and the reason that the archive gives for it.
const WAYS: &[(&str, &str, Destroy)] = &[
    ("sftp-rm", "deleted", |site, way| site.sftp(&format!("rm {way}/f"))),
    ("sftp-put", "replaced", |site, way| {
        site.sftp(&format!("put {} {way}/f", site.small));
    }),
    ("sftp-rename", "replaced", |site, way| {
        site.sftp(&format!("rename {way}/other {way}/f"));
    }),
    ("sftp-cp", "replaced", |site, way| {
        site.sftp(&format!("cp {way}/other {way}/f"))
    }),
    ("scp", "replaced", |site, way| {
        let login = site.ssh.login(&site.account, 0);
        let mut command = login.openssh("scp");
        command.args(["-O", &site.small, &format!("{}:{way}/f", login.destination())]);
        process::run(command, b"").assert_ok();
    }),
    ("ftp-dele", "deleted", |site, way| {
        site.ftp(&format!("-Q DELE_{way}/f"), "")
    }),
    ("ftp-stor", "replaced", |site, way| {
        site.ftp(&format!("-T {}", site.small), &format!("{way}/f"));
    }),
    ("ftp-rnto", "replaced", |site, way| {
        site.ftp(&format!("-Q RNFR_{way}/other -Q RNTO_{way}/f"), "");
    }),
    ("api-delete", "deleted", |site, way| {
        site.api("-X DELETE", &format!("{way}/f"))
    }),
    ("api-tree", "deleted", |site, way| {
        site.api("-X DELETE", &format!("{way}?recursive"))
    }),
    ("api-put", "replaced", |site, way| {
        site.api(&format!("-T {}", site.small), &format!("{way}/f"));
    }),
    ("api-move", "replaced", |site, way| {
        site.api("-X POST", &format!("{way}/other?move-to=/{way}/f&overwrite"));
    }),
    ("api-copy", "replaced", |site, way| {
        site.api("-X POST", &format!("{way}/other?copy-to=/{way}/f&overwrite"));
    }),
    ("dav-delete", "deleted", |site, way| {
        site.dav("-X DELETE", &format!("{way}/f"))
    }),
    ("dav-tree", "deleted", |site, way| {
        site.dav("-X DELETE", &format!("{way}/"))
    }),
    ("dav-put", "replaced", |site, way| {
        site.dav(&format!("-T {}", site.small), &format!("{way}/f"));
    }),
    ("dav-move", "replaced", |site, way| {
        site.dav(&format!("-X MOVE -H Destination:/dav/{way}/f"), &format!("{way}/other"));
    }),
    ("dav-copy", "replaced", |site, way| {
        site.dav(&format!("-X COPY -H Destination:/dav/{way}/f"), &format!("{way}/other"));
    }),
    ("dav-move-over-folder", "replaced", |site, way| {
        site.sftp("mkdir empty");
        site.dav(&format!("-X MOVE -H Destination:/dav/{way}/"), "empty/");
    }),
    ("cli-delete", "deleted", |site, way| {
        site.run(&format!("file delete {}", site.place(way))).assert_ok();
    }),
    ("cli-upload", "replaced", |site, way| {
        let upload = format!("file upload {} {} --replace", site.small, site.place(way));
        site.run(&upload).assert_ok();
    }),
    ("console", "deleted", |site, way| {
        let page = format!(
            "/console/storages/{}/file?path=/{}/{way}/f",
            site.storage, site.account.name
        );
        let response = Client::sign_in(site.cluster, "owner").post(&page, &[("operation", "delete")]);
        assert_eq!(response.status, 303, "{}", response.text());
    }),
    ("transfer-takes", "delivered", |site, way| {
        site.transfer(way, way, "f", "taken", json!({"after": "archive"}));
        site.sftp("rm taken/f");
    }),
    ("transfer-replaces", "replaced", |site, way| {
        site.sftp(&format!("mkdir newer\nput {} newer/f", site.small));
        site.transfer(way, "newer", "f", way, json!({"after": "archive"}));
    }),
];

/// The ways that only a file system offers.
const EDITS: &[(&str, &str, Destroy)] = &[
    ("truncate", "replaced", |site, way| site.edit(way)),
    ("truncate-open", "replaced", |site, way| site.edit(way)),
    ("overwrite-part", "replaced", |site, way| site.edit(way)),
];

/// An account, and a service for each protocol.
struct Site<'a> {
    cluster: &'a Cluster,
    storage: &'a str,
    account: Account,
    ssh: Service<'a>,
    ftp: Service<'a>,
    http: Service<'a>,
    /// The path of a small local file.
    small: String,
}

impl<'a> Site<'a> {
    fn new(cluster: &'a Cluster, storage: &'a str) -> Self {
        let mut account = Account::new(cluster);
        account.spec["home"]["storage"] = json!(storage);
        account.put(cluster, 0);

        Self {
            small: account.write_local_file(cluster, "small", b"new").display().to_string(),
            ssh: Service::create(cluster, &json!({})),
            ftp: Service::create_as(cluster, "ftp", &json!({"ftp": {"passive_ports": "23000-23999"}})),
            http: Service::create_as(cluster, "http", &json!({})),
            cluster,
            storage,
            account,
        }
    }

    fn run(&self, line: &str) -> CommandOutput {
        self.cluster.cli(0, &words(line), b"")
    }

    fn home(&self) -> String {
        format!("{}:/{}", self.storage, self.account.name)
    }

    fn place(&self, way: &str) -> String {
        format!("{}/{way}/f", self.home())
    }

    #[track_caller]
    fn sftp(&self, commands: &str) {
        self.ssh.login(&self.account, 0).sftp(commands).assert_ok();
    }

    fn edit(&self, way: &str) {
        let arguments = json!({"path": format!("{way}/f"), "edit": way});
        let login = self.ssh.login(&self.account, 0);
        login.python("edit_in_place.py", arguments).assert_ok();
    }

    fn curl(&self, arguments: &[&str], url: &str) {
        let arguments = [&["--fail-with-body", url], arguments].concat();
        process::run(curl(&self.account, &arguments), b"").assert_ok();
    }

    /// In a command for `-Q`, `_` stands for a blank.
    fn ftp(&self, arguments: &str, path: &str) {
        let words = Vec::from_iter(arguments.split(' ').map(|word| match word.split_once('_') {
            Some((verb, path)) if verb.len() == 4 => format!("{verb} {path}"),
            _ => word.to_owned(),
        }));
        let url = format!("ftp://{}/{path}", self.cluster.nodes[0].socket_addr(self.ftp.port));
        self.curl(&Vec::from_iter(words.iter().map(String::as_str)), &url);
    }

    fn origin(&self) -> String {
        format!("http://{}", self.cluster.nodes[0].socket_addr(self.http.port))
    }

    fn api(&self, arguments: &str, path: &str) {
        self.curl(
            &words(arguments),
            &format!("{}/api/files/v1/tree/{path}", self.origin()),
        );
    }

    fn dav(&self, arguments: &str, path: &str) {
        self.curl(&words(arguments), &format!("{}/dav/{path}", self.origin()));
    }

    /// Lets the transfer `name` move the file `file` between two folders of the home, and then deletes the transfer.
    fn transfer(&self, name: &str, from: &str, file: &str, to: &str, mut spec: Value) {
        let path = |folder: &str| format!("/{}/{folder}", self.account.name);
        spec["source"] =
            json!({"storage": self.storage, "path": path(from), "include": [file], "stable_for": "0s", "linger": "0s"});
        spec["destinations"] = json!([{"storage": self.storage, "path": path(to), "overwrite": "replace"}]);
        let object = format!("/api/v1/transfers/{name}");
        self.cluster.api(0).put(&object, &spec).assert_ok();

        let source = format!("{}/{from}/{file}", self.home());
        eventually("the transfer has archived its file", limits::START, || {
            self.archived(&source).pop().ok_or(source.clone())
        });
        self.cluster
            .api(0)
            .delete(&format!("{object}?wait=enforced"))
            .assert_ok();
    }

    fn archived(&self, place: &str) -> Vec<Value> {
        let output = self.run(&format!("file archived {place} -o json")).assert_ok();
        let list: Value = serde_json::from_str(&output.stdout).unwrap();
        list["files"].as_array().unwrap().clone()
    }

    /// Uploads `WAY/f` and `WAY/other`, and returns the content of the first.
    fn prepare(&self, seed: usize, way: &str) -> Vec<u8> {
        let content = random_bytes(seed as u64, SIZE);
        let local = self.account.write_local_file(self.cluster, way, &content);
        self.sftp(&format!(
            "mkdir {way}\nput {} {way}/f\nput {} {way}/other",
            local.display(),
            self.small
        ));
        content
    }

    fn download(&self, arguments: &str) -> Vec<u8> {
        let local = self.cluster.path("downloaded");
        self.run(&format!("file download {arguments} {}", local.display()))
            .assert_ok();
        fs::read(local).unwrap()
    }

    fn assert_each_way_is_undone(&self, ways: &[(&str, &str, Destroy)]) {
        for (seed, (way, reason, destroy)) in ways.iter().enumerate() {
            let content = self.prepare(seed, way);
            let place = self.place(way);
            destroy(self, way);

            let kept = self.archived(&place);
            assert_eq!(kept.len(), 1, "{way}: {kept:?}");
            assert_eq!(
                (&kept[0]["reason"], &kept[0]["size"]),
                (&json!(reason), &json!(SIZE)),
                "{way}"
            );
            assert!(self.download(&format!("--archived {place}")) == content, "{way}");

            self.run(&format!("file restore {place} --replace")).assert_ok();
            assert!(self.download(&place) == content, "{way}");
            self.run(&format!("file delete {place}")).assert_ok();
        }
    }

    /// What a scanner refuses is kept as evidence, but never reaches a folder again.
    fn assert_infected_file_stays_in_the_archive(&self) {
        let clamd = Server::clamd("");
        let scanner = format!("scanner create av --type clamd --address {}:3310 --wait", clamd.address);
        self.run(&scanner).assert_ok();
        self.run(&format!("storage set {} --scanner av --wait", self.storage))
            .assert_ok();

        let content = [eicar().into_bytes(), vec![b' '; SIZE]].concat();
        let local = self.account.write_local_file(self.cluster, "infected", &content);
        let upload = format!("mkdir infected\nput {} infected/f", local.display());
        self.ssh.login(&self.account, 0).sftp(&upload).assert_failed();

        let place = self.place("infected");
        assert_eq!(self.archived(&place)[0]["reason"], "infected");
        assert!(self.download(&format!("--archived {place}")) == content);
        self.run(&format!("file restore {place}")).assert_failed();

        // The erasure must name this file.
        self.sftp(&format!("put {} sftp-rm/f", self.small));
    }

    /// Erases the account's archive. `sizes` returns the size of each stored file, by its name.
    fn assert_uploads_that_end_together_are_all_kept(&self) {
        const UPLOADS: usize = 8;
        self.sftp("mkdir race");

        std::thread::scope(|scope| {
            for size in 1..=UPLOADS {
                let arguments = format!("-X PUT --data-binary {}", "x".repeat(size));
                scope.spawn(move || self.api(&arguments, "race/f"));
            }
        });
        self.sftp("rm race/f");

        let archived = self.archived(&self.place("race"));
        let sizes = BTreeSet::from_iter(archived.iter().map(|file| file["size"].as_u64().unwrap()));
        assert_eq!(sizes.len(), UPLOADS, "{sizes:?}");
    }

    fn assert_erasure_leaves_nothing(&self, sizes: impl Fn() -> Vec<(String, usize)>) {
        let large = || Vec::from_iter(sizes().into_iter().filter(|(_, size)| *size >= SIZE));
        let before = large();
        assert!(before.len() > WAYS.len());

        let preview = self.run(&format!("file erase {} --dry-run", self.home())).assert_ok();
        assert!(preview.stdout.contains(&format!("now at {}", self.place("sftp-rm"))));
        assert_eq!(large(), before);

        let answer = self.run(&format!("file erase {}", self.home())).assert_ok().stdout;
        assert!(answer.contains("out of reach"), "{answer}");
        assert_eq!(large(), []);
        assert_eq!(self.archived(&self.home()), [] as [Value; 0]);
    }
}

fn sizes_below(root: &Path) -> Vec<(String, usize)> {
    let mut folders = vec![PathBuf::from(root)];
    let mut sizes = Vec::new();
    while let Some(folder) = folders.pop() {
        for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                folders.push(path);
            } else {
                sizes.push((path.display().to_string(), fs::read(path).unwrap().len()));
            }
        }
    }
    sizes.sort();
    sizes
}

fn check_folder(is_encrypted: bool) {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(1);
    if is_encrypted {
        cluster.encrypt("files");
    }

    let site = Site::new(&cluster, "files");
    site.assert_each_way_is_undone(WAYS);
    site.assert_each_way_is_undone(EDITS);
    site.assert_infected_file_stays_in_the_archive();
    site.assert_erasure_leaves_nothing(|| sizes_below(&cluster.path("files")));
}

fn check_bucket(flavor: Flavor, is_encrypted: bool) {
    let _guard = concurrent_guard();
    let files = ObjectServer::shared(flavor).create_bucket(&format!("archive-{is_encrypted}"));
    let mut cluster = bucket::start_cluster(1, &files.spec());
    if is_encrypted {
        cluster.encrypt(bucket::STORAGE);
    }

    let site = Site::new(&cluster, bucket::STORAGE);
    site.assert_each_way_is_undone(WAYS);
    site.assert_uploads_that_end_together_are_all_kept();
    site.assert_infected_file_stays_in_the_archive();
    site.assert_erasure_leaves_nothing(|| {
        let size = |key: String| (key.clone(), files.get(&key).unwrap_or_default().len());
        files.keys("").into_iter().map(size).collect()
    });
}

#[test]
fn nothing_is_destroyed_in_a_folder() {
    check_folder(false);
}

#[test]
#[ignore = "full: one more storage"]
fn nothing_is_destroyed_in_an_encrypted_folder() {
    check_folder(true);
}

#[test]
#[ignore = "full: one more storage"]
fn nothing_is_destroyed_in_a_bucket() {
    check_bucket(Flavor::Minio, false);
}

#[test]
#[ignore = "full: slow"]
fn nothing_is_destroyed_in_an_encrypted_bucket() {
    check_bucket(Flavor::Minio, true);
}

#[test]
#[ignore = "full: needs Garage"]
fn nothing_is_destroyed_on_garage() {
    check_bucket(Flavor::Garage, true);
}

#[test]
#[ignore = "full: slow"]
fn person_restores_only_their_own_files_in_the_web_client() {
    let cluster = crate::support::shared_cluster();
    let [ann, bob] = [(); 2].map(|()| Site::new(&cluster, "files"));
    let content = ann.prepare(0, "letters");
    ann.sftp("rm letters/f");

    let page = |site: &Site<'_>, form: &[&str]| {
        let origin = site.origin();
        let cookie = sign_in_cookie(&site.account, &origin, &[]);
        let mut command = process::command("curl");
        command.args([
            "-sS",
            "-b",
            cookie.split(';').next().unwrap(),
            "-H",
            &format!("Origin: {origin}"),
        ]);
        command.args(form).arg(format!("{origin}/account/deleted"));
        process::run(command, b"").assert_ok().stdout
    };

    let list = page(&ann, &[]);
    assert!(list.contains("/letters/f"), "{list}");
    assert!(!page(&bob, &[]).contains("/letters/f"));

    let key = list
        .split("name=\"id\" value=\"")
        .nth(1)
        .unwrap()
        .split('"')
        .next()
        .unwrap();
    let form = ["-d", &format!("id={key}")];
    assert!(page(&bob, &form).contains("was not restored"));
    assert_eq!(ann.account.read_file("letters/f"), None);

    assert!(page(&ann, &form).contains("Restored as"));
    assert!(ann.account.read_file("letters/f").unwrap() == content);
}

#[test]
#[ignore = "full: slow"]
fn tenant_has_its_own_archive_whose_files_follow_a_new_key() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(1);
    cluster.encrypt("files");
    let run = |line: &str| cluster.cli(0, &words(line), b"").assert_ok().stdout;

    let [finance, sales] = ["finance", "sales"].map(|tenant| {
        run(&format!("tenant create {tenant} --folder files:/{tenant}"));
        let flags = format!("--role operator --tenant {tenant} --file-content true");
        Administrator::create(&cluster, &format!("{tenant}-operator"), &flags)
    });
    let local = cluster.path("local");
    fs::write(&local, "salaries").unwrap();
    let place = "files:/finance/salaries.csv";
    finance.run(&format!("file upload {} {place}", local.display()));
    finance.run(&format!("file delete {place}"));

    let list: Value = serde_json::from_str(&finance.run("file archived -o json")).unwrap();
    let location = &list["files"][0]["location"];
    assert!(location["path"].as_str().unwrap().starts_with("/finance/"), "{list}");

    assert!(!sales.run("file archived").contains("salaries"));
    let id = list["files"][0]["tracking_id"].as_str().unwrap();
    for command in ["download --archived", "restore", "erase"] {
        for file in [place, id] {
            sales.cli(&format!("file {command} {file}")).assert_failed();
        }
    }

    let encryption = cluster.api(0).get("/api/v1/storages/files/encryption").json();
    let old_key = encryption["key"].as_str().unwrap();
    run("storage rotate-key files");
    let destroy = format!("storage key destroy {old_key} --yes");
    cluster.back_up("second.backup");
    cluster.cli(0, &words(&destroy), b"").assert_failed();
    run("storage rekey files --wait");
    run(&destroy);

    finance.run(&format!("file restore {place}"));
    fs::remove_file(&local).unwrap();
    finance.run(&format!("file download {place} {}", local.display()));
    assert_eq!(fs::read(local).unwrap(), b"salaries");
}
