//! This node's secrets: in memory, and in the one secret file `node.key`, in the clear or sealed under a passphrase.
//!
//! What the keys are used for is left to `authority`, `keyring` and `transport`.
//!
//! The file: `ARGOKEY`, its form (1: in the clear, 2: sealed), the secrets in that form, CRC-32C of them.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, Zeroizing};

use super::folder::{IDENTITY_FILE, read_bounded, write_whole};
use super::keyring::DataKey;
use super::seal::{Passphrase, Seal};
use super::{Authority, KeyRing, limits};
use crate::NodeError;

pub(super) const SECRET_FILE: &str = "node.key";
const MAGIC: &[u8; 7] = b"ARGOKEY";
const CLEAR: u8 = 1;
const SEALED: u8 = 2;

/// The secret file's content, version 1.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct SecretsV1 {
    node_key: Vec<u8>,
    authority_key: Option<Vec<u8>>,
    data_keys: BTreeMap<u32, [u8; 32]>,
}

impl SecretsV1 {
    /// What a node begins with.
    pub(crate) fn new(node_key: &[u8], authority_key: Option<&[u8]>, data_key: Option<(u32, &DataKey)>) -> Self {
        Self {
            node_key: node_key.to_vec(),
            authority_key: authority_key.map(<[u8]>::to_vec),
            data_keys: data_key.map(|(id, key)| (id, **key)).into_iter().collect(),
        }
    }
}

impl Drop for SecretsV1 {
    fn drop(&mut self) {
        self.node_key.zeroize();
        self.authority_key.zeroize();
        self.data_keys.values_mut().for_each(Zeroize::zeroize);
    }
}

/// This node's secrets: on disk in `node.key`, and in memory.
pub(crate) struct Vault {
    folder: PathBuf,
    secrets: Mutex<SecretsV1>,
    /// Held over a change. The secrets stay readable meanwhile: consensus asks for them, and must not wait for a disk.
    changing: Mutex<()>,
    ring: KeyRing,
    /// Everything that is written later is sealed as what was read.
    seal: Option<Seal>,
    held: File,
}

impl Vault {
    /// Reads the secrets of a folder made by [`Identity::create`](super::Identity::create), and holds the folder: no
    /// other process opens them meanwhile. A sealed file takes a while: call it off the async threads.
    pub(crate) fn open(folder: &Path, passphrase: Option<&Passphrase>) -> Result<Self, NodeError> {
        let held = hold(folder)?;
        let (secrets, seal) = read(folder, passphrase)?;
        let ring = KeyRing::new(secrets.data_keys.iter().map(|(id, key)| (*id, Zeroizing::new(*key))));
        Ok(Self {
            folder: folder.to_owned(),
            secrets: Mutex::new(secrets),
            changing: Mutex::new(()),
            ring,
            seal,
            held,
        })
    }

    /// Lets others open the secrets: the node has stopped, though somebody still has a handle to it.
    pub(crate) fn release(&self) {
        if let Err(error) = self.held.unlock() {
            tracing::warn!(%error, "the node's folder stays locked until this process ends");
        }
    }

    /// Whether the file is sealed.
    pub(crate) fn is_sealed(&self) -> bool {
        self.seal.is_some()
    }

    /// The data keys.
    pub(crate) fn ring(&self) -> &KeyRing {
        &self.ring
    }

