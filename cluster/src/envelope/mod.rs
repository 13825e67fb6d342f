//! Versioned encoding of log entries: a format byte, a kind byte and the payload.
//!
//! Apply results are defined in `apply_result` and messages between nodes in `wire`. `raft::convert` converts to and
//! from openraft's types. This module does not depend on openraft, and third-party types are never stored directly.

mod apply_result;
mod blob;
pub mod wire;

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::digest::{SHA256, digest};
use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use apply_result::{ApplyResult, CommandRejection};
pub use blob::Blob;

use crate::{CodecError, RequestId};

/// Format version that this build writes.
pub const FORMAT: u8 = 1;

const KIND_BLANK: u8 = 0;
const KIND_MEMBERSHIP: u8 = 1;
const KIND_APP: u8 = 2;
const KIND_BOOTSTRAP: u8 = 10;
const KIND_ISSUE_JOIN_TOKEN: u8 = 11;
const KIND_ADMIT_NODE: u8 = 12;
const KIND_SET_DATA_KEY: u8 = 13;
const KIND_SET_FEATURE_LEVEL: u8 = 14;
const KIND_FORGET_NODE: u8 = 15;
const KIND_SET_PERMANENT_LEARNER: u8 = 20;
const KIND_SET_CA: u8 = 24;

/// Payload of a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Envelope {
    /// A no-op, which a new leader appends to commit the entries of earlier terms.
    Blank,
    /// A new set of voters and learners.
    Membership(MembershipV1),
    /// A command for the application's state machine.
    App(AppCommand),
    /// An internal cluster command.
    Cluster(ClusterCommand),
}

/// A command for the application's state machine, with the request ID that makes retries safe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppCommand {
    /// ID of the request.
    pub request: RequestId,
    /// SHA-256 of the original request, by default of `command`. Reusing the ID with a different hash is rejected.
    pub body_hash: [u8; 32],
    /// The command, as encoded by the state machine.
    pub command: Bytes,
}

impl AppCommand {
    /// Wraps a command encoded by the state machine.
    pub fn new(request: RequestId, command: Bytes) -> Self {
        Self {
            request,
            body_hash: sha256(&command),
            command,
        }
    }
}

/// An internal cluster command. The proposer supplies all timestamps and secret hashes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterCommand {
    /// The first command of a new cluster. Sets the first node, the feature level and the data key.
    Bootstrap {
        /// Name of the first node.
        name: String,
        /// ID of the first node.
        node: u64,
        /// Initial feature level.
        feature_level: u32,
        /// ID of the first data key.
        data_key_id: u32,
    },
    /// Registers a single-use join token.
    IssueJoinToken {
        /// Public ID of the token.
        token: [u8; 16],
        /// SHA-256 of the token's secret.
        secret_hash: [u8; 32],
        /// Expiry time, in Unix milliseconds.
        expires_ms: u64,
    },
    /// Redeems a join token and allocates a node ID that has never been used.
    AdmitNode(AdmitNode),
    /// Activates the data key that seals new secrets.
    SetDataKey {
        /// ID of the key. Never decreases.
        key_id: u32,
    },
    /// Raises the feature level to one that all voters support.
    SetFeatureLevel {
        /// New feature level. Never decreases.
        level: u32,
    },
    /// Sets whether a node is exempt from automatic promotion.
    SetPermanentLearner {
        /// ID of the node.
        node: u64,
        /// If set, the node becomes a voter only on request.
        permanent: bool,
    },
    /// Activates a new CA and invalidates all join tokens, or ends the overlap of the active CA.
    SetCa(CaV1),
    /// Releases the name of a removed node. Its ID is never reused.
    ForgetNode {
        /// ID of the node.
        node: u64,
    },
}

/// The cluster CA after a rotation. The first CA is not replicated this way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaV1 {
    /// Generation of the CA. Never decreases.
    pub generation: u32,
    /// The CA certificate, in DER.
    pub certificate: Vec<u8>,
    /// The private key, sealed with a data key.
    pub sealed_key: Vec<u8>,
    /// The CA that this one replaced, unless it was retired.
    pub previous: Option<PreviousCa>,
}

/// A replaced CA, through which clients can still verify the application's servers for some time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousCa {
    /// Its certificate, in DER.
    pub certificate: Vec<u8>,
    /// The certificate that it issued for the current CA, in DER.
    pub cross_certificate: Vec<u8>,
    /// End of the overlap, in Unix milliseconds.
    pub until_ms: u64,
}

