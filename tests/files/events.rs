//! Tests that every protocol records the arrival and the download of a file once, with its size, location and hash.

use aws_lc_rs::digest;
use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::support::account::random_bytes;
use crate::support::{Account, Cluster, Login, Service, concurrent_guard, eventually, limits, process, temp_dir};

/// Shell functions for the cases. The test sets the other variables.
const PRELUDE: &str = r#"
set -euo pipefail
batch() { printf '%s\n' "$@" | sftp $SSH -b - $TO; }
web() { curl -sS --fail -u $LOGIN "$@"; }
tus() { web -H 'Tus-Resumable: 1.0.0' -H 'Content-Type: application/offset+octet-stream' "$@"; }
DAV=$HTTP/dav TREE=$HTTP/api/files/v1/tree EXPLORER=Microsoft-WebDAV-MiniRedir/10.0.19045
"#;

/// A command that stores the local file `new` at a path, and the `protocol` and `via` of the only arrival.
///
/// The home has the files `old`, `source` and `tree/file`, and the folder `full`. `/other` is another storage.
const ARRIVALS: &[(&str, &str, &str, &str)] = &[
    ("/sftp", "sftp", "upload", "batch 'put new sftp'"),
    (
        "/winscp",
        "sftp",
        "rename",
        "batch 'put new winscp.filepart'; batch 'rename winscp.filepart winscp'",
    ),
    (
        "/reput",
        "sftp",
        "rename",
        "batch 'put head r.part' 'reput new r.part' 'rename r.part reput'",
    ),
    ("/sftp-copy", "sftp", "copy", "batch 'cp source sftp-copy'"),
    ("/old", "sftp", "upload", "scp $SSH new $TO:old"),
    ("/scp", "scp", "upload", "scp -O -p $SSH new $TO:scp"),
    ("/ftp", "ftp", "upload", "web -T new $FTP/ftp"),
    (
        "/lftp",
        "ftp",
        "rename",
        "lftp -c \"set xfer:use-temp-file on; open -u ${LOGIN/:/,} $FTP; put new -o lftp\"",
    ),
    ("/api", "http", "upload", "web -T new $TREE/api"),
    (
        "/tus",
        "http",
        "upload",
        "URL=$HTTP$(tus -o /dev/null -w '%header{location}' -H \"Upload-Length: $(stat -c %s new)\" \
         -H \"Upload-Metadata: path $(printf /tus | base64)\" --data-binary @head $HTTP/api/files/v1/uploads)
         tus -X PATCH -H \"Upload-Offset: $(stat -c %s head)\" --data-binary @tail $URL",
    ),
    (
        "/api-copy",
        "http",
        "copy",
        "web -X POST \"$TREE/source?copy-to=/api-copy\"",
    ),
    (
        "/other/moved",
        "http",
        "copy",
        "web -T new $TREE/m.tmp; web -X POST \"$TREE/m.tmp?move-to=/other/moved\"",
    ),
    (
        "/explorer",
        "webdav",
        "upload",
        "web -A $EXPLORER -X PUT -H 'Content-Length: 0' $DAV/explorer; web -A $EXPLORER -T new $DAV/explorer",
    ),
    (
        "/locked",
        "webdav",
        "upload",
        "printf '%s\n' 'lock locked' 'put new locked' 'unlock locked' | cadaver $DAV/",
    ),
    (
        "/full/file",
        "webdav",
        "copy",
        "web -X COPY -H \"Destination: $DAV/full\" $DAV/tree",
    ),
    (
        "/full",
        "webdav",
        "copy",
        "web -X COPY -H \"Destination: $DAV/full\" $DAV/source",
    ),
];

/// A command that downloads `/source`, and its protocol.
const DOWNLOADS: &[(&str, &str)] = &[
    ("sftp", "batch 'get source back'"),
    ("scp", "scp -O $SSH $TO:source back"),
    ("ftp", "web -o back $FTP/source"),
    ("http", "web -o back $TREE/source"),
    ("http", "web -o back \"$HTTP/api/files/v1/archive?path=/source\""),
    ("webdav", "web -o back $DAV/source"),
];

