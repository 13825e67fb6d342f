//! Posts events to an HTTP endpoint, signed as <https://www.standardwebhooks.com> specifies.

use std::time::Duration;

use argosy_events::Record;
use argosy_model::catalog::FieldError;
use argosy_model::catalog::actions::{WebhookAction, WebhookFormat};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_net::outbound::{PooledClient, RequestError, RequestLimits, check_url, client_config, plain_config};
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use zeroize::Zeroizing;

use super::{Action, ActionContext, ActionError, BatchPolicy, batch_id};
use crate::template::{Escaping, Template};

/// Maximum size of a request body. A larger batch is sent event by event.
const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;
/// A longer response is not read, and closes the connection.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// The longest `Retry-After` that is obeyed.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);
/// How long to wait for a batch to fill. It limits a node to one request a second, unless it has a backlog.
const BATCH_WAIT: Duration = Duration::from_secs(1);
/// Minimum size of a signing key.
const MIN_SIGNING_KEY_BYTES: usize = 16;
/// Headers that the client sets itself.
const RESERVED_HEADERS: [&str; 10] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "te",
    "transfer-encoding",
    "upgrade",
    "webhook-id",
    "webhook-signature",
    "webhook-timestamp",
];

pub(super) fn validate(spec: &WebhookAction) -> Result<(), FieldError> {
    check_url(spec.url.url(), spec.allow_private_network).map_err(|error| match error {
        RequestError::Resolve { source, .. } => FieldError::new("url", format!("is not allowed: {source}")),
        _ => FieldError::new("url", "is not a valid URL"),
    })?;
    Content::new(spec).map(drop)
}

/// Checks the secrets in the JSON of a webhook action, before they are sealed.
pub(super) fn validate_secrets(action: &serde_json::Value) -> Result<(), FieldError> {
    let text = |field: &str| action[field].as_str();
    text("signing_secret").map(signing_keys).transpose()?;
    text("secret_headers").map(secret_headers).transpose()?;
    text("secret_path")
        .map(|path| full_url("http://localhost", path))
        .transpose()?;
    Ok(())
}

pub(super) async fn build(spec: &WebhookAction, context: &ActionContext) -> Result<Box<dyn Action>, ActionError> {
    let mut secrets: [Option<Zeroizing<String>>; 4] = Default::default();
    let sealed = [
        &spec.secret_path,
        &spec.secret_headers,
        &spec.signing_secret,
        &spec.tls.client_key,
    ];
    for (plaintext, secret) in secrets.iter_mut().zip(sealed) {
        if let Some(secret) = secret {
            *plaintext = Some(context.unseal(secret).await?);
        }
    }

    let [path, headers, signing_secret, key] = secrets.each_ref().map(|text| text.as_ref().map(|text| text.as_str()));

    let tls = if spec.url.is_https() {
        client_config(&spec.tls, key.map(str::as_bytes))
    } else {
        plain_config()
    };
    let limits = RequestLimits {
        timeout: spec.timeout.0,
        max_response_bytes: MAX_RESPONSE_BYTES,
    };
    let client = tls.and_then(|tls| PooledClient::new(tls, limits, spec.allow_private_network));
    let keys = signing_secret.map(signing_keys).transpose();

    Ok(Box::new(Webhook {
        client: client.map_err(ActionError::temporary)?,
        server: check_url(spec.url.url(), spec.allow_private_network).map_err(ActionError::temporary)?,
        url: full_url(&spec.url, path.unwrap_or_default()).map_err(ActionError::temporary)?,
        secret_headers: secret_headers(headers.unwrap_or_default()).map_err(ActionError::temporary)?,
        keys: keys.map_err(ActionError::temporary)?.unwrap_or_default(),
        content: Content::new(spec).map_err(ActionError::temporary)?,
        policy: BatchPolicy {
            max_events: spec.batch_size as usize,
            max_wait: if spec.batch_size > 1 {
                BATCH_WAIT
            } else {
                Duration::ZERO
            },
        },
        clock: context.clock.clone(),
    }))
}

