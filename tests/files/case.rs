//! A storage whose file system does ignore case: a folder that rclone mounts so.

use std::path::{Path, PathBuf};

use serde_json::json;

use crate::support::{Account, Login, Service, eventually, limits, process, shared};
use crate::web::file_api::curl;

/// A folder that can be seen in any spelling; unmounted on drop.
struct Mounted {
    at: PathBuf,
    _rclone: process::Process,
}

impl Mounted {
    /// Shows `behind` at `at`.
    fn new(behind: &Path, at: PathBuf) -> Self {
        std::fs::create_dir_all(&at).unwrap();
        let mut command = process::command("rclone");
        command
            .args([
                "mount",
                "--vfs-case-insensitive",
                "--vfs-cache-mode",
                "writes",
                "--cache-dir",
            ])
            .arg(at.with_extension("cache"))
            .arg(behind)
            .arg(&at);
        let rclone = process::Process::start("rclone", command, &at.with_extension("log"));
        let mounted = Self { at, _rclone: rclone };
        eventually("rclone has mounted", limits::LINE, || {
            let found = std::fs::read(mounted.at.join("OPEN/File"));
            found.map_err(|error| error.to_string())
        });
        mounted
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let mut command = process::command("fusermount3");
        command.args(["-u", "-z"]).arg(&self.at);
        let _ = process::run(command, b"");
    }
}

#[test]
#[ignore = "full: needs FUSE"]
fn a_denial_holds_for_every_spelling_that_the_file_system_takes() {
    let shared = shared();
    let behind = shared.path("case-behind");
    for folder in ["open", "secret"] {
        std::fs::create_dir_all(behind.join(folder)).unwrap();
        std::fs::write(behind.join(folder).join("file"), folder).unwrap();
    }
    let mounted = Mounted::new(&behind, shared.path("case"));
    let storage = "/api/v1/storages/case?wait=enforced";
    let spec = json!({"root": mounted.at, "durability": "relaxed", "reserve": 0, "case_insensitive": true});
    shared.api(0).put(storage, &spec).enforced();
    let mut account = Account::create(&shared);
    let grants = json!([{"allow": ["all"]}, {"path": "/case/secret", "deny": ["all"]}]);
    let mounts = json!([{"path": "/case", "storage": "case", "folder": "/", "grants": grants}]);
    account.change(&shared, 0, json!({"mounts": mounts}));
    let service = Service::create_as(&shared, "http", &json!({}));
    for (at, node) in shared.nodes.iter().enumerate() {
        let login = Login::new(&shared, &account, at);
        for (path, taken) in [
            ("/case/open/file", true),
            ("/case/OPEN/File", true),
            ("/case/secret/file", false),
            ("/case/SECRET/file", false),
            ("/case/Secret/FILE", false),
        ] {
            let done = login.sftp(&format!("get {path} /dev/null"));
            assert_eq!(done.status.success(), taken, "{path} by SFTP: {}", done.said());
            let url = format!("http://{}:{}/api/files/v1/tree{path}", node.address, service.port);
            let ask = curl(&account, &["-o", "/dev/null", "-w", "%{http_code}", &url]);
            let code = process::run(ask, b"").ok().out;
            assert_eq!(code == "200", taken, "{path} by HTTP: {code}");
        }
        login.sftp("put /etc/hostname /case/SECRET/new").refused();
        login
            .sftp(&format!(
                "put /etc/hostname /case/New-{at}\nget /case/NEW-{at} /dev/null"
            ))
            .ok();
    }
    account.change(&shared, 0, json!({"mounts": []}));
    shared.api(0).delete(storage).ok();
}
