//! Rotates the secrets of API tokens and gateways, and renews and requests certificates.

use argosy_api::Problem;
use argosy_api::changes::{Changed, Planned};
use argosy_api::credentials::{RenewCertificate, RequestCertificate, RotateApiToken, RotateGateway};
use argosy_model::catalog::{Kind, ObjectKey};

use super::object::write;
use crate::changes::build::DesiredSpec;
use crate::dto::Action;
use crate::request::dispatch::{Call, Route, change_route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        change_route(rotate_api_token).optimistic(),
        change_route(rotate_gateway).optimistic(),
        change_route(renew_certificate).optimistic(),
        change_route(request_certificate).optimistic(),
    ]
}

async fn rotate_api_token(call: Call, request: RotateApiToken) -> Result<Changed<Planned>, Problem> {
    let key = ObjectKey::new(Kind::ApiToken, &request.name);
    let desired = DesiredSpec::Action(Action::RotateApiToken);
    write(&call, key, desired, &request.write, request.dry_run).await
}

async fn rotate_gateway(call: Call, request: RotateGateway) -> Result<Changed<Planned>, Problem> {
    let key = ObjectKey::new(Kind::Gateway, &request.name);
    let desired = DesiredSpec::Action(Action::RotateGateway);
    write(&call, key, desired, &request.write, request.dry_run).await
}

async fn renew_certificate(call: Call, request: RenewCertificate) -> Result<Changed<Planned>, Problem> {
    let key = ObjectKey::new(Kind::Certificate, &request.name);
    let desired = DesiredSpec::Action(Action::RenewCertificate(request.options));
    write(&call, key, desired, &request.write, request.dry_run).await
}

async fn request_certificate(call: Call, request: RequestCertificate) -> Result<Changed<Planned>, Problem> {
    let key = ObjectKey::new(Kind::Certificate, &request.name);
    let desired = DesiredSpec::Action(Action::RequestCertificate(request.options));
    write(&call, key, desired, &request.write, request.dry_run).await
}
