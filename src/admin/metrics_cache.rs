//! The metrics, for whoever asks, without a token: made only so often, however many ask.
//!
//! What they tell is left to the node.

use bytes::Bytes;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use super::limits::SCRAPE_PAUSE;

/// The metrics that were made last, and when that was begun.
#[derive(Debug, Default)]
pub struct Scrapes {
    latest: Mutex<Option<(Instant, Bytes)>>,
}

impl Scrapes {
    /// What `make` gives, begun after the question. Who asks soon after another waits; all who wait share one answer.
    pub async fn answer(&self, make: impl FnOnce() -> String) -> Bytes {
        let asked = Instant::now();
        let mut latest = self.latest.lock().await;
        if let Some((begun, text)) = &*latest {
            if *begun > asked {
                return text.clone();
            }
            sleep_until(*begun + SCRAPE_PAUSE).await;
        }
        let begun = Instant::now();
        let text = Bytes::from(make());
        *latest = Some((begun, text.clone()));
        text
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn who_asks_at_one_time_shares_metrics_and_nobody_gets_older_ones_than_the_question() {
        let (scrapes, made) = (Scrapes::default(), AtomicU64::new(0));
        let ask = || scrapes.answer(|| made.fetch_add(1, Ordering::SeqCst).to_string());
        let begun = Instant::now();
        assert_eq!(ask().await, "0");
        let answers = join_all((0..100).map(|_| ask())).await;
        assert!(answers.iter().all(|text| text == "1"), "{answers:?}");
        assert_eq!(ask().await, "2");
        assert!(begun.elapsed() >= SCRAPE_PAUSE * 2, "{:?}", begun.elapsed());
    }
}
