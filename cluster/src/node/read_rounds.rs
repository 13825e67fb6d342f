//! Lets concurrent linearizable reads share one request for the read index.
//!
//! Each request costs a call to the leader and a heartbeat to every follower. Its result is valid for every read that
//! arrived before the request started, and for no later one.

use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::BoxFuture;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::limits::MAX_READ_ROUND_WAIT;
use crate::ReadError;

/// The requests for the read index, which are numbered from 1.
#[derive(Default)]
pub(super) struct ReadRounds {
    /// The number of rounds that have started.
    started: AtomicU64,
    /// The last round that succeeded. Locked during a round.
    confirmed: Mutex<Round>,
}

#[derive(Default)]
struct Round {
    number: u64,
    index: u64,
}

impl ReadRounds {
    /// Returns the index from `request`, or from another request that started after this call. Cancel safe.
    ///
    /// `request` must do nothing until it is polled. Its failure is not shared.
    pub(super) async fn join(&self, request: BoxFuture<'_, Result<u64, ReadError>>) -> Result<u64, ReadError> {
        let started_earlier = self.started.load(Ordering::SeqCst);
        let Ok(mut confirmed) = timeout(MAX_READ_ROUND_WAIT, self.confirmed.lock()).await else {
            // The current round may be waiting for a leader that has been replaced.
            return request.await;
        };
        if confirmed.number <= started_earlier {
            let number = self.started.fetch_add(1, Ordering::SeqCst) + 1;
            let index = request.await?;
            *confirmed = Round { number, index };
        }
        Ok(confirmed.index)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    type Read<'a> = BoxFuture<'a, Result<u64, ReadError>>;

    /// Starts a read whose own request returns what is sent, and fails if the sender is dropped.
    fn start(rounds: &ReadRounds) -> (oneshot::Sender<u64>, Read<'_>) {
        let (sender, receiver) = oneshot::channel::<u64>();
        let request = receiver.map(|index| index.map_err(|_| ReadError { reason: String::new() }));
        let mut read = rounds.join(request.boxed()).boxed();
        assert!(read.as_mut().now_or_never().is_none());
        (sender, read)
    }

    #[tokio::test]
    async fn read_shares_only_a_successful_round_that_started_after_it() {
        let rounds = ReadRounds::default();
        let (first_reply, first) = start(&rounds);
        let (_, failed) = start(&rounds);
        let (second_reply, second) = start(&rounds);
        let (_, sharing) = start(&rounds);
        first_reply.send(1).unwrap();
        second_reply.send(2).unwrap();
        assert_eq!(first.await.unwrap(), 1);
        assert!(failed.await.is_err());
        assert_eq!(second.await.unwrap(), 2);
        assert_eq!(sharing.await.unwrap(), 2);
    }

    #[tokio::test]
    async fn stalled_round_does_not_block_other_reads() {
        let rounds = ReadRounds::default();
        let _stalled = start(&rounds);
        let (reply, read) = start(&rounds);
        reply.send(7).unwrap();
        assert_eq!(read.await.unwrap(), 7);
    }
}
