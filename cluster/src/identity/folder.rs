//! The identity part of a node's folder: `identity`, `node.crt`, `ca.crt`, and how its files are written.
//!
//! The one secret file beside them, `node.key`, is left to `key_file`.
//!
//! Each file is written whole: to a temporary name, synced, renamed, and the folder synced. `identity` is written
//! last, so that a folder with it is complete.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};

use super::key_file::{self, SecretsV1};
use super::seal::Seal;
use super::{ClusterId, limits, unhex};
use crate::{NodeError, NodeId};

/// An invalid identity file.
#[derive(Debug, thiserror::Error)]
enum IdentityFileError {
    #[error("its first line is not {IDENTITY_HEAD:?}; a newer release may have written it")]
    UnknownFormat,
    #[error("the line {0:?} is missing")]
    MissingLine(String),
    #[error("expected the line {name:?}, found {line:?}")]
    UnexpectedLine { name: String, line: String },
    #[error("the node id: {0}")]
    NodeId(#[source] std::num::ParseIntError),
    #[error("the address: {0}")]
    Address(#[source] std::net::AddrParseError),
    #[error("cannot read the line {0:?}")]
    Peer(String),
    #[error(transparent)]
    Hex(#[from] super::HexError),
}

pub(super) const IDENTITY_FILE: &str = "identity";
const IDENTITY_HEAD: &str = "argosy-identity 1";
const NODE_CERTIFICATE_FILE: &str = "node.crt";
const AUTHORITY_CERTIFICATE_FILE: &str = "ca.crt";

/// A member as it was known when this node was made: whom to ask before the first log entry has arrived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownPeer {
    /// Its id.
    pub(crate) node: NodeId,
    /// Its peer address.
    pub(crate) address: SocketAddr,
    /// SHA-256 of its certificate.
    pub(crate) fingerprint: [u8; 32],
}

/// Who this node is; nothing here is secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The cluster.
    pub(crate) cluster: ClusterId,
    /// This node.
    pub(crate) node: NodeId,
    /// Its name.
    pub(crate) name: String,
    /// Where other nodes reach it.
    pub(crate) peer_address: SocketAddr,
    /// Members known when it was made.
    pub(crate) peers: Vec<KnownPeer>,
    /// Its certificate.
    pub(crate) certificate: CertificateDer<'static>,
    /// The authority's certificate.
    pub(crate) authority: CertificateDer<'static>,
}

impl Identity {
    /// Reads the identity of a folder made earlier.
    pub(crate) fn load(folder: &Path) -> Result<Self, NodeError> {
        let path = folder.join(IDENTITY_FILE);
        let failed = |why: String| NodeError(format!("cannot read the node's identity {}: {why}", path.display()));
        if !path.exists() {
            return Err(failed(
                "there is none; make the node with `argosy init` or `argosy join` first".into(),
            ));
        }
        let text = read_bounded(&path, limits::IDENTITY_FILE_BYTES_MAX).map_err(|e| failed(e.to_string()))?;
        let text = String::from_utf8(text).map_err(|_| failed("it is not text".into()))?;
        let certificate = read_certificate(&folder.join(NODE_CERTIFICATE_FILE))?;
        let authority = read_certificate(&folder.join(AUTHORITY_CERTIFICATE_FILE))?;
        let identity = parse_identity(&text, certificate, authority).map_err(|e| failed(e.to_string()))?;
        let named = super::node_of_certificate(&identity.certificate).map_err(|e| failed(e.to_string()))?;
        if named != (identity.cluster, identity.node) {
            return Err(failed(format!(
                "{NODE_CERTIFICATE_FILE} belongs to node {} of {}",
                named.1, named.0
            )));
        }
        Ok(identity)
    }

