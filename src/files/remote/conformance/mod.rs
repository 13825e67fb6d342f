//! Checks that no backend skips an authorization. This is the lowest crate that can reach all backends.
//!
//! Each row of the table is a call with the checks that it needs. Each check is refused in turn: the call must fail, and
//! nothing may change. Then all other checks are refused and the call must succeed, so a row cannot omit one.

mod table;
mod trial;

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_model::catalog::testing::object;
use argosy_model::catalog::{
    Object, PosixStorage, Secret, SftpStorage, Storage, StorageBackend, StorageKeyState, View,
};
use argosy_model::clock::Clock;
use argosy_model::units::ByteSize;
use argosy_storage::encrypted::EncryptedBackend;
use argosy_storage::object::{MemoryBudget, ObjectBackend, ObjectContext, Unseal};
use argosy_storage::posix::{Faults, Posix};
use argosy_storage::testing::{Flavor, INTERFACE_SOURCES, ObjectServer, TestKeys, TestPolicy};
use argosy_storage::{Backend, Environment};
use futures_util::{StreamExt, stream};

use self::table::{UNCHECKED, rows};
use self::trial::{Question, Refusal, Sandbox};
use crate::connect::unobserved;
use crate::factory::{self, ConnectionCount, RemoteContext};
use crate::testing::sftp::Sshd;
use crate::testing::smb::Samba;

/// A set of the configurations below.
type Setups = u8;
/// A POSIX storage, with paths that have no link.
const PLAIN: Setups = 1;
/// A POSIX storage, with paths that go through a symbolic link.
const LINKED: Setups = 2;
const OBJECT: Setups = 4;
const REMOTE: Setups = 8;
/// A remote storage that cannot rename. It runs only the rows that name it.
const DIRECT: Setups = 16;
const POSIX: Setups = PLAIN | LINKED;
const ALL: Setups = POSIX | OBJECT | REMOTE;

const CONCURRENT_ROWS: usize = 4;
/// Parts of the names of rows that change a published file, which an encrypted storage leaves to the VFS.
const IN_PLACE: [&str; 6] = [
    "a rewrite",
    "an append",
    "an edit",
    "an untouched file",
    "a published upload",
    "with a size",
];

fn backend(storage: &Arc<Object<Storage>>) -> Arc<dyn Backend> {
    let environment = Environment {
        node: 1,
        instance_id: 1,
        clock: Clock::system(),
        buffers: Arc::default(),
        monitor: TestPolicy::allow_all(storage),
    };
    let inner = stored_backend(storage, environment.clone());
    if !storage.spec.encryption.enabled {
        return inner;
    }
    let mut view = Arc::<View>::default();
    TestKeys::install(Arc::make_mut(&mut view), &storage.name, StorageKeyState::InUse);
    Arc::new(EncryptedBackend {
        inner,
        storage: storage.name.clone(),
        keys: Arc::new(TestKeys),
        view: Arc::new(move || view.clone()),
        uploads: Arc::default(),
        origins: Arc::default(),
        environment,
    })
}

fn stored_backend(storage: &Arc<Object<Storage>>, environment: Environment) -> Arc<dyn Backend> {
    let unseal: Unseal = Arc::new(|_, secret| Box::pin(async move { Some(secret.sealed.into()) }));
    if storage.spec.posix().is_some() {
        return Posix::new(environment, Faults::default()).backend(storage.clone());
    }
    if storage.spec.is_remote() {
        let context = RemoteContext {
            gateways: Vec::new(),
            unseal,
            steps: unobserved(),
            requests: Arc::new(|_, _, _| {}),
            connections: ConnectionCount::default(),
            logins: None,
        };
        return factory::backend(storage, environment, context);
    }
    let context = ObjectContext {
        unseal,
        budget: MemoryBudget::new(1 << 30),
        ..ObjectContext::default()
    };
    Arc::new(ObjectBackend::new(storage, environment, context))
}

/// Returns the first deviation from the row.
async fn check_row(sandbox: &Sandbox, row: &table::Row, is_encrypted: bool) -> Result<(), String> {
    // Less than a chunk does not reach the server, so only the commit has to be authorized.
    let is_buffered = sandbox.setup == DIRECT && row.name.starts_with("WritableFile::write_at");
    if is_encrypted
        && (is_buffered || row.setups & sandbox.setup == 0 || IN_PLACE.iter().any(|part| row.name.contains(part)))
    {
        return Ok(());
    }

    if row.setups & sandbox.setup == 0 {
        let outcome = sandbox.run(row, Refusal::Only(Vec::new())).await;
        return outcome
            .result
            .err()
            .map(drop)
            .ok_or_else(|| "is supported, but the row does not say so".to_owned());
    }

    let needs: Vec<Vec<Question>> = row.needs.iter().flat_map(|need| sandbox.questions(need)).collect();
    for need in &needs {
        let outcome = sandbox.run(row, Refusal::Only(need.clone())).await;
        match (outcome.result, outcome.has_changed) {
            (Err(_), Some(false)) => {}
            (result, None) => return Err(format!("was not reached: {result:?}")),
            (Ok(()), _) => return Err(format!("succeeded without {need:?}")),
            (Err(_), _) => return Err(format!("changed something without {need:?}")),
        }
    }

    // The layer of encryption opens further files, and makes further checks.
    let refusal = if is_encrypted {
        Refusal::Only(Vec::new())
    } else {
        Refusal::AllBut(needs.concat())
    };
    let outcome = sandbox.run(row, refusal).await;
    outcome
        .result
        .map_err(|error| format!("failed with only the listed checks allowed: {error:?}"))
}

