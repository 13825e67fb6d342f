//! This node's secrets, held in memory and stored in `node.key`, either unencrypted or sealed with a passphrase.
//!
//! The keys are used by `authority`, `keyring` and `transport`.
//!
//! File format: the magic `ARGOKEY`, a format byte (1: unencrypted, 2: sealed), the body, and a CRC-32C of the body.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

use argosy_util::error::{Explain, Message};
use parking_lot::Mutex;
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, Zeroizing};

use super::data_dir::{IDENTITY_FILE, read_bounded, update_certificates, write_atomically};
use super::keyring::DataKey;
use super::seal::{Passphrase, SealingKey};
use super::{CertificateAuthority, KeyRing, NodeKey, limits};
use crate::NodeError;

pub(super) const SECRET_FILE: &str = "node.key";
const MAGIC: &[u8; 7] = b"ARGOKEY";
const PLAINTEXT: u8 = 1;
const SEALED: u8 = 2;

/// Contents of the key file, version 1.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct SecretsV1 {
    node_key: Vec<u8>,
    pub(super) ca_key: Option<Vec<u8>>,
    data_keys: BTreeMap<u32, [u8; 32]>,
    /// The certificates of `node_key` and `ca_key`, once either key has been rotated. They are stored here so that one
    /// atomic write replaces keys and certificates; `node.crt` and `ca.crt` are then copies.
    pub(super) certificates: Option<(Vec<u8>, Vec<u8>)>,
}

impl SecretsV1 {
    pub(super) fn ring(&self) -> KeyRing {
        KeyRing::new(self.data_keys.iter().map(|(id, key)| (*id, Zeroizing::new(*key))))
    }

    /// Creates the initial secrets of a node.
    pub(crate) fn new(node_key: &[u8], ca_key: Option<&[u8]>, data_key: Option<(u32, &DataKey)>) -> Self {
        Self {
            node_key: node_key.to_vec(),
            ca_key: ca_key.map(<[u8]>::to_vec),
            data_keys: data_key.map(|(id, key)| (id, **key)).into_iter().collect(),
            certificates: None,
        }
    }

    /// Replaces the node's own key and keeps the cluster's keys.
    pub(super) fn with_node_key(mut self, node_key: &[u8]) -> Self {
        self.node_key.zeroize();
        self.node_key = node_key.to_vec();
        self.certificates = None;
        self
    }
}

impl Drop for SecretsV1 {
    fn drop(&mut self) {
        self.node_key.zeroize();
        self.ca_key.zeroize();
        self.data_keys.values_mut().for_each(Zeroize::zeroize);
    }
}

/// This node's secrets, stored in `node.key` and cached in memory.
pub(crate) struct KeyStore {
    dir: PathBuf,
    secrets: Mutex<SecretsV1>,
    /// Serializes updates. It is separate from `secrets` because Raft reads the secrets and must not wait for disk I/O.
    update_lock: Mutex<()>,
    ring: KeyRing,
    /// Key that the file was sealed with. Later writes use the same key.
    seal: Option<SealingKey>,
    lock_file: File,
}

impl KeyStore {
    /// Reads the secrets from a directory created by [`Identity::create`](super::Identity::create) and locks it against
    /// other processes. Completes an interrupted rotation, so load the identity afterwards.
    ///
    /// Unsealing is slow, so do not call this on an async runtime thread.
    pub(crate) fn open(dir: &Path, passphrase: Option<&Passphrase>) -> Result<Self, NodeError> {
        let lock_file = lock_dir(dir)?;
        let (secrets, seal) = read(dir, passphrase)?;
        if let Some((node, ca)) = &secrets.certificates {
            update_certificates(dir, node, ca)?;
        }
        let ring = secrets.ring();
        Ok(Self {
            dir: dir.to_owned(),
            secrets: Mutex::new(secrets),
            update_lock: Mutex::new(()),
            ring,
            seal,
            lock_file,
        })
    }

    /// Releases the directory lock once the node has stopped, even if handles to it still exist.
    pub(crate) fn release(&self) {
        if let Err(error) = self.lock_file.unlock() {
            tracing::warn!(%error, "failed to unlock the data directory; it stays locked until the process exits");
        }
    }

    /// Returns `true` if the key file is sealed with a passphrase.
    pub(crate) fn is_sealed(&self) -> bool {
        self.seal.is_some()
    }

    /// Returns a copy of all secrets.
    pub(super) fn secrets(&self) -> SecretsV1 {
        self.lock().clone()
    }

