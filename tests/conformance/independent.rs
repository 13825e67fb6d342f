//! Runs the FTP rows against libunftp with its file system backend, a server that shares no code with Argosy.
//!
//! [`DIFFERENCES`] lists and explains each case in which libunftp behaves differently. The test fails on an unlisted
//! difference, and on a listed one that no longer occurs.

use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;

use rcgen::{CertifiedKey, generate_simple_self_signed};

use super::drivers::{Driver, Protocol, StepResponse};
use super::step::Outcome;
use super::table::rows;
use super::{Difference, FINAL_STATE, Row, Sandbox};
use crate::support::process::{self, Process};
use crate::support::{Account, Login, address, eventually, limits, repository_root, target_dir};

/// Row name, 1-based step number (or [`FINAL_STATE`] for the final folder contents), and libunftp's outcome.
type KnownDifference = (&'static str, usize, &'static str);

/// Known differences, grouped by cause.
const DIFFERENCES: &[(&str, &[KnownDifference])] = &[
    (
        "libunftp does not support MFMT",
        &[
            ("upload preserves the mtime", 1, "error 500"),
            ("upload preserves the mtime", 2, "different mtime"),
            ("replacing upload preserves the mtime", 1, "error 500"),
            ("replacing upload preserves the mtime", 2, "different mtime"),
            ("set the mtime of files and folders", 1, "error 500"),
            ("set the mtime of files and folders", 2, "different mtime"),
            ("set the mtime of files and folders", 3, "error 500"),
            ("set the mtime of files and folders", 4, "different mtime"),
            ("set the mtime of files and folders", 5, "error 500"),
            ("set the mtime of files and folders", 6, "different mtime"),
            ("cannot set the mtime of a missing file", 1, "error 500"),
            ("cannot modify through an escaping link", 5, "error 500"),
        ],
    ),
    (
        "libunftp does not support HASH, only its own SITE MD5",
        &[
            ("hash a file", 1, "error 500"),
            ("hash a file", 2, "error 500"),
            ("cannot hash a missing file", 1, "error 500"),
            ("cannot hash a folder", 1, "error 500"),
            ("cannot hash through an escaping link", 1, "error 500"),
            ("cannot hash through an escaping link", 2, "error 500"),
        ],
    ),
    (
        "libunftp does not support SITE CHMOD, and its MLST does not report modes",
        &[
            ("set the mode of files and folders", 1, "error 502"),
            ("set the mode of files and folders", 2, "error 0"),
            ("set the mode of files and folders", 3, "error 502"),
            ("set the mode of files and folders", 4, "error 0"),
            ("set the mode of files and folders", 5, "error 502"),
            ("set the mode of files and folders", 6, "error 0"),
            ("cannot set the mode of a missing file", 1, "error 502"),
            ("cannot modify through an escaping link", 6, "error 502"),
        ],
    ),
    (
        "STOR after REST truncates the file at the offset; RFC 3659 does not specify what happens to the rest",
        &[
            (
                "write at an offset without truncating",
                2,
                "6 bytes of different content",
            ),
            ("write at an offset without truncating", FINAL_STATE, "f (012abc)"),
        ],
    ),
    (
        "STOR after REST creates a missing file, padded with zeros up to the offset",
        &[
            ("cannot resume an upload of a missing file", 1, "success"),
            (
                "cannot resume an upload of a missing file",
                FINAL_STATE,
                r"f (\x00\x00\x00\x00\x00\x00\x00a small file\n)",
            ),
        ],
    ),
    (
        "libunftp uses one code for these file system errors; Argosy uses 553 for invalid names and 504 for \
             invalid requests",
        &[
            ("cannot move a folder into itself", 1, "error 550"),
            ("cannot download an overlong name", 1, "error 550"),
            ("cannot upload to an overlong name", 1, "error 550"),
            ("cannot create a folder with an overlong name", 1, "error 550"),
            ("cannot rename to an overlong name", 1, "error 550"),
        ],
    ),
    (
        "libunftp tries to remove its root directory and reports the failure as transient",
        &[("cannot remove the root folder", 1, "error 451")],
    ),
    (
        "libunftp resolves paths on disk, so `..` fails after a missing folder and above the root",
        &[
            ("`..` works after a missing folder", 1, "error 550"),
            ("`..` stops at the root folder", 1, "error 550"),
            ("upload cannot escape with `..`", 1, "error 550"),
            ("upload cannot escape with `..`", FINAL_STATE, ""),
        ],
    ),
    (
        "libunftp replaces invalid UTF-8 in names, both on disk and in listings",
        &[
            ("name with invalid UTF-8", 3, "different listing"),
            ("name with invalid UTF-8", 4, "different listing"),
            (
                "name with invalid UTF-8",
                FINAL_STATE,
                r"\xef\xbf\xbd\xef\xbf\xbd\xef\xbf\xbd\xef\xbf\xbd no text (a small file\n)",
            ),
            (GLOB_ROW, 1, "error 550"),
            (GLOB_ROW, 2, "different listing"),
            (
                GLOB_ROW,
                FINAL_STATE,
                r"\xef\xbf\xbd\xef\xbf\xbd\xef\xbf\xbd\xef\xbf\xbd (folder), \xfe\x80\xff (a small file\n)",
            ),
            (
                "rename, list and delete a name with invalid UTF-8",
                2,
                "different listing",
            ),
        ],
    ),
    (
        "MLST and MLSD describe the link instead of its target, and report it as a file",
        &[
            ("download, stat and list follow a link", 2, "different type or size"),
            ("download, stat and list follow a link", 4, "different type or size"),
            ("listing shows a link as a link", 1, "different listing"),
            ("cannot read through an escaping link", 5, "success"),
            ("dangling link is not found", 2, "success"),
            ("link loop is not followed", 2, "success"),
        ],
    ),
    (
        "libunftp renames only files and folders",
        &[
            ("renamed link keeps its target", 1, "error 550"),
            ("renamed link keeps its target", 2, "error 550"),
            (
                "renamed link keeps its target",
                FINAL_STATE,
                r"f (a small file\n), l (link to f)",
            ),
        ],
    ),
];

