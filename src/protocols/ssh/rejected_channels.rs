//! Channels that are refused, and how many of the refusals russh has not said yet.
//!
//! Which channels are refused is left to `handler`.

use futures_util::FutureExt;
use russh::server::{ChannelOpenHandle, Msg};
use russh::{Channel, ChannelOpenFailure, ChannelReadHalf, Error};

use super::limits::REFUSALS_UNSAID_MAX;

/// Those of one connection. While new keys are agreed on, russh says nothing of channels, and a client that does not do
/// its part can ask for more of them all the while.
#[derive(Default)]
pub(super) struct Refusals {
    unsaid: usize,
    /// Of the channel that was refused last.
    last: Option<ChannelReadHalf>,
}

impl Refusals {
    /// Refuses a channel for `why`. Fails, which ends the connection, where too many refusals are not said yet.
    pub(super) async fn refuse(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        why: ChannelOpenFailure,
    ) -> Result<(), Error> {
        // They are said in their order, and a channel ends once its own is.
        if let Some(last) = &mut self.last
            && matches!(last.wait().now_or_never(), Some(None))
        {
            self.unsaid = 0;
        }
        if self.unsaid >= REFUSALS_UNSAID_MAX {
            return Err(Error::Pending);
        }
        self.unsaid += 1;
        self.last = Some(channel.split().0);
        reply.reject(why).await;
        Ok(())
    }

    /// Refuses a channel of a kind that is never opened.
    pub(super) async fn forbid(&mut self, channel: Channel<Msg>, reply: ChannelOpenHandle) -> Result<(), Error> {
        self.refuse(channel, reply, ChannelOpenFailure::AdministrativelyProhibited)
            .await
    }
}