    /// Returns the data keys.
    pub(crate) fn ring(&self) -> &KeyRing {
        &self.ring
    }

    /// Returns the node's private TLS key.
    pub(crate) fn node_key(&self) -> PrivatePkcs8KeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.lock().node_key.clone())
    }

    /// Returns the private key of the CA, if this node has it.
    pub(crate) fn ca_key(&self) -> Option<Zeroizing<Vec<u8>>> {
        self.lock().ca_key.clone().map(Zeroizing::new)
    }

    /// Returns the current CA, if this node has its private key. `initial` is its certificate before any rotation.
    pub(crate) fn ca(&self, initial: &CertificateDer<'static>) -> Result<Option<CertificateAuthority>, NodeError> {
        let secrets = self.lock().clone();
        let rotated = secrets.certificates.as_ref().map(|(_, ca)| ca.clone().into());
        let certificate = rotated.unwrap_or_else(|| initial.clone());
        let key = secrets.ca_key.as_deref();
        key.map(|key| CertificateAuthority::restore(certificate, key))
            .transpose()
    }

    /// Returns the certificates of the node and of the CA, if either key has been rotated on this node.
    pub(crate) fn rotated_certificates(&self) -> Option<(Vec<u8>, Vec<u8>)> {
        self.lock().certificates.clone()
    }

    /// Replaces the node's key, its certificate and the CA in one atomic step. Blocks on fsyncs.
    pub(crate) fn rotate(&self, key: &NodeKey, certificate: &[u8], ca: &CertificateAuthority) -> Result<(), NodeError> {
        let _guard = self.update_lock.lock();
        let mut secrets = self.lock().clone();
        secrets.node_key.zeroize();
        secrets.ca_key.zeroize();
        secrets.node_key = key.to_pkcs8().to_vec();
        secrets.ca_key = Some(ca.to_pkcs8().to_vec());
        secrets.certificates = Some((certificate.to_vec(), ca.certificate().to_vec()));
        write(&self.dir, &secrets, self.seal.as_ref())?;
        *self.lock() = secrets;
        if let Err(error) = update_certificates(&self.dir, certificate, ca.certificate()) {
            tracing::error!(%error, "node.crt or ca.crt is out of date; fix the cause and restart the node");
        }
        Ok(())
    }

    /// Stores a data key durably and then makes it available. Blocks on an fsync.
    pub(crate) fn add_data_key(&self, id: u32, key: &DataKey) -> Result<(), NodeError> {
        let _guard = self.update_lock.lock();
        let mut secrets = self.lock().clone();
        if secrets.data_keys.contains_key(&id) {
            return Ok(());
        }
        if secrets.data_keys.len() >= limits::MAX_DATA_KEYS {
            return Err(NodeError::new(format!(
                "this node already has the maximum of {} data keys",
                limits::MAX_DATA_KEYS
            )));
        }
        secrets.data_keys.insert(id, **key);
        write(&self.dir, &secrets, self.seal.as_ref())?;
        *self.lock() = secrets;
        self.ring.add(id, key.clone());
        Ok(())
    }

    /// Stores the private key of the CA, unless a rotation has stored one. Blocks on an fsync.
    pub(crate) fn set_ca_key(&self, key: &[u8]) -> Result<(), NodeError> {
        let _guard = self.update_lock.lock();
        let mut secrets = self.lock().clone();
        if secrets.certificates.is_some() || secrets.ca_key.as_deref() == Some(key) {
            return Ok(());
        }
        secrets.ca_key.zeroize();
        secrets.ca_key = Some(key.to_vec());
        write(&self.dir, &secrets, self.seal.as_ref())?;
        *self.lock() = secrets;
        Ok(())
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, SecretsV1> {
        // A panic under the lock cannot leave a partial update, because every update is a single assignment.
        self.secrets.lock()
    }
}

/// Rewrites the key file of a stopped node, sealed with `new` or unencrypted if it is `None`.
pub(crate) fn reseal(dir: &Path, current: Option<&Passphrase>, new: Option<&Passphrase>) -> Result<(), NodeError> {
    let _lock_file = lock_dir(dir)?;
    let (secrets, _) = read(dir, current)?;
    let seal = new.map(SealingKey::new).transpose()?;
    write(dir, &secrets, seal.as_ref())
}

