//! Limits and parameters for authentication.

use std::time::Duration;

/// Minimum length of an administrator's password, in characters.
pub const MIN_ADMINISTRATOR_PASSWORD_CHARS: usize = 12;
/// Number of dedicated password hashing threads.
pub const VERIFY_THREADS: usize = 2;
/// Maximum number of queued hashing jobs.
pub const MAX_QUEUED_JOBS: usize = 256;
/// Maximum number of queued hashing jobs per client address.
pub const MAX_QUEUED_JOBS_PER_ADDRESS: usize = 16;
/// Maximum number of passwords that a node checks at once. The rest of the hashing queue is left for password changes.
pub const MAX_CONCURRENT_ATTEMPTS: usize = MAX_QUEUED_JOBS / 2;
/// Maximum number of password attempts that wait for the slot of one address, IPv6 prefix or account.
pub const MAX_QUEUED_ATTEMPTS: usize = 1024;
/// How long a password attempt waits for its slot before it is rejected without being checked.
pub const SLOT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);
/// Maximum number of failed attempts that are remembered in order to recognize repetitions.
pub const MAX_REMEMBERED_ATTEMPTS: usize = 100_000;
/// Maximum length of a password, in bytes.
pub const MAX_PASSWORD_BYTES: usize = 1024;
/// Maximum length of a token in bytes, including its prefix, secret and account name.
pub const MAX_TOKEN_BYTES: usize = 256;
/// Maximum number of attempts at a self-service change that conflicts with concurrent updates of the account.
pub const MAX_SELF_SERVICE_ATTEMPTS: usize = 5;
/// Maximum number of password, key and token changes that one account can make through one node within
/// [`SELF_SERVICE_WINDOW_MILLIS`]. Each change adds an entry to the catalog history, which all accounts share.
pub const MAX_SELF_SERVICE_CHANGES: u32 = 100;
/// Maximum number of share links that an account can create per hour and node.
pub const MAX_NEW_SHARES: u32 = 300;
/// Maximum number of recipients of a share link.
pub const MAX_SHARE_RECIPIENTS: usize = 10;
/// Maximum number of recipients to whom an account can send links per hour and node.
pub const MAX_SHARE_MAILS: u32 = 100;
/// Maximum number of times that a node sends the same code.
pub const MAX_MAILS_PER_CODE: u32 = 3;
/// Maximum number of codes for all links of an account, per hour and node.
pub const MAX_CODES_PER_ACCOUNT: u32 = 300;
/// Maximum number of attempts to enter one code, per client network and node.
pub const MAX_CODE_ATTEMPTS: u32 = 5;
/// The same for all networks together.
pub const MAX_TOTAL_CODE_ATTEMPTS: u32 = 100;
/// Maximum number of codes that are being sent at the same time.
pub const MAX_PENDING_CODES: usize = 512;
/// How long a code works.
pub const CODE_MINUTES: i64 = 15;
/// Time for which a node collects the uses of links without a limit before it commits them.
pub const SHARE_COUNT_DELAY: std::time::Duration = std::time::Duration::from_secs(1);
/// Maximum length of the comment on a key that an account adds, in bytes.
pub const MAX_KEY_COMMENT_BYTES: usize = 256;
/// Length of the rate limit window for [`MAX_SELF_SERVICE_CHANGES`].
pub const SELF_SERVICE_WINDOW_MILLIS: i64 = 3600 * 1000;
/// Maximum number of accounts tracked by the self-service rate limit.
pub const MAX_SELF_SERVICE_COUNTERS: usize = 10_000;
/// Lifetime of a password reset link, in minutes.
pub const RESET_LINK_MINUTES: i64 = 60;
/// Maximum number of password reset requests per hour that one node accepts from one address.
pub const MAX_RESET_REQUESTS_PER_ADDRESS: u32 = 10;
/// Maximum number of password reset links per hour that one node sends to one account.
pub const MAX_RESET_LINKS_PER_ACCOUNT: u32 = 3;
/// Maximum number of accounts with the same e-mail address that get a link for one request.
pub const MAX_RESET_ACCOUNTS_PER_EMAIL: usize = 5;
/// Maximum number of password reset links that one node is sending at a time.
pub const MAX_PENDING_RESET_LINKS: usize = 32;
/// The length of a TOTP secret. RFC 4226 requires 16 bytes, but other products have issued secrets of 10.
pub const TOTP_SECRET_BYTES: std::ops::RangeInclusive<usize> = 10..=128;
/// Number of recovery codes in a set.
pub const RECOVERY_CODES: usize = 10;
/// Maximum number of enrollments whose last code a node remembers for times without a quorum.
pub const MAX_REMEMBERED_CODES: usize = 100_000;
/// How long a login waits for the cluster to record its one-time code before the node decides alone.
pub const TOTP_USE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);
/// How long a recovery code or a change to an enrollment waits for the cluster.
pub const TOTP_CHANGE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
/// Maximum number of entries in the password cache.
pub const MAX_PASSWORD_CACHE_ENTRIES: usize = 10_000;
/// Lifetime of a password cache entry, in seconds.
pub const PASSWORD_CACHE_TTL_SECONDS: u64 = 300;
/// Maximum number of addresses, IPv6 prefixes and accounts with a failed login counter.
pub const MAX_FAILURE_COUNTERS: usize = 100_000;
/// The IPv6 prefixes for which failed logins are counted in addition to each /64, as `(prefix length, multiplier)`. A
/// prefix is banned at `multiplier` times the per-address limit.
///
/// A home or a small business has a /56 and a site has a /48, but a /48 can also belong to a provider that assigns a
/// /56 or a /64 to each customer. One /64 contributes at most the per-address limit, so it takes at least four /64
/// networks to ban a /56, and four /56 networks to ban a /48. A single customer can therefore get its own network
/// banned, but never the provider's.
pub const WIDE_PREFIXES: [(u8, u32); 2] = [(56, 4), (48, 16)];
/// Number of characters to which a client-supplied username is truncated.
pub const MAX_USERNAME_CHARS: usize = 128;
/// Number of base64 characters after a token prefix at which text is redacted. Every secret has at least 43, so this
/// also covers a token that was copied incompletely, but not a name such as `argosy_backup`.
pub const MIN_REDACTED_CHARS: usize = 32;
/// Maximum number of principals in an SSH user certificate.
pub const MAX_CERTIFICATE_PRINCIPALS: usize = 256;
/// Maximum number of principals listed in the journal when a certificate does not match the account.
pub const MAX_LOGGED_PRINCIPALS: usize = 4;
/// Maximum length of a principal or the key ID in an SSH user certificate, in bytes.
pub const MAX_CERTIFICATE_TEXT_BYTES: usize = 1024;
/// Maximum length of a password hash, in bytes.
pub const MAX_HASH_BYTES: usize = 256;
/// Minimum length of the output in a PBKDF2 hash, in bytes.
pub const MIN_HASH_OUTPUT_BYTES: usize = 16;
/// Maximum memory cost of Argon2 and yescrypt, in KiB. Like the next limits, it allows about a second per verification.
pub const MAX_HASH_MEMORY_KIB: u32 = 256 * 1024;
/// Maximum product of Argon2's memory cost in KiB and its number of passes.
pub const MAX_ARGON2_WORK_KIB: u32 = 1024 * 1024;
/// Maximum number of Argon2 lanes.
pub const MAX_ARGON2_LANES: u32 = 16;
/// Maximum bcrypt cost.
pub const MAX_BCRYPT_COST: u32 = 14;
/// Maximum number of PBKDF2 rounds, summed over the blocks of the output.
pub const MAX_PBKDF2_ROUNDS: u32 = 2_000_000;
/// Maximum number of SHA-crypt rounds.
pub const MAX_SHA_CRYPT_ROUNDS: u32 = 1_000_000;
/// Maximum length of a password that is checked against a SHA-crypt hash, in bytes. Each round hashes the password.
pub const MAX_SHA_CRYPT_PASSWORD_BYTES: usize = 256;
/// Number of bytes of a password that bcrypt uses.
pub const BCRYPT_PASSWORD_BYTES: usize = 72;
/// Maximum number of imported hashes that a node replaces at once.
pub const MAX_CONCURRENT_REHASHES: usize = 8;
/// Argon2 memory cost of new hashes, in KiB (OWASP's second recommended configuration).
pub const HASH_MEMORY_KIB: u32 = 19 * 1024;
/// Argon2 time cost (number of passes) of new hashes.
pub const HASH_PASSES: u32 = 2;
/// Argon2 parallelism (number of lanes) of new hashes.
pub const HASH_LANES: u32 = 1;
/// Maximum number of (account, address) pairs tracked as recent successful logins.
pub const MAX_RECENT_LOGINS: usize = 50_000;
/// How long a successful login counts as recent, in seconds.
pub const RECENT_LOGIN_TTL_SECONDS: u64 = 24 * 3600;
/// How long the response to a failed login waits for each of its two reports to the leader.
pub const FAILURE_REPORT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);
/// Maximum number of steps that `identity-provider test` shows.
pub const MAX_TRACE_STEPS: usize = 200;
/// Maximum length of the e-mail address in the session of an external administrator (RFC 5321 section 4.5.3.1.3).
pub const MAX_ADMINISTRATOR_EMAIL_BYTES: usize = 254;
/// Maximum number of concurrent calls from one node to one identity provider.
pub const MAX_PROVIDER_CALLS: usize = 32;
/// Maximum number of logins on one node that wait for RADIUS servers, which may in turn wait for their users. As many
/// again can come through gateways.
pub const MAX_PENDING_PUSHES: usize = 512;
/// Maximum number of those from one address whose password is not known to be correct.
pub const MAX_PUSHES_PER_ADDRESS: usize = 32;
/// Maximum number of those for one user.
pub const MAX_PUSHES_PER_USER: usize = 4;
/// Time allowed for an answer from a RADIUS server that is known to be working, such as while a user approves a push.
pub const PUSH_TIMEOUT: Duration = Duration::from_secs(90);
/// Time for which a further login waits for a pending push to end. It exceeds [`PUSH_TIMEOUT`].
pub const PUSH_SLOT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(100);
/// Number of challenges without a complete login after which each counts as a failure.
pub const FREE_CHALLENGES: u32 = 3;
/// Number of users whose challenges a node counts.
pub const MAX_CHALLENGED_USERS: usize = 10_000;
/// Time for which the answer of a RADIUS server also admits the further connections of a running HTTP session.
pub const RADIUS_ANSWER_TTL: std::time::Duration = std::time::Duration::from_secs(3600);
/// Time for which a login that waits for RADIUS keeps the others from its address waiting.
pub const PUSH_SLOT_TIME: std::time::Duration = std::time::Duration::from_millis(250);
/// Maximum number of those calls that recheck running sessions.
pub const MAX_CONCURRENT_RECHECKS: usize = 8;
/// Time after a provider's `timeout` at which a call that is still running is cancelled.
pub const PROVIDER_TIMEOUT_GRACE: std::time::Duration = std::time::Duration::from_millis(500);
/// Duration from which a failed call counts as slow, unless half of the provider's `timeout` is shorter.
pub const SLOW_FAILURE: std::time::Duration = std::time::Duration::from_secs(1);
/// Number of consecutive slow failures after which calls to a provider fail without being sent.
pub const MAX_SLOW_FAILURES: u32 = 2;
/// Time before a provider that did not respond is called again.
pub const PROVIDER_RETRY_DELAY: std::time::Duration = std::time::Duration::from_secs(2);
/// Time between two checks of whether an unavailable provider has recovered.
pub const PROVIDER_PROBE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(5);
/// Time between two searches for sessions that are due for a recheck.
pub const RECHECK_POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(500);
/// Minimum time between two `provider-unavailable` events for one provider.
pub const OUTAGE_EVENT_INTERVAL: std::time::Duration = std::time::Duration::from_secs(60);
/// Maximum number of cached answers per provider.
pub const MAX_CACHED_ANSWERS: usize = 20_000;
/// How long a provider's answer about SSH keys serves the connection that asked.
pub const KEY_ANSWER_TTL: std::time::Duration = std::time::Duration::from_secs(10);
/// Maximum number of spellings whose canonical user name is remembered.
pub const MAX_CANONICAL_NAMES: usize = 50_000;
/// Minimum time for refusing a password on a service with identity providers. It exceeds the time for a hash.
pub const MIN_PASSWORD_REFUSAL: std::time::Duration = std::time::Duration::from_millis(200);
/// Maximum time that is added to a refusal in order to match the latency of the providers.
pub const MAX_REFUSAL_PADDING: std::time::Duration = std::time::Duration::from_millis(500);
/// Lifetime of a share link whose creator does not choose one.
pub const DEFAULT_SHARE_LIFETIME: argosy_model::units::TimeSpan = argosy_model::units::TimeSpan::days(7);

/// Timeout for the leader to count a failed login and create any resulting ban.
pub const FAILURE_COUNT_TIMEOUT: Duration = Duration::from_millis(900);
/// Interval at which the leader checks for expired bans.
pub const BAN_GC_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for removing expired bans.
pub const BAN_GC_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of bans removed in one transaction.
pub const BAN_GC_BATCH_SIZE: usize = 500;
/// Interval between reports of the accounts that were used on this node.
pub const USAGE_REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Interval at which the leader removes expired temporary credentials.
pub const CREDENTIAL_CLEANUP_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum number of accounts whose expired temporary credentials are removed at once.
pub const MAX_CLEANUP_ACCOUNTS: usize = 100;
/// Timeout for one usage report.
pub const USAGE_REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the final usage report, which delays shutdown.
pub const FINAL_USAGE_REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a self-service credential change.
pub const SELF_SERVICE_TIMEOUT: Duration = Duration::from_secs(10);

/// Failed logins are forgotten after this time without another failure.
pub const FAILURE_WINDOW: Duration = Duration::from_secs(15 * 60);
/// Upper limit of the delay after failed logins, unless `login_delay` itself is longer.
pub const MAX_LOGIN_DELAY: Duration = Duration::from_secs(10);
