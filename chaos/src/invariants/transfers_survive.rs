//! Live (promise 3): running transfers outlive a certificate, host-key or cipher change.

use super::Broken;

/// The promise.
pub const PROMISE: &str = "running transfers outlive a change of host keys and certificates";

/// How many uploads failed, and how many downloads of what had been acknowledged, in a run whose only changes were such;
/// `said` is what their clients said.
pub fn check(failed: u64, unread: u64, said: &[String]) -> Option<Broken> {
    let first = said.first().map(|first| format!("; the first: {first}"));
    let what = format!(
        "{failed} uploads and {unread} downloads failed{}",
        first.unwrap_or_default()
    );
    (failed + unread > 0).then(|| Broken::new("undisturbed", what))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_and_downloads_count_alike() {
        assert_eq!(check(0, 0, &[]), None);
        assert!(check(1, 0, &[]).is_some());
        let broken = check(0, 1, &["a, down by FTP: 550".to_owned()]);
        assert!(broken.is_some_and(|broken| broken.what.contains("down by FTP")));
    }
}
