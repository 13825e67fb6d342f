//! Test accounts, each with a password, an SSH key and its own home.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use argosy_storage::testing::{Bucket, Codec};
use serde_json::{Value, json};

use super::Cluster;
use super::process;

/// A test account and its credentials.
#[derive(Clone)]
pub struct Account {
    /// Account name.
    pub name: String,
    /// Plaintext password.
    pub password: String,
    /// Path of the private key, in OpenSSH format.
    pub key: PathBuf,
    /// Spec that is sent to the admin API.
    pub spec: Value,
    /// Path of the home folder on disk.
    pub home: PathBuf,
    /// The bucket that holds the home instead.
    pub bucket: Option<Bucket>,
    /// Converts the files in the home.
    pub codec: Codec,
}

/// Two key pairs shared by all tests in this process, because generating one is slow.
static KEYS: LazyLock<(tempfile::TempDir, [PathBuf; 2])> = LazyLock::new(|| {
    let folder = super::temp_dir();
    let keys = ["first", "second"].map(|name| {
        let key = folder.path().join(name);
        let mut command = process::command("ssh-keygen");
        command
            .args(["-q", "-t", "ed25519", "-N", "", "-C", name, "-f"])
            .arg(&key);
        process::run(command, b"").assert_ok();
        key
    });
    (folder, keys)
});

/// Returns the private key path of shared key pair 0 or 1.
pub fn test_key(number: usize) -> &'static Path {
    &KEYS.1[number]
}

/// Returns the OpenSSH public key line for the private key at `key`.
pub fn public_key(key: &Path) -> String {
    let file = key.with_extension("pub");
    std::fs::read_to_string(file).unwrap().trim().to_owned()
}

static NEXT_ID: AtomicU32 = AtomicU32::new(0);

impl Account {
    /// Builds an account with a unique name and credentials, without creating it in the cluster.
    pub fn new(cluster: &Cluster) -> Self {
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let name = format!("acct-{id}");
        let password = format!("pw number {id} \u{e9}");
        let spec = json!({
            "enabled": true,
            "password": password,
            "keys": [{"key": public_key(test_key(0))}],
            "home": {"storage": "files", "folder": format!("/{name}"), "grants": [argosy_model::catalog::Grant::full_access()]},
        });
        Self {
            home: cluster.path("files").join(&name),
            bucket: cluster.bucket.clone(),
            codec: cluster.codec.clone(),
            key: test_key(0).to_owned(),
            name,
            password,
            spec,
        }
    }

    /// Creates an account and waits until every node enforces it.
    pub fn create(cluster: &Cluster) -> Self {
        let account = Self::new(cluster);
        account.put(cluster, 0);
        account
    }

    /// Like [`create`](Self::create), for an account that may also create links.
    pub fn create_with_links(cluster: &Cluster) -> Self {
        let mut account = Self::new(cluster);
        account.allow_links();
        account.put(cluster, 0);
        account
    }

    /// Adds a grant for `links`, which a home does not allow by default, to the spec.
    pub fn allow_links(&mut self) {
        self.spec["grants"] = json!([{"path": "/", "allow": ["links"]}]);
    }

    /// Returns the account's path in the admin API.
    pub fn api_path(&self) -> String {
        format!("/api/v1/accounts/{}", self.name)
    }

    /// Sends the spec to `node` and waits until every node enforces it.
    #[track_caller]
    pub fn put(&self, cluster: &Cluster, node: usize) -> super::ApiResponse {
        let path = format!("{}?wait=enforced&timeout=10s", self.api_path());
        cluster.api(node).put(&path, &self.spec).assert_enforced()
    }

    /// Updates `fields` through `node` and waits until every node enforces the change. The password is unchanged unless
    /// `fields` includes it.
    #[track_caller]
    pub fn update(&mut self, cluster: &Cluster, node: usize, fields: Value) -> super::ApiResponse {
        self.merge(fields);
        self.put(cluster, node)
    }

