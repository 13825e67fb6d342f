//! Makes hyper write header names as RFC 4130 spells them, because some partners compare their case.

use std::convert::Infallible;

use bytes::Bytes;
use http::Extensions;
use http_body_util::Empty;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

/// A request with the names whose spelling matters.
const SAMPLE: &[u8] = b"GET / HTTP/1.1\r\nAS2-Version:\r\nAS2-From:\r\nAS2-To:\r\nMessage-ID:\r\nMIME-Version:\r\n\
    EDIINT-Features:\r\nContent-Type:\r\nContent-Length: 0\r\nDate:\r\nServer:\r\nConnection: close\r\n\r\n";

/// Returns the extensions that give a request or a response these spellings.
///
/// hyper has no interface for that. It does keep the spellings of a request that it has parsed, for proxies.
pub async fn extensions() -> Extensions {
    static PARSED: OnceCell<Extensions> = OnceCell::const_new();
    PARSED.get_or_init(parse_sample).await.clone()
}

async fn parse_sample() -> Extensions {
    let parsed = Mutex::new(Extensions::new());
    let service = service_fn(|request: http::Request<_>| {
        *parsed.lock() = request.into_parts().0.extensions;
        std::future::ready(Ok::<_, Infallible>(http::Response::new(Empty::<Bytes>::new())))
    });
    let stream = TokioIo::new(tokio::io::join(SAMPLE, tokio::io::sink()));
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder.preserve_header_case(true).half_close(true);
    if let Err(error) = builder.serve_connection(stream, service).await {
        tracing::warn!(%error, "failed to prepare the spelling of AS2 headers");
    }
    parsed.into_inner()
}
