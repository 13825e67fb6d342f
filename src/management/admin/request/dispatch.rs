//! Passes requests to the handlers of their operations, and turns the results into responses.

use std::ops::Deref;
use std::sync::Arc;

use argosy_api::changes::Changed;
use argosy_api::operation::{Declaration, Place, Requirement};
use argosy_api::options::DryRun;
use argosy_api::{Operation, Problem, ProblemCode, field};
use argosy_model::catalog::{Kind, TenantIds, View};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, on};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{HeaderValue, header};
use parking_lot::Mutex;
use serde_json::Value;

use super::extract;
use crate::changes::propose::RequestFingerprint;
use crate::dto::Secrecy;
use crate::request::{etag, options};
use crate::security::authn::{Caller, guard};
use crate::security::{budgets, tenants};
use crate::{AdminApi, limits, problem};

/// The context of an authorized request. It dereferences to the API.
///
/// `C` is [`Origin`](crate::security::authn::Origin) for a public operation, which has no [`Caller`].
pub struct Call<C = Caller> {
    /// The API that received the request.
    pub api: Arc<AdminApi>,
    /// Who sent the request.
    pub caller: C,
    /// The URI, headers and extensions of the request.
    pub head: Parts,
    /// The body as it was sent.
    pub body: Bytes,
    /// The unread body of an operation that [has content](Declaration::has_content).
    content: Mutex<Body>,
    requirement: Requirement,
    declaration: &'static Declaration,
    /// The kind in the path.
    kind: Option<Kind>,
}

impl<C> Deref for Call<C> {
    type Target = Arc<AdminApi>;

    fn deref(&self) -> &Self::Target {
        &self.api
    }
}

impl Call {
    /// Returns what the caller may see of this node's latest view.
    pub fn view(&self) -> Arc<View> {
        self.caller.visible(self.node.view())
    }

    /// Returns the IDs of the tenants to which the caller is limited, for reading events and what follows from them.
    pub fn tenant_ids(&self) -> Option<TenantIds> {
        Some(self.node.view().tenant_ids(self.caller.tenants()?))
    }

    /// Takes the body of an operation that [has content](Declaration::has_content).
    pub fn take_content(&self) -> Body {
        std::mem::take(&mut *self.content.lock())
    }

    /// Confirms the role that the operation declares; see [`Caller::confirm_role`].
    pub async fn confirm_role(&self) -> Result<(), Problem> {
        match self.requirement {
            Requirement::Role(role) => {
                self.caller
                    .confirm_role(self, self.caller.rights.needed_for(role))
                    .await
            }
            Requirement::Public | Requirement::Authenticated => Ok(()),
        }
    }

    /// Computes the fingerprint of a write from its request ID, preconditions and body. `operation` names the method
    /// and the object.
    pub async fn fingerprint(&self, operation: &str) -> Result<RequestFingerprint, Problem> {
        let public_body = self.public_body();
        let secrecy = match public_body {
            Some(_) => Secrecy::Public,
            None => Secrecy::Secret,
        };

        let headers = &self.head.headers;
        let precondition = |name| headers.get(name).map_or(&b""[..], HeaderValue::as_bytes);
        let parts = [
            operation.as_bytes(),
            precondition(header::IF_MATCH),
            precondition(header::IF_NONE_MATCH),
            public_body.as_deref().unwrap_or(&self.body[..]),
        ];
        RequestFingerprint::new(self, options::request_id(headers)?, &self.caller, &parts, secrecy).await
    }

    /// Returns the body, unless it may contain a secret.
    ///
    /// It is encoded again, because the parser drops the first of two fields with the same name without examining it.
    fn public_body(&self) -> Option<Vec<u8>> {
        if self.body.is_empty() {
            return Some(Vec::new());
        }

        let body: Value = serde_json::from_slice(&self.body).ok()?;
        match Secrecy::of_body(self.declaration, self.kind, &body) {
            Secrecy::Public => serde_json::to_vec(&body).ok(),
            Secrecy::Secret => None,
        }
    }
}

