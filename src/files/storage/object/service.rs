//! What differs between the services that have the S3 API.

use super::garage;
use super::request::RawResponse;

/// The service behind an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    Garage,
    Minio,
    /// Cloudflare R2, which requires all parts but the last to have one size.
    R2,
    /// Amazon S3, Azure, GCS, or a service that is not known.
    Other,
}

impl Service {
    /// Recognizes the service by its response to a PUT.
    pub fn of(response: &RawResponse) -> Self {
        match response.header("server") {
            _ if garage::has_sent(response) => Self::Garage,
            "MinIO" => Self::Minio,
            "cloudflare" => Self::R2,
            _ => Self::Other,
        }
    }

    /// Returns whether a multipart upload takes effect at its completion, however long it has been open.
    ///
    /// On Amazon S3, the object gets the time at which its upload began, and a change of the key since then takes precedence.
    pub fn orders_by_completion(self) -> bool {
        self == Self::Minio
    }
}
