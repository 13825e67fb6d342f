//! Real object stores, with a minimal client that shares no code with the backend under test.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{OnceLock, mpsc};
use std::time::{Duration, Instant};

use argosy_model::catalog::{Secret, Storage};
use aws_lc_rs::{digest, hmac};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use super::relay::{Fault, Relay, body_offset};

/// The access key ID for S3. Garage requires this format, and that of the secret.
pub const ACCESS_KEY_ID: &str = "GK7e577e577e577e577e577e57";
/// The secret access key for S3.
pub const SECRET_ACCESS_KEY: &str = "5ec2e7ab5ec2e7ab5ec2e7ab5ec2e7ab5ec2e7ab5ec2e7ab5ec2e7ab5ec2e7ab";
/// The region for S3.
pub const REGION: &str = "us-east-1";
/// Azurite's storage account.
pub const AZURE_ACCOUNT: &str = "testaccount";
/// The key of [`AZURE_ACCOUNT`].
pub const AZURE_KEY: &str = "dGVzdC1henVyZS1hY2NvdW50LWtleQ==";

const ADMIN_TOKEN: &str = "garage-admin-token";
const START_TIMEOUT: Duration = Duration::from_secs(90);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The kind of server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flavor {
    /// MinIO, for S3.
    Minio,
    /// MinIO with erasure coding over four drives, which a storage refuses.
    DistributedMinio,
    /// Garage, for S3 without conditional writes.
    Garage,
    /// Garage 2.2, which a storage refuses.
    OutdatedGarage,
    /// MinIO behind a relay that refuses conditional writes.
    Unconditional,
    /// SeaweedFS, for S3.
    SeaweedFs,
    /// Azurite, for Azure Blob Storage.
    Azurite,
}

impl Flavor {
    /// Returns the store on which claims are tested. Garage takes long to build, so only `tests/run --part garage` selects it.
    pub fn coordinated() -> Self {
        match std::env::var_os("ARGOSY_TEST_GARAGE") {
            Some(_) => Self::Garage,
            None => Self::Unconditional,
        }
    }

    fn garage_program(self) -> Option<PathBuf> {
        match self {
            Self::Garage => Some(target_dir().join("test-tools/garage/bin/garage")),
            Self::OutdatedGarage => Some(target_dir().join("test-tools/garage-2.2/bin/garage")),
            _ => None,
        }
    }
}

/// Converts a spec as the API takes it. Its secrets are not encrypted.
pub fn storage_of(mut spec: Value) -> Storage {
    for pointer in ["/password", "/secret_access_key", "/access_key", "/garage/admin_token"] {
        if let Some(secret) = spec.pointer_mut(pointer) {
            *secret = json!(Secret::new(secret.as_str().unwrap().into()));
        }
    }
    serde_json::from_value(spec).unwrap()
}

/// A running server. It is killed on drop, and by the kernel if the test process dies.
pub struct ObjectServer {
    flavor: Flavor,
    address: SocketAddr,
    /// The address of Garage's admin API.
    admin_address: SocketAddr,
    /// The relay that refuses conditional writes for [`Flavor::Unconditional`].
    front: Option<Relay>,
    child: Child,
    folder: tempfile::TempDir,
    /// Keeps the thread that spawned the child alive, because the parent-death signal fires when that thread exits.
    _spawner: mpsc::Sender<()>,
}