struct Webhook {
    client: PooledClient,
    /// `HOST:PORT`, the only part of the URL that messages may contain.
    server: String,
    url: Uri,
    secret_headers: HeaderMap,
    keys: Vec<hmac::Key>,
    content: Content,
    policy: BatchPolicy,
    clock: Clock,
}

impl Action for Webhook {
    fn batch_policy(&self) -> BatchPolicy {
        self.policy
    }

    fn deliver<'a>(&'a mut self, events: &'a [Record]) -> BoxFuture<'a, Result<(), ActionError>> {
        Box::pin(async move {
            let body = self.content.body(events).map_err(ActionError::rejected)?;
            let mut headers = self.content.headers(events).map_err(ActionError::rejected)?;
            headers.extend(self.secret_headers.clone());

            // Dots separate the parts of the signed content, and a node's name may contain one.
            let id = match events {
                [event] => event.id().replace('.', "_"),
                _ => format!("batch-{}", batch_id("", events)),
            };
            let timestamp = (self.clock.now().0 / 1000).to_string();
            let signature = sign(&self.keys, &id, &timestamp, &body);
            for (name, value) in [
                ("webhook-id", id),
                ("webhook-timestamp", timestamp),
                ("webhook-signature", signature),
            ] {
                if !value.is_empty() {
                    headers.insert(name, HeaderValue::try_from(value).map_err(ActionError::rejected)?);
                }
            }

            let mut request = http::Request::new(body.into());
            *request.method_mut() = http::Method::POST;
            *request.uri_mut() = self.url.clone();
            *request.headers_mut() = headers;

            let response = self.client.send_ignoring_body(request).await;
            let (status, headers) = response.map_err(|error| ActionError::connection(&error, &error))?;
            interpret(&self.server, status, &headers, self.clock.now())
        })
    }
}

/// Returns the value of `webhook-signature`, which is empty without keys.
fn sign(keys: &[hmac::Key], id: &str, timestamp: &str, body: &str) -> String {
    let signature = |key| {
        format!(
            "v1,{}",
            STANDARD.encode(hmac::sign(key, [id, timestamp, body].join(".").as_bytes()))
        )
    };
    keys.iter().map(signature).collect::<Vec<_>>().join(" ")
}

/// Maps a response to the result of a delivery. The body is not quoted, because it often repeats the URL.
fn interpret(server: &str, status: StatusCode, headers: &HeaderMap, now: UnixMillis) -> Result<(), ActionError> {
    let hint = match status.as_u16() {
        200..300 => return Ok(()),
        // Only these are certain to concern the events.
        400 | 409 | 413 | 422 | 431 => return Err(ActionError::rejected(format!("{server} returned {status}"))),
        401 | 407 | 408 | 429 | 502..=504 => "",
        code @ 400.. if !headers.contains_key(header::RETRY_AFTER) => {
            return Err(ActionError::failed(code, format!("{server} returned {status}")));
        }
        300..400 => "; redirects are not followed, so configure the final URL",
        _ => "",
    };
    let retry_after = headers.get(header::RETRY_AFTER).and_then(|value| {
        let text = value.to_str().ok()?;
        text.parse().ok().map(Duration::from_secs).or_else(|| {
            let date = jiff::fmt::rfc2822::parse(text).ok()?.timestamp();
            date.duration_since(now.to_timestamp()).try_into().ok()
        })
    });
    Err(ActionError::Temporary {
        message: format!("{server} returned {status}{hint}"),
        retry_after: retry_after.map(|delay| delay.min(MAX_RETRY_AFTER)),
    })
}

/// Renders the body and the custom headers of a request.
struct Content {
    body: Option<Template>,
    headers: Vec<(HeaderName, Template)>,
    content_type: &'static str,
    is_array: bool,
}

