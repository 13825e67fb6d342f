//! Reads and writes the identity files in a node's data directory: `identity`, `node.crt` and `ca.crt`.
//!
//! The only secret file, `node.key`, is handled by `key_file`.
//!
//! Each file is written atomically: it is written under a temporary name, synced and renamed, and then the directory is
//! synced. `identity` is written last, so its presence implies that the directory is complete.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use argosy_util::error::{Explain, Message};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};

use super::key_file::{self, SecretsV1};
use super::seal::SealingKey;
use super::{ClusterId, decode_hex, limits};
use crate::{NodeError, NodeId, PeerAddress};

/// An invalid identity file.
#[derive(Debug, thiserror::Error)]
enum IdentityFileError {
    #[error("the first line is not {IDENTITY_HEADER:?}; the file may have been written by a newer release")]
    UnknownFormat,
    #[error("missing line {0:?}")]
    MissingLine(String),
    #[error("expected line {name:?}, found {line:?}")]
    UnexpectedLine { name: String, line: String },
    #[error("invalid node ID: {0}")]
    NodeId(#[source] std::num::ParseIntError),
    #[error("invalid address: {0}")]
    Address(#[source] crate::PeerAddressError),
    #[error("invalid peer line {0:?}")]
    Peer(String),
    #[error(transparent)]
    Hex(#[from] super::HexError),
}

pub(super) const IDENTITY_FILE: &str = "identity";
const IDENTITY_HEADER: &str = "argosy-identity 1";
const NODE_CERTIFICATE_FILE: &str = "node.crt";
const CA_CERTIFICATE_FILE: &str = "ca.crt";

/// A member that was known when this node was created. Used as a contact until the first log entry arrives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownPeer {
    pub(crate) node: NodeId,
    /// Address for connections from other nodes.
    pub(crate) address: PeerAddress,
    /// SHA-256 of the member's public key.
    pub(crate) fingerprint: [u8; 32],
    /// SHA-256 of the key that the member is changing to, if any.
    pub(crate) next_fingerprint: Option<[u8; 32]>,
}

/// Public identity of this node. Contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    pub(crate) name: String,
    /// Address at which other nodes reach this node.
    pub(crate) peer_address: PeerAddress,
    /// Members that were known when this node was created.
    pub(crate) peers: Vec<KnownPeer>,
    pub(crate) certificate: CertificateDer<'static>,
    pub(crate) ca_certificate: CertificateDer<'static>,
}

impl Identity {
    /// Loads the identity from an initialized data directory.
    pub(crate) fn load(dir: &Path) -> Result<Self, NodeError> {
        let path = dir.join(IDENTITY_FILE);
        let context = format!("failed to read node identity {}", path.display());
        let to_error = |reason: &dyn Explain| NodeError::new(Message::caused(&context, reason));
        if !path.exists() {
            return Err(to_error(&Message::hinted(
                "the file does not exist",
                "run `argosy init` or `argosy join` first",
            )));
        }
        let text = read_bounded(&path, limits::MAX_IDENTITY_FILE_BYTES).map_err(|e| to_error(&e.to_string()))?;
        let text = String::from_utf8(text).map_err(|_| to_error(&"not valid UTF-8"))?;
        let certificate = read_certificate(&dir.join(NODE_CERTIFICATE_FILE))?;
        let ca_certificate = read_certificate(&dir.join(CA_CERTIFICATE_FILE))?;
        let identity = parse_identity(&text, certificate, ca_certificate).map_err(|e| to_error(&e.to_string()))?;
        let subject = super::node_of_certificate(&identity.certificate).map_err(|e| to_error(&e.to_string()))?;
        if subject != (identity.cluster, identity.node) {
            return Err(to_error(&format!(
                "{NODE_CERTIFICATE_FILE} belongs to node {} of cluster {}",
                subject.1, subject.0
            )));
        }
        Ok(identity)
    }

    /// Writes the identity and the initial secrets to `dir`, which must be missing or empty. The secrets are sealed if
    /// `seal` is given.
    ///
    /// If `marker` is given, an empty file with that name is written before the identity. It therefore exists whenever
    /// the identity does, even after a crash.
    pub(crate) fn create(
        &self,
        dir: &Path,
        secrets: &SecretsV1,
        seal: Option<&SealingKey>,
        marker: Option<&str>,
    ) -> Result<(), NodeError> {
        create_empty_dir(dir)?;
        key_file::write(dir, secrets, seal)?;
        write_atomically(
            &dir.join(NODE_CERTIFICATE_FILE),
            to_pem(&self.certificate).as_bytes(),
            0o644,
        )?;
        write_atomically(
            &dir.join(CA_CERTIFICATE_FILE),
            to_pem(&self.ca_certificate).as_bytes(),
            0o644,
        )?;
        if let Some(marker) = marker {
            write_atomically(&dir.join(marker), b"", 0o644)?;
        }
        write_atomically(&dir.join(IDENTITY_FILE), format_identity(self).as_bytes(), 0o644)
    }
}

/// Fails unless `dir` is missing or empty.
pub(crate) fn check_empty(dir: &Path) -> Result<(), NodeError> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(NodeError::new(format!(
            "failed to read directory {}: {error}",
            dir.display()
        ))),
        Ok(mut entries) => match entries.next() {
            None => Ok(()),
            Some(_) => Err(NodeError::new(Message::hinted(
                format!("{} is not empty", dir.display()),
                "choose another directory or move the existing one away",
            ))),
        },
    }
}