/// Writes the key file atomically.
pub(super) fn write(dir: &Path, secrets: &SecretsV1, seal: Option<&SealingKey>) -> Result<(), NodeError> {
    let path = dir.join(SECRET_FILE);
    let to_error = |reason: String| NodeError::new(format!("failed to write key file {}: {reason}", path.display()));
    let plaintext = postcard::to_vec(secrets).map(Zeroizing::new);
    let plaintext = plaintext.map_err(|e| to_error(e.to_string()))?;
    let (format, body) = match seal {
        None => (PLAINTEXT, plaintext),
        Some(seal) => (
            SEALED,
            Zeroizing::new(seal.encrypt(&plaintext).map_err(|e| to_error(e.to_string()))?),
        ),
    };
    let mut bytes = Zeroizing::new(Vec::with_capacity(MAGIC.len() + 1 + body.len() + 4));
    bytes.extend_from_slice(MAGIC);
    bytes.push(format);
    bytes.extend_from_slice(&body);
    bytes.extend_from_slice(&crc32c::crc32c(&body).to_be_bytes());
    write_atomically(&path, &bytes, 0o600)
}

fn read(dir: &Path, passphrase: Option<&Passphrase>) -> Result<(SecretsV1, Option<SealingKey>), NodeError> {
    let path = dir.join(SECRET_FILE);
    let context = format!("failed to read key file {}", path.display());
    let to_error = |reason: &dyn Explain| NodeError::new(Message::caused(&context, reason));

    let bytes = read_bounded(&path, limits::MAX_SECRET_FILE_BYTES).map_err(|e| to_error(&e.to_string()))?;
    let bytes = Zeroizing::new(bytes);

    let (format, body) = bytes
        .strip_prefix(MAGIC)
        .and_then(<[u8]>::split_first)
        .ok_or_else(|| to_error(&"not a node key file"))?;
    if ![PLAINTEXT, SEALED].contains(format) {
        let reason = Message::hinted(
            format!("unsupported format {format}"),
            "the file may have been written by a newer release",
        );
        return Err(to_error(&reason));
    }

    let (body, checksum) = body
        .split_last_chunk::<4>()
        .ok_or_else(|| to_error(&"the file is truncated"))?;
    if crc32c::crc32c(body) != u32::from_be_bytes(*checksum) {
        return Err(to_error(&Message::hinted(
            "checksum mismatch",
            "restore the file from a backup or rejoin the cluster",
        )));
    }

    let decode = |body: &[u8]| postcard::from_bytes(body).map_err(|e| to_error(&e.to_string()));
    if *format == PLAINTEXT {
        return Ok((decode(body)?, None));
    }

    let passphrase = passphrase.ok_or_else(|| {
        to_error(&Message::hinted(
            "the file is sealed and no passphrase was given",
            "provide it as the systemd credential `argosy-node-key` or with --passphrase-file, --passphrase-prompt \
                 or --passphrase-stdin",
        ))
    })?;
    let (seal, plaintext) = SealingKey::decrypt(passphrase, body).map_err(|e| to_error(&e.to_string()))?;
    Ok((decode(&plaintext)?, Some(seal)))
}

