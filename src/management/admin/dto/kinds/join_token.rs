//! Shows the issuer's credential of a join token. `routes::cluster::join_token` creates the objects.

use argosy_api::kinds::NoFields;
use argosy_api::kinds::join_token::Output;
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::{Actor, JoinToken};

use crate::dto::{Extension, Request};

impl Extension for JoinToken {
    fn build(_: NoFields, request: &mut Request<'_>) -> Result<Self, Problem> {
        let key = request.key;
        let kind = request.key.kind;
        let detail = format!("{key} cannot be applied");
        Err(Problem::new(ProblemCode::Invalid, detail)
            .with_hint(format!("create a new one with `argosy {} create`", kind.command())))
    }

    fn output(&self) -> Output {
        let api_token = match &self.issuer {
            Actor::Administrator { token, .. } => Some(token.clone()),
            Actor::Root { .. } | Actor::Session(_) | Actor::Account { .. } => None,
        };
        Output { api_token }
    }
}