impl ObjectServer {
    /// Returns the server that all tests of this process share, starting it on first use.
    pub fn shared(flavor: Flavor) -> &'static Self {
        static SERVERS: [OnceLock<ObjectServer>; 7] = [const { OnceLock::new() }; 7];
        SERVERS[flavor as usize].get_or_init(|| Self::start(flavor))
    }

    /// Starts a server and waits until it accepts writes.
    pub fn start(flavor: Flavor) -> Self {
        let start = Instant::now();
        let mut server = Self::spawn(flavor);
        while !server.prepare() {
            let log = std::fs::read_to_string(server.folder.path().join("log")).unwrap();
            assert!(start.elapsed() < START_TIMEOUT, "{flavor:?} did not start:\n{log}");
            if server.child.try_wait().unwrap().is_some() {
                assert!(
                    log.contains("in use"),
                    "{flavor:?} exited; see tests/install.sh:\n{log}"
                );
                server = Self::spawn(flavor);
            }
            std::thread::sleep(Duration::from_millis(50));
        }

        if flavor == Flavor::Unconditional {
            let front = server.front.insert(Relay::start(server.address));
            front.inject(|request| {
                let condition = request.header("if-match").or(request.header("if-none-match"));
                condition.map(|_| Fault::Status(501))
            });
            server.address = front.address();
        }
        server
    }

    /// Runs a command of Garage and returns its output.
    fn garage(&self, line: &str) -> String {
        let output = Command::new(self.flavor.garage_program().unwrap())
            .current_dir(self.folder.path())
            .args(["-c", "config"])
            .args(line.split(' '))
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    }

    /// Returns the URL of Garage's admin API.
    pub fn admin_endpoint(&self) -> String {
        format!("http://{}", self.admin_address)
    }

    /// Creates a token for Garage's admin API with the given scope.
    pub fn admin_token(&self, scope: &str) -> String {
        let token = self.garage(&format!("admin-token create --quiet --scope {scope} test"));
        token.trim().to_owned()
    }

    /// Does the setup that needs a running server. Returns whether it accepts writes.
    fn prepare(&self) -> bool {
        if self.flavor.garage_program().is_some() {
            let garage = |line: &str| self.garage(line);
            garage(&format!("layout assign -z site -c 10G {:.16}", garage("node id -q")));
            garage("layout apply --version 1");
            garage(&format!("key import --yes {ACCESS_KEY_ID} {SECRET_ACCESS_KEY}"));
            garage(&format!("key allow --create-bucket {ACCESS_KEY_ID}"));
        }
        let bucket = self.bucket_named("ready");
        bucket.create().is_ok() && matches!(bucket.request("PUT", "ready", &[], b"ready"), Ok((200 | 201, _)))
    }

    fn spawn(flavor: Flavor) -> Self {
        let target = target_dir();
        std::fs::create_dir_all(target.join("test-data")).unwrap();
        let folder = tempfile::tempdir_in(target.join("test-data")).unwrap();
        let address = free_address();
        let admin_address = free_address();
        let log = File::create(folder.path().join("log")).unwrap();
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]).current_dir(folder.path());
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap());
        command.stderr(log).env("HOME", folder.path());

        let drives = match flavor {
            Flavor::DistributedMinio => "data{1...4}",
            _ => "data",
        };
        match flavor {
            Flavor::Minio | Flavor::DistributedMinio | Flavor::Unconditional => command
                .arg(target.join("test-tools/minio/bin/minio"))
                .args(["server", drives, "--quiet", "--address", &address.to_string()])
                .env("MINIO_ROOT_USER", ACCESS_KEY_ID)
                .env("MINIO_ROOT_PASSWORD", SECRET_ACCESS_KEY)
                .envs(["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")))
                // Allows the root disk, and reserves less memory.
                .env("MINIO_CI_CD", "on"),
            Flavor::Garage | Flavor::OutdatedGarage => {
                let rpc = free_address();
                let config = format!(
                    "metadata_dir = 'meta'\ndata_dir = 'data'\ndb_engine = 'sqlite'\nreplication_factor = 1\n\
                     compression_level = 'none'\nrpc_bind_addr = '{rpc}'\nrpc_public_addr = '{rpc}'\n\
                     rpc_secret = '{SECRET_ACCESS_KEY}'\n[s3_api]\ns3_region = '{REGION}'\napi_bind_addr = '{address}'\n\
                     [admin]\napi_bind_addr = '{admin_address}'\nadmin_token = '{ADMIN_TOKEN}'\n"
                );
                std::fs::write(folder.path().join("config"), config).unwrap();
                command
                    .arg(flavor.garage_program().unwrap())
                    .args(["-c", "config", "server"])
            }
            Flavor::SeaweedFs => {
                let ports = [
                    "master.port",
                    "master.port.grpc",
                    "volume.port",
                    "volume.port.grpc",
                    "filer.port",
                    "filer.port.grpc",
                    "s3.port.grpc",
                ];
                command
                    .arg(target.join("test-tools/seaweedfs/bin/weed"))
                    .args([
                        "-logtostderr",
                        "server",
                        "-dir=.",
                        "-ip=127.0.0.1",
                        "-ip.bind=127.0.0.1",
                        "-s3",
                        "-s3.port.iceberg=0",
                    ])
                    .args([
                        "-master.telemetry=false",
                        "-master.volumeSizeLimitMB=256",
                        "-volume.max=1000",
                    ])
                    .args(ports.map(|flag| format!("-{flag}={}", free_address().port())))
                    .arg(format!("-s3.port={}", address.port()))
                    .env("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID)
                    .env("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY)
            }
            Flavor::Azurite => command
                .arg(target.join("test-tools/azurite/node_modules/.bin/azurite-blob"))
                .args(["--blobHost", "127.0.0.1", "--blobPort", &address.port().to_string()])
                .args(["--inMemoryPersistence", "--disableTelemetry"])
                .args(["--skipApiVersionCheck", "--silent"])
                .env("AZURITE_ACCOUNTS", format!("{AZURE_ACCOUNT}:{AZURE_KEY}")),
        };
        let (spawner, dropped) = mpsc::channel();
        let (sender, spawned) = mpsc::channel();
        std::thread::spawn(move || {
            sender.send(command.spawn()).unwrap();
            let _ = dropped.recv();
        });
        Self {
            flavor,
            address,
            admin_address,
            front: None,
            child: spawned.recv().unwrap().unwrap(),
            folder,
            _spawner: spawner,
        }
    }

    /// Creates an empty bucket (a container, for Azurite) with a unique name.
    pub fn bucket(&self) -> Bucket {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        self.create_bucket(&format!("bucket-{}", NEXT.fetch_add(1, Ordering::Relaxed)))
    }

    /// Creates an empty bucket named `name`.
    pub fn create_bucket(&self, name: &str) -> Bucket {
        let bucket = self.bucket_named(name);
        successful(bucket.create());
        bucket
    }

    fn bucket_named(&self, name: &str) -> Bucket {
        Bucket {
            flavor: self.flavor,
            name: name.to_owned(),
            address: self.address,
            admin_address: self.admin_address,
        }
    }
}

