//! IDs, paths, resource definitions, the view of the catalog and permission checks.
//!
//! [`catalog`] defines the replicated configuration and its immutable views. [`access`] decides what an
//! account may do under a view. Neither performs I/O, reads a clock or draws random numbers.

pub mod access;
pub mod catalog;
pub mod clock;
pub mod close_reason;
pub mod credential;
pub mod endpoints;
pub mod events;
pub mod expansion;
pub mod health;
pub mod hold;
pub mod identity;
pub mod ids;
pub mod ingress;
#[cfg(feature = "injected-bugs")]
pub mod injected_bugs;
pub mod openapi;
pub mod path;
pub mod routing;
pub mod schema;
pub mod ssh_algorithms;
pub mod units;
pub mod x509;
