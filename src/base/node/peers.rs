//! Typed requests between members, outside the Raft log. The cluster accepts them only from members.
//!
//! A [`PeerRoute`] declares the types of a request and its response. Callers and the [`PeerRouter`] both use it.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::{Member, NodeId, PeerError, PeerService, PeerServiceError};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::NodeHandle;

/// A kind of request `Q` with the response `R`.
pub struct PeerRoute<Q, R> {
    name: &'static str,
    may_wait: bool,
    request: PhantomData<fn(Q)>,
    encode: fn(R) -> serde_json::Result<Bytes>,
    decode: fn(Bytes) -> serde_json::Result<R>,
}

impl<Q, R: Serialize + DeserializeOwned> PeerRoute<Q, R> {
    /// Declares a route whose request and response are JSON. `name` must be unique, and the same in every release.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            may_wait: false,
            request: PhantomData,
            encode: |response| serde_json::to_vec(&response).map(Bytes::from),
            decode: |bytes| serde_json::from_slice(&bytes),
        }
    }
}

impl<Q> PeerRoute<Q, Bytes> {
    /// Declares a route whose response is sent as it is.
    pub const fn raw(name: &'static str) -> Self {
        Self {
            name,
            may_wait: false,
            request: PhantomData,
            encode: Ok,
            decode: Ok,
        }
    }
}

impl<Q, R> PeerRoute<Q, R> {
    /// Marks a route whose handler may wait for an event. Such requests have a separate concurrency limit.
    #[must_use]
    pub const fn waiting(mut self) -> Self {
        self.may_wait = true;
        self
    }
}

/// Why a member gave no usable response.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The member could not be reached.
    #[error("{0}")]
    Unreachable(String),
    /// The member rejected the request.
    #[error("the node rejected the request: {0}")]
    Rejected(String),
    /// A request or response of this route could not be encoded or decoded.
    #[error("invalid `{0}` message: {1}")]
    Message(&'static str, #[source] Arc<serde_json::Error>),
}

/// The response of one of several members.
pub struct MemberResponse<R> {
    /// The member's node ID.
    pub id: NodeId,
    /// The member's entry in the cluster membership.
    pub member: Member,
    /// The response, or the reason why there is none.
    pub result: Result<R, CallError>,
}

/// An encoded request.
struct Request {
    route: &'static str,
    body: Result<Bytes, Arc<serde_json::Error>>,
    timeout: Duration,
}

impl<Q: Serialize, R> PeerRoute<Q, R> {
    fn request(&self, request: &Q, timeout: Duration) -> Request {
        let body = serde_json::to_vec(request).map(Bytes::from).map_err(Arc::new);
        Request {
            route: self.name,
            body,
            timeout,
        }
    }

    fn response(&self, response: Result<Bytes, CallError>) -> Result<R, CallError> {
        (self.decode)(response?).map_err(|error| CallError::Message(self.name, error.into()))
    }

    fn responses(&self, responses: Vec<MemberResponse<Bytes>>) -> Vec<MemberResponse<R>> {
        let mut decoded = Vec::new();
        for MemberResponse { id, member, result } in responses {
            let result = self.response(result);
            decoded.push(MemberResponse { id, member, result });
        }
        decoded
    }
}

impl NodeHandle {
    /// Sends `request` to the member `id`, which may be this node. `timeout` is extended for a distant member.
    pub async fn call<Q: Serialize, R>(
        &self,
        id: NodeId,
        route: PeerRoute<Q, R>,
        request: &Q,
        timeout: Duration,
    ) -> Result<R, CallError> {
        route.response(self.send(id, &route.request(request, timeout)).await)
    }

    /// Sends `request` to all members concurrently, including this node.
    pub async fn call_all<Q: Serialize, R>(
        &self,
        route: PeerRoute<Q, R>,
        request: &Q,
        timeout: Duration,
    ) -> Vec<MemberResponse<R>> {
        route.responses(self.send_all(route.request(request, timeout), None).await)
    }

    /// Sends `request` to all other members concurrently.
    pub async fn call_others<Q: Serialize, R>(
        &self,
        route: PeerRoute<Q, R>,
        request: &Q,
        timeout: Duration,
    ) -> Vec<MemberResponse<R>> {
        route.responses(self.send_all(route.request(request, timeout), Some(self.id())).await)
    }

    async fn send(&self, id: NodeId, request: &Request) -> Result<Bytes, CallError> {
        let body = request.body.clone();
        let body = body.map_err(|error| CallError::Message(request.route, error))?;
        let response = self.cluster.call(id, request.route, body, request.timeout).await;
        response.map_err(|error| match error {
            PeerError::Unreachable(reason) => CallError::Unreachable(reason),
            PeerError::Rejected(reason) => CallError::Rejected(reason),
        })
    }

    fn send_all(&self, request: Request, except: Option<NodeId>) -> BoxFuture<'_, Vec<MemberResponse<Bytes>>> {
        let mut members = self.status().members;
        members.retain(|id, _| Some(*id) != except);
        Box::pin(async move {
            let request = &request;
            let calls = members.into_iter().map(|(id, member)| async move {
                let result = self.send(id, request).await;
                MemberResponse { id, member, result }
            });
            join_all(calls).await
        })
    }
}

type Reply = BoxFuture<'static, Result<Bytes, PeerServiceError>>;

struct Handler {
    may_wait: bool,
    run: Box<dyn Fn(NodeId, Bytes) -> Reply + Send + Sync>,
}

/// Dispatches the requests of members to the components of this node.
#[derive(Default)]
pub struct PeerRouter(BTreeMap<&'static str, Handler>);

impl PeerRouter {
    /// Serves `route`. The handler gets a clone of `state`, the sender and the request.
    /// The sender gets the message of its error.
    pub fn add<S, Q, R, F>(&mut self, route: PeerRoute<Q, R>, state: &S, handler: fn(S, NodeId, Q) -> F)
    where
        S: Clone + Send + Sync + 'static,
        Q: DeserializeOwned + Send + 'static,
        R: 'static,
        F: Future<Output = Result<R, PeerServiceError>> + Send + 'static,
    {
        let state = state.clone();
        let name = route.name;
        let may_wait = route.may_wait;
        let encode = route.encode;
        let run = Box::new(move |from: NodeId, body: Bytes| -> Reply {
            let state = state.clone();
            Box::pin(async move {
                let request = serde_json::from_slice(&body).map_err(|error| CallError::Message(name, error.into()))?;
                Ok(encode(handler(state, from, request).await?)?)
            })
        });
        let previous = self.0.insert(name, Handler { may_wait, run });
        assert!(previous.is_none(), "duplicate peer route {name}");
    }
}

impl PeerService for PeerRouter {
    fn call<'a>(&'a self, from: NodeId, route: &'a str, body: Bytes) -> BoxFuture<'a, Result<Bytes, PeerServiceError>> {
        match self.0.get(route) {
            Some(handler) => (handler.run)(from, body),
            None => Box::pin(async move { Err(format!("unknown route `{}`", route.escape_debug()).into()) }),
        }
    }

    fn may_wait(&self, route: &str) -> bool {
        self.0.get(route).is_some_and(|handler| handler.may_wait)
    }
}
