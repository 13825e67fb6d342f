//! Tests virus scanning with the real clamd and c-icap, and with scripts.

use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;

use argosy_storage::testing::{Flavor, ObjectServer};
use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::ftp::curl;
use crate::support::process::{self, CommandOutput, Process};
use crate::support::tls::TestCa;
use crate::support::{Account, Cluster, Service, address, concurrent_guard, eventually, limits, temp_dir};

const THREAT: &str = "Test.Eicar.UNOFFICIAL";
/// The MD5 hash and length of `known by its hash`.
const HASH_SIGNATURE: &str = "fba9454d53dbeb834888e7869a866fd3:17:Test.Hash\n";

/// Returns the EICAR test file, which is reversed so that scanners do not flag this file.
pub fn eicar() -> String {
    let reversed = r"*H+H$!ELIF-TSET-SURIVITNA-DRADNATS-RACIE$}7)CC7)^P(45XZP\4[PA@%P!O5X";
    reversed.chars().rev().collect()
}

/// A scanner's server on its own address.
pub struct Server {
    pub address: Ipv4Addr,
    process: Process,
    folder: tempfile::TempDir,
}

impl Server {
    /// Starts `command` with the configuration `config`, in which `ADDRESS` and `FOLDER` are replaced.
    fn start(command: &[&str], port: u16, config: &str, prepare: impl FnOnce(&Path, Ipv4Addr)) -> Self {
        let folder = temp_dir();
        let address = address::allocate_client();
        let file = folder.path().join("config");
        let log = folder.path().join("log");
        let config = config.replace("ADDRESS", &address.to_string());
        std::fs::write(&file, config.replace("FOLDER", folder.path().to_str().unwrap())).unwrap();
        prepare(folder.path(), address);
        let mut server = process::command(command[0]);
        server.args(&command[1..]).arg(file);
        let process = Process::start("scanner", server, &log);
        eventually("the scanner listens", limits::START, || {
            let connected = TcpStream::connect((address, port));
            connected.map_err(|error| format!("{error}\n{}", std::fs::read_to_string(&log).unwrap()))
        });
        Self {
            address,
            process,
            folder,
        }
    }

    /// Starts clamd with two signatures and the additional `settings`.
    pub fn clamd(settings: &str) -> Self {
        let config =
            "Foreground yes\nDatabaseDirectory FOLDER\nLocalSocket FOLDER/socket\nTCPAddr ADDRESS\nTCPSocket 3310\n";
        Self::start(
            &["/usr/sbin/clamd", "-c"],
            3310,
            &format!("{config}{settings}"),
            |folder, _| {
                let hex: Vec<_> = eicar().bytes().map(|byte| format!("{byte:02x}")).collect();
                std::fs::write(folder.join("test.ndb"), format!("Test.Eicar:0:*:{}\n", hex.concat())).unwrap();
                std::fs::write(folder.join("test.hdb"), HASH_SIGNATURE).unwrap();
            },
        )
    }

    pub fn socket(&self) -> String {
        self.folder.path().join("socket").display().to_string()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // On SIGTERM, c-icap also stops its child processes.
        if self.process.exit_status().is_none() {
            self.process.stop();
        }
    }
}

/// An account whose folder `/in` is scanned, and a service for each protocol.
struct Site<'a> {
    cluster: &'a Cluster,
    account: Account,
    sftp: Service<'a>,
    ftp: Service<'a>,
    http: Service<'a>,
}

impl<'a> Site<'a> {
    /// `mount` has the `storage` of `/in`, and may have its `scanner`.
    fn new(cluster: &'a Cluster, mut mount: Value) -> Self {
        let mut account = Account::new(cluster);
        mount["path"] = json!("/in");
        mount["folder"] = json!("/scanned");
        mount["grants"] = json!([{"allow": ["all"]}]);
        account.spec["mounts"] = json!([mount]);
        account.allow_links();
        account.put(cluster, 0);
        Self {
            sftp: Service::create(cluster, &json!({"ssh": {"publish_unclosed_uploads": true}})),
            ftp: Service::create_as(cluster, "ftp", &json!({"ftp": {"passive_ports": "23000-23999"}})),
            http: Service::create_as(cluster, "http", &json!({})),
            cluster,
            account,
        }
    }

