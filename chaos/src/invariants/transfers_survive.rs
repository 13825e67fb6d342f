//! Changes take effect live (guarantee 3): running transfers survive a change of certificate, host key or cipher.

use super::Violation;

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "running uploads and downloads survive the rotation of host keys and certificates";

/// Checks that no transfer failed in a run with only such changes. Failed downloads count only for acknowledged files.
/// `errors` contains the clients' error messages.
pub fn check(failed_uploads: u64, failed_downloads: u64, errors: &[String]) -> Option<Violation> {
    let first = errors.first().map(|first| format!("; first error: {first}"));
    let message = format!(
        "{failed_uploads} uploads and {failed_downloads} downloads failed{}",
        first.unwrap_or_default()
    );
    (failed_uploads + failed_downloads > 0).then(|| Violation::new("transfers-survive", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_failed_uploads_and_downloads() {
        assert_eq!(check(0, 0, &[]), None);
        assert!(check(1, 0, &[]).is_some());
        let violation = check(0, 1, &["a, download via FTP: 550".to_owned()]);
        assert!(violation.is_some_and(|violation| violation.message.contains("download via FTP")));
    }
}