const GLOB_ROW: &str = "rename, list and delete a name with glob characters";

const PORT: u16 = 2121;

/// A running libunftp server with its own root folder.
struct IndependentServer {
    sandbox: Sandbox,
    address: Ipv4Addr,
    _process: Process,
    _folder: tempfile::TempDir,
}

/// Builds the server and returns the path of its binary. The build is a no-op if `tests/run` has already done it.
fn build_server() -> PathBuf {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let target_dir = target_dir().join("independent");
    let mut command = process::command(cargo);
    command
        .args(["build", "--quiet", "--locked", "--manifest-path"])
        .arg(repository_root().join("tests/independent/Cargo.toml"))
        .arg("--target-dir")
        .arg(&target_dir);
    process::run_with_timeout(command, b"", limits::BUILD).assert_ok();
    target_dir.join("debug/independent-ftp")
}

impl IndependentServer {
    fn start() -> Self {
        let program = build_server();
        let folder = crate::support::temp_dir();
        let path = |name: &str| folder.path().join(name);
        let home = path("files/home");
        std::fs::create_dir_all(&home).unwrap();
        let sandbox = Sandbox::new(folder.path(), home.clone());
        let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        std::fs::write(path("certificate"), cert.pem()).unwrap();
        std::fs::write(path("key"), signing_key.serialize_pem()).unwrap();
        let address = address::allocate_client();
        let mut command = process::command(program);
        command
            .arg(&home)
            .arg(format!("{address}:{PORT}"))
            .args([path("certificate"), path("key")]);
        let server = Process::start("libunftp", command, &path("log"));
        eventually("libunftp listens", limits::START, || {
            TcpStream::connect((address, PORT)).map_err(|error| error.to_string())
        });
        Self {
            sandbox,
            address,
            _process: server,
            _folder: folder,
        }
    }

    fn login(&self) -> Login {
        let account = Account {
            name: "anybody".to_owned(),
            password: "anything".to_owned(),
            key: PathBuf::new(),
            spec: serde_json::Value::Null,
            home: self.sandbox.home.clone(),
            bucket: None,
            codec: Default::default(),
        };
        Login {
            account,
            server: (self.address, PORT).into(),
            source_ip: address::allocate_client(),
            use_key: false,
        }
    }
}

/// Compares a response with the expected outcome. For errors only the code is compared, because messages differ between
/// servers.
fn compare_ignoring_messages(response: &StepResponse, expected: &Outcome) -> Result<(), String> {
    let actual = match (expected, response.code()) {
        (Outcome::Rejected(kind), Some(code)) if Protocol::Ftp.code(*kind) == Some(code) => return Ok(()),
        (_, Some(code)) => return Err(format!("error {code}")),
        (Outcome::Rejected(_), None) => "success",
        (Outcome::Mtime(_), None) => "different mtime",
        (Outcome::Metadata(..), None) => "different type or size",
        (Outcome::Entries(_) | Outcome::NameList(_), None) => "different listing",
        _ => return response.compare(expected),
    };
    response.compare(expected).map_err(|_| actual.to_owned())
}

#[test]
#[ignore = "full: builds a third-party FTP server"]
fn independent_ftp_server_has_only_known_differences() {
    let server = IndependentServer::start();
    for service_kind in ["ftp", "ftps"] {
        let mut driver = Driver::start(Protocol::Ftp, service_kind, &[server.login()]);
        let rows = rows();
        let is_supported = |row: &Row| row.skip_reason(Protocol::Ftp).is_none() && row.argosy_only.is_none();
        let supported = rows.iter().enumerate().filter(|(_, row)| is_supported(row));
        let differences: Vec<_> = supported
            .flat_map(|(number, row)| {
                server
                    .sandbox
                    .run(&mut driver, (number, row), compare_ignoring_messages)
            })
            .collect();
        assert_known_differences(&differences, service_kind);
    }
}

fn assert_known_differences(differences: &[Difference], service_kind: &str) {
    let known = || DIFFERENCES.iter().flat_map(|(_, entries)| *entries);
    let is_match = |difference: &Difference, (row, step, actual): &KnownDifference| {
        difference.row == *row && difference.step == *step && difference.actual == *actual
    };
    let unknown = differences
        .iter()
        .filter(|difference| !known().any(|known| is_match(difference, known)));
    let mut failures: Vec<_> = unknown
        .map(|difference| {
            format!(
                "({:?}, {}, {:?}): {}",
                difference.row, difference.step, difference.actual, difference.description
            )
        })
        .collect();
    let obsolete = known().filter(|known| !differences.iter().any(|difference| is_match(difference, known)));
    failures.extend(obsolete.map(|known| format!("known difference no longer occurs: {known:?}")));
    assert!(failures.is_empty(), "over {service_kind}:\n{}", failures.join("\n"));
}
