//! Authenticates and authorizes callers of the admin API.

pub mod access_log;
pub mod authn;
pub(crate) mod budgets;
pub mod route_authz;
pub mod session;
pub mod tenant_status;
pub mod tenants;
pub mod token_throttle;
