//! Calls to the admin API in the name of the signed-in administrator.

use argosy_api::approval::REASON_HEADER;
use argosy_api::operation::{Declaration, Request};
use argosy_api::options::{ADOPT_FILES_HEADER, Wait, WriteOptions};
use argosy_api::{Operation, Problem};
use axum::body::{Body, Bytes, to_bytes};
use futures_util::future::BoxFuture;
use http::header;
use tower::ServiceExt;

use crate::prelude::*;

/// The checkbox of a review with which an account gets existing files.
const ADOPT_FILES_FIELD: &str = "adopt_files";

/// Maximum size of a response that is read into memory, in bytes.
const MAX_RESPONSE_BYTES: usize = 32 * 1024 * 1024;
/// The field of any form that has the reason for a change or a decision.
pub const REASON_FIELD: &str = "change_reason";
/// The query parameter of a read that needs no quorum.
const LOCAL: &str = "consistency=local";

impl Context {
    /// Calls an operation. Without a quorum, a read returns this node's own state.
    pub async fn call<O: Operation>(&self, operation: O) -> Result<O::Response> {
        let body = self.exchange(O::declaration(), operation.to_request()).await?;
        O::decode_response(&body).map_err(Error::internal)
    }

    /// Calls an operation that can give an account existing files. A dry run finds them, so that the review can ask.
    pub async fn call_adopting<O: Operation>(&self, operation: O, adopts_files: bool) -> Result<O::Response> {
        let mut request = operation.to_request();
        if adopts_files || self.form.has(ADOPT_FILES_FIELD) {
            request.headers.push((ADOPT_FILES_HEADER.to_owned(), true.to_string()));
        }

        let body = self.exchange(O::declaration(), request).await?;
        O::decode_response(&body).map_err(Error::internal)
    }

    fn exchange(&self, declaration: &Declaration, mut request: Request) -> BoxFuture<'_, Result<Bytes>> {
        let can_fall_back = declaration.accepts("consistency") && !request.target.contains(LOCAL);
        Box::pin(async move {
            if self.quorum || !can_fall_back {
                match self.send(&request).await {
                    Err(error) if can_fall_back && error.members.alternative.as_deref() == Some(LOCAL) => {}
                    response => return read_body(response?).await,
                }
            }
            request.target = url(&request.target, &[("consistency", "local")]);
            read_body(self.send(&request).await?).await
        })
    }

    /// Sends a request and returns the response unread, for streams.
    ///
    /// # Errors
    /// Returns the API's problem if the status is 400 or higher, or if the change waits for approval.
    pub async fn send(&self, request: &Request) -> Result<Response> {
        self.send_content(request, Body::empty()).await
    }

    /// Calls an operation whose body is `content`.
    pub async fn upload<O: Operation>(&self, operation: O, content: Body) -> Result<O::Response> {
        let response = self.send_content(&operation.to_request(), content).await?;
        O::decode_response(&read_body(response).await?).map_err(Error::internal)
    }

    /// Like [`Self::send`], with `content` as the body of a request that has no JSON.
    async fn send_content(&self, request: &Request, content: Body) -> Result<Response> {
        let mut builder = http::Request::builder().method(request.method).uri(&request.target);
        if let Some(token) = &self.token {
            builder = builder.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        for (name, value) in &request.headers {
            builder = builder.header(name, value);
        }
        if let Some(reason) = self.form.trimmed(REASON_FIELD) {
            builder = builder.header(REASON_HEADER, encode(reason));
        }

        let request = match &request.body {
            Some(body) => builder
                .header(header::CONTENT_TYPE, "application/json")
                .body(body.to_string().into()),
            None => builder.body(content),
        };
        let mut request = request.map_err(Error::invalid)?;

        // They hold the client's address, for bans and the audit log, and the connection's request limiter.
        *request.extensions_mut() = self.extensions.clone();

        let Ok(response) = self.api.clone().oneshot(request).await;
        let status = response.status();
        if status < StatusCode::BAD_REQUEST && status != StatusCode::ACCEPTED {
            return Ok(response);
        }

        let problem = Problem::decode(&read_body(response).await.unwrap_or_default());
        Err(problem.map_or_else(|| Error::new(status, "the admin API rejected the request"), Error::from))
    }

    /// Selects the page that the query's field `after` names.
    pub fn paging(&self, limit: usize) -> Paging {
        Paging {
            limit: Some(limit),
            after: self.query.optional("after"),
        }
    }
}

/// Selects the first `limit` entries of a list.
pub fn first(limit: usize) -> Paging {
    Paging {
        limit: Some(limit),
        after: None,
    }
}

/// Returns the options of a change that is reviewed first. Once it is saved, the response has the state of every node.
pub fn write_options(dry_run: bool) -> WriteOptions {
    WriteOptions {
        wait: (!dry_run).then_some(Wait::Enforced),
        timeout: None,
    }
}

async fn read_body(response: Response) -> Result<Bytes> {
    to_bytes(response.into_body(), MAX_RESPONSE_BYTES)
        .await
        .map_err(Error::internal)
}

#[cfg(test)]
mod tests {
    use argosy_api::status::GetStatus;
    use argosy_model::catalog::Storage;
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn reads_fall_back_to_the_local_state_and_errors_keep_their_hint() {
        let api = Router::new().fallback(async |uri: http::Uri| {
            if uri.query() == Some(LOCAL) {
                let spec = json!({ "type": "sftp", "host": "partner", "password_set": true });
                let object = json!({ "kind": "storage", "name": "a", "revision": 1, "spec": spec });
                return (StatusCode::OK, object.to_string());
            }
            let problem = Problem::new(ProblemCode::NotConfirmed, "no quorum").with_hint("retry");
            let problem = problem.with_alternative(LOCAL).to_json();
            (StatusCode::SERVICE_UNAVAILABLE, problem.to_string())
        });
        let mut ctx = Context::new(api, &http::Request::new(()).into_parts().0);
        for quorum in [true, false] {
            ctx.quorum = quorum;
            let storage = ctx.read::<Storage>("a").now_or_never().unwrap().unwrap();
            assert_eq!(storage.spec.sftp().unwrap().host.as_str(), "partner");
            let error = ctx.call(GetStatus {}).now_or_never().unwrap().unwrap_err();
            assert_eq!(error.code, Some(ProblemCode::NotConfirmed));
            assert_eq!(error.to_string(), "no quorum; retry");
        }
    }
}
