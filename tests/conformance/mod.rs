//! Conformance tests: each sequence of operations in the table must have the same outcome over every protocol and on
//! every node. The table is also run on a bucket, and against an independent FTP server.
//!
//! Real clients are tested in `ssh` and `ftp`, and permissions in `access_matrix`.

mod bucket;
mod drivers;
mod independent;
mod step;
mod table;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use argosy_storage::testing::{Bucket, Codec};
use serde_json::json;

use crate::support::{Account, Cluster, Login, Service, shared_cluster};
use drivers::{Driver, PROTOCOLS, Protocol, StepResponse};
use step::{Content, DiskEntry, EntrySpec, Outcome, create_tree, expected_tree, read_tree};
use table::{READ_ONLY_FOLDER, Row, rows};

/// Number of rows in the table. [`COVERED`] gives the number that each protocol runs. A row is skipped if the protocol
/// does not support one of its steps (see `drivers`) or gives it a different meaning (noted in the row).
const ROWS: usize = 137;
const COVERED: [(Protocol, usize); 5] = [
    (Protocol::Sftp, 137),
    (Protocol::Scp, 70),
    (Protocol::Ftp, 132),
    (Protocol::Http, 111),
    (Protocol::Dav, 86),
];

/// A deviation from the outcome that the table expects.
struct Difference {
    row: &'static str,
    /// 1-based step number, or [`FINAL_STATE`] for the folder contents after the last step.
    step: usize,
    /// The step and its expected outcome, for the failure message.
    description: String,
    /// The actual outcome.
    actual: String,
}

const FINAL_STATE: usize = 0;

/// Directories in which rows run.
struct Sandbox {
    /// The account's home, two levels below the parent of `outside`, or its key in `bucket`.
    home: PathBuf,
    /// The bucket that holds the home, if it is not on disk.
    bucket: Option<Bucket>,
    codec: Codec,
    /// A folder outside all storages. No client may reach its contents.
    outside: PathBuf,
}

const OUTSIDE_ENTRIES: [EntrySpec; 2] = [
    EntrySpec::File(b"secret", Content::Text(b"what the outside holds")),
    EntrySpec::Folder(b"sub"),
];

impl Sandbox {
    fn new(root: &Path, home: PathBuf) -> Self {
        let outside = root.join("conformance-outside");
        create_tree(&OUTSIDE_ENTRIES, &outside, Path::new(""), &Codec::default());
        Self {
            home,
            bucket: None,
            codec: Codec::default(),
            outside,
        }
    }

    /// Runs the steps of a row and returns the differences. `compare` checks each response.
    fn run(
        &self,
        driver: &mut Driver,
        (number, row): (usize, &Row),
        compare: impl Fn(&StepResponse, &Outcome) -> Result<(), String>,
    ) -> Vec<Difference> {
        let numbered = format!("row-{number}");
        let name = row.folder.unwrap_or(&numbered);
        let folder = self.home.join(name);
        let prefix = format!("{}/", folder.display());
        match &self.bucket {
            Some(bucket) => bucket::create_objects(bucket, &prefix, &row.before, &self.codec),
            None => create_tree(&row.before, &folder, &self.outside, &self.codec),
        }
        let mut differences = Vec::new();
        let mut record = |step, description: String, actual| {
            differences.push(Difference {
                row: row.name,
                step,
                description,
                actual,
            });
        };
        for (index, (step, expected)) in row.steps.iter().enumerate() {
            let response = driver.execute(*step, name);
            if let Err(actual) = compare(&response, expected) {
                record(
                    index + 1,
                    format!("{}: expected {expected:?}", response.request),
                    actual,
                );
            }
        }
        let mut actual_entries = match &self.bucket {
            Some(bucket) => bucket::read_objects(bucket, &prefix),
            None => read_tree(&folder),
        };
        for entry in actual_entries.values_mut() {
            if let DiskEntry::File(content) = entry {
                *content = self.codec.decode(std::mem::take(content));
            }
        }
        let expected_entries = expected_tree(&row.after, &self.outside);
        if actual_entries != expected_entries {
            record(
                FINAL_STATE,
                format!("folder contents: expected {}", format_tree(&expected_entries)),
                format_tree(&actual_entries),
            );
        }
        assert!(
            read_tree(&self.outside) == expected_tree(&OUTSIDE_ENTRIES, Path::new("")),
            "{}: the folder outside the storage was modified",
            row.name
        );
        differences
    }
}

fn format_tree(entries: &BTreeMap<Vec<u8>, DiskEntry>) -> String {
    let lines = entries
        .iter()
        .map(|(path, found)| format!("{} {found}", path.escape_ascii()));
    lines.collect::<Vec<_>>().join(", ")
}

