//! Bounds of starting and stopping a node.

use std::time::Duration;

/// Each step of an orderly stop takes at most this long.
pub const STOP_STEP_MAX: Duration = Duration::from_secs(5);
/// How long a node that is told to stop serves on where a balancer looks whether it is ready, unless it is configured:
/// HAProxy looks every 2 s, and believes the third refusal.
pub const STOP_NOTICE: Duration = Duration::from_secs(8);
/// Who was told so often that the node is ready is a balancer,
pub const BALANCER_LOOKS: usize = 5;
/// if that was within this time.
pub const BALANCER_LOOKS_WITHIN: Duration = Duration::from_secs(60);
/// How often the end of sessions is looked for.
pub const STOP_LOOK_EVERY: Duration = Duration::from_millis(20);
/// How often staged uploads of nodes that have left are looked for.
pub const CLEAN_STAGED_EVERY: Duration = Duration::from_secs(3600);
/// How often the nodes' clocks are compared.
pub const CLOCKS_LOOK_EVERY: Duration = Duration::from_secs(5);
/// How long another node may take to tell what its clock shows.
pub const CLOCK_ASK_MAX: Duration = Duration::from_millis(500);
/// Clocks that are no more than this many milliseconds apart show the same time.
pub const CLOCKS_APART_MAX_MILLIS: u64 = 60_000;
/// A clock that gains more than this on the time that passes was set ahead.
pub const CLOCK_GAIN_MAX: Duration = Duration::from_secs(600);
/// How long nothing is removed for its age after that, unless the clock is set back before: time for a person to see it.
pub const CLOCK_DOUBTED: Duration = Duration::from_secs(3 * 24 * 3600);
/// How long the answer to a change of what is held, a lock for instance, is waited for.
pub const HOLDING_MAX: Duration = Duration::from_secs(5);
/// Changes of what one account holds that this node has under way at one time; who asks for more waits. Each is an entry
/// of the cluster's log, and some thousands of them make every node write down all that the cluster has.
pub const HOLDINGS_UNDER_WAY_MAX: usize = 2;
/// Web sessions that were ended on this node and that the others could not be told of yet.
pub const UNTOLD_MAX: usize = 10_000;
/// The same of one account, so that none keeps the others from signing out.
pub const UNTOLD_PER_ACCOUNT_MAX: usize = 500;
/// Between two attempts to tell them.
pub const TELL_EVERY: Duration = Duration::from_secs(1);
/// Between two looks of the leader for what was held and has ended.
pub const ENDED_LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a request that locks could be in the way of waits to know of all that were taken before it.
pub const CATCH_UP_MAX: Duration = Duration::from_secs(2);
/// A node that has heard no confirmed leader for this long does not wait for one at each such request.
pub const CUT_OFF_AFTER: Duration = Duration::from_secs(5);
/// A node that finds no leader for this long after its start serves from what it has.
pub const ALONE_AFTER: Duration = Duration::from_secs(5);
/// The pause between two questions for the current state.
pub const FIRST_STATE_PAUSE: Duration = Duration::from_millis(50);
/// How long the services wait at start for leftovers on the storages to be put in order.
pub const CLEAN_AT_START_MAX: Duration = Duration::from_secs(3);
/// How often the leader looks for secrets under an older data key.
pub const RESEAL_EVERY: Duration = Duration::from_secs(5);
/// How long sealing one of them anew may take.
pub const RESEAL_CHANGE_MAX: Duration = Duration::from_secs(5);
/// How long the stop waits for ports to close and connections to end by themselves.
pub const STOP_PORTS_MAX: Duration = Duration::from_secs(16);
/// The longest that the leader takes to count a failed login and to make a ban for it.
pub const TALLY_DEADLINE: Duration = Duration::from_millis(900);
/// Between two looks of the leader for bans that have ended.
pub const BANS_LOOK_EVERY: Duration = Duration::from_secs(1);
/// Bans that are removed by one change.
pub const BANS_REMOVED_AT_ONCE: usize = 500;
/// Between two looks of the leader for revocation lists that are due to be fetched.
pub const REVOCATIONS_LOOK_EVERY: Duration = Duration::from_secs(1);
/// Lists that are fetched at one time.
pub const REVOCATIONS_AT_ONCE: usize = 4;
/// How long the fetch of a list may take, from the look-up of the host's name to the last byte.
pub const REVOCATION_FETCH_MAX: Duration = Duration::from_secs(30);
/// Bytes of an answer: a list at its limit, in PEM.
pub const REVOCATION_ANSWER_BYTES_MAX: usize = argosy_model::x509::limits::REVOCATION_BYTES_MAX * 3 / 2;
/// Redirections of one fetch that are followed.
pub const REVOCATION_REDIRECTS_MAX: usize = 3;
/// A fetch that failed is tried again after this long, or sooner where lists are fetched more often.
pub const REVOCATION_RETRY: Duration = Duration::from_secs(300);
/// How long the change that brings a list may take.
pub const REVOCATION_CHANGE_MAX: Duration = Duration::from_secs(5);
/// How often it is reported which accounts were used here.
pub const SEEN_EVERY: Duration = Duration::from_secs(180);
/// How long one such report may take.
pub const SEEN_REPORT_MAX: Duration = Duration::from_secs(10);
/// The same of the last one, which the stop waits for.
pub const SEEN_LAST_REPORT_MAX: Duration = Duration::from_secs(2);
/// How long another node may take to tell the sessions of an account.
pub const OWN_SESSIONS_MAX: Duration = Duration::from_secs(1);
/// How long a change that an account makes of itself may take.
pub const OWN_CHANGE_MAX: Duration = Duration::from_secs(10);
/// How often it is looked what has happened to the cluster.
pub const HAPPENINGS_LOOK_EVERY: Duration = Duration::from_millis(100);
/// A quorum that was not heard for this long is lost; an election is over sooner.
pub const QUORUM_LOST_AFTER: Duration = Duration::from_secs(1);
