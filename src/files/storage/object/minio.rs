//! Refuses a MinIO with several drives, which can lose both versions of an object whose replacement is interrupted.

use std::time::Duration;

use argosy_util::error::Message;
use object_store::client::HttpRequestBody;

use super::client::{Client, ObjectError, Provider, malformed};
use super::limits::RESPONSE_TIMEOUT;
use super::retry::{Failure, Retry};

impl Client {
    /// Fails if the store is a MinIO that needs more than one drive for a write.
    ///
    /// The request goes to every S3-compatible service, because a proxy in front of MinIO replaces the `Server` header.
    pub async fn refuse_distributed_minio(&self, retry_timeout: Duration) -> Result<(), ObjectError> {
        if !matches!(self.provider, Provider::S3 { is_amazon: false, .. }) {
            return Ok(());
        }

        let mut retry = Retry::new(retry_timeout, self);
        let write_quorum = loop {
            match self.minio_write_quorum().await {
                Ok(quorum) => break quorum,
                Err(error) => retry.after(Failure::temporary(error), self).await?,
            }
        };

        if write_quorum.is_some_and(|drives| drives > 1) {
            return Err(ObjectError::Configuration(Message::hinted(
                "a MinIO with several drives loses a file if its replacement is interrupted, so it is not written to",
                "use Garage or a MinIO with one drive, or make the storage read-only",
            )));
        }
        Ok(())
    }

    /// Returns `None` if the store is not MinIO. Its health check needs no credentials.
    async fn minio_write_quorum(&self) -> Result<Option<u32>, ObjectError> {
        let endpoint = self.transport.current();
        let request = http::Request::head(format!("{}/minio/health/cluster", endpoint.origin));
        let request = request.body(HttpRequestBody::empty()).map_err(|_| malformed())?;

        let exchange = self.transport.exchange(endpoint, request, RESPONSE_TIMEOUT, 0).await;
        let (status, response) = exchange.map_err(|error| ObjectError::connection(&error))?;

        let quorum = response.header("x-minio-write-quorum").parse().ok();
        let is_unavailable = matches!(status.as_u16(), 429 | 502..=504);
        if quorum.is_none() && is_unavailable {
            let code = String::new();
            let text = "its health check has failed".to_owned();
            return Err(ObjectError::Status { status, code, text });
        }
        Ok(quorum)
    }
}