/// Locks the directory against other processes until the returned file is dropped. The lock is taken on the identity
/// file, the only file that is never replaced, so that all processes lock the same inode.
fn lock_dir(dir: &Path) -> Result<File, NodeError> {
    let path = dir.join(IDENTITY_FILE);
    let context = format!("failed to lock {}", path.display());
    let to_error = |reason: &dyn Explain| NodeError::new(Message::caused(&context, reason));
    let file = File::open(&path).map_err(|e| to_error(&e.to_string()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(to_error(&Message::hinted(
            "another process is running this node or changing its key file",
            "stop it first",
        ))),
        Err(TryLockError::Error(error)) => Err(to_error(&error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::super::data_dir::tests::create_test_node;
    use super::*;

    fn passphrase(text: &str) -> Passphrase {
        Passphrase::new(Zeroizing::new(text.as_bytes().to_vec())).unwrap()
    }

    /// Returns `true` if any file in `dir` contains `secret`.
    fn dir_contains(dir: &Path, secret: &[u8]) -> bool {
        let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        files
            .map(|file| fs::read(file).unwrap())
            .any(|bytes| bytes.windows(secret.len()).any(|window| window == secret))
    }

    #[test]
    fn added_keys_survive_restart() {
        let dir = tempfile::tempdir().unwrap();
        create_test_node(dir.path());
        let key_store = KeyStore::open(dir.path(), None).unwrap();
        key_store.add_data_key(77, &Zeroizing::new([6; 32])).unwrap();
        key_store.set_ca_key(b"another").unwrap();
        drop(key_store);
        let key_store = KeyStore::open(dir.path(), None).unwrap();
        assert_eq!(key_store.ring().ids(), [1, 77]);
        assert_eq!(key_store.ca_key().unwrap().as_slice(), b"another");
    }

    #[test]
    fn sealed_file_leaks_no_secrets_after_adding_keys() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        create_test_node(dir);
        let node_key = KeyStore::open(dir, None).unwrap().node_key();
        assert!(dir_contains(dir, node_key.secret_pkcs8_der()) && dir_contains(dir, &[5; 32]));
        reseal(dir, None, Some(&passphrase("right"))).unwrap();
        let key_store = KeyStore::open(dir, Some(&passphrase("right"))).unwrap();
        assert!(key_store.is_sealed());
        assert_eq!(key_store.node_key(), node_key);
        key_store.add_data_key(2, &Zeroizing::new([6; 32])).unwrap();
        key_store.set_ca_key(b"another authority's key").unwrap();
        drop(key_store);
        for secret in [
            node_key.secret_pkcs8_der(),
            &[5; 32],
            &[6; 32],
            b"another authority's key",
        ] {
            assert!(!dir_contains(dir, secret), "{secret:?}");
        }
        let mode = fs::metadata(dir.join(SECRET_FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let key_store = KeyStore::open(dir, Some(&passphrase("right"))).unwrap();
        assert_eq!(key_store.ring().ids(), [1, 2]);
    }

    #[test]
    fn sealed_rotation_completes_after_crash_between_files() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let old = create_test_node(dir);
        reseal(dir, None, Some(&passphrase("right"))).unwrap();
        let key_store = KeyStore::open(dir, Some(&passphrase("right"))).unwrap();
        let first = key_store.ca(&old.ca_certificate).unwrap().unwrap();
        let (ca, _) = first.successor(old.cluster).unwrap();
        let key = NodeKey::generate().unwrap();
        let certificate = super::super::sign_csr(&ca, old.cluster, old.node, &key.create_csr().unwrap()).unwrap();
        key_store.rotate(&key, &certificate, &ca).unwrap();
        // A response to an earlier request for the old CA key arrives late.
        key_store.set_ca_key(&first.to_pkcs8()).unwrap();
        drop(key_store);
        assert!(!dir_contains(dir, &key.to_pkcs8()) && !dir_contains(dir, &ca.to_pkcs8()));

        update_certificates(dir, &old.certificate, &old.ca_certificate).unwrap();
        let key_store = KeyStore::open(dir, Some(&passphrase("right"))).unwrap();
        let new = super::super::Identity::load(dir).unwrap();
        assert_eq!(
            (&new.certificate, &new.ca_certificate),
            (&certificate, ca.certificate())
        );
        assert_eq!(key_store.node_key().secret_pkcs8_der(), &key.to_pkcs8()[..]);
        assert_eq!(key_store.ca_key(), Some(ca.to_pkcs8()));
    }

    #[test]
    fn missing_or_wrong_passphrase_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        create_test_node(dir);
        reseal(dir, None, Some(&passphrase("right"))).unwrap();
        let before = fs::read(dir.join(SECRET_FILE)).unwrap();
        for (attempt, expected) in [
            (None, "--passphrase-file"),
            (Some(passphrase("wrong")), "incorrect passphrase"),
        ] {
            let error = KeyStore::open(dir, attempt.as_ref()).err().unwrap().to_string();
            assert!(error.contains(expected), "{error}");
            let error = reseal(dir, attempt.as_ref(), None).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert_eq!(fs::read(dir.join(SECRET_FILE)).unwrap(), before);
        // Change the passphrase, then remove it.
        reseal(dir, Some(&passphrase("right")), Some(&passphrase("next"))).unwrap();
        assert!(KeyStore::open(dir, Some(&passphrase("right"))).is_err());
        reseal(dir, Some(&passphrase("next")), None).unwrap();
        assert_eq!(KeyStore::open(dir, None).unwrap().ring().ids(), [1]);
    }

    #[test]
    fn reseal_fails_while_node_is_running() {
        let dir = tempfile::tempdir().unwrap();
        create_test_node(dir.path());
        let running = KeyStore::open(dir.path(), None).unwrap();
        let error = reseal(dir.path(), None, Some(&passphrase("p"))).unwrap_err();
        assert!(error.to_string().contains("stop it first"), "{error}");
        running.release();
        reseal(dir.path(), None, Some(&passphrase("p"))).unwrap();
    }
}