    /// Writes the identity and its first secrets, sealed or in the clear, into `folder`, which must be missing or empty.
    /// An empty file called `mark`, if one is asked for, is there whenever the identity is, whatever breaks this off.
    pub(crate) fn create(
        &self,
        folder: &Path,
        secrets: &SecretsV1,
        seal: Option<&Seal>,
        mark: Option<&str>,
    ) -> Result<(), NodeError> {
        make_empty(folder)?;
        key_file::write(folder, secrets, seal)?;
        write_whole(
            &folder.join(NODE_CERTIFICATE_FILE),
            pem(&self.certificate).as_bytes(),
            0o644,
        )?;
        write_whole(
            &folder.join(AUTHORITY_CERTIFICATE_FILE),
            pem(&self.authority).as_bytes(),
            0o644,
        )?;
        if let Some(mark) = mark {
            write_whole(&folder.join(mark), b"", 0o644)?;
        }
        write_whole(&folder.join(IDENTITY_FILE), print_identity(self).as_bytes(), 0o644)
    }
}

/// Refuses a folder that holds anything already; says what to do about it.
pub(crate) fn check_empty(folder: &Path) -> Result<(), NodeError> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(NodeError(format!("cannot look into {}: {error}", folder.display()))),
        Ok(mut entries) => match entries.next() {
            None => Ok(()),
            Some(_) => Err(NodeError(format!(
                "{} is not empty: a node's folder is made once; choose another, or move the old one away",
                folder.display()
            ))),
        },
    }
}

fn make_empty(folder: &Path) -> Result<(), NodeError> {
    check_empty(folder)?;
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)
        .map_err(|e| NodeError(format!("cannot make the folder {}: {e}", folder.display())))?;
    if let Some(parent) = folder.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        sync_folder(parent)?;
    }
    Ok(())
}

pub(super) fn write_whole(path: &Path, bytes: &[u8], mode: u32) -> Result<(), NodeError> {
    let mut staged = path.as_os_str().to_owned();
    staged.push(".new");
    let staged = PathBuf::from(staged);
    let write = || -> io::Result<()> {
        match fs::remove_file(&staged) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&staged)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&staged, path)
    };
    write().map_err(|e| NodeError(format!("cannot write {}: {e}", path.display())))?;
    path.parent().map_or(Ok(()), sync_folder)
}

fn sync_folder(folder: &Path) -> Result<(), NodeError> {
    File::open(folder)
        .and_then(|folder| folder.sync_all())
        .map_err(|e| NodeError(format!("cannot sync the folder {}: {e}", folder.display())))
}

pub(super) fn read_bounded(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(io::Error::other(format!("it is larger than {bytes_max} bytes")));
    }
    Ok(bytes)
}

fn read_certificate(path: &Path) -> Result<CertificateDer<'static>, NodeError> {
    let failed = |why: String| NodeError(format!("cannot read the certificate {}: {why}", path.display()));
    let bytes = read_bounded(path, limits::IDENTITY_FILE_BYTES_MAX).map_err(|e| failed(e.to_string()))?;
    CertificateDer::from_pem_slice(&bytes).map_err(|e| failed(e.to_string()))
}

