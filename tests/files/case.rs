//! Tests a storage on a case-insensitive file system, provided by an rclone mount.

use std::path::{Path, PathBuf};

use serde_json::json;

use crate::support::{Account, Login, Service, eventually, limits, process, shared_cluster};
use crate::web::file_api::curl;

/// A case-insensitive FUSE mount. Unmounts on drop.
struct CaseInsensitiveMount {
    mount_point: PathBuf,
    _rclone: process::Process,
}

impl CaseInsensitiveMount {
    /// Mounts `source` at `mount_point`.
    fn new(source: &Path, mount_point: PathBuf) -> Self {
        std::fs::create_dir_all(&mount_point).unwrap();
        let mut command = process::command("rclone");
        command
            .args([
                "mount",
                "--vfs-case-insensitive",
                "--vfs-cache-mode",
                "writes",
                "--cache-dir",
            ])
            .arg(mount_point.with_extension("cache"))
            .arg(source)
            .arg(&mount_point);
        let rclone = process::Process::start("rclone", command, &mount_point.with_extension("log"));
        let mount = Self {
            mount_point,
            _rclone: rclone,
        };
        eventually("the rclone mount", limits::LINE, || {
            let content = std::fs::read(mount.mount_point.join("OPEN/File"));
            content.map_err(|error| error.to_string())
        });
        mount
    }
}

impl Drop for CaseInsensitiveMount {
    fn drop(&mut self) {
        let mut command = process::command("fusermount3");
        command.args(["-u", "-z"]).arg(&self.mount_point);
        let _ = process::run(command, b"");
    }
}

#[test]
#[ignore = "full: needs FUSE"]
fn deny_grant_applies_to_every_letter_case() {
    let shared = shared_cluster();
    let source = shared.path("case-behind");
    for folder in ["open", "secret"] {
        std::fs::create_dir_all(source.join(folder)).unwrap();
        std::fs::write(source.join(folder).join("file"), folder).unwrap();
    }
    let mount = CaseInsensitiveMount::new(&source, shared.path("case"));
    let storage = "/api/v1/storages/case?wait=enforced";
    let spec = json!({"root": mount.mount_point, "durability": "relaxed", "reserve": 0, "case_insensitive": true});
    shared.api(0).put(storage, &spec).assert_enforced();
    let mut account = Account::create(&shared);
    let grants = json!([{"allow": ["all"]}, {"path": "/case/secret", "deny": ["all"]}]);
    let mounts = json!([{"path": "/case", "storage": "case", "folder": "/", "grants": grants}]);
    account.update(&shared, 0, json!({"mounts": mounts}));
    let service = Service::create_as(&shared, "http", &json!({}));
    for (index, node) in shared.nodes.iter().enumerate() {
        let login = Login::new(&shared, &account, index);
        for (path, allowed) in [
            ("/case/open/file", true),
            ("/case/OPEN/File", true),
            ("/case/secret/file", false),
            ("/case/SECRET/file", false),
            ("/case/Secret/FILE", false),
        ] {
            let output = login.sftp(&format!("get {path} /dev/null"));
            assert_eq!(
                output.status.success(),
                allowed,
                "{path} by SFTP: {}",
                output.combined()
            );
            let url = format!("http://{}:{}/api/files/v1/tree{path}", node.address, service.port);
            let request = curl(&account, &["-o", "/dev/null", "-w", "%{http_code}", &url]);
            let code = process::run(request, b"").assert_ok().stdout;
            assert_eq!(code == "200", allowed, "{path} by HTTP: {code}");
        }
        login.sftp("put /etc/hostname /case/SECRET/new").assert_failed();
        login
            .sftp(&format!(
                "put /etc/hostname /case/New-{index}\nget /case/NEW-{index} /dev/null"
            ))
            .assert_ok();
    }
    account.update(&shared, 0, json!({"mounts": []}));
    shared.api(0).delete(storage).assert_ok();
}
