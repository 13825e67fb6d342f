//! Limits on replicated data. They keep each object well below the maximum command size.

/// Maximum number of authorized keys per account.
pub const MAX_KEYS: usize = 100;
/// Maximum encoded size to which an account can grow its own keys and tokens, in bytes.
pub const MAX_SELF_SERVICE_BYTES: usize = 32 * 1024;
/// Maximum encoded size of a share link, in bytes.
pub const MAX_SHARE_BYTES: usize = 6 * 1024;
/// Maximum length of the message of a share link or an invitation, in characters.
pub const MAX_MESSAGE_CHARS: usize = 500;
/// Maximum number of tokens per account.
pub const MAX_TOKENS: usize = 50;
/// Maximum number of temporary credentials per account.
pub const MAX_TEMPORARY_CREDENTIALS: usize = 50;
/// Maximum lifetime of a temporary credential.
pub const MAX_TEMPORARY_LIFETIME: crate::units::TimeSpan = crate::units::TimeSpan::days(90);
/// Maximum number of share links across all accounts.
pub const MAX_SHARES: usize = 200_000;
/// Maximum number of unexpired share links per account.
pub const MAX_SHARES_PER_ACCOUNT: usize = 1_000;
/// Maximum lifetime of the share links of an account for which none is configured.
pub const DEFAULT_MAX_SHARE_LIFETIME: crate::units::TimeSpan = crate::units::TimeSpan::days(30);
/// Maximum number of mounts per group, or per account in addition to its home.
pub const MAX_MOUNTS: usize = 100;
/// Maximum number of grants per mount, account or group.
pub const MAX_GRANTS: usize = 200;
/// Maximum number of networks in one list.
pub const MAX_NETWORKS: usize = 200;
/// Maximum length of a public key line, in bytes.
pub const MAX_KEY_BYTES: usize = 16 * 1024;
/// Maximum length of a comment, description or banner, in bytes.
pub const MAX_TEXT_BYTES: usize = 4 * 1024;
/// Highest configurable limit on sessions or connections.
pub const MAX_CONNECTION_LIMIT: u32 = 1_000_000;
/// Maximum number of puts and deletes in one transaction.
pub const MAX_TRANSACTION_STEPS: usize = 10_000;
/// Maximum number of sources that are remembered for one object, for owners and again for the other roles.
pub const MAX_SOURCES: usize = 4;
/// Size of the last applied specs outside tenants at which only those of owners are remembered in full, in bytes.
pub const MAX_APPLIED_BYTES: usize = 128 << 20;
/// Maximum number of deleted objects of one kind outside tenants that are remembered, so that no file creates them again.
pub const MAX_DELETIONS: usize = 20_000;
/// Like [`MAX_DELETIONS`], for each tenant.
pub const MAX_TENANT_DELETIONS: usize = 500;
/// Maximum number of referrers that the refusal to delete an object lists.
pub const MAX_LISTED_REFERRERS: usize = 50;
/// Number of deleted partners and accounts outside tenants with kept files, from which further deletions are refused.
pub const MAX_REMOVALS: usize = 10_000;
/// Like [`MAX_REMOVALS`], for each tenant.
pub const MAX_TENANT_REMOVALS: usize = 200;
/// Number of earlier folders, and of earlier partners, that are remembered for one account or partner.
pub const MAX_PAST_USES: usize = 100;
/// Maximum number of folders that a partner owns.
pub const MAX_PARTNER_FOLDERS: usize = 100;
/// Maximum number of per-node overrides in one object.
pub const MAX_OVERRIDES: usize = 32;
/// Maximum number of groups that one object lists directly.
pub const MAX_MEMBERSHIPS: usize = 50;
/// Maximum number of direct and indirect groups of an account.
pub const MAX_INHERITED: usize = 200;
/// Maximum length of a pattern's source text, in bytes.
pub const MAX_PATTERN_BYTES: usize = 1024;
/// Maximum size of a compiled pattern, in bytes.
pub const MAX_COMPILED_PATTERN_BYTES: usize = 256 * 1024;
/// Maximum compiled size of a pattern that is already stored, in bytes. It is higher because another release may
/// compile the same pattern to a larger program.
pub const MAX_COMPILED_STORED_PATTERN_BYTES: usize = 4 * MAX_COMPILED_PATTERN_BYTES;
/// Maximum nesting depth of a regular expression.
pub const MAX_PATTERN_NESTING: u32 = 50;
/// Maximum number of file name patterns in one list of restrictions.
pub const MAX_FILE_PATTERNS: usize = 100;
/// Maximum number of access hour ranges in one list of restrictions.
pub const MAX_HOUR_RANGES: usize = 50;
/// Maximum number of certificate principal names per account.
pub const MAX_PRINCIPALS: usize = 50;
/// Maximum number of previous password hashes retained. The password policy may retain fewer.
pub const MAX_PASSWORD_HISTORY: usize = 24;
/// Maximum number of keys per CA.
pub const MAX_AUTHORITY_KEYS: usize = 20;
/// Maximum length of each of a CA's lists of revoked serial numbers, IDs and keys.
pub const MAX_REVOKED: usize = 5_000;
/// Maximum number of accounts or groups that a service lists.
pub const MAX_SERVICE_MEMBERS: usize = 1_000;
/// Maximum number of allowed groups, and of group mappings, of an identity provider.
pub const MAX_EXTERNAL_GROUPS: usize = 200;
/// Maximum length of the name of an external group, which can be a distinguished name.
pub const MAX_EXTERNAL_GROUP_CHARS: usize = 1024;
/// Maximum number of algorithms in one list of a service.
pub const MAX_ALGORITHMS: usize = 50;
/// Maximum number of bans. At the limit, new bans are rejected.
pub const MAX_BANS: usize = 20_000;
/// Maximum number of automatic bans. At the limit, the one that expires first is evicted, so an attacker with many
/// addresses can neither crowd out manual bans nor avoid being banned.
pub const MAX_AUTOMATIC_BANS: usize = 10_000;
/// Number of manual bans at which only an owner can add more.
pub const MAX_OPERATOR_BANS: usize = 9_000;
/// Stored size of the partners, accounts, groups, second factors and expected files outside tenants at which an operator can
/// grow none of them, in bytes.
pub const MAX_OPERATOR_BYTES: usize = 512 << 20;
/// Maximum number of unused join tokens.
pub const MAX_JOIN_TOKENS: usize = 100;
/// Maximum number of WebDAV locks across all accounts.
pub const MAX_LOCKS: usize = 20_000;
/// Maximum number of WebDAV locks per account.
pub const MAX_LOCKS_PER_ACCOUNT: usize = 2_000;
/// Maximum total length of the paths and owners of one account's locks, in bytes.
pub const MAX_LOCK_BYTES_PER_ACCOUNT: usize = 256 * 1024;
/// Maximum length of the client-supplied owner of a lock, in bytes.
pub const MAX_LOCK_OWNER_BYTES: usize = 1024;
/// Maximum number of revoked web sessions whose cookies have not expired yet.
pub const MAX_REVOKED_SESSIONS: usize = 100_000;
/// Maximum number of revoked web sessions per account, so that one account cannot prevent others from signing out.
pub const MAX_REVOKED_SESSIONS_PER_ACCOUNT: usize = 5_000;
/// Maximum number of users of one provider, or of administrators, whose sessions are revoked up to a time of their own.
pub const MAX_CUTOFFS_PER_PROVIDER: usize = 10_000;
/// Maximum number of changes to locks and web sessions in one transaction.
pub const MAX_EPHEMERAL_OPS: usize = 100;
/// Maximum number of expired locks and web sessions purged by one transaction that changes the ephemeral state.
pub const PURGE_BATCH_SIZE: usize = 100;
/// Maximum number of changes to operational state in one transaction.
pub const MAX_OPERATIONAL_OPS: usize = 1_000;
/// Maximum length of a key in the state of a job, in bytes.
pub const MAX_JOB_STATE_KEY_BYTES: usize = 1024;
/// Maximum size of a value in the state of a job, in bytes.
pub const MAX_JOB_STATE_VALUE_BYTES: usize = 64 * 1024;
/// Maximum number of accounts in one usage report.
pub const MAX_USAGE_REPORT_ACCOUNTS: usize = 10_000;
/// Capacity of a node's cache of recently decoded accounts. It is sized to fit the accounts of all sessions.
pub const ACCOUNT_CACHE_CAPACITY: usize = 8_192;
/// Associativity of the account cache: the number of slots in which a given account can be stored.
pub const ACCOUNT_CACHE_WAYS: usize = 4;
/// Maximum number of deletions that a node retains for events. Fits two transactions of maximum size.
pub const MAX_TOMBSTONES: usize = 20_000;
/// Maximum number of revisions retained in the history for owners and nodes. Operators have as many again.
pub const MAX_HISTORY_REVISIONS: usize = 10_000;
/// Maximum number of additional history rows for the changes that a user has made to one account or second factor.
pub const MAX_HISTORY_SELF_SERVICE: usize = 10;
/// Maximum number of additional history rows for bans that the cluster created or removed automatically.
pub const MAX_HISTORY_BANS: usize = 2_000;
/// Maximum number of names in a generated or ordered certificate, or in a signing request.
pub const MAX_CERTIFICATE_NAMES: usize = 50;
/// Longest time before its expiry at which a certificate is renewed, in milliseconds.
pub const MAX_RENEWAL_MARGIN_MILLIS: i64 = 30 * 24 * 3600 * 1000;

