//! Turns a request into a signed HTTP request for one endpoint.

use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_util::crypto::sha256;
use argosy_util::percent;
use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::Method;
use http::header::{AUTHORIZATION, CONTENT_LENGTH};
use http_body_util::BodyExt;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::azure::AzureAuthorizer;
use object_store::client::{HttpRequest, HttpRequestBody};

use super::client::{Client, ObjectError, Provider, request_error};
use super::request::{Condition, RawRequest};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// How long before its expiry a signature is dated. No store then finds the date in the future.
const BACKDATING: Duration = Duration::from_secs(120);

impl Client {
    /// Signs `raw` for the bucket at `url`. With `expires`, which only S3 supports, the store refuses the request after
    /// that time, and the condition is not sent.
    pub async fn sign(
        &self,
        raw: &RawRequest,
        url: &str,
        expires: Option<UnixMillis>,
    ) -> Result<HttpRequest, ObjectError> {
        let slash = if raw.key.is_empty() { "" } else { "/" };
        let url = format!("{url}{slash}{}", percent::encode_path(raw.key.as_bytes()));

        let mut builder = http::Request::builder().method(raw.method.clone());
        for (name, value) in &raw.headers {
            builder = builder.header(name, value);
        }
        if matches!(raw.method, Method::PUT | Method::POST) {
            builder = builder.header(CONTENT_LENGTH, raw.body.content_length());
        }

        if raw.has_content() && self.needs_md5.load(Ordering::Relaxed) {
            builder = builder.header("content-md5", content_md5(raw.body.clone()).await?);
        }

        if let Some(expires) = expires
            && let Provider::S3 {
                credentials, region, ..
            } = &self.provider
        {
            let uri = http::Uri::try_from(&url).map_err(request_error)?;
            let query = presign(raw, &uri, &*credentials.get_credential().await?, region, expires);
            let builder = builder.uri(format!("{url}?{query}"));
            return builder.body(raw.body.clone()).map_err(request_error);
        }

        builder = match (&raw.condition, &self.provider) {
            (Condition::Any, _) => builder,
            (Condition::Absent, Provider::Gcs { .. }) => builder.header("x-goog-if-generation-match", "0"),
            (Condition::Absent, _) => builder.header("if-none-match", "*"),
            (Condition::Version(version), Provider::Gcs { .. }) => {
                builder.header("x-goog-if-generation-match", version)
            }
            (Condition::Version(version), _) => builder.header("if-match", version),
        };

        if let Provider::Gcs { credentials } = &self.provider {
            let credential = credentials.get_credential().await?;
            builder = builder.header(AUTHORIZATION, format!("Bearer {}", credential.bearer));
        }

        let url = if raw.query.is_empty() {
            url
        } else {
            format!("{url}?{}", join_query(&raw.query))
        };
        let mut request = builder.uri(url).body(raw.body.clone()).map_err(request_error)?;

        match &self.provider {
            Provider::S3 {
                credentials, region, ..
            } => {
                let credential = credentials.get_credential().await?;
                // Parts and tails, which are the bulk of the data, are given as lists of pieces and are not hashed.
                let authorizer =
                    AwsAuthorizer::new(&credential, "s3", region).with_sign_payload(raw.body.as_bytes().is_some());
                authorizer.try_authorize(&mut request, None)?;
            }
            Provider::Azure { store, account } => {
                let credential = store.credentials().get_credential().await?;
                AzureAuthorizer::new(&credential, account).try_authorize(&mut request)?;
            }
            Provider::Gcs { .. } => {}
        }

        Ok(request)
    }
}

async fn content_md5(mut body: HttpRequestBody) -> Result<String, ObjectError> {
    let mut hash = md5::Context::new();
    while let Some(frame) = body.frame().await {
        hash.consume(frame.map_err(request_error)?.into_data().unwrap_or_default());
    }
    Ok(BASE64_STANDARD.encode(hash.finalize().0))
}

fn join_query(query: &[(&str, String)]) -> String {
    let pairs: Vec<_> = query.iter().map(|(name, value)| format!("{name}={value}")).collect();
    pairs.join("&")
}

/// Returns the query of a presigned URL (AWS Signature Version 4). object_store can date one only by this node's clock at
/// the time of signing, so a node that was paused just before would get a later expiry.
fn presign(raw: &RawRequest, uri: &http::Uri, credential: &AwsCredential, region: &str, expires: UnixMillis) -> String {
    let date = (expires - BACKDATING).to_timestamp();
    let time = date.strftime("%Y%m%dT%H%M%SZ").to_string();
    let scope = format!("{}/{region}/s3/aws4_request", date.strftime("%Y%m%d"));

    let mut headers = raw.headers.clone();
    headers.extend(uri.authority().map(|host| ("host".to_owned(), host.to_string())));
    headers.sort();
    let names = Vec::from_iter(headers.iter().map(|(name, _)| name.as_str())).join(";");
    let lines: String = headers
        .iter()
        .map(|(name, value)| format!("{name}:{value}\n"))
        .collect();
    let mut query = raw.query.clone();
    query.extend([
        ("X-Amz-Algorithm", ALGORITHM.to_owned()),
        (
            "X-Amz-Credential",
            percent::encode(format!("{}/{scope}", credential.key_id)),
        ),
        ("X-Amz-Date", time.clone()),
        ("X-Amz-Expires", BACKDATING.as_secs().to_string()),
        ("X-Amz-SignedHeaders", percent::encode(&names)),
    ]);
    query.extend(
        credential
            .token
            .iter()
            .map(|token| ("X-Amz-Security-Token", percent::encode(token))),
    );
    query.sort();
    let query = join_query(&query);

    let canonical = format!(
        "{}\n{}\n{query}\n{lines}\n{names}\nUNSIGNED-PAYLOAD",
        raw.method,
        uri.path()
    );
    let text = format!(
        "{ALGORITHM}\n{time}\n{scope}\n{}",
        hex::encode(sha256(canonical.as_bytes()))
    );

    let secret = format!("AWS4{}", credential.secret_key).into_bytes();
    let signature = scope.split('/').chain([text.as_str()]).fold(secret, |key, part| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes())
            .as_ref()
            .to_vec()
    });
    format!("{query}&X-Amz-Signature={}", hex::encode(signature))
}
