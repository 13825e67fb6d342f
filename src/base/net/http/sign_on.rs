//! The browser's side of a single sign-on: the cookie that holds its state until the callback, and the redirect URI.
//!
//! A sign-on starts with a same-origin form `POST`, and both of its steps must answer with a page that navigates by
//! itself. A redirect to the provider would violate `form-action 'self'`, and after a redirect from the callback, the
//! browser would not send a `SameSite=Strict` session cookie.

use argosy_model::clock::UnixMillis;
use argosy_util::http::find_cookie;
use http::{HeaderMap, header};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::sealed::{self, SealError};
use crate::tls::SharedSecret;

/// Time allowed for signing in at the provider.
const SIGN_ON_SECONDS: i64 = 10 * 60;

/// Maximum length of an origin: a scheme, a host name and a port.
const MAX_ORIGIN_BYTES: usize = 270;

/// Returns the URL of `path` at the origin that the browser reports for a `POST`. Unlike the connection and `Host`, this
/// is correct behind a reverse proxy. It need not be trusted, because a provider accepts only registered URIs.
pub fn redirect_uri(headers: &HeaderMap, path: &str) -> Option<String> {
    let origin = headers.get(header::ORIGIN)?.to_str().ok()?;
    let is_http = origin.starts_with("https://") || origin.starts_with("http://");
    (is_http && origin.len() <= MAX_ORIGIN_BYTES).then(|| format!("{origin}{path}"))
}

/// The cookie that holds the state of a sign-on in progress. Any node can open it.
pub struct SignOnCookie<'a> {
    /// The cookie's name without a prefix. Browsers share cookies between the ports of a host.
    pub name: &'a str,
    /// What the sign-on is for. The cookie cannot be opened for another purpose.
    pub purpose: String,
    /// The cluster's key.
    pub secret: &'a SharedSecret,
    /// Whether the connection uses TLS.
    pub secure: bool,
}

impl SignOnCookie<'_> {
    /// Returns the `Set-Cookie` value that stores `state` for ten minutes.
    pub fn set(&self, state: &impl Serialize, now: UnixMillis) -> Result<String, SealError> {
        let expires_at = now.0.saturating_add(SIGN_ON_SECONDS * 1000);
        let value = sealed::seal(self.secret, &self.purpose, &(expires_at, state))?;
        Ok(self.header(&value, SIGN_ON_SECONDS))
    }

    /// Returns the state in a request's cookie, unless it is missing, forged or expired.
    pub fn get<T: DeserializeOwned>(&self, headers: &HeaderMap, now: UnixMillis) -> Option<T> {
        let value = find_cookie(headers, &self.full_name())?;
        let (expires_at, state): (i64, T) = sealed::open(self.secret, &self.purpose, value)?;
        (now.0 < expires_at).then_some(state)
    }

    /// Returns the `Set-Cookie` value that deletes the cookie.
    pub fn clear(&self) -> String {
        self.header("", 0)
    }

    /// Over TLS, the `__Host-` prefix stops other hosts from setting the cookie.
    fn full_name(&self) -> String {
        format!("{}{}", if self.secure { "__Host-" } else { "" }, self.name)
    }

    /// The cookie is `Lax`, because the callback is a navigation from another site.
    fn header(&self, value: &str, seconds: i64) -> String {
        let name = self.full_name();
        let secure = if self.secure { "; Secure" } else { "" };
        format!("{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn cookie_opens_only_in_time_and_for_its_purpose() {
        let secret: SharedSecret = Arc::new(|_| Some(zeroize::Zeroizing::new([1; 32])));
        let cookie = |purpose: &str| SignOnCookie {
            name: "sso",
            purpose: purpose.to_owned(),
            secret: &secret,
            secure: true,
        };
        let line = cookie("web").set(&7, UnixMillis(0)).unwrap();
        let pairs = format!("other=1; {}", line.split(';').next().unwrap());
        let headers = HeaderMap::from_iter([(header::COOKIE, pairs.parse().unwrap())]);
        let get = |purpose, now| cookie(purpose).get::<u8>(&headers, UnixMillis(now));
        assert_eq!(
            (get("web", 599_999), get("web", 600_000), get("admin", 0)),
            (Some(7), None, None)
        );
    }
}