#[test]
#[ignore = "full: slow"]
fn every_protocol_records_arrivals_and_downloads_with_size_and_hash() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let settings = json!({"audit": {"hash_files": true}});
    cluster
        .api(0)
        .put("/api/v1/settings/cluster?wait=enforced&timeout=10s", &settings)
        .assert_enforced();
    cluster.create_storage("second", "relaxed");
    let ftp = Service::create_as(&cluster, "ftp", &json!({"ftp": {"passive_ports": "23000-23999"}}));
    let http = Service::create_as(&cluster, "http", &json!({}));
    let mut account = Account::new(&cluster);
    // Needs no quoting in a command line.
    account.password = "file-events-2718281828".to_owned();
    account.spec["password"] = json!(account.password);
    let grants = json!([{"path": "/other", "allow": ["list", "read", "write", "rename"]}]);
    account.spec["mounts"] = json!([{"path": "/other", "storage": "second", "folder": "/in", "grants": grants}]);
    account.put(&cluster, 0);

    let content = random_bytes(23, 3_000_000);
    let local = temp_dir();
    let login = Login::new(&cluster, &account, 0);
    let host = cluster.nodes[0].address;
    let netrc = format!("machine {host} login {} password {}\n", account.name, account.password);
    let (head, tail) = content.split_at(2_000_000);
    for (name, data) in [
        ("new", &content[..]),
        ("head", head),
        ("tail", tail),
        (".netrc", netrc.as_bytes()),
    ] {
        std::fs::write(local.path().join(name), data).unwrap();
    }
    for folder in ["tree", "full"] {
        std::fs::create_dir_all(account.home.join(folder)).unwrap();
    }
    account.write_file("old", &random_bytes(24, 4_000_000));
    account.write_file("source", &content);
    account.write_file("tree/file", &content);
    let run = |line: &str| {
        let mut command = process::command("bash");
        command
            .args(["-c", &format!("{PRELUDE}{line}")])
            .current_dir(local.path())
            .env("HOME", local.path())
            .env("SSH", login.arguments("scp").join(" "))
            .env("TO", login.destination())
            .env("LOGIN", format!("{}:{}", account.name, account.password))
            .env("FTP", format!("ftp://{host}:{}", ftp.port))
            .env("HTTP", format!("http://{host}:{}", http.port));
        process::run(command, b"").assert_ok();
    };
    let sha256 = hex::encode(digest::digest(&digest::SHA256, &content).as_ref());
    let expect = |path: &str, protocol: &str, via: Option<&str>| {
        let service = match protocol {
            "sftp" | "scp" => "sftp",
            "ftp" => ftp.name.as_str(),
            _ => http.name.as_str(),
        };
        let (storage, storage_path) = match path.strip_prefix("/other") {
            Some(rest) => ("second", format!("/in{rest}")),
            None => ("files", format!("/{}{path}", account.name)),
        };
        json!({
            "path": path, "protocol": protocol, "via": via, "service": service, "storage": storage,
            "storage_path": storage_path, "size": content.len(), "sha256": sha256, "outcome": "success",
        })
    };

    let mut expected = Vec::new();
    for &(protocol, line) in DOWNLOADS {
        run(line);
        expected.push(expect("/source", protocol, None));
        // A download over HTTP may be recorded after the client has finished.
        await_events(&cluster, "file-downloaded", &expected);
    }
    expected.clear();
    for &(path, protocol, via, line) in ARRIVALS {
        run(line);
        expected.push(expect(path, protocol, Some(via)));
    }
    await_events(&cluster, "file-arrived", &expected);
    // Only lftp sets the time in a request of its own.
    await_events(&cluster, "attributes-set", &[json!({"protocol": "ftp"})]);
}

/// Waits until the events called `name` are exactly those with the `expected` fields.
#[track_caller]
fn await_events(cluster: &Cluster, name: &str, expected: &[Value]) {
    let events = eventually(name, limits::LINE, || {
        let mut events = read_journal(cluster, 0);
        events.retain(|event| event["event"] == name);
        if events.len() >= expected.len() {
            Ok(events)
        } else {
            Err(format!("{events:#?}"))
        }
    });
    assert_eq!(events.len(), expected.len(), "{events:#?}");
    for (event, fields) in events.iter().zip(expected) {
        for (key, value) in fields.as_object().unwrap() {
            assert_eq!(&event[key], value, "{key} in {event}");
        }
    }
}
