//! Rejects channels on behalf of `handler` and limits the rejections that russh has not sent yet.

use futures_util::FutureExt;
use russh::server::{ChannelOpenHandle, Msg};
use russh::{Channel, ChannelOpenFailure, ChannelReadHalf, Error};

use super::limits::MAX_PENDING_REJECTIONS;

/// The pending channel rejections of one connection.
///
/// russh sends no channel messages during a key exchange, so a client that stalls the exchange and keeps opening
/// channels could make the queue grow without limit.
#[derive(Default)]
pub(super) struct RejectedChannels {
    pending: usize,
    /// The read half of the most recently rejected channel.
    last: Option<ChannelReadHalf>,
}

impl RejectedChannels {
    /// Rejects a channel with `reason`. If too many rejections are pending, returns an error, which closes the
    /// connection.
    pub(super) async fn reject(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        reason: ChannelOpenFailure,
    ) -> Result<(), Error> {
        // Rejections are sent in order, and a channel ends when its rejection is sent. If the last channel has ended,
        // none is pending.
        if let Some(last) = &mut self.last
            && matches!(last.wait().now_or_never(), Some(None))
        {
            self.pending = 0;
        }
        if self.pending >= MAX_PENDING_REJECTIONS {
            return Err(Error::Pending);
        }
        self.pending += 1;
        self.last = Some(channel.split().0);
        reply.reject(reason).await;
        Ok(())
    }

    /// Rejects a channel of an unsupported type.
    pub(super) async fn reject_prohibited(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
    ) -> Result<(), Error> {
        self.reject(channel, reply, ChannelOpenFailure::AdministrativelyProhibited)
            .await
    }
}