    /// The node's private key, for TLS.
    pub(crate) fn node_key(&self) -> PrivatePkcs8KeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.lock().node_key.clone())
    }

    /// The authority's private key, where this node holds it.
    pub(crate) fn authority_key(&self) -> Option<Zeroizing<Vec<u8>>> {
        self.lock().authority_key.clone().map(Zeroizing::new)
    }

    /// The authority itself, where this node holds its key.
    pub(crate) fn authority(&self, certificate: &CertificateDer<'static>) -> Result<Option<Authority>, NodeError> {
        self.authority_key()
            .map(|key| Authority::restore(certificate.clone(), &key))
            .transpose()
    }

    /// Keeps a data key: synced to disk first, then usable. Blocks for an fsync.
    pub(crate) fn add_data_key(&self, id: u32, key: &DataKey) -> Result<(), NodeError> {
        let _changing = self.changing.lock();
        let mut secrets = self.lock().clone();
        if secrets.data_keys.contains_key(&id) {
            return Ok(());
        }
        if secrets.data_keys.len() >= limits::DATA_KEYS_MAX {
            return Err(NodeError(format!(
                "this node already keeps {} data keys, the most it can",
                limits::DATA_KEYS_MAX
            )));
        }
        secrets.data_keys.insert(id, **key);
        write(&self.folder, &secrets, self.seal.as_ref())?;
        *self.lock() = secrets;
        self.ring.add(id, key.clone());
        Ok(())
    }

    /// Keeps the authority's key. Blocks for an fsync.
    pub(crate) fn set_authority_key(&self, key: &[u8]) -> Result<(), NodeError> {
        let _changing = self.changing.lock();
        let mut secrets = self.lock().clone();
        if secrets.authority_key.as_deref() == Some(key) {
            return Ok(());
        }
        secrets.authority_key.zeroize();
        secrets.authority_key = Some(key.to_vec());
        write(&self.folder, &secrets, self.seal.as_ref())?;
        *self.lock() = secrets;
        Ok(())
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, SecretsV1> {
        // A panic while it was held cannot leave a half-written value: every change is one assignment.
        self.secrets.lock()
    }
}

/// Writes the secrets of a stopped node anew: sealed under `next`, or in the clear.
pub(crate) fn reseal(folder: &Path, present: Option<&Passphrase>, next: Option<&Passphrase>) -> Result<(), NodeError> {
    let _held = hold(folder)?;
    let (secrets, _) = read(folder, present)?;
    let seal = next.map(Seal::new).transpose()?;
    write(folder, &secrets, seal.as_ref())
}

/// Writes the secret file whole.
pub(super) fn write(folder: &Path, secrets: &SecretsV1, seal: Option<&Seal>) -> Result<(), NodeError> {
    let path = folder.join(SECRET_FILE);
    let failed = |why: String| NodeError(format!("cannot write the node's secrets {}: {why}", path.display()));
    let clear = postcard::to_stdvec(secrets).map(Zeroizing::new);
    let clear = clear.map_err(|e| failed(e.to_string()))?;
    let (form, body) = match seal {
        None => (CLEAR, clear),
        Some(seal) => (
            SEALED,
            Zeroizing::new(seal.close(&clear).map_err(|e| failed(e.to_string()))?),
        ),
    };
    let mut bytes = Zeroizing::new(Vec::with_capacity(MAGIC.len() + 1 + body.len() + 4));
    bytes.extend_from_slice(MAGIC);
    bytes.push(form);
    bytes.extend_from_slice(&body);
    bytes.extend_from_slice(&crc32c::crc32c(&body).to_be_bytes());
    write_whole(&path, &bytes, 0o600)
}

fn read(folder: &Path, passphrase: Option<&Passphrase>) -> Result<(SecretsV1, Option<Seal>), NodeError> {
    let path = folder.join(SECRET_FILE);
    let failed = |why: String| NodeError(format!("cannot read the node's secrets {}: {why}", path.display()));
    let bytes = read_bounded(&path, limits::SECRET_FILE_BYTES_MAX).map_err(|e| failed(e.to_string()))?;
    let bytes = Zeroizing::new(bytes);
    let (form, body) = bytes
        .strip_prefix(MAGIC)
        .and_then(<[u8]>::split_first)
        .ok_or_else(|| failed("it is no node's key file".into()))?;
    if ![CLEAR, SEALED].contains(form) {
        let why = format!("its form {form} is unknown to this build; a newer release may have written it");
        return Err(failed(why));
    }
    let (body, sum) = body
        .split_last_chunk::<4>()
        .ok_or_else(|| failed("it is cut off".into()))?;
    if crc32c::crc32c(body) != u32::from_be_bytes(*sum) {
        return Err(failed(
            "its checksum is wrong; bring the file back from a backup, or join anew".into(),
        ));
    }
    let decode = |body: &[u8]| postcard::from_bytes(body).map_err(|e| failed(e.to_string()));
    if *form == CLEAR {
        return Ok((decode(body)?, None));
    }
    let passphrase = passphrase.ok_or_else(|| {
        failed(
            "it is sealed, and no passphrase was given. Hand it over as the systemd credential `argosy-node-key`, or \
             by --passphrase-file, --unlock-prompt or --unlock-stdin"
                .into(),
        )
    })?;
    let (seal, clear) = Seal::open(passphrase, body).map_err(|e| failed(e.to_string()))?;
    Ok((decode(&clear)?, Some(seal)))
}