impl Content {
    fn new(spec: &WebhookAction) -> Result<Self, FieldError> {
        let (escaping, content_type) = match spec.template_format {
            WebhookFormat::Json => (Escaping::Json, "application/json"),
            WebhookFormat::Form => (Escaping::Percent, "application/x-www-form-urlencoded"),
            WebhookFormat::Xml => (Escaping::Markup, "application/xml; charset=utf-8"),
            WebhookFormat::Text => (Escaping::Text, "text/plain; charset=utf-8"),
        };

        let mut headers = Vec::new();
        for (index, line) in spec.headers.iter().enumerate() {
            let field = format!("headers[{index}]");
            let (name, value) = split_header(&field, line)?;
            if name == header::AUTHORIZATION {
                return Err(FieldError::new(
                    field,
                    "would be shown to every viewer; put it in `secret_headers`",
                ));
            }
            headers.push((name, Template::parse(&field, value, Escaping::Percent)?));
        }

        let body = spec
            .template
            .as_deref()
            .map(|source| Template::parse("template", source, escaping));
        Ok(Self {
            body: body.transpose()?,
            headers,
            content_type,
            is_array: spec.batch_size > 1 && escaping == Escaping::Json,
        })
    }

    fn body(&mut self, events: &[Record]) -> Result<String, FieldError> {
        let mut parts = Vec::new();
        let mut size = 0;
        for event in events {
            let part = match &mut self.body {
                Some(template) => template
                    .render(&event.to_json())
                    .map_err(|error| FieldError::new("template", error))?,
                None => event.line().to_owned(),
            };

            size += part.len();
            if size > MAX_BODY_BYTES {
                return Err(FieldError::new(
                    "batch_size",
                    format!("allows a body over {MAX_BODY_BYTES} bytes"),
                ));
            }
            parts.push(part);
        }

        Ok(if self.is_array {
            format!("[{}]", parts.join(","))
        } else {
            parts.join("\n")
        })
    }

    /// Renders the headers for the first of `events`.
    fn headers(&mut self, events: &[Record]) -> Result<HeaderMap, FieldError> {
        let mut headers = HeaderMap::new();
        for (name, template) in &mut self.headers {
            let value = template.render(&events.first().map(Record::to_json).unwrap_or_default());
            let value = value.map_err(|error| FieldError::new("headers", error))?;
            let value = HeaderValue::try_from(value).map_err(|_| FieldError::new("headers", "has an invalid value"))?;
            headers.append(name.clone(), value);
        }
        headers
            .entry(header::CONTENT_TYPE)
            .or_insert(HeaderValue::from_static(self.content_type));
        Ok(headers)
    }
}

/// Splits `Name: value`. The error repeats nothing of `line`, which may be secret.
fn split_header<'a>(field: &str, line: &'a str) -> Result<(HeaderName, &'a str), FieldError> {
    let invalid = || FieldError::new(field, "must have the form `Name: value`");
    let (name, value) = line.split_once(':').ok_or_else(invalid)?;
    let name = HeaderName::try_from(name).map_err(|_| invalid())?;
    if RESERVED_HEADERS.contains(&name.as_str()) {
        return Err(FieldError::new(
            field,
            format!("must not set `{name}`, which is set automatically"),
        ));
    }
    Ok((name, value.trim()))
}

fn secret_headers(text: &str) -> Result<HeaderMap, FieldError> {
    let mut headers = HeaderMap::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let (name, value) = split_header("secret_headers", line)?;
        let value = HeaderValue::try_from(value);
        let mut value = value.map_err(|_| FieldError::new("secret_headers", "contains a control character"))?;
        value.set_sensitive(true);
        headers.append(name, value);
    }
    Ok(headers)
}

