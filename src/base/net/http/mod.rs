//! The handling of HTTP connections that the file services and the admin API have in common.

mod linger;
mod requests;
pub mod sign_on;

use std::sync::Arc;

pub use linger::LingeringStream;
pub use requests::{RequestLimiter, RequestPool, ResponseBody};

use crate::{BUSY_MESSAGE, BusyReply, Security};

/// Returns a 503 response for a client that is rejected because of a connection limit.
pub fn busy_reply(mut security: Security) -> BusyReply {
    if let Security::Tls(config) = &mut security {
        Arc::make_mut(config).alpn_protocols = vec![b"http/1.1".to_vec()];
    }
    let body = format!(
        r#"{{"type":"urn:argosy:problem:too-many-connections","title":"Service Unavailable","status":503,"code":"too-many-connections","detail":"{BUSY_MESSAGE}"}}"#
    );
    let message = format!(
        "HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/problem+json\r\ncontent-length: {}\r\n\
         retry-after: 5\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    BusyReply {
        security,
        message: message.into_bytes(),
    }
}
