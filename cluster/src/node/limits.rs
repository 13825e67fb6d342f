//! Limits, timeouts and intervals of the `node` module, with their units and rationale.

use std::time::Duration;

/// Timeout for one forwarded proposal, after which it is retried with the same request ID.
pub const FORWARD_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of proposals forwarded in one message.
pub const MAX_FORWARD_BATCH: usize = 64;
/// Maximum bytes of proposals in one message. A larger proposal is sent on its own.
pub const MAX_FORWARD_BYTES: usize = 1024 * 1024;
/// Maximum number of forwarding messages in flight.
pub const MAX_FORWARDS_IN_FLIGHT: usize = 2;
/// Timeout for a ping on a LAN.
pub const PING_TIMEOUT: Duration = Duration::from_millis(300);
/// Maximum time for which a linearizable read waits to share the request of another one, before it sends its own.
pub const MAX_READ_ROUND_WAIT: Duration = Duration::from_millis(50);
/// Delay between attempts to find the leader.
pub const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum time that a request waits for a majority to respond to a new leader, which they do only after an fsync.
pub const NEW_LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a key request or key offer.
pub const KEYS_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time spent fetching a missing data key before unsealing fails.
pub const UNSEAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a membership change, from the first request to the last commit.
pub const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval at which a node announces an address that the membership may lack.
pub const ANNOUNCEMENT_INTERVAL: Duration = Duration::from_secs(1);
/// Time for a member to answer at its old address, after it has announced a new one.
pub const OLD_ADDRESS_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for a member to answer at the address that it has announced.
pub const NEW_ADDRESS_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of an announcement, which covers both checks and the membership change.
pub const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(35);
/// Timeout for one step of a rotation of the CA or a node key: a commit, or the confirmation by all members.
pub const ROTATION_STEP_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for a node to announce a new key and switch to it.
pub const KEY_ROTATION_TIMEOUT: Duration = Duration::from_secs(60);
/// Time after which a node completes the rotation of its key, if the node that requested it has not.
pub const KEY_ROTATION_RESUME_DELAY: Duration = Duration::from_secs(1);
/// Timeout for confirming that a join token does not exist. Allows time for an election.
pub const TOKEN_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for issuing a join token.
pub const TOKEN_ISSUE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum lifetime of a join token.
pub const MAX_TOKEN_TTL: Duration = Duration::from_secs(30 * 24 * 3600);
/// Timeout for a join request to one address.
pub const JOIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
/// Maximum number of times that a joining node tries each address in the token.
pub const MAX_JOIN_ROUNDS: u32 = 3;
/// Delay between join rounds.
pub const JOIN_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Interval at which the reconcilers run, whether or not anything has changed.
pub const RECONCILE_INTERVAL: Duration = Duration::from_millis(200);
/// Time that a node may hold a name without being a member before the leader cleans up its interrupted removal or
/// admission.
pub const ORPHAN_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum lag, in log entries, of a learner that is promoted or a voter that is chosen as the next leader.
pub const MAX_PROMOTION_LAG: u64 = 64;
/// Maximum number of members in a cluster.
pub const MAX_MEMBERS: usize = 32;
/// Maximum number of application RPCs handled concurrently. RPCs that may block have a separate limit of the same size.
pub const MAX_PEER_CALLS: usize = 64;
/// Interval between checks for an append that has timed out.
pub const APPEND_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of appends handled concurrently on one replication stream.
pub const MAX_CONCURRENT_APPENDS: usize = 8;
/// Size of the chunks in which a snapshot is read, in bytes.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 * 1024;
/// Timeout for a graceful shutdown of Raft.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of worker threads in the Raft runtime.
pub const CONSENSUS_THREADS: usize = 2;
/// Interval at which the peer table is refreshed from the membership. A removed node is rejected within this time.
pub const PEER_REFRESH_INTERVAL: Duration = Duration::from_millis(25);
/// Maximum number of log entries retained before a snapshot, for members that lag slightly.
pub const MAX_ENTRIES_BEHIND_SNAPSHOT: u64 = 5_000;
/// Maximum time that a stopping leader waits for another voter to take over.
pub const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_millis(1_500);
/// A node without leader contact considers itself removed after being rejected for this long, either by a majority of
/// the members that it knows or by one member that confirms the removal.
pub const REMOVAL_DETECTION_DELAY: Duration = Duration::from_secs(3);
/// Maximum time to wait for the remaining voters to respond before a removal is rejected for lack of a quorum.
pub const QUORUM_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time that a node polls for confirmation of its own removal after the response was lost.
pub const SELF_REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a node checks whether a peer has started a new epoch, and the timeout of each check.
pub const EPOCH_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time that a recovery waits for the other members to respond.
pub const SURVIVOR_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of backups that a node creates at once. Each needs 64 MiB to derive its key.
pub const MAX_CONCURRENT_BACKUPS: usize = 2;
/// Maximum number of chunks of a backup that wait for its destination.
pub const MAX_QUEUED_BACKUP_CHUNKS: usize = 16;
/// Maximum time that a backup waits for its turn, or for its destination to accept a chunk.
pub const BACKUP_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which a backup no longer waits for its destination.
pub const BACKUP_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Maximum size of the keys and metadata in a backup, in bytes.
pub const MAX_BACKUP_MANIFEST_BYTES: u32 = 2 * 1024 * 1024;
/// Interval between checks of the free disk space.
pub const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of disk checks between saves of the last leader contact time.
pub const DISK_CHECKS_PER_CONTACT_SAVE: u64 = 10;
/// Interval at which a node compares its state with that of the other members.
pub const STATE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time that a request waits for a newly started node to learn the membership.
pub const UNKNOWN_CLUSTER_TIMEOUT: Duration = Duration::from_secs(1);