/// Checks the backend itself, and then with the layer of encryption.
async fn check_table(setup: Setups, mut spec: Storage) {
    check_rows(setup, spec.clone(), 0).await;
    spec.encryption.enabled = true;
    check_rows(setup, spec, rows().len()).await;
}

async fn check_rows(setup: Setups, spec: Storage, first_sandbox: usize) {
    let storage = &object("storage", spec);
    let backend = &backend(storage);

    let rows = rows()
        .into_iter()
        .filter(|row| setup != DIRECT || row.setups & DIRECT != 0);
    let results = stream::iter(rows.enumerate()).map(|(index, row)| async move {
        let sandbox = Sandbox::create(backend, storage, setup, first_sandbox + index)
            .await
            .unwrap();
        check_row(&sandbox, &row, storage.spec.encryption.enabled)
            .await
            .err()
            .map(|problem| format!("{} {problem}", row.name))
    });

    let problems: Vec<_> = results
        .buffer_unordered(CONCURRENT_ROWS)
        .filter_map(std::future::ready)
        .collect()
        .await;
    assert!(
        problems.is_empty(),
        "{:?}: {}",
        storage.spec.encryption,
        problems.join("\n")
    );
}

async fn check_posix(setup: Setups) {
    let root = tempfile::tempdir().unwrap();
    let backend = StorageBackend::Posix(PosixStorage {
        root: root.path().to_str().unwrap().to_owned(),
        reserve: ByteSize(0),
        ..PosixStorage::default()
    });
    check_table(
        setup,
        Storage {
            backend,
            ..Storage::default()
        },
    )
    .await;
}

#[tokio::test]
async fn posix_backend_makes_every_check() {
    check_posix(PLAIN).await;
}

#[tokio::test]
async fn posix_backend_makes_every_check_behind_a_link() {
    check_posix(LINKED).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn object_backend_makes_every_check() {
    let mut spec = ObjectServer::shared(Flavor::Minio).bucket().spec();
    let key = &mut spec["secret_access_key"];
    *key = serde_json::json!(Secret::new(key.as_str().unwrap().into()));
    check_table(OBJECT, serde_json::from_value(spec).unwrap()).await;
}

#[tokio::test]
#[ignore = "needs sshd"]
async fn remote_backend_makes_every_check() {
    for setup in [REMOTE, DIRECT] {
        let server = Sshd::start();
        let mut sftp = SftpStorage {
            host: "127.0.0.1".parse().unwrap(),
            port: Some(server.address.port()),
            host_keys: vec![server.host_key("ed25519")],
            ..SftpStorage::default()
        };
        sftp.remote.username = Some(Sshd::USER.to_owned());
        sftp.remote.password = Some(Secret::new(Sshd::PASSWORD.into()));
        sftp.remote.rename = setup == REMOTE;
        sftp.remote.max_connections = 16;
        check_table(
            setup,
            Storage {
                backend: StorageBackend::Sftp(sftp),
                ..Storage::default()
            },
        )
        .await;
    }
}

#[tokio::test]
#[ignore = "needs Samba"]
async fn smb_backend_makes_every_check() {
    for setup in [REMOTE, DIRECT] {
        let server = Samba::start();
        let spec = serde_json::json!({
            "type": "smb", "host": "127.0.0.1", "port": server.address.port(), "share": Samba::SHARE,
            "username": Samba::USER, "password": Samba::PASSWORD, "rename": setup == REMOTE, "max_connections": 16,
        });

        check_table(setup, argosy_storage::testing::storage_of(spec)).await;
    }
}

/// Returns the name and the body of each trait of the interface.
fn traits() -> impl Iterator<Item = (&'static str, &'static str)> {
    let items = INTERFACE_SOURCES
        .iter()
        .flat_map(|source| source.split("\npub trait ").skip(1));
    items.map(|item| {
        let (head, rest) = item.split_once('{').unwrap();
        (
            head.split([':', ' ']).next().unwrap(),
            rest.split_once("\n}").unwrap().0,
        )
    })
}

#[test]
fn table_covers_every_method_and_every_check() {
    let mut declared = BTreeSet::new();
    for (name, body) in traits() {
        assert!(
            name != "Policy" || !body.contains('{'),
            "a method of `Policy` has a default"
        );
        let methods = body
            .split(" fn ")
            .skip(1)
            .map(|rest| rest.split(['(', '<']).next().unwrap());
        declared.extend(methods.map(|method| format!("{name}::{method}")));
    }

    let mut covered = BTreeSet::new();
    for row in rows() {
        covered.insert(row.name.split(' ').next().unwrap().to_owned());
        let checks = row.needs.iter().flat_map(|need| &need.any_of);
        covered.extend(checks.map(|check| format!("Policy::{}", check.method())));
    }

    for (name, methods) in UNCHECKED {
        covered.extend(methods.split(' ').map(|method| format!("{name}::{method}")));
    }

    let differences: Vec<_> = declared.symmetric_difference(&covered).collect();
    assert!(
        differences.is_empty(),
        "each method needs a row or a place in `UNCHECKED`: {differences:?}"
    );
}