/// Command that admits a joining node, built by the member that handles the join request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmitNode {
    /// Public ID of the token.
    pub token: [u8; 16],
    /// SHA-256 of the secret that the joining node presented.
    pub secret_hash: [u8; 32],
    /// Current time on the proposing member, in Unix milliseconds.
    pub now_ms: u64,
    /// Requested node name.
    pub name: String,
    /// Address at which other nodes will reach the new node.
    pub peer_address: String,
    /// SHA-256 of the certificate signing request. Repeating the same request yields the same node ID.
    pub request_hash: [u8; 32],
}

/// Stored form of a membership configuration, with voters and learners.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipV1 {
    /// One set of voters, or two during a membership change (joint consensus).
    pub voters: Vec<BTreeSet<u64>>,
    /// All members, both voters and learners.
    pub nodes: BTreeMap<u64, NodeV1>,
}

/// Stored form of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeV1 {
    /// Node name.
    pub name: String,
    /// Address for connections from other nodes, as `host:port`.
    pub peer_address: String,
    /// SHA-256 of the node's public key.
    pub fingerprint: [u8; 32],
    /// SHA-256 of the key that the node is changing to, if any.
    pub next_fingerprint: Option<[u8; 32]>,
}

/// Stored form of a log ID. Ordered as in Raft: by term, leader and index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogIdV1 {
    /// Term of the leader that created the entry.
    pub term: u64,
    /// ID of that leader.
    pub node: u64,
    /// Log index, starting at 0.
    pub index: u64,
}

/// Stored form of a vote.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VoteV1 {
    /// Raft term.
    pub term: u64,
    /// ID of the candidate or leader.
    pub node: u64,
    /// Set if a quorum has granted the vote, which makes the node the leader.
    pub committed: bool,
}

impl Envelope {
    /// Encodes the envelope for storage.
    pub fn encode(&self) -> Bytes {
        match self {
            Self::Blank => frame(KIND_BLANK, &[]),
            Self::Membership(membership) => pack(KIND_MEMBERSHIP, membership),
            Self::App(app) => {
                let mut out = BytesMut::with_capacity(50 + app.command.len());
                out.put_slice(&[FORMAT, KIND_APP]);
                out.put_slice(&app.request.0);
                out.put_slice(&app.body_hash);
                out.put_slice(&app.command);
                out.freeze()
            }
            Self::Cluster(command) => command.encode(),
        }
    }

    /// Decodes the output of [`encode`](Self::encode). For an unknown format or kind, the error advises upgrading this
    /// node.
    pub fn decode(bytes: &Bytes) -> Result<Self, CodecError> {
        let (kind, body) = split_frame("log entry", bytes)?;
        Ok(match kind {
            KIND_BLANK => Self::Blank,
            KIND_MEMBERSHIP => Self::Membership(unpack("membership", &body)?),
            KIND_APP => {
                let (Some(request), Some(hash)) = (body.first_chunk::<16>(), body[16.min(body.len())..].first_chunk())
                else {
                    return Err(malformed_error("command", "truncated header"));
                };
                Self::App(AppCommand {
                    request: RequestId(*request),
                    body_hash: *hash,
                    command: body.slice(48..),
                })
            }
            kind => Self::Cluster(ClusterCommand::decode(kind, &body)?),
        })
    }

    /// Returns `true` if `bytes` is a command for the application's state machine.
    pub fn is_app(bytes: &Bytes) -> bool {
        bytes.get(1) == Some(&KIND_APP)
    }

    /// Decodes blank and membership entries, which Raft itself must interpret. Returns `None` for commands, which are
    /// decoded only when they are applied.
    pub fn decode_for_raft(bytes: &Bytes) -> Result<Option<Self>, CodecError> {
        match split_frame("log entry", bytes)?.0 {
            KIND_BLANK | KIND_MEMBERSHIP => Self::decode(bytes).map(Some),
            _ => Ok(None),
        }
    }
}

