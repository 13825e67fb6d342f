//! The extensions of the kinds that need more than their schema.

mod account;
mod administrator;
pub(super) mod api_token;
mod authority;
mod ban;
pub(super) mod certificate;
mod event_handler;
pub(super) mod gateway;
mod host_key;
mod join_token;
mod pgp_key;
mod service;
mod storage;
mod totp;

use argosy_model::catalog::{
    Account, Administrator, ApiToken, Authority, Ban, Certificate, EventHandler, Gateway, HostKey, JoinToken, Kind,
    PgpKey, Service, Storage, Totp,
};

use super::KindApi;

pub(super) fn api(kind: Kind) -> KindApi {
    match kind {
        Kind::Account => KindApi::extended::<Account>(),
        Kind::Administrator => KindApi::extended::<Administrator>(),
        Kind::ApiToken => KindApi::extended::<ApiToken>(),
        Kind::Authority => KindApi::extended::<Authority>(),
        Kind::Ban => KindApi::extended::<Ban>(),
        Kind::Certificate => KindApi::extended::<Certificate>(),
        Kind::EventHandler => KindApi::extended::<EventHandler>(),
        Kind::Gateway => KindApi::extended::<Gateway>(),
        Kind::HostKey => KindApi::extended::<HostKey>(),
        Kind::JoinToken => KindApi::extended::<JoinToken>(),
        Kind::PgpKey => KindApi::extended::<PgpKey>(),
        Kind::Service => KindApi::extended::<Service>(),
        Kind::Storage => KindApi::extended::<Storage>(),
        Kind::Totp => KindApi::extended::<Totp>(),
        _ => KindApi::plain(kind),
    }
}
