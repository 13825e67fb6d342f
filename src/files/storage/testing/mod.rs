//! Real object stores for tests, a relay that injects faults in front of them, and a policy that refuses on request.
//!
//! `tests/install.sh` installs the servers, so a test that starts one needs `#[ignore]` unless
//! it is a system test. Everything here blocks, and may be called with or without a runtime.

mod keys;
mod policy;
mod relay;
mod server;

pub use keys::{Codec, TestKeys};
pub use policy::{Check, INTERFACE_SOURCES, TestPolicy};
pub use relay::{Fault, Relay, RelayedRequest};
pub use server::{
    ACCESS_KEY_ID, AZURE_ACCOUNT, AZURE_KEY, Bucket, Flavor, ObjectServer, REGION, SECRET_ACCESS_KEY, storage_of,
};