    /// Uploads `content` to `/in/NAME`, where `NAME` is the client: `sftp`, `scp`, `ftp`, `http` or `dav`.
    fn put(&self, client: &str, content: &[u8]) -> CommandOutput {
        let local = self.account.write_local_file(self.cluster, client, content);
        let login = self.sftp.login(&self.account, 0);
        let local = local.to_str().unwrap();
        let host = login.server.ip();
        let port = self.http.port;
        let url = match client {
            "sftp" => return login.sftp(&format!("put {local} /in/sftp")),
            "scp" => {
                let mut command = login.openssh("scp");
                command.args(["-O", local, &format!("{}:/in/scp", login.destination())]);
                return process::run(command, b"");
            }
            "ftp" => format!("ftp://{host}:{}/in/ftp", self.ftp.port),
            "dav" => format!("http://{host}:{port}/dav/in/dav"),
            _ => format!("http://{host}:{port}/api/files/v1/tree/in/http"),
        };
        process::run(curl(&self.account, &["--fail-with-body", "-T", local, &url]), b"")
    }

    fn check_bypass_attempts(&self, posix: bool) {
        let arguments = json!({
            "virus": eicar(), "posix": posix, "password": self.account.password,
            "ftp_port": self.ftp.port, "http_port": self.http.port,
        });
        let login = self.sftp.login(&self.account, 0);
        login.python("scanning.py", arguments).assert_ok();
    }

    /// Waits for an event that has all of `fields`.
    fn event(&self, fields: &Value) -> Value {
        let matches = |event: &Value| {
            fields
                .as_object()
                .unwrap()
                .iter()
                .all(|(name, value)| event[name] == *value)
        };
        eventually("the event is written", limits::LINE, || {
            let found = read_journal(self.cluster, 0).into_iter().find(matches);
            found.ok_or_else(|| format!("none has {fields}"))
        })
    }
}

const CLIENTS: [&str; 5] = ["sftp", "scp", "ftp", "http", "dav"];

fn put(cluster: &Cluster, object: &str, spec: &Value) {
    let path = format!("/api/v1/{object}?wait=enforced&timeout=25s");
    cluster.api(0).put(&path, spec).assert_enforced();
}

fn cli(cluster: &Cluster, command: &str) -> CommandOutput {
    cluster.cli(0, &command.split(' ').collect::<Vec<_>>(), b"")
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text}");
}

#[test]
#[ignore = "full: slow"]
fn clamd_scans_every_way_into_a_folder() {
    let _guard = concurrent_guard();
    let clamd = Server::clamd("");
    let cluster = Cluster::start(1);
    let create = "scanner create av --type clamd --max-size 1MiB --quarantine-storage files --quarantine-folder /kept";
    cli(&cluster, &format!("{create} --address {}:3310 --wait", clamd.address)).assert_ok();
    assert_contains(&cli(&cluster, "scanner test av").assert_ok().stdout, "also detected");
    let mut site = Site::new(&cluster, json!({"storage": "files", "scanner": "av"}));
    let on_disk =
        |path: &str| std::fs::read_to_string(cluster.path("files").join(path.trim_start_matches('/'))).unwrap();

    for client in CLIENTS {
        site.put(client, b"clean").assert_ok();
        site.put(client, eicar().as_bytes()).assert_failed();
        assert_eq!(on_disk(&format!("scanned/{client}")), "clean");
        let path = format!("/in/{client}");
        let event = site.event(&json!({"event": "file-infected", "path": path, "scanner": "av", "threat": THREAT}));
        let kept = event["quarantine_path"].as_str().unwrap();
        assert_eq!(on_disk(kept), eicar());
        let note: Value = serde_json::from_str(&on_disk(&format!("{kept}.json"))).unwrap();
        assert_eq!((&note["path"], &note["account"]), (&event["path"], &event["account"]));
    }
    site.check_bypass_attempts(true);
    let too_large = site.put("http", &vec![0; (1 << 20) + 1]).assert_failed();
    assert_contains(&too_large.stdout, "max_size");
    assert_contains(&too_large.stderr, "413");
    site.event(&json!({"event": "file-not-scanned", "accepted": false}));

    // One account has a tenth of the quarantine.
    cli(&cluster, "scanner set av --quarantine-max-size 1MiB --wait").assert_ok();
    let kept = || std::fs::read_dir(cluster.path("files/kept")).unwrap().count();
    let before = kept();
    for _ in 0..3 {
        site.put("sftp", &[&[0; 60_000], eicar().as_bytes()].concat())
            .assert_failed();
    }
    assert_eq!(kept(), before + 2);
    let archived = cli(&cluster, "file archived --was infected -o json").assert_ok();
    let archived: Value = serde_json::from_str(&archived.stdout).unwrap();
    assert_eq!(archived["files"].as_array().unwrap().len(), 2);

    // The home now contains the scanned folder, but no mount may contain the quarantine.
    site.account.spec["mounts"][0]["folder"] = json!(format!("/{}/scanned", site.account.name));
    site.account.put(&cluster, 0);
    let login = site.sftp.login(&site.account, 0);
    let local = cluster.path(&format!("{}-sftp", site.account.name));
    login
        .sftp(&format!("put {} /elsewhere", local.display()))
        .assert_failed();
    site.event(&json!({"event": "file-infected", "path": "/elsewhere"}));
    let exposed = cli(&cluster, "account create root --home-storage files --home-folder /");
    assert_contains(&exposed.assert_failed().stderr, "quarantine");
    let exposed = cli(
        &cluster,
        &format!("scanner set av --quarantine-folder /{}/x", site.account.name),
    );
    assert_contains(&exposed.assert_failed().stderr, "quarantine");
}

