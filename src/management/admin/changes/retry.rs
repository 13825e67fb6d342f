//! Retries a change to one object when it conflicts with a concurrent change.
//!
//! The caller rebuilds the change for each attempt.

use std::sync::Arc;
use std::time::Duration;

use argosy_api::changes::Changed;
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::{Precondition, Transaction};

use super::planning::confirm_view;
use super::propose;
use super::propose::{Change, GeneratedSecret, RequestFingerprint};
use crate::AdminApi;
use crate::security::authn::Caller;

/// The retry state of one request.
pub struct Retries {
    request: RequestFingerprint,
    wait: Option<Duration>,
    attempts: u32,
    /// The maximum number of attempts; 1 if the caller's precondition pins the object's state.
    max_attempts: u32,
}

impl Retries {
    /// Allows `max_attempts` attempts, or only one if `precondition` requires a specific revision or an absent object.
    pub fn new(
        request: RequestFingerprint,
        wait: Option<Duration>,
        precondition: Option<Precondition>,
        max_attempts: u32,
    ) -> Self {
        let can_retry = matches!(precondition, None | Some(Precondition::Present));
        Self {
            request,
            wait,
            attempts: 0,
            max_attempts: if can_retry { max_attempts } else { 1 },
        }
    }

    /// Makes one attempt. Returns `None` if a concurrent change won, in which case the caller rebuilds the change and
    /// tries again.
    pub async fn attempt(
        &mut self,
        api: &Arc<AdminApi>,
        caller: &Caller,
        transaction: Transaction,
        secrets: Vec<GeneratedSecret>,
    ) -> Option<Result<Changed, Problem>> {
        let request = self.request.for_attempt(self.attempts);
        self.attempts += 1;
        let will_retry = self.attempts < self.max_attempts;

        let change = Change {
            transaction,
            request,
            wait: self.wait,
            secrets,
            will_retry,
        };

        // `NotFound` means that the object was deleted after the view was taken, or that this node has not applied the
        // deletion yet.
        let is_stale =
            |problem: &Problem| matches!(problem.code, ProblemCode::PreconditionFailed | ProblemCode::NotFound);
        match propose::commit_and_respond(api, caller, change).await {
            Err(problem) if will_retry && is_stale(&problem) => confirm_view(api).await.err().map(Err),
            result => Some(result),
        }
    }
}
