//! Limits how often the metrics are rendered, because the endpoint needs no token.

use bytes::Bytes;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use super::limits::MIN_SCRAPE_INTERVAL;

/// The most recently rendered metrics, with the time at which rendering started.
#[derive(Debug, Default)]
pub struct MetricsCache {
    latest: Mutex<Option<(Instant, Bytes)>>,
}

impl MetricsCache {
    /// Returns metrics whose rendering started after this call.
    ///
    /// A call that closely follows another one waits, and all waiting callers share one result of `render`.
    pub async fn get_or_render(&self, render: impl FnOnce() -> String) -> Bytes {
        let requested_at = Instant::now();
        let mut latest = self.latest.lock().await;
        if let Some((started, text)) = &*latest {
            if *started > requested_at {
                return text.clone();
            }
            sleep_until(*started + MIN_SCRAPE_INTERVAL).await;
        }
        let started = Instant::now();
        let text = Bytes::from(render());
        *latest = Some((started, text.clone()));
        text
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn concurrent_scrapes_share_one_fresh_rendering() {
        let cache = MetricsCache::default();
        let renders = AtomicU64::new(0);
        let scrape = || cache.get_or_render(|| renders.fetch_add(1, Ordering::SeqCst).to_string());
        let started = Instant::now();
        assert_eq!(scrape().await, "0");
        let results = join_all((0..100).map(|_| scrape())).await;
        assert!(results.iter().all(|text| text == "1"), "{results:?}");
        assert_eq!(scrape().await, "2");
        assert!(started.elapsed() >= MIN_SCRAPE_INTERVAL * 2, "{:?}", started.elapsed());
    }
}