#[test]
#[ignore = "full: needs c-icap"]
fn icap_scans_with_tls_and_fails_closed() {
    let _guard = concurrent_guard();
    let mut clamd = Server::clamd("MaxFileSize 2M\n");
    let cluster = Cluster::start(1);
    let ca = TestCa::new("ICAP CA");
    let config = format!(
        "PidFile FOLDER/pid\nCommandsSocket FOLDER/control\nServerLog FOLDER/log\nAccessLog FOLDER/access\nTmpDir FOLDER\n\
         Port ADDRESS:1344\nTlsPort ADDRESS:11344 cert=FOLDER/server.crt key=FOLDER/server.key\nStartServers 1\n\
         Module common clamd_mod.so\nclamd_mod.ClamdSocket {}\nService avscan virus_scan.so\n\
         virus_scan.ScanFileTypes TEXT DATA\n",
        clamd.socket()
    );
    let icap = Server::start(&["c-icap", "-N", "-f"], 11344, &config, |folder, address| {
        ca.write_server_certificate(&address.to_string(), folder);
    });
    let url = format!("{}/avscan?allow204=on&force=on&sizelimit=off&mode=simple", icap.address);
    let test = |spec: &Value| {
        put(&cluster, "scanners/av", spec);
        cli(&cluster, "scanner test av")
    };
    // Without AlertExceedsMax, clamd reports a file above MaxFileSize as clean.
    let skipping = test(&json!({"type": "clamd", "address": clamd.socket()}));
    assert_contains(&skipping.assert_failed().stderr, "skips large files");
    let mut spec = json!({"type": "icap", "url": format!("icap://{url}"), "max_size": "1MiB"});
    assert_contains(&test(&spec).assert_ok().stdout, THREAT);
    spec["url"] = json!(format!("icaps://{url}"));
    assert_contains(&test(&spec).assert_failed().stderr, "--ca-file");
    spec["tls"] = json!({"ca_certificates": ca.pem()});
    test(&spec).assert_ok();

    let site = Site::new(&cluster, json!({"storage": "files", "scanner": "av"}));
    site.put("sftp", &vec![b'a'; 1 << 20]).assert_ok();
    site.put("sftp", b"").assert_ok();
    // Without `force=on`, c-icap would skip this type of file.
    site.put("sftp", format!("%PDF-1.4\n{}", eicar()).as_bytes())
        .assert_failed();
    site.event(&json!({"event": "file-infected", "threat": THREAT}));

    clamd.process.kill();
    for client in CLIENTS {
        site.put(client, b"clean").assert_failed();
    }
    assert!(!cluster.path("files/scanned/http").exists());
    assert_contains(&cli(&cluster, "status").combined(), "scanner av is failing");
    let metrics = cluster.api(0).get("/metrics").text();
    assert_contains(&metrics, "argosy_scanner_failing{scanner=\"av\"} 1");
    assert_contains(&metrics, "argosy_scans_total{scanner=\"av\",verdict=\"not-scanned\"} 5");
    spec["on_failure"] = json!("accept");
    put(&cluster, "scanners/av", &spec);
    site.put("http", b"clean").assert_ok();
    site.event(&json!({"event": "file-not-scanned", "accepted": true}));
}

