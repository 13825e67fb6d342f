//! Pushes files to real servers, and pulls them back.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use argosy_remote::testing::ftp::{FtpServer, Program};
use argosy_remote::testing::http::{DavProgram, DavServer};
use argosy_remote::testing::sftp::Sshd;
use argosy_remote::testing::smb::Samba;
use argosy_storage::testing::{Flavor, ObjectServer};
use serde_json::{Value, json};

use super::{Fixture, TIMEOUT, merge, put_object, sftp_storage, smb_storage};
use crate::support::account::random_bytes;
use crate::support::{Cluster, concurrent_guard, eventually};

/// The content of each file below a folder, by its relative path.
type Files = BTreeMap<String, Vec<u8>>;

/// A running server.
struct Partner {
    /// The spec of its storage.
    spec: Value,
    /// Reads all files in the storage, including temporary ones, without Argosy. It owns the server.
    read: Box<dyn Fn() -> Files>,
}

impl Partner {
    fn new<S: 'static>(spec: Value, server: S, root: fn(&S) -> PathBuf) -> Self {
        let read = Box::new(move || read_files(&root(&server)));
        Self { spec, read }
    }

    /// Starts OpenSSH, which rejects the requests `denied`. The storage has the settings `switches`.
    fn openssh(denied: &[&str], switches: Value) -> Self {
        let server = Sshd::start();
        server.configure("", denied);
        let mut spec = sftp_storage(&server);
        merge(&mut spec, switches);
        Self::new(spec, server, Sshd::home)
    }

    fn ftp(program: Program, security: &str) -> Self {
        let server = FtpServer::start(program, security == "implicit");
        let mut spec = json!({
            "type": "ftp", "host": "127.0.0.1", "port": server.port, "security": security, "root": "/files",
            "username": "anonymous", "password": "secret",
        });
        if security != "none" {
            spec["tls"] = json!({"ca_certificates": server.pem});
        }
        Self::new(spec, server, FtpServer::files)
    }

    fn webdav(program: DavProgram) -> Self {
        let server = DavServer::start(program, None);
        let spec =
            json!({"type": "webdav", "url": server.url, "username": DavServer::USER, "password": DavServer::PASSWORD});
        Self::new(spec, server, DavServer::root)
    }

    fn samba() -> Self {
        let server = Samba::start();
        Self::new(smb_storage(&server), server, Samba::root)
    }

    fn minio() -> Self {
        let bucket = ObjectServer::shared(Flavor::Minio).bucket();
        let spec = bucket.spec();
        let read = Box::new(move || {
            let keys = bucket.keys("exchange/").into_iter().chain(bucket.multipart_uploads());
            let keys = keys.filter(|key| !key.ends_with('/'));
            keys.map(|key| (key.clone(), bucket.get(&key).unwrap_or_default()))
                .collect()
        });
        Self { spec, read }
    }
}

/// Reads the files below `root`, while a transfer may be renaming them.
fn read_files(root: &Path) -> Files {
    let mut files = Files::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for path in fs::read_dir(folder)
            .into_iter()
            .flatten()
            .map(|entry| entry.unwrap().path())
        {
            if path.is_dir() {
                folders.push(path);
            } else {
                let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
                files.insert(name, fs::read(&path).unwrap_or_default());
            }
        }
    }
    files
}

#[track_caller]
fn await_files(description: &str, expected: &Files, read: impl Fn() -> Files) {
    eventually(description, TIMEOUT, || match read() {
        files if files == *expected => Ok(()),
        files => Err(format!(
            "{:?}",
            Vec::from_iter(files.iter().map(|(name, content)| (name, content.len())))
        )),
    });
}

fn push_and_pull(partner: &Partner) {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    put_object(&cluster, "storages/partner", &partner.spec);
    let remote = json!({"storage": "partner", "path": "/exchange"});
    let sizes = [
        ("empty", 0),
        ("\u{fc} 100%+#.csv", 1_000),
        ("sub/folder/large", 6_000_001),
    ];
    let mut files = Files::from(sizes.map(|(name, size)| (name.to_owned(), random_bytes(size as u64, size))));
    let on_server = |files: &Files| {
        let files = files
            .iter()
            .map(|(name, content)| (format!("exchange/{name}"), content.clone()));
        files.collect::<Files>()
    };
    let mut push = Fixture::new(&cluster);
    let mut pull = Fixture::new(&cluster);
    fs::create_dir_all(push.path("in/sub/folder")).unwrap();
    for (name, content) in &files {
        fs::write(push.path("in").join(name), content).unwrap();
    }
    let eager = json!({"source": {"recursive": true, "stable_for": "0s"}, "trigger": {"interval": "500ms"}});
    for fixture in [&mut push, &mut pull] {
        merge(&mut fixture.spec, eager.clone());
    }

    push.put(json!({"destinations": remote}));
    await_files("the pushed files", &on_server(&files), &partner.read);
    await_files("an empty source", &Files::new(), || read_files(&push.path("in")));

    let verify = if partner.spec["rename"] == false {
        "size"
    } else {
        "hash"
    };
    push.put(json!({"destinations": {"overwrite": "replace", "verify": verify}}));
    push.upload(0, &[("in/empty", b"replaced")]);
    files.insert("empty".to_owned(), b"replaced".to_vec());
    await_files("the replaced file", &on_server(&files), &partner.read);
    assert_eq!(push.await_events("transfer-completed", 4).len(), 4);

    pull.put(json!({"source": remote}));
    await_files("the pulled files", &files, || read_files(&pull.path("out")));
    await_files("an empty server", &Files::new(), &partner.read);
    assert_eq!(pull.await_events("transfer-delivered", 3).len(), 3);
    assert_eq!(
        super::search(&cluster, "--type transfer-retrying --type transfer-blocked"),
        [] as [Value; 0]
    );
    cluster.assert_no_panics();
}

/// Defines one test for each server.
macro_rules! partners {
    ($($(#[$tier:meta])? $name:ident: $partner:expr,)*) => {$(
        #[test]
        $(#[$tier])?
        fn $name() {
            push_and_pull(&$partner);
        }
    )*};
}

partners! {
    openssh: Partner::openssh(&[], json!({})),
    #[ignore = "full: one more server"]
    openssh_without_rename: Partner::openssh(&["rename", "posix-rename"], json!({"rename": false})),
    #[ignore = "full: one more server"]
    openssh_without_stat: Partner::openssh(&["stat", "lstat", "fstat", "setstat", "fsetstat"], json!({"stat": false})),
    #[ignore = "full: one more server"]
    vsftpd: Partner::ftp(Program::Vsftpd, "explicit"),
    #[ignore = "full: needs ProFTPD"]
    proftpd: Partner::ftp(Program::Proftpd, "implicit"),
    #[ignore = "full: needs libunftp"]
    libunftp: Partner::ftp(Program::Libunftp, "none"),
    #[ignore = "full: needs Apache"]
    apache_webdav: Partner::webdav(DavProgram::Apache),
    #[ignore = "full: one more server"]
    rclone_webdav: Partner::webdav(DavProgram::Rclone),
    #[ignore = "full: one more server"]
    samba: Partner::samba(),
    #[ignore = "full: one more server"]
    minio: Partner::minio(),
}
