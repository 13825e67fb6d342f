//! Feature levels, which let two releases run in one cluster.
//!
//! The cluster raises its level once every member supports the new one. A kind ([`KindMetadata::since`]) or field
//! (`x-since`) that is added after a release names the next level, and is rejected until the cluster has reached it.
//!
//! [`KindMetadata::since`]: super::KindMetadata::since

/// The highest level that this build supports. Release 0.1.0 has level 1, and 0.2.0 has level 2.
pub const NEWEST: u32 = 2;
