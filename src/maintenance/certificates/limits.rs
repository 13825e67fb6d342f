//! Timeouts, intervals and limits of renewals, CRL fetches and expiry warnings.

use std::time::Duration;

/// Interval at which the leader checks for CRLs that are due to be fetched.
pub const CRL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of concurrent CRL fetches.
pub const MAX_CONCURRENT_CRL_FETCHES: usize = 4;
/// Timeout for each request for a CRL, from the DNS lookup to the last byte.
pub const CRL_FETCH_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response body: a CRL of the maximum size, PEM-encoded.
pub const MAX_CRL_RESPONSE_BYTES: usize = argosy_model::x509::limits::MAX_CRL_BYTES * 3 / 2;
/// Time between two fetches of a CRL.
pub const CRL_FETCH_INTERVAL: Duration = Duration::from_secs(3600);
/// Delay before a failed fetch is retried.
pub const CRL_RETRY_DELAY: Duration = Duration::from_secs(300);
/// Timeout for the proposal that installs a CRL.
pub const CRL_PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a certificate's job checks whether a renewal is due.
pub const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum time from a change of a certificate to its automatic renewal.
pub const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(600);
/// Timeout for one attempt to renew a certificate.
pub const RENEWAL_TIMEOUT: Duration = Duration::from_secs(900);
/// Delay after the first failed renewal. It doubles each time, which keeps within Let's Encrypt's limit of five failed
/// validations per hour.
pub const MIN_RENEWAL_RETRY_DELAY: Duration = Duration::from_secs(120);
/// Upper limit of that delay.
pub const MAX_RENEWAL_RETRY_DELAY: Duration = Duration::from_secs(6 * 3600);
/// Longest `Retry-After` of an ACME server that is respected.
pub const MAX_RETRY_AFTER: Duration = Duration::from_secs(7 * 24 * 3600);
/// Timeout for one request to an ACME server.
pub const ACME_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response of an ACME server.
pub const MAX_ACME_RESPONSE_BYTES: usize = 1024 * 1024;
/// How long to wait for an ACME CA to validate the names, and again for it to issue the certificate.
pub const ACME_POLL_TIMEOUT: Duration = Duration::from_secs(180);
/// How long to wait for all members to learn of new ACME challenges.
pub const CHALLENGE_PUBLISH_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which members are polled during that wait, in milliseconds.
pub const CHALLENGE_POLL_MILLIS: u64 = 250;
/// Numbers of remaining days at which an expiry warning is emitted. Zero means on expiry.
pub const EXPIRY_WARNING_DAYS: [u32; 4] = [30, 7, 1, 0];
/// Interval between expiry checks while the view does not change.
pub const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(60);