fn create_empty_dir(dir: &Path) -> Result<(), NodeError> {
    check_empty(dir)?;
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(|e| NodeError::new(format!("failed to create directory {}: {e}", dir.display())))?;
    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        sync_dir(parent)?;
    }
    Ok(())
}

pub(crate) fn write_atomically(path: &Path, bytes: &[u8], mode: u32) -> Result<(), NodeError> {
    let mut temp_path = path.as_os_str().to_owned();
    temp_path.push(".new");
    let temp_path = PathBuf::from(temp_path);
    let write = || -> io::Result<()> {
        match fs::remove_file(&temp_path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&temp_path)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&temp_path, path)
    };
    write().map_err(|e| NodeError::new(format!("failed to write {}: {e}", path.display())))?;
    path.parent().map_or(Ok(()), sync_dir)
}

fn sync_dir(dir: &Path) -> Result<(), NodeError> {
    File::open(dir)
        .and_then(|dir| dir.sync_all())
        .map_err(|e| NodeError::new(format!("failed to sync directory {}: {e}", dir.display())))
}

pub(super) fn read_bounded(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(max_bytes + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes {
        return Err(io::Error::other(format!("the file is larger than {max_bytes} bytes")));
    }
    Ok(bytes)
}

fn read_certificate(path: &Path) -> Result<CertificateDer<'static>, NodeError> {
    let to_error = |reason: String| NodeError::new(format!("failed to read certificate {}: {reason}", path.display()));
    let bytes = read_bounded(path, limits::MAX_IDENTITY_FILE_BYTES).map_err(|e| to_error(e.to_string()))?;
    CertificateDer::from_pem_slice(&bytes).map_err(|e| to_error(e.to_string()))
}

/// Replaces `node.crt` and `ca.crt`, unless they already contain these certificates.
pub(super) fn update_certificates(dir: &Path, node: &[u8], ca: &[u8]) -> Result<(), NodeError> {
    for (name, certificate) in [(NODE_CERTIFICATE_FILE, node), (CA_CERTIFICATE_FILE, ca)] {
        let path = dir.join(name);
        if !read_certificate(&path).is_ok_and(|stored| *stored == *certificate) {
            write_atomically(&path, to_pem(certificate).as_bytes(), 0o644)?;
        }
    }
    Ok(())
}

/// Encodes a DER certificate as PEM.
pub(crate) fn to_pem(certificate: &[u8]) -> String {
    let text = STANDARD.encode(certificate);
    let lines: Vec<&str> = text
        .as_bytes()
        .chunks(64)
        .filter_map(|line| std::str::from_utf8(line).ok())
        .collect();
    format!(
        "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
        lines.join("\n")
    )
}

fn format_identity(identity: &Identity) -> String {
    let mut text = format!(
        "{IDENTITY_HEADER}\ncluster {}\nnode {}\nname {}\naddress {}\n",
        identity.cluster, identity.node, identity.name, identity.peer_address
    );
    for peer in identity.peers.iter().take(limits::MAX_KNOWN_PEERS) {
        text += &format!(
            "peer {} {} {} {}\n",
            peer.node,
            peer.address,
            hex::encode(peer.fingerprint),
            peer.next_fingerprint.map_or_else(|| "-".to_owned(), hex::encode)
        );
    }
    text
}

fn parse_identity(
    text: &str,
    certificate: CertificateDer<'static>,
    ca_certificate: CertificateDer<'static>,
) -> Result<Identity, IdentityFileError> {
    let mut lines = text.lines();
    if lines.next() != Some(IDENTITY_HEADER) {
        return Err(IdentityFileError::UnknownFormat);
    }

    let mut field = |name: &str| {
        let line = lines
            .next()
            .ok_or_else(|| IdentityFileError::MissingLine(name.to_owned()))?;
        line.strip_prefix(name)
            .and_then(|rest| rest.strip_prefix(' '))
            .map(str::to_owned)
            .ok_or_else(|| IdentityFileError::UnexpectedLine {
                name: name.to_owned(),
                line: line.to_owned(),
            })
    };

    let cluster = field("cluster")?.parse()?;
    let node = NodeId(field("node")?.parse().map_err(IdentityFileError::NodeId)?);
    let name = field("name")?;
    let peer_address = field("address")?.parse().map_err(IdentityFileError::Address)?;
    let peers = lines
        .take(limits::MAX_KNOWN_PEERS)
        .map(parse_peer)
        .collect::<Result<_, _>>()?;
    Ok(Identity {
        cluster,
        node,
        name,
        peer_address,
        peers,
        certificate,
        ca_certificate,
    })
}

