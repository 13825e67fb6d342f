//! `GET /api/v1/openapi.json`: the OpenAPI description of the admin API.

use std::sync::OnceLock;

use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::header;

use super::Route;
use crate::openapi::{self, OperationDoc, type_schema};

/// Returns the OpenAPI route.
pub fn routes() -> Vec<Route> {
    let doc = OperationDoc::new("Get this OpenAPI document", type_schema("object"));
    vec![Route::new("GET", "/api/v1/openapi.json", get(document), doc)]
}

async fn document() -> Response {
    static TEXT: OnceLock<String> = OnceLock::new();
    let text = TEXT.get_or_init(|| openapi::document(&super::all()).to_string());
    ([(header::CONTENT_TYPE, "application/json")], text.as_str()).into_response()
}