fn pem(certificate: &CertificateDer<'_>) -> String {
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

fn print_identity(identity: &Identity) -> String {
    let mut text = format!(
        "{IDENTITY_HEAD}\ncluster {}\nnode {}\nname {}\naddress {}\n",
        identity.cluster, identity.node, identity.name, identity.peer_address
    );
    for peer in identity.peers.iter().take(limits::KNOWN_PEERS_MAX) {
        text += &format!(
            "peer {} {} {}\n",
            peer.node,
            peer.address,
            hex::encode(peer.fingerprint)
        );
    }
    text
}

fn parse_identity(
    text: &str,
    certificate: CertificateDer<'static>,
    authority: CertificateDer<'static>,
) -> Result<Identity, IdentityFileError> {
    let mut lines = text.lines();
    if lines.next() != Some(IDENTITY_HEAD) {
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
        .take(limits::KNOWN_PEERS_MAX)
        .map(parse_peer)
        .collect::<Result<_, _>>()?;
    Ok(Identity {
        cluster,
        node,
        name,
        peer_address,
        peers,
        certificate,
        authority,
    })
}

fn parse_peer(line: &str) -> Result<KnownPeer, IdentityFileError> {
    let bad = || IdentityFileError::Peer(line.to_owned());
    match line.split(' ').collect::<Vec<_>>().as_slice() {
        ["peer", node, address, fingerprint] => Ok(KnownPeer {
            node: NodeId(node.parse().map_err(|_| bad())?),
            address: address.parse().map_err(|_| bad())?,
            fingerprint: unhex(fingerprint)?,
        }),
        _ => Err(bad()),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::os::unix::fs::PermissionsExt;

    use zeroize::Zeroizing;

    use super::super::key_file::SECRET_FILE;
    use super::*;
    use crate::identity::{Authority, NodeKey, Vault, sign_request};

    /// Makes the folder of a node whose data key is 32 times 5.
    pub(in super::super) fn made(folder: &Path) -> Identity {
        let cluster = ClusterId([9; 16]);
        let authority = Authority::generate(cluster).unwrap();
        let key = NodeKey::generate().unwrap();
        let certificate = sign_request(&authority, cluster, NodeId(3), &key.request().unwrap()).unwrap();
        let identity = Identity {
            cluster,
            node: NodeId(3),
            name: "node-c".into(),
            peer_address: "10.0.0.3:7400".parse().unwrap(),
            peers: vec![KnownPeer {
                node: NodeId(1),
                address: "[fd00::1]:7400".parse().unwrap(),
                fingerprint: [8; 32],
            }],
            certificate,
            authority: authority.certificate().clone(),
        };
        let data_key = Zeroizing::new([5; 32]);
        let authority_key = authority.to_pkcs8();
        let secrets = SecretsV1::new(&key.to_pkcs8(), Some(&authority_key), Some((1, &data_key)));
        identity.create(folder, &secrets, None, None).unwrap();
        identity
    }

    #[test]
    fn a_written_identity_reads_as_itself_and_only_the_secret_file_is_secret() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path().join("cluster");
        let identity = made(&folder);
        assert_eq!(Identity::load(&folder).unwrap(), identity);
        let vault = Vault::open(&folder, None).unwrap();
        assert!(vault.authority(&identity.authority).unwrap().is_some());
        assert_eq!(vault.ring().ids(), [1]);
        let mode = |name: &str| fs::metadata(folder.join(name)).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(SECRET_FILE), 0o600);
        let secret = vault.node_key();
        for name in [IDENTITY_FILE, NODE_CERTIFICATE_FILE, AUTHORITY_CERTIFICATE_FILE] {
            let bytes = fs::read(folder.join(name)).unwrap();
            assert!(!bytes.windows(16).any(|w| w == [5; 16]), "{name}");
            let pkcs8 = secret.secret_pkcs8_der();
            assert!(!bytes.windows(pkcs8.len()).any(|w| w == pkcs8), "{name}");
        }
    }

    #[test]
    fn a_folder_is_made_only_once() {
        let folder = tempfile::tempdir().unwrap();
        let identity = made(folder.path());
        let error = identity
            .create(folder.path(), &SecretsV1::default(), None, None)
            .unwrap_err()
            .to_string();
        assert!(error.contains("not empty"), "{error}");
    }

    #[test]
    fn a_folder_whose_mark_was_not_written_is_no_node() {
        let folder = tempfile::tempdir().unwrap();
        let identity = made(&folder.path().join("another"));
        let check = |mark: &str, is_node: bool| {
            let folder = folder.path().join(format!("node-{is_node}"));
            let created = identity.create(&folder, &SecretsV1::default(), None, Some(mark));
            assert_eq!(created.is_ok(), is_node, "{created:?}");
            assert_eq!(folder.join(mark).exists(), is_node);
            assert_eq!(Identity::load(&folder).is_ok(), is_node);
        };
        check("mark", true);
        check("no-such-folder/mark", false);
    }

    #[test]
    fn damaged_files_are_refused_with_their_name() {
        let folder = tempfile::tempdir().unwrap();
        made(folder.path());
        let check = |name: &str, bytes: &[u8]| {
            let path = folder.path().join(name);
            let good = fs::read(&path).unwrap();
            fs::write(&path, bytes).unwrap();
            let error = Identity::load(folder.path())
                .err()
                .or(Vault::open(folder.path(), None).err())
                .unwrap();
            assert!(error.to_string().contains(name), "{error}");
            fs::write(&path, good).unwrap();
        };
        check(IDENTITY_FILE, b"argosy-identity 2\n");
        check(IDENTITY_FILE, b"argosy-identity 1\ncluster 00\n");
        check(IDENTITY_FILE, &vec![b'x'; 100_000]);
        check(NODE_CERTIFICATE_FILE, b"not a certificate");
        check(AUTHORITY_CERTIFICATE_FILE, b"");
        check(SECRET_FILE, b"ARGOKEY\x01");
        check(SECRET_FILE, b"ARGOKEY\x01abcdefgh");
        check(SECRET_FILE, b"ARGOKEY\x02abcdefgh");
        check(SECRET_FILE, b"ARGOKEY\x03abcdefgh");
    }
}
