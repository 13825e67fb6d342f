//! The search index and verification of the audit log.