impl Call<()> {
    /// Copies the call, without its content.
    fn duplicate(&self) -> Self {
        Self {
            api: self.api.clone(),
            caller: (),
            head: self.head.clone(),
            body: self.body.clone(),
            content: Mutex::default(),
            requirement: self.requirement,
            declaration: self.declaration,
            kind: self.kind,
        }
    }

    fn with_caller<C: Clone + Send + Sync + 'static>(self) -> Result<Call<C>, Problem> {
        let caller = self.head.extensions.get::<C>().cloned();
        Ok(Call {
            api: self.api,
            caller: caller.ok_or_else(|| Problem::internal("the request has no caller"))?,
            head: self.head,
            body: self.body,
            content: self.content,
            requirement: self.requirement,
            declaration: self.declaration,
            kind: self.kind,
        })
    }
}

type Reply = BoxFuture<'static, Result<Response, Problem>>;

/// The handler of an operation.
pub struct Route {
    /// The operation.
    pub declaration: &'static Declaration,
    handler: Arc<dyn Fn(Call<()>, Vec<Value>) -> Reply + Send + Sync>,
    runs_to_completion: bool,
    is_optimistic: bool,
}

/// An `async fn(Call<C>, O) -> Result<R, Problem>`.
pub trait Handler<C, O, R> {
    /// Creates the route that passes the result to `respond`.
    fn into_route(self, respond: fn(R) -> Result<Response, Problem>) -> Route;
}

impl<H, F, C, O, R> Handler<C, O, R> for H
where
    H: Fn(Call<C>, O) -> F + Copy + Send + Sync + 'static,
    F: Future<Output = Result<R, Problem>> + Send,
    C: Clone + Send + Sync + 'static,
    O: Operation,
    R: 'static,
{
    fn into_route(self, respond: fn(R) -> Result<Response, Problem>) -> Route {
        Route {
            declaration: O::declaration(),
            handler: Arc::new(move |call, parts| {
                Box::pin(async move { respond(self(call.with_caller()?, O::from_parts(parts)?).await?) })
            }),
            runs_to_completion: false,
            is_optimistic: false,
        }
    }
}

/// Serves an operation that responds with JSON. Unless it is a GET, it continues if the client disconnects.
pub fn route<C, O: Operation>(handler: impl Handler<C, O, O::Response>) -> Route {
    Route {
        runs_to_completion: O::declaration().method != "GET",
        ..handler.into_route(|body| respond::<O>(&body))
    }
}

/// Serves an operation that changes the catalog. The response also has the revision and the request ID as headers.
pub fn change_route<T, O: Operation<Response = Changed<T>>>(handler: impl Handler<Caller, O, Changed<T>>) -> Route {
    handler.into_route(|changed| {
        let response = respond::<O>(&changed)?;
        let headers = changed.request.map(|request| {
            [
                ("etag", etag::from_revision(changed.revision)),
                ("x-request-id", request),
            ]
        });
        Ok((headers, response).into_response())
    })
}

/// Serves an operation whose handler builds the response, because it is a stream or has its own status or headers.
pub fn raw_route<C, O: Operation>(handler: impl Handler<C, O, Response>) -> Route {
    handler.into_route(Ok)
}

/// Builds the JSON response of the operation `O`.
pub fn respond<O: Operation>(body: &O::Response) -> Result<Response, Problem> {
    json_response(O::encode_response(body))
}

fn json_response(body: serde_json::Result<String>) -> Result<Response, Problem> {
    let body = body.map_err(Problem::internal)? + "\n";
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

/// Runs `work` in its own task, so that it completes and records its event even if the client disconnects.
pub async fn run_to_completion<T: Send + 'static>(
    work: impl Future<Output = Result<T, Problem>> + Send + 'static,
) -> Result<T, Problem> {
    let unknown = |_| {
        Problem::new(
            ProblemCode::OutcomeUnknown,
            "it is not known whether the operation completed",
        )
    };
    argosy_events::party::spawn(work).await.map_err(unknown)?
}

