//! Reads request bodies that are small enough to keep in memory.

use argosy_util::error::Message;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

use crate::limits::MAX_JSON_BYTES;
use crate::response::{ErrorResponse, bad_request};

/// Reads a body that may contain a password. Returns `None` if it is interrupted or longer than `max_bytes`.
pub async fn read_body(body: &mut Incoming, max_bytes: usize) -> Option<Zeroizing<Vec<u8>>> {
    let body = Limited::new(body, max_bytes).collect().await.ok()?;
    Some(Zeroizing::new(body.to_bytes().into()))
}

/// Reads a JSON object of at most [`MAX_JSON_BYTES`].
pub async fn read_json<T: DeserializeOwned>(body: &mut Incoming) -> Result<T, ErrorResponse> {
    let bytes = read_body(body, MAX_JSON_BYTES).await;
    // Serde would also accept an array of the field values.
    let Some(bytes) = bytes.filter(|bytes| bytes.trim_ascii_start().starts_with(b"{")) else {
        let message = format!("the body must be a JSON object of at most {MAX_JSON_BYTES} bytes");
        return Err(bad_request(&message));
    };
    argosy_util::json::check_keys(&bytes).map_err(|error| bad_request(error.to_string()))?;

    // Report only the position, never the content, because a value could be a password.
    serde_json::from_slice(&bytes).map_err(|error| {
        let line = error.line();
        let column = error.column();
        bad_request(Message::hinted(
            format!("invalid request body at line {line}, column {column}"),
            "see openapi.json for the expected fields",
        ))
    })
}