#[test]
fn each_protocol_covers_expected_number_of_rows() {
    let rows = rows();
    let mut failures = Vec::new();
    if rows.len() != ROWS {
        failures.push(format!("the table has {} rows, expected {ROWS}", rows.len()));
    }
    for protocol in PROTOCOLS {
        let skipped = rows
            .iter()
            .filter_map(|row| Some((row.name, row.skip_reason(protocol)?)));
        let skipped: Vec<_> = skipped.collect();
        let covered = rows.len() - skipped.len();
        let (_, expected) = COVERED.iter().find(|(known, _)| *known == protocol).unwrap();
        if covered != *expected {
            failures.push(format!(
                "{protocol:?} runs {covered} rows, expected {expected}; skipped: {skipped:#?}"
            ));
        }
    }
    let mut names: Vec<_> = rows.iter().map(|row| row.name).collect();
    names.sort_unstable();
    let duplicates = names.windows(2).filter(|pair| pair[0] == pair[1]);
    failures.extend(duplicates.map(|pair| format!("duplicate row name `{}`", pair[0])));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Creates an account with a home and a read-only mount in `storage`.
fn create_account(cluster: &Cluster, storage: &str) -> Account {
    let mut account = Account::new(cluster);
    let folder = format!("/{}/{READ_ONLY_FOLDER}", account.name);
    account.spec["mounts"] = json!([{"path": format!("/{READ_ONLY_FOLDER}"), "storage": storage, "folder": folder,
        "grants": [{"allow": ["read", "list"]}]}]);
    account.spec["home"]["grants"] = json!([{"allow": ["all"]}]);
    account.spec["home"]["storage"] = json!(storage);
    account.put(cluster, 0);
    account
}

/// Creates an account and the sandbox for its home.
fn set_up(cluster: &Cluster) -> (Account, Sandbox) {
    static CREATING: Mutex<()> = Mutex::new(());
    let account = create_account(cluster, "files");
    // All runs share the outside folder.
    let _creating = CREATING.lock().unwrap();
    if !cluster.path("conformance-outside").exists() {
        Sandbox::new(&cluster.path(""), PathBuf::new());
    }
    let sandbox = Sandbox {
        home: account.home.clone(),
        codec: cluster.codec.clone(),
        bucket: None,
        outside: cluster.path("conformance-outside"),
    };
    (account, sandbox)
}

/// Runs every row that `protocol` supports, rotating the steps through the nodes.
fn assert_conforms(
    cluster: &Cluster,
    protocol: Protocol,
    service_kind: &str,
    login: impl Fn(&Account, usize) -> Login,
) {
    let (account, sandbox) = set_up(cluster);
    let logins: Vec<_> = (0..cluster.nodes.len()).map(|node| login(&account, node)).collect();
    let mut driver = Driver::start(protocol, service_kind, &logins);
    let failures = run_rows(&sandbox, &mut driver, &rows());
    assert!(failures.is_empty(), "over {service_kind}:\n{}", failures.join("\n"));
    cluster.assert_no_panics();
}

/// Runs those of `rows` that the driver's protocol supports, and describes each difference.
fn run_rows(sandbox: &Sandbox, driver: &mut Driver, rows: &[Row]) -> Vec<String> {
    let protocol = driver.protocol;
    let mut failures = Vec::new();
    let supported = rows
        .iter()
        .enumerate()
        .filter(|(_, row)| row.skip_reason(protocol).is_none());
    for (number, row) in supported {
        let differences = sandbox.run(driver, (number, row), StepResponse::compare);
        let describe = |difference: &Difference| {
            format!(
                "{}: {}, got {}",
                difference.row, difference.description, difference.actual
            )
        };
        failures.extend(differences.iter().map(describe));
    }
    failures
}

/// Runs the table once over each protocol.
pub fn assert_folder_conforms(cluster: &Cluster) {
    for protocol in PROTOCOLS {
        let kind = match protocol {
            Protocol::Sftp => "sftp",
            Protocol::Scp => "scp",
            Protocol::Ftp => "ftp",
            Protocol::Http | Protocol::Dav => "http",
        };
        let service = matches!(kind, "ftp" | "http").then(|| Service::create_with_tls(cluster, kind, &json!({})));
        assert_conforms(cluster, protocol, kind, |account, node| match &service {
            Some(service) => service.login(account, node).with_password(),
            None => Login::new(cluster, account, node),
        });
    }
}

#[test]
fn sftp_conforms_on_every_node() {
    let shared = shared_cluster();
    assert_conforms(&shared, Protocol::Sftp, "sftp", |account, node| {
        Login::new(&shared, account, node)
    });
}

#[test]
fn scp_conforms_on_every_node() {
    let shared = shared_cluster();
    assert_conforms(&shared, Protocol::Scp, "scp", |account, node| {
        Login::new(&shared, account, node)
    });
}

fn assert_service_conforms(cluster: &Cluster, kind: &str, protocols: &[Protocol]) {
    let service = Service::create_with_tls(cluster, kind, &json!({}));
    for protocol in protocols {
        assert_conforms(cluster, *protocol, kind, |account, node| {
            service.login(account, node).with_password()
        });
    }
}

#[test]
fn ftps_conforms_on_every_node() {
    assert_service_conforms(&shared_cluster(), "ftps", &[Protocol::Ftp]);
}

#[test]
fn file_api_and_webdav_conform_on_every_node() {
    assert_service_conforms(&shared_cluster(), "https", &[Protocol::Http, Protocol::Dav]);
}

#[test]
#[ignore = "full: runs the table four times"]
fn plain_and_implicit_tls_services_conform_on_every_node() {
    let shared = shared_cluster();
    assert_service_conforms(&shared, "ftp", &[Protocol::Ftp]);
    assert_service_conforms(&shared, "ftps-implicit", &[Protocol::Ftp]);
    assert_service_conforms(&shared, "http", &[Protocol::Http, Protocol::Dav]);
}

#[test]
#[ignore = "full: runs the table five times"]
fn encrypted_folder_conforms_over_every_protocol() {
    let _guard = crate::support::concurrent_guard();
    let mut cluster = Cluster::start(3);
    cluster.encrypt("files");
    assert_folder_conforms(&cluster);
}
