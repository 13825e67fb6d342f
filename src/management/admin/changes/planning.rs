//! Plans a change from this node's own view, so that it takes one round of consensus and no read from the quorum.
//!
//! The view may be behind. So the proposal has its [basis](View::basis_of), which the catalog checks, and a result that
//! comes without a proposal is confirmed by a read. If the view was behind, the request is handled again.

use std::sync::Arc;

use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::{Transaction, View};
use axum::response::Response;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::request::patience;
use crate::{AdminApi, limits};

/// How far the change of one request has come. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct Planning(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The view at the start of the request, until a proposal or a read confirms it.
    unconfirmed: Option<Arc<View>>,
    is_outdated: bool,
}

impl Planning {
    /// Returns the basis with which `transaction` must be proposed, unless the view has been confirmed.
    pub(super) fn take_basis(&self, transaction: &Transaction) -> Option<u64> {
        Some(self.take_unconfirmed()?.basis_of(transaction))
    }

    fn take_unconfirmed(&self) -> Option<Arc<View>> {
        self.0.lock().unconfirmed.take()
    }

    /// Records that the catalog has rejected the basis of a proposal.
    pub(super) fn set_outdated(&self) {
        self.0.lock().is_outdated = true;
    }

    /// Returns whether that has happened, which has used up the request ID.
    pub(super) fn is_outdated(&self) -> bool {
        self.0.lock().is_outdated
    }

    /// Calls `handle` until its result comes from a current view. With `read_first`, the view is confirmed in advance.
    ///
    /// Only the first proposal has a basis, so no number of concurrent changes makes a request fail.
    pub(crate) async fn run(
        &self,
        api: &AdminApi,
        read_first: bool,
        mut handle: impl FnMut() -> BoxFuture<'static, Result<Response, Problem>>,
    ) -> Result<Response, Problem> {
        let last_outdated = *api.last_outdated.lock();
        if read_first || last_outdated.is_some_and(|at| at.elapsed() < limits::READ_FIRST_PERIOD) {
            confirm_view(api).await?;
        } else {
            self.0.lock().unconfirmed = Some(api.node.view());
        }

        let mut result = handle().await;

        if let Some(view) = self.take_unconfirmed() {
            confirm_view(api).await?;
            if api.node.view().revision != view.revision {
                result = handle().await;
            }
        }

        // A repeated request gets this rejection again, even if its view is current.
        if self.is_outdated() {
            *api.last_outdated.lock() = Some(Instant::now());
            confirm_view(api).await?;
            result = handle().await;
        }

        result
    }
}

/// Waits until this node's view has every change that was committed before the call.
pub async fn confirm_view(api: &AdminApi) -> Result<(), Problem> {
    // A change waits for an election as long as its proposal would.
    let confirmed = patience::linearize(api, limits::PROPOSE_DEADLINE).await;
    confirmed.map_err(|error| {
        let detail = format!("the change was rejected and nothing was changed: {error}");
        Problem::new(ProblemCode::Unavailable, detail)
    })
}
