//! `POST /api/v1/join-tokens`: issues a join token. `object` has the routes that list and revoke them.

use std::sync::Arc;

use argosy_api::Problem;
use argosy_api::cluster::{CreateJoinToken, NewJoinToken};
use argosy_events::Event;
use argosy_model::catalog::{Actor, JoinToken, Kind, ObjectKey, Transaction};
use argosy_model::units::TimeSpan;

use crate::changes::propose;
use crate::request::dispatch::{Call, Route, route};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

pub(super) fn routes() -> Vec<Route> {
    vec![route(create)]
}

async fn create(call: Call, CreateJoinToken { options }: CreateJoinToken) -> Result<NewJoinToken, Problem> {
    let ttl_seconds = options
        .ttl
        .map_or(limits::DEFAULT_JOIN_TOKEN_SECONDS, |ttl| ttl.0.as_secs());
    let created = issue(&call, TimeSpan::secs(ttl_seconds)).await;
    call.node.journal.record(Event::JoinTokenIssued {
        request: call.caller.audit(&created),
        name: created.as_ref().ok().map(|created| created.name.clone()),
        ttl_seconds,
    });
    created
}

/// Has the cluster issue a token, and then creates its object. Without the object, the token admits no node.
async fn issue(call: &Call, ttl: TimeSpan) -> Result<NewJoinToken, Problem> {
    call.confirm_role().await?;
    let issued = call.node.create_join_token(ttl.0).await.map_err(Problem::failed)?;
    let name = JoinToken::name(&issued.id).map_err(Problem::internal)?;
    let mut expires_at = call.node.clock.now() + ttl.0;
    if let Some(limit) = call.caller.expires_at(&call.node.view()) {
        expires_at = expires_at.min(limit);
    }
    let issuer = call.caller.actor.clone();
    let transaction = Transaction {
        puts: vec![(name.clone(), JoinToken { issuer, expires_at }.into())],
        ..Transaction::default()
    };
    let committed = propose::commit(call, &call.caller, transaction).await;
    committed.map_err(|problem| problem.with_pending_secret("token", Some(&issued.text)))?;
    Ok(NewJoinToken {
        name,
        token: issued.text,
        expires_at,
    })
}

/// Revokes the tokens that were created through the local socket of the removed node `removed`.
pub(super) async fn revoke_issued_on(api: &Arc<AdminApi>, caller: &Caller, removed: &str) -> Result<(), Problem> {
    let mut transaction = Transaction::default();
    for (name, token) in api.node.view().join_tokens.iter() {
        if matches!(&token.spec.issuer, Actor::Root { node, .. } if node == removed) {
            let kind = Kind::JoinToken;
            let name = name.clone();
            transaction.deletes.push(ObjectKey { kind, name });
        }
    }
    if !transaction.deletes.is_empty() {
        propose::commit(api, caller, transaction).await?;
    }
    Ok(())
}