impl ClusterCommand {
    fn encode(&self) -> Bytes {
        match self {
            Self::Bootstrap {
                name,
                node,
                feature_level,
                data_key_id,
            } => pack(KIND_BOOTSTRAP, &(name, node, feature_level, data_key_id)),
            Self::IssueJoinToken {
                token,
                secret_hash,
                expires_ms,
            } => pack(KIND_ISSUE_JOIN_TOKEN, &(token, secret_hash, expires_ms)),
            Self::AdmitNode(admit) => pack(KIND_ADMIT_NODE, admit),
            Self::SetDataKey { key_id } => pack(KIND_SET_DATA_KEY, key_id),
            Self::SetFeatureLevel { level } => pack(KIND_SET_FEATURE_LEVEL, level),
            Self::SetPermanentLearner { node, permanent } => pack(KIND_SET_PERMANENT_LEARNER, &(node, permanent)),
            Self::SetCa(ca) => pack(KIND_SET_CA, ca),
            Self::ForgetNode { node } => pack(KIND_FORGET_NODE, node),
        }
    }

    fn decode(kind: u8, body: &[u8]) -> Result<Self, CodecError> {
        const ITEM: &str = "cluster command";
        Ok(match kind {
            KIND_BOOTSTRAP => {
                let (name, node, feature_level, data_key_id) = unpack(ITEM, body)?;
                Self::Bootstrap {
                    name,
                    node,
                    feature_level,
                    data_key_id,
                }
            }
            KIND_ISSUE_JOIN_TOKEN => {
                let (token, secret_hash, expires_ms) = unpack(ITEM, body)?;
                Self::IssueJoinToken {
                    token,
                    secret_hash,
                    expires_ms,
                }
            }
            KIND_ADMIT_NODE => Self::AdmitNode(unpack(ITEM, body)?),
            KIND_SET_DATA_KEY => Self::SetDataKey {
                key_id: unpack(ITEM, body)?,
            },
            KIND_SET_FEATURE_LEVEL => Self::SetFeatureLevel {
                level: unpack(ITEM, body)?,
            },
            KIND_SET_PERMANENT_LEARNER => {
                let (node, permanent) = unpack(ITEM, body)?;
                Self::SetPermanentLearner { node, permanent }
            }
            KIND_SET_CA => Self::SetCa(unpack(ITEM, body)?),
            KIND_FORGET_NODE => Self::ForgetNode {
                node: unpack(ITEM, body)?,
            },
            unknown => return Err(newer_release_error("log entry", "kind", unknown)),
        })
    }
}

/// Returns the SHA-256 digest of `bytes`.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut out = [0; 32];
    out.copy_from_slice(digest(&SHA256, bytes).as_ref());
    out
}

/// Prefixes `body` with `FORMAT` and `kind`.
fn frame(kind: u8, body: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(2 + body.len());
    out.put_slice(&[FORMAT, kind]);
    out.put_slice(body);
    out.freeze()
}

/// Serializes and frames a struct. Serializing plain data to memory cannot fail; if it did, `unpack` would reject the
/// empty body.
fn pack<T: Serialize + ?Sized>(kind: u8, body: &T) -> Bytes {
    frame(kind, &postcard::to_vec(body).unwrap_or_default())
}

/// Splits a frame into kind and body. Fails if the format version is unknown.
fn split_frame(item: &'static str, bytes: &Bytes) -> Result<(u8, Bytes), CodecError> {
    match bytes.get(..2) {
        Some(&[FORMAT, kind]) => Ok((kind, bytes.slice(2..))),
        Some(&[format, _]) => Err(newer_release_error(item, "format version", format)),
        _ => Err(malformed_error(item, "truncated header")),
    }
}

/// Deserializes a struct. Trailing bytes are an error.
pub fn unpack<T: DeserializeOwned>(item: &'static str, body: &[u8]) -> Result<T, CodecError> {
    match postcard::take_from_bytes(body) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(malformed_error(item, &format!("{} trailing bytes", rest.len()))),
        Err(error) => Err(malformed_error(item, &error.to_string())),
    }
}

/// Returns an error if `bytes` has the format version of a newer release.
pub fn newer_format_error(item: &'static str, bytes: &[u8]) -> Option<CodecError> {
    let format = bytes.first().filter(|format| **format > FORMAT)?;
    Some(newer_release_error(item, "format version", *format))
}

fn malformed_error(item: &'static str, reason: &str) -> CodecError {
    CodecError {
        item,
        reason: reason.to_owned(),
    }
}

fn newer_release_error(item: &'static str, field: &str, found: u8) -> CodecError {
    CodecError {
        item,
        reason: format!(
            "{field} {found} is not supported by this build, which writes format {FORMAT}; the data was \
                 written by a newer release, so install that release on this node and restart it"
        ),
    }
}

#[cfg(test)]
mod tests;
