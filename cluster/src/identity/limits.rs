//! Limits of the `identity` module, with their units and rationale.

/// Maximum length of a node name, in bytes. Matches the length of a DNS label.
pub const MAX_NODE_NAME_BYTES: usize = 63;
/// Maximum length of a join token, in characters. A token with eight of the longest DNS names needs about 2,900.
pub const MAX_TOKEN_CHARS: usize = 3072;
/// Maximum number of addresses in a join token.
pub const MAX_TOKEN_ADDRESSES: usize = 8;
/// Maximum size of an identity or certificate file, in bytes.
pub const MAX_IDENTITY_FILE_BYTES: u64 = 64 * 1024;
/// Maximum size of the key file, in bytes. Enough for two private keys and thousands of data keys.
pub const MAX_SECRET_FILE_BYTES: u64 = 1024 * 1024;
/// Maximum number of data keys on a node. Each node removal adds one.
pub const MAX_DATA_KEYS: usize = 4096;
/// Maximum number of members that a joining node stores as initial contacts.
pub const MAX_KNOWN_PEERS: usize = 64;
/// Maximum size of a certificate signing request, in bytes.
pub const MAX_CSR_BYTES: usize = 4096;
/// Maximum length of a key file passphrase, in bytes. A file of random bytes can serve as a passphrase.
pub const MAX_PASSPHRASE_BYTES: usize = 64 * 1024;
/// Argon2 memory cost, in KiB. Together with the number of passes, it follows the recommendation of RFC 9106 for
/// memory-constrained environments.
pub const SEAL_MEMORY_KIB: u32 = 64 * 1024;
/// Number of Argon2 passes.
pub const SEAL_PASSES: u32 = 3;
/// Number of Argon2 lanes. All lanes are computed on one thread.
pub const SEAL_LANES: u32 = 4;
/// Maximum memory cost that a key file may specify, in KiB. Leaves headroom for later releases.
pub const MAX_SEAL_MEMORY_KIB: u32 = 1024 * 1024;
/// Maximum number of passes that a key file may specify.
pub const MAX_SEAL_PASSES: u32 = 64;