fn parse_peer(line: &str) -> Result<KnownPeer, IdentityFileError> {
    let invalid = || IdentityFileError::Peer(line.to_owned());
    match line.split(' ').collect::<Vec<_>>().as_slice() {
        ["peer", node, address, fingerprint, next] => Ok(KnownPeer {
            node: NodeId(node.parse().map_err(|_| invalid())?),
            address: address.parse().map_err(|_| invalid())?,
            fingerprint: decode_hex(fingerprint)?,
            next_fingerprint: (*next != "-").then(|| decode_hex(next)).transpose()?,
        }),
        _ => Err(invalid()),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::os::unix::fs::PermissionsExt;

    use zeroize::Zeroizing;

    use super::super::key_file::SECRET_FILE;
    use super::*;
    use crate::identity::{CertificateAuthority, KeyStore, NodeKey, sign_csr};

    /// Creates the data directory of a node whose data key is `[5; 32]`.
    pub(in super::super) fn create_test_node(dir: &Path) -> Identity {
        let cluster = ClusterId([9; 16]);
        let ca = CertificateAuthority::generate(cluster).unwrap();
        let key = NodeKey::generate().unwrap();
        let certificate = sign_csr(&ca, cluster, NodeId(3), &key.create_csr().unwrap()).unwrap();

        let identity = Identity {
            cluster,
            node: NodeId(3),
            name: "node-c".into(),
            peer_address: "10.0.0.3:7400".parse().unwrap(),
            peers: vec![KnownPeer {
                node: NodeId(1),
                address: "[fd00::1]:7400".parse().unwrap(),
                fingerprint: [8; 32],
                next_fingerprint: Some([7; 32]),
            }],
            certificate,
            ca_certificate: ca.certificate().clone(),
        };

        let data_key = Zeroizing::new([5; 32]);
        let ca_key = ca.to_pkcs8();
        let secrets = SecretsV1::new(&key.to_pkcs8(), Some(&ca_key), Some((1, &data_key)));
        identity.create(dir, &secrets, None, None).unwrap();

        identity
    }

    #[test]
    fn identity_round_trips_and_only_key_file_has_secrets() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("cluster");
        let identity = create_test_node(&dir);
        assert_eq!(Identity::load(&dir).unwrap(), identity);
        let key_store = KeyStore::open(&dir, None).unwrap();
        assert!(key_store.ca(&identity.ca_certificate).unwrap().is_some());
        assert_eq!(key_store.ring().ids(), [1]);
        let mode = |name: &str| fs::metadata(dir.join(name)).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(SECRET_FILE), 0o600);
        let secret = key_store.node_key();
        for name in [IDENTITY_FILE, NODE_CERTIFICATE_FILE, CA_CERTIFICATE_FILE] {
            let bytes = fs::read(dir.join(name)).unwrap();
            assert!(!bytes.windows(16).any(|w| w == [5; 16]), "{name}");
            let pkcs8 = secret.secret_pkcs8_der();
            assert!(!bytes.windows(pkcs8.len()).any(|w| w == pkcs8), "{name}");
        }
    }

    #[test]
    fn rejects_non_empty_directory() {
        let dir = tempfile::tempdir().unwrap();
        let identity = create_test_node(dir.path());
        let error = identity
            .create(dir.path(), &SecretsV1::default(), None, None)
            .unwrap_err()
            .to_string();
        assert!(error.contains("not empty"), "{error}");
    }

    #[test]
    fn identity_is_not_written_if_marker_fails() {
        let dir = tempfile::tempdir().unwrap();
        let identity = create_test_node(&dir.path().join("another"));
        let check = |marker: &str, is_node: bool| {
            let dir = dir.path().join(format!("node-{is_node}"));
            let created = identity.create(&dir, &SecretsV1::default(), None, Some(marker));
            assert_eq!(created.is_ok(), is_node, "{created:?}");
            assert_eq!(dir.join(marker).exists(), is_node);
            assert_eq!(Identity::load(&dir).is_ok(), is_node);
        };
        check("mark", true);
        check("no-such-folder/mark", false);
    }

    #[test]
    fn error_names_corrupt_file() {
        let dir = tempfile::tempdir().unwrap();
        create_test_node(dir.path());
        let check = |name: &str, bytes: &[u8]| {
            let path = dir.path().join(name);
            let original = fs::read(&path).unwrap();
            fs::write(&path, bytes).unwrap();
            let error = Identity::load(dir.path())
                .err()
                .or(KeyStore::open(dir.path(), None).err())
                .unwrap();
            assert!(error.to_string().contains(name), "{error}");
            fs::write(&path, original).unwrap();
        };
        check(IDENTITY_FILE, b"argosy-identity 2\n");
        check(IDENTITY_FILE, b"argosy-identity 1\ncluster 00\n");
        check(IDENTITY_FILE, &vec![b'x'; 100_000]);
        check(NODE_CERTIFICATE_FILE, b"not a certificate");
        check(CA_CERTIFICATE_FILE, b"");
        check(SECRET_FILE, b"ARGOKEY\x01");
        check(SECRET_FILE, b"ARGOKEY\x01abcdefgh");
        check(SECRET_FILE, b"ARGOKEY\x02abcdefgh");
        check(SECRET_FILE, b"ARGOKEY\x03abcdefgh");
    }
}