impl Drop for ObjectServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A bucket or container. Its methods reach the server directly, as another tool would.
#[derive(Clone, Debug)]
pub struct Bucket {
    /// The kind of server.
    pub flavor: Flavor,
    /// Name of the bucket or container.
    pub name: String,
    /// Address of the server.
    pub address: SocketAddr,
    /// Address of Garage's admin API.
    pub admin_address: SocketAddr,
}

impl Bucket {
    /// Returns the spec of a storage on this bucket.
    pub fn spec(&self) -> Value {
        self.spec_at(self.address)
    }

    /// Starts a relay, and returns it with the spec of a storage that reaches this bucket through it.
    pub fn relayed(&self) -> (Relay, Value) {
        let relay = Relay::start(self.address);
        let spec = self.spec_at(relay.address());
        (relay, spec)
    }

    /// Returns the spec of a storage that reaches this bucket at `address`.
    pub fn spec_at(&self, address: SocketAddr) -> Value {
        let mut spec = match self.flavor {
            Flavor::Azurite => json!({
                "type": "azure",
                "endpoint": format!("http://{address}/{AZURE_ACCOUNT}"),
                "account": AZURE_ACCOUNT,
                "container": self.name,
                "access_key": AZURE_KEY,
            }),
            _ => json!({
                "type": "s3",
                "endpoint": format!("http://{address}"),
                "region": REGION,
                "bucket": self.name,
                "access_key_id": ACCESS_KEY_ID,
                "secret_access_key": SECRET_ACCESS_KEY,
            }),
        };

        if self.flavor.garage_program().is_some() {
            let endpoint = format!("http://{}", self.admin_address);
            spec["garage"] = json!({ "admin_endpoints": [endpoint], "admin_token": ADMIN_TOKEN });
        }
        spec
    }

    /// Writes an object. A key that ends with a slash is a folder marker.
    pub fn put(&self, key: &str, content: &[u8]) {
        successful(self.request("PUT", key, &[], content));
    }

    /// Returns the content of an object, or `None` if it does not exist.
    pub fn get(&self, key: &str) -> Option<Vec<u8>> {
        match self.request("GET", key, &[], b"") {
            Ok((404, _)) => None,
            response => Some(successful(response)),
        }
    }

    /// Deletes an object.
    pub fn delete(&self, key: &str) {
        successful(self.request("DELETE", key, &[], b""));
    }

    /// Returns the keys that start with `prefix`, in order. There must be at most 1,000.
    pub fn keys(&self, prefix: &str) -> Vec<String> {
        let (query, element) = match self.flavor {
            Flavor::Azurite => (
                vec![("comp", "list"), ("prefix", prefix), ("restype", "container")],
                "Name",
            ),
            _ => (vec![("list-type", "2"), ("prefix", prefix)], "Key"),
        };
        let keys = self.list(&query, element);
        assert!(keys.len() < 1_000, "too many keys below {prefix}");
        keys
    }

    /// Returns the keys of the S3 multipart uploads that were neither completed nor aborted.
    pub fn multipart_uploads(&self) -> Vec<String> {
        let mut keys = self.list(&[("uploads", "")], "Key");
        // Without a prefix, MinIO lists the uploads of all buckets.
        keys.retain(|key| !self.list(&[("prefix", key), ("uploads", "")], "Key").is_empty());
        keys
    }

    fn list(&self, query: &[(&str, &str)], element: &str) -> Vec<String> {
        let xml = String::from_utf8(successful(self.request("GET", "", query, b""))).unwrap();
        let tag = format!("<{element}>");
        let texts = xml.split(&tag).skip(1).map(|rest| rest.split('<').next().unwrap());
        texts
            .map(|text| quick_xml::escape::unescape(text).unwrap().into_owned())
            .collect()
    }

