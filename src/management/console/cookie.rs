//! The console's cookies. The prefix `__Host-` keeps other hosts and plain HTTP from setting them.

use argosy_util::http::find_cookie;
use argosy_util::percent;
use axum::response::Response;
use http::{HeaderMap, HeaderValue, header};

/// A cookie that scripts cannot read.
pub struct Cookie {
    name: &'static str,
    /// The lifetime in seconds, or `None` to keep the cookie until the browser closes.
    max_age: Option<u32>,
}

/// The session token of the admin API.
pub const SESSION: Cookie = Cookie::new("__Host-argosy-console", None);
/// The verifier of a single sign-on in progress, and the page to continue at.
pub const SIGN_ON: Cookie = Cookie::new("__Host-argosy-console-sign-on", Some(15 * 60));
/// A message for the page that follows a redirect.
pub const TOAST: Cookie = Cookie::new("__Host-argosy-console-toast", Some(30));

impl Cookie {
    const fn new(name: &'static str, max_age: Option<u32>) -> Self {
        Self { name, max_age }
    }

    /// Returns the value in a request.
    pub fn get(&self, headers: &HeaderMap) -> Option<String> {
        let value = percent::decode(find_cookie(headers, self.name)?.as_bytes());
        Some(String::from_utf8_lossy(&value).into_owned())
    }

    /// Adds the cookie to `response`. An empty value removes it from the browser.
    pub fn set(&self, mut response: Response, value: &str) -> Response {
        let max_age = if value.is_empty() { Some(0) } else { self.max_age };
        let max_age = max_age
            .map(|seconds| format!("; Max-Age={seconds}"))
            .unwrap_or_default();
        // With `Strict`, a link in an alert would always lead to the sign-in page.
        let cookie = format!(
            "{}={}; Path=/; Secure; HttpOnly; SameSite=Lax{max_age}",
            self.name,
            percent::encode(value)
        );
        if let Ok(cookie) = HeaderValue::try_from(cookie) {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        response
    }
}
