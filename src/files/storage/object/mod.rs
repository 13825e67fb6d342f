//! The backend for S3, Azure Blob Storage and Google Cloud Storage.
//!
//! A file is the object whose key is its path. A folder exists if any key starts with its path and a slash; an empty
//! one has a *marker*, which is an empty object with just that key.

mod archive;
mod azure;
mod backend;
mod budget;
mod cache;
mod change;
mod client;
mod conditions;
mod connect;
mod coordinator;
mod copy;
mod digests;
mod download;
mod garage;
mod limits;
mod listing;
mod minio;
mod multipart;
mod probe;
mod rename;
mod repair;
mod request;
mod reservation;
mod retry;
mod self_test;
mod service;
mod sign;
mod space;
#[cfg(test)]
mod tests;
mod transport;
mod tree;
mod upload;
mod wire;

pub use self::backend::ObjectBackend;
pub use self::budget::MemoryBudget;
pub use self::connect::{ObjectContext, Unseal};
pub use self::coordinator::{ClusterLink, Coordinator};
pub use self::transport::RequestObserver;