    fn create(&self) -> io::Result<(u16, Vec<u8>)> {
        match self.flavor {
            Flavor::Azurite => self.request("PUT", "", &[("restype", "container")], b""),
            _ => self.request("PUT", "", &[], b""),
        }
    }

    /// Sends a signed request and returns the status and the body. `query` must be sorted by name.
    pub fn request(&self, method: &str, key: &str, query: &[(&str, &str)], body: &[u8]) -> io::Result<(u16, Vec<u8>)> {
        let mut path = format!("/{}", self.name);
        if !key.is_empty() {
            path = format!("{path}/{}", encode(key).replace("%2F", "/"));
        }
        let pairs = query.iter().map(|(name, value)| format!("{name}={}", encode(value)));
        let encoded = pairs.collect::<Vec<_>>().join("&");
        let headers = match self.flavor {
            Flavor::Azurite => {
                path = format!("/{AZURE_ACCOUNT}{path}");
                self.sign_azure(method, &path, query, body.len())
            }
            _ => self.sign_s3(method, &path, &encoded),
        };
        let mut stream = TcpStream::connect(self.address)?;
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        // With HTTP/1.0 the response is not chunked.
        let head = format!(
            "{method} {path}?{encoded} HTTP/1.0\n{headers}content-length:{}\n\n",
            body.len()
        );
        stream.write_all(&[head.replace('\n', "\r\n").as_bytes(), body].concat())?;
        let mut response = Vec::new();
        // SeaweedFS sometimes keeps the connection open after its response, until the client closes its side.
        if self.flavor == Flavor::SeaweedFs {
            (&stream).take(1).read_to_end(&mut response)?;
            stream.set_read_timeout(Some(Duration::from_secs(5)))?;
            if stream.read_to_end(&mut response).is_err() {
                stream.shutdown(std::net::Shutdown::Write)?;
            }
        }
        stream.read_to_end(&mut response)?;
        let status = response
            .get(9..12)
            .and_then(|code| str::from_utf8(code).ok()?.parse().ok());
        let body = response.split_off(body_offset(&response));
        Ok((status.ok_or(io::ErrorKind::UnexpectedEof)?, body))
    }

    /// Returns the header lines for AWS Signature Version 4.
    fn sign_s3(&self, method: &str, path: &str, query: &str) -> String {
        let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
        let scope = format!("{}/{REGION}/s3/aws4_request", &time[..8]);
        let names = "host;x-amz-content-sha256;x-amz-date";
        let headers = format!(
            "host:{}\nx-amz-content-sha256:UNSIGNED-PAYLOAD\nx-amz-date:{time}\n",
            self.address
        );
        let request = format!("{method}\n{path}\n{query}\n{headers}\n{names}\nUNSIGNED-PAYLOAD");
        let hash = hex::encode(digest::digest(&digest::SHA256, request.as_bytes()));
        let secret = format!("AWS4{SECRET_ACCESS_KEY}").into_bytes();
        let key = scope.split('/').fold(secret, |key, part| sign(&key, part));
        let signature = hex::encode(sign(&key, &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{hash}")));
        let fields = format!("Credential={ACCESS_KEY_ID}/{scope}, SignedHeaders={names}, Signature={signature}");
        format!("{headers}authorization:AWS4-HMAC-SHA256 {fields}\n")
    }

    /// Returns the header lines for Azure's Shared Key authorization.
    fn sign_azure(&self, method: &str, path: &str, query: &[(&str, &str)], length: usize) -> String {
        let time = jiff::Timestamp::now().strftime("%a, %d %b %Y %H:%M:%S GMT");
        let headers = format!("x-ms-blob-type:BlockBlob\nx-ms-date:{time}\nx-ms-version:2023-11-03\n");
        let length = if length == 0 { String::new() } else { length.to_string() };
        let mut text = format!("{method}\n\n\n{length}\n\n\n\n\n\n\n\n\n{headers}/{AZURE_ACCOUNT}{path}");
        text.extend(query.iter().map(|(name, value)| format!("\n{name}:{value}")));
        let signature = BASE64_STANDARD.encode(sign(&BASE64_STANDARD.decode(AZURE_KEY).unwrap(), &text));
        format!(
            "{headers}host:{}\nauthorization:SharedKey {AZURE_ACCOUNT}:{signature}\n",
            self.address
        )
    }
}

fn target_dir() -> PathBuf {
    let default = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../target");
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(default, PathBuf::from)
}

fn free_address() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

#[track_caller]
fn successful(response: io::Result<(u16, Vec<u8>)>) -> Vec<u8> {
    let (status, body) = response.unwrap();
    assert!(status < 300, "status {status}: {}", String::from_utf8_lossy(&body));
    body
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
}

fn encode(text: &str) -> String {
    let encode_byte = |byte: u8| {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    text.bytes().map(encode_byte).collect()
}
