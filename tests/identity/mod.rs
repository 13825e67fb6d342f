//! Identity providers, second factors, temporary credentials and imports from other products.

mod active_directory;
mod administrators;
mod credentials;
mod http;
mod import;
mod ldap;
mod login;
mod radius;
mod sso;
pub(super) mod totp;