fn signing_keys(text: &str) -> Result<Vec<hmac::Key>, FieldError> {
    let key = |word: &str| {
        let encoded = word.strip_prefix("whsec_").unwrap_or(word).trim_end_matches('=');
        let bytes = Zeroizing::new(STANDARD_NO_PAD.decode(encoded).ok()?);
        (bytes.len() >= MIN_SIGNING_KEY_BYTES).then(|| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
    };
    let keys: Option<Vec<_>> = text.split_ascii_whitespace().map(key).collect();
    keys.filter(|keys| !keys.is_empty()).ok_or_else(|| {
        let reason = format!(
            "must be `whsec_` and at least {MIN_SIGNING_KEY_BYTES} bytes in base64; generate them with \
             `openssl rand -base64 32`"
        );
        FieldError::new("signing_secret", reason)
    })
}

/// Appends `secret_path` to `url`. Its first character ensures that it cannot change the host.
fn full_url(url: &str, secret_path: &str) -> Result<Uri, FieldError> {
    let base = if secret_path.starts_with('/') {
        url.trim_end_matches('/')
    } else {
        url
    };
    let is_suffix = secret_path.is_empty() || secret_path.starts_with(['/', '?']);
    let full = if is_suffix {
        format!("{base}{secret_path}").parse().ok()
    } else {
        None
    };
    full.ok_or_else(|| FieldError::new("secret_path", "must be the rest of a URL, beginning with `/` or `?`"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_status_that_concerns_the_events_rejects_them() {
        let now = UnixMillis::from_rfc3339("2026-01-01T00:00:00Z").unwrap();
        let result = |status, retry_after| {
            let headers = HeaderMap::from_iter([(header::RETRY_AFTER, HeaderValue::from_static(retry_after))]);
            interpret("erp:443", StatusCode::from_u16(status).unwrap(), &headers, now)
        };
        assert_eq!((result(200, ""), result(204, "")), (Ok(()), Ok(())));
        for status in [400, 413, 422] {
            assert!(
                matches!(result(status, ""), Err(ActionError::Rejected { .. })),
                "{status}"
            );
        }
        for status in [301, 307, 401, 403, 404, 405, 408, 410, 415, 429, 500, 503] {
            assert!(
                matches!(result(status, ""), Err(ActionError::Temporary { .. })),
                "{status}"
            );
        }
        for (value, seconds) in [
            ("120", Some(120)),
            ("999999999", Some(3600)),
            ("Thu, 01 Jan 2026 00:01:00 GMT", Some(60)),
            ("Wed, 31 Dec 2025 00:00:00 GMT", None),
            ("soon", None),
        ] {
            let Err(ActionError::Temporary { retry_after, .. }) = result(429, value) else {
                panic!("{value}")
            };
            assert_eq!(retry_after, seconds.map(Duration::from_secs), "{value}");
        }
    }

    #[test]
    fn rejects_invalid_settings_without_repeating_secrets() {
        for (fields, path) in [
            (json!({ "url": "http://0x7f.1/hunter2" }), "url"),
            (
                json!({ "url": "http://169.254.169.254/hunter2", "allow_private_network": true }),
                "url",
            ),
            (json!({ "template": "{ {{ path }} }" }), "template"),
            (json!({ "headers": ["X-A: 1", "Host: other"] }), "headers[1]"),
            (json!({ "headers": ["X-A: {{ nothing }}"] }), "headers[0]"),
            (json!({ "headers": ["Authorization: Bearer hunter2"] }), "headers[0]"),
        ] {
            let mut spec: WebhookAction = serde_json::from_value(fields).unwrap();
            if spec.url.is_empty() {
                spec.url = "https://erp.example.org/".parse().unwrap();
            }
            let error = validate(&spec).unwrap_err();
            assert!(
                error.path == path && !error.reason.to_string().contains("hunter2"),
                "{error}"
            );
        }
        for (field, value) in [
            ("signing_secret", "whsec_hunter2"),
            ("signing_secret", ""),
            ("secret_headers", "Bearer hunter2"),
            ("secret_path", ".hunter2.example/"),
            ("secret_path", "/hunter2 x"),
        ] {
            let error = validate_secrets(&json!({ field: value })).unwrap_err();
            assert!(
                error.path == field && !error.reason.to_string().contains("hunter2"),
                "{error}"
            );
        }
    }
}