/// Maximum length of a template for the body of a message.
pub const MAX_TEMPLATE_CHARS: usize = 16_384;
/// Maximum number of values in one list of an event filter.
pub const MAX_FILTER_VALUES: usize = 200;
/// Number of dead letters of one event handler at which a node lists no more.
pub const MAX_DEAD_LETTERS: usize = 1_000;
/// Maximum number of objects that belong to one partner, so that one transaction can delete them all.
pub const MAX_PARTNER_OBJECTS: usize = 1_000;
/// Maximum number of folders of a tenant.
pub const MAX_TENANT_FOLDERS: usize = 50;
/// Maximum number of objects of a tenant besides its accounts, such as groups and transfers.
pub const MAX_TENANT_OBJECTS: usize = 5_000;
/// Maximum stored size to which a tenant can grow one object, in bytes.
pub const MAX_TENANT_OBJECT_BYTES: usize = 256 * 1024;
/// The size with which a smaller object counts in its tenant's budget, because it also has indexes, jobs and history.
pub const MIN_TENANT_OBJECT_BYTES: usize = 2 * 1024;
/// Maximum `receive.max_size` of a tenant's AS2 partner, because messages are spooled on the node's disk.
pub const MAX_TENANT_AS2_MESSAGE_BYTES: u64 = 4 << 30;
/// How full a table of the whole cluster can be before tenants can add nothing to it, in percent.
pub const MAX_TENANT_FILL_PERCENT: usize = 75;
/// Maximum length of each list of a tenant's services and shared objects, and of an administrator's tenants.
pub const MAX_TENANT_REFERENCES: usize = 200;
/// Maximum length of the reason for a change, in characters.
pub const MAX_REASON_CHARS: usize = 500;
/// Maximum number of pending change requests of one administrator.
pub const MAX_PENDING_REQUESTS: usize = 100;
/// Size of the pending change requests of one administrator at which no more are accepted, in bytes.
pub const MAX_PENDING_REQUEST_BYTES: usize = 8 << 20;
/// Maximum number of closed change requests that are retained for one administrator.
pub const MAX_CLOSED_REQUESTS: usize = 100;
/// Lifetime of an account token or API token that is created without an expiry time.
pub const DEFAULT_TOKEN_LIFETIME: crate::units::TimeSpan = crate::units::TimeSpan::days(365);
/// Time after which a change request expires.
pub const REQUEST_LIFETIME: crate::units::TimeSpan = crate::units::TimeSpan::days(7);
/// How long a change request is retained after its expiry time.
pub const REQUEST_RETENTION: crate::units::TimeSpan = crate::units::TimeSpan::days(30);
/// Maximum number of objects that the summary of a change request names.
pub const MAX_REQUEST_SUMMARY_OBJECTS: usize = 20;
