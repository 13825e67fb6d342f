//! Asks every node for the sessions of an account, and to end one, in the account's own name.
//!
//! What a node answers is told in `admin::peers`.

use std::collections::BTreeMap;

use argosy_admin::peers::{
    self, CLOSE_OWN_SESSION, CloseAnswer, CloseOwnQuestion, OWN_SESSIONS, OwnSessionRow, OwnSessionsQuestion,
};
use argosy_cluster::{Cluster, PeerError};
use argosy_model::catalog::Catalog;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::{Name, SessionId};
use argosy_service::account_sessions::{Everywhere, OwnSession, OwnSessions};
use argosy_session::WebSessionId;
use futures_util::future::{BoxFuture, join_all};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::server::limits;

/// The way to what other nodes know of an account's sessions.
pub struct SessionsEverywhere {
    /// Carries the questions.
    pub cluster: Cluster<Catalog>,
}

impl SessionsEverywhere {
    /// Each member's name with its answer, or `None` where there is none.
    async fn ask<Q: Serialize, T: DeserializeOwned>(
        &self,
        route: &'static str,
        question: &Q,
    ) -> Vec<(String, Option<T>)> {
        let Ok(question) = peers::encode(question) else {
            return Vec::new();
        };
        let members = self.cluster.status().members;
        join_all(members.into_iter().map(|(id, member)| {
            let question = question.clone();
            async move {
                let answer = self.cluster.call(id, route, question, limits::OWN_SESSIONS_MAX).await;
                let answer = answer.map_err(|error| match error {
                    PeerError::Unreachable(reason) | PeerError::Refused(reason) => reason,
                });
                match answer.and_then(|bytes| peers::decode(route, &bytes).map_err(|error| error.to_string())) {
                    Ok(answer) => (member.name, Some(answer)),
                    Err(reason) => {
                        tracing::debug!(node = %member.name, reason, "a node does not tell the sessions of an account");
                        (member.name, None)
                    }
                }
            }
        }))
        .await
    }
}

fn shown(node: &str, row: OwnSessionRow) -> Option<OwnSession> {
    Some(OwnSession {
        id: row.id.parse().ok()?,
        node: node.to_owned(),
        protocol: row.protocol,
        from: row.from,
        started_at: UnixMillis(row.started_at),
        credential: row.credential,
        web: row.web.and_then(|(id, until)| {
            Some(WebSessionId {
                id: u128::from_str_radix(&id, 16).ok()?,
                until: UnixMillis(until),
            })
        }),
    })
}

impl OwnSessions for SessionsEverywhere {
    fn list(&self, account: Name) -> BoxFuture<'_, Everywhere> {
        Box::pin(async move {
            let question = OwnSessionsQuestion {
                account: account.to_string(),
            };
            let answers: BTreeMap<String, Option<Vec<OwnSessionRow>>> =
                self.ask(OWN_SESSIONS, &question).await.into_iter().collect();
            let mut everywhere = Everywhere::default();
            for (node, rows) in answers {
                match rows {
                    Some(rows) => everywhere
                        .sessions
                        .extend(rows.into_iter().filter_map(|row| shown(&node, row))),
                    None => everywhere.silent.push(node),
                }
            }
            everywhere
                .sessions
                .sort_by_key(|session| std::cmp::Reverse(session.started_at));
            everywhere
        })
    }

    fn close(&self, id: SessionId, account: Name) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let question = CloseOwnQuestion {
                id: id.to_string(),
                account: account.to_string(),
            };
            let answers: Vec<(String, Option<CloseAnswer>)> = self.ask(CLOSE_OWN_SESSION, &question).await;
            answers
                .into_iter()
                .any(|(_, answer)| answer.is_some_and(|answer| answer.closed))
        })
    }
}