#[test]
#[ignore = "full: waits for slow scans"]
fn slow_script_outlasts_idle_timeouts() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let source = r#"case "$(cat)" in *EICAR*) echo "Found in $ARGOSY_FILE_NAME" >&2; exit 1;; slow) sleep 8;; bad) exit 2;; esac"#;
    put(&cluster, "scripts/check", &json!({"source": source}));
    let spec = json!({"type": "script", "script": "check", "max_size": "64KiB", "max_concurrent_scans": 5});
    put(&cluster, "scanners/av", &spec);
    assert_contains(
        &cli(&cluster, "scanner test av").assert_failed().stderr,
        "enable_scripts",
    );
    cluster.nodes[0].stop();
    cluster.nodes[0].start_with(|command| {
        command.env("ARGOSY_ENABLE_SCRIPTS", "true");
    });
    cluster.wait_ready(0);
    cli(&cluster, "scanner test av").assert_ok();
    cli(&cluster, "storage set files --scanner av --wait").assert_ok();
    let mut site = Site::new(&cluster, json!({"storage": "files"}));
    assert_contains(
        &site.put("scp", eicar().as_bytes()).assert_failed().stderr,
        "Found in scp",
    );
    assert_contains(&site.put("scp", b"bad").assert_failed().stderr, "could not be scanned");

    site.sftp.update(&json!({"idle_timeout": "3s"}));
    site.ftp
        .update(&json!({"idle_timeout": "3s", "ftp": {"passive_ports": "23000-23999", "data_idle_timeout": "3s"}}));
    site.http.update(&json!({"idle_timeout": "3s"}));
    let site = &site;
    std::thread::scope(|scope| {
        for client in CLIENTS {
            scope.spawn(move || site.put(client, b"slow").assert_ok());
        }
    });
}

#[test]
#[ignore = "full: repeats the test of clamd on a bucket"]
fn bucket_is_scanned_and_holds_quarantine() {
    let _guard = concurrent_guard();
    let clamd = Server::clamd("");
    let cluster = Cluster::start(1);
    let bucket = ObjectServer::shared(Flavor::Minio).create_bucket("scanned");
    put(&cluster, "storages/bucket", &bucket.spec());
    let quarantine = json!({"storage": "bucket", "folder": "/kept"});
    let spec = json!({"type": "clamd", "address": clamd.socket(), "quarantine": quarantine});
    put(&cluster, "scanners/av", &spec);
    cli(&cluster, "storage set bucket --scanner av --wait").assert_ok();
    let site = Site::new(&cluster, json!({"storage": "bucket"}));
    // Large enough for a multipart upload.
    let clean = crate::support::account::random_bytes(1, 20 << 20);
    site.put("sftp", &clean).assert_ok();
    site.put("sftp", &[&clean, eicar().as_bytes()].concat()).assert_failed();
    let event = site.event(&json!({"event": "file-infected", "threat": THREAT}));
    assert!(event["quarantine_path"].is_string(), "{event}");
    site.check_bypass_attempts(false);
}

#[test]
#[ignore = "full: repeats the test of clamd on encrypted storages"]
fn encrypted_storages_are_scanned() {
    let _guard = concurrent_guard();
    let clamd = Server::clamd("");
    let mut cluster = Cluster::start(1);
    put(
        &cluster,
        "storages/bucket",
        &ObjectServer::shared(Flavor::Minio).bucket().spec(),
    );
    put(
        &cluster,
        "scanners/av",
        &json!({"type": "clamd", "address": clamd.socket()}),
    );
    for storage in ["files", "bucket"] {
        cluster.encrypt(storage);
        let site = Site::new(&cluster, json!({"storage": storage, "scanner": "av"}));
        let clean = crate::support::account::random_bytes(1, 12 << 20);
        site.put("sftp", &clean).assert_ok();
        site.put("sftp", &[&clean, eicar().as_bytes()].concat()).assert_failed();
        site.check_bypass_attempts(storage == "files");
    }
}