impl Route {
    /// Cancels the operation when an owner disconnects. Its handler must pass any effect to [`run_to_completion`].
    #[must_use]
    pub fn cancellable(mut self) -> Self {
        self.runs_to_completion = false;
        self
    }

    /// Lets the handler plan from [`Call::view`] without a read from the quorum; see [`crate::changes::planning`].
    ///
    /// It may be called again, so it must have no effect until its change is committed. Its plan must depend only on
    /// what [`View::basis_of`] covers.
    #[must_use]
    pub fn optimistic(mut self) -> Self {
        self.is_optimistic = true;
        self
    }

    fn reply_optimistically(&self, call: Call<()>, parts: Vec<Value>) -> Reply {
        let mut declared = self.declaration.parts.iter().zip(&parts);
        let is_dry_run =
            declared.any(|(part, value)| part.place == Place::Query && value[field!(DryRun, dry_run)] == true);
        let read_first = is_dry_run || call.body.len() > limits::MAX_UNCONFIRMED_BODY_BYTES;

        let handler = self.handler.clone();
        Box::pin(async move {
            let caller = call.head.extensions.get::<Caller>();
            let caller = caller.ok_or_else(|| Problem::internal("the request has no caller"))?;

            let handle = || handler(call.duplicate(), parts.clone());
            caller.planning.run(&call.api, read_first, handle).await
        })
    }

    async fn serve(&self, api: Arc<AdminApi>, kind: Option<Kind>, request: Request) -> Result<Response, Problem> {
        let (mut head, mut body) = request.into_parts();
        if let Some(caller) = head.extensions.get_mut::<Caller>() {
            tenants::check_operation(caller, self.declaration, kind)?;
            options::read_change_headers(&head.headers, caller)?;
        }

        if let Some(party) = argosy_events::party::current() {
            let allowance = budgets::allowance(self.declaration, (self.declaration.requirement)(kind));
            if let Some(allowance) = allowance {
                budgets::check_audit(&api, Some(&party), allowance)?;
            }
            if self.declaration.method != "GET" {
                api.budgets.pace_write(&party).await;
            }
        }

        let content = if self.declaration.has_content() {
            std::mem::take(&mut body)
        } else {
            Body::empty()
        };
        let (parts, body) = extract::parts(self.declaration, kind, &mut head, body).await?;

        if let Some(caller) = head.extensions.get::<Caller>() {
            let name = self
                .declaration
                .parts
                .iter()
                .zip(&parts)
                .find(|(part, _)| part.place == Place::Path && part.name == "name");
            tenants::check_subject(
                &api,
                caller,
                self.declaration,
                name.and_then(|(_, value)| value.as_str()),
            )
            .await?;
        }

        let call = Call {
            api,
            caller: (),
            head,
            body,
            content: Mutex::new(content),
            requirement: (self.declaration.requirement)(kind),
            declaration: self.declaration,
            kind,
        };
        let reply = if self.is_optimistic {
            self.reply_optimistically(call, parts)
        } else {
            (self.handler)(call, parts)
        };
        if self.runs_to_completion {
            run_to_completion(reply).await
        } else {
            reply.await
        }
    }
}

/// Builds the router, with authentication and authorization in front of every route. `guard` also responds to
/// unknown paths and methods.
pub fn router(api: Arc<AdminApi>, routes: Vec<Route>) -> Router {
    let mut router = Router::new();
    for route in routes.into_iter().map(Arc::new) {
        let method = route.declaration.method.parse::<http::Method>().ok();
        let Some(method) = method.and_then(|method| MethodFilter::try_from(method).ok()) else {
            continue;
        };
        for kind in route.declaration.kinds() {
            let path = route.declaration.path_for(kind);
            let route = route.clone();
            let handler = move |State(api), request| async move {
                route
                    .serve(api, kind, request)
                    .await
                    .unwrap_or_else(problem::to_response)
            };
            router = router.route(&path, on(method, handler));
        }
    }
    router
        .layer(axum::middleware::from_fn_with_state(api.clone(), guard))
        .with_state(api)
}