/// Keeps other processes from the secrets for as long as the result lives. The identity is the one file that is never
/// replaced, so that everybody locks the same.
fn hold(folder: &Path) -> Result<File, NodeError> {
    let path = folder.join(IDENTITY_FILE);
    let failed = |why: String| NodeError(format!("cannot lock {}: {why}", path.display()));
    let file = File::open(&path).map_err(|e| failed(e.to_string()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(failed(
            "another process runs this node, or changes its key; stop it first".into(),
        )),
        Err(TryLockError::Error(error)) => Err(failed(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::super::folder::tests::made;
    use super::*;

    fn passphrase(text: &str) -> Passphrase {
        Passphrase::new(Zeroizing::new(text.as_bytes().to_vec())).unwrap()
    }

    /// Whether any file in `folder` holds these bytes.
    fn found(folder: &Path, secret: &[u8]) -> bool {
        let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        files
            .map(|file| fs::read(file).unwrap())
            .any(|bytes| bytes.windows(secret.len()).any(|window| window == secret))
    }

    #[test]
    fn added_keys_are_there_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        made(folder.path());
        let vault = Vault::open(folder.path(), None).unwrap();
        vault.add_data_key(77, &Zeroizing::new([6; 32])).unwrap();
        vault.set_authority_key(b"another").unwrap();
        drop(vault);
        let vault = Vault::open(folder.path(), None).unwrap();
        assert_eq!(vault.ring().ids(), [1, 77]);
        assert_eq!(vault.authority_key().unwrap().as_slice(), b"another");
    }

    #[test]
    fn a_sealed_file_holds_no_secret_that_can_be_found_and_stays_sealed_when_keys_are_added() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        made(folder);
        let node_key = Vault::open(folder, None).unwrap().node_key();
        assert!(found(folder, node_key.secret_pkcs8_der()) && found(folder, &[5; 32]));
        reseal(folder, None, Some(&passphrase("right"))).unwrap();
        let vault = Vault::open(folder, Some(&passphrase("right"))).unwrap();
        assert!(vault.is_sealed());
        assert_eq!(vault.node_key(), node_key);
        vault.add_data_key(2, &Zeroizing::new([6; 32])).unwrap();
        vault.set_authority_key(b"another authority's key").unwrap();
        drop(vault);
        for secret in [
            node_key.secret_pkcs8_der(),
            &[5; 32],
            &[6; 32],
            b"another authority's key",
        ] {
            assert!(!found(folder, secret), "{secret:?}");
        }
        let mode = fs::metadata(folder.join(SECRET_FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let vault = Vault::open(folder, Some(&passphrase("right"))).unwrap();
        assert_eq!(vault.ring().ids(), [1, 2]);
    }

    #[test]
    fn a_missing_or_wrong_passphrase_opens_and_changes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        made(folder);
        reseal(folder, None, Some(&passphrase("right"))).unwrap();
        let before = fs::read(folder.join(SECRET_FILE)).unwrap();
        for (given, word) in [
            (None, "--passphrase-file"),
            (Some(passphrase("wrong")), "not the passphrase"),
        ] {
            let error = Vault::open(folder, given.as_ref()).err().unwrap().to_string();
            assert!(error.contains(word), "{error}");
            let error = reseal(folder, given.as_ref(), None).unwrap_err().to_string();
            assert!(error.contains(word), "{error}");
        }
        assert_eq!(fs::read(folder.join(SECRET_FILE)).unwrap(), before);
        // Another one takes its place, and then none.
        reseal(folder, Some(&passphrase("right")), Some(&passphrase("next"))).unwrap();
        assert!(Vault::open(folder, Some(&passphrase("right"))).is_err());
        reseal(folder, Some(&passphrase("next")), None).unwrap();
        assert_eq!(Vault::open(folder, None).unwrap().ring().ids(), [1]);
    }

    #[test]
    fn the_secrets_of_a_running_node_are_not_sealed_anew_behind_its_back() {
        let folder = tempfile::tempdir().unwrap();
        made(folder.path());
        let running = Vault::open(folder.path(), None).unwrap();
        let error = reseal(folder.path(), None, Some(&passphrase("p"))).unwrap_err();
        assert!(error.to_string().contains("stop it first"), "{error}");
        running.release();
        reseal(folder.path(), None, Some(&passphrase("p"))).unwrap();
    }
}