    /// Updates `fields` through `node` and returns once the change is committed, possibly before it is enforced.
    #[track_caller]
    pub fn update_no_wait(&mut self, cluster: &Cluster, node: usize, fields: Value) -> super::ApiResponse {
        self.merge(fields);
        cluster.api(node).put(&self.api_path(), &self.spec).assert_ok()
    }

    fn merge(&mut self, fields: Value) {
        let spec = self.spec.as_object_mut().unwrap();
        spec.remove("password");
        for (name, value) in fields.as_object().unwrap() {
            spec.insert(name.clone(), value.clone());
        }
    }

    /// Writes a file directly into the home folder, bypassing the server, and returns its path on disk.
    pub fn write_file(&self, name: &str, content: &[u8]) -> PathBuf {
        std::fs::create_dir_all(&self.home).unwrap();
        let path = self.home.join(name);
        let content = &self.codec.encode(content);
        match &self.bucket {
            Some(bucket) => bucket.put(&format!("{}/{name}", self.name), content),
            None => std::fs::create_dir_all(path.parent().unwrap())
                .and_then(|()| std::fs::write(&path, content))
                .unwrap(),
        }
        path
    }

    /// Reads a file directly from the home folder.
    pub fn read_file(&self, name: &str) -> Option<Vec<u8>> {
        let stored = match &self.bucket {
            Some(bucket) => bucket.get(&format!("{}/{name}", self.name)),
            None => std::fs::read(self.home.join(name)).ok(),
        };
        stored.map(|stored| self.codec.decode(stored))
    }

    /// Creates a sparse file of `bytes` zeros directly in the home folder.
    ///
    /// Use this for long downloads whose content is not checked. It is instant and puts no load on the disk that the
    /// nodes sync to.
    pub fn write_sparse_file(&self, name: &str, bytes: u64) {
        std::fs::create_dir_all(&self.home).unwrap();
        let file = std::fs::File::create(self.home.join(name)).unwrap();
        file.set_len(bytes).unwrap();
    }

    /// Writes a client-side file outside the storages and returns its path.
    pub fn write_local_file(&self, cluster: &Cluster, name: &str, content: &[u8]) -> PathBuf {
        let path = cluster.path(&format!("{}-{name}", self.name));
        std::fs::write(&path, content).unwrap();
        path
    }

    /// Waits until `node` lists no session of this account.
    ///
    /// A closed session stays listed until its connection has been torn down, which the client can notice first.
    pub fn await_no_sessions(&self, cluster: &Cluster, node: usize) {
        super::eventually("all sessions are closed", super::limits::ENFORCED, || {
            let sessions = self.sessions(cluster, node);
            if sessions.is_empty() {
                Ok(())
            } else {
                Err(format!("node {node} still lists {sessions:?}"))
            }
        });
    }

    /// Returns this account's sessions on all nodes, as listed by `node`.
    pub fn sessions(&self, cluster: &Cluster, node: usize) -> Vec<Value> {
        let list = cluster.api(node).get("/api/v1/sessions").assert_ok().json();
        let mut all_sessions = Vec::new();
        collect_sessions(&list, &mut all_sessions);
        all_sessions
            .into_iter()
            .filter(|session| session["account"] == self.name.as_str())
            .collect()
    }
}

fn collect_sessions(value: &Value, found: &mut Vec<Value>) {
    match value {
        Value::Object(fields) if fields.contains_key("account") && fields.contains_key("id") => {
            found.push(value.clone());
        }
        Value::Object(fields) => fields.values().for_each(|field| collect_sessions(field, found)),
        Value::Array(items) => items.iter().for_each(|item| collect_sessions(item, found)),
        _ => {}
    }
}

/// Returns incompressible pseudo-random bytes that are determined by `seed`.
pub fn random_bytes(seed: u64, length: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.truncate(length);
    bytes
}
