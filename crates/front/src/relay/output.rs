//! Writes to the client: the frames of its server, and the front's own replies.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{Relay, RelayEvent};

impl<C: AsyncRead + AsyncWrite + Unpin> Relay<C> {
    /// Sends the front's own replies that are next in request order.
    pub(super) fn say(&mut self, cx: &mut Context<'_>) -> Result<bool, RelayEvent> {
        let mut says = false;
        while self.refused.is_none()
            && self.replies.is_between()
            && let Some(said) = self.requests.take_front_reply()
        {
            let reply = said.reply(self.session.is_resp3());
            self.pass(cx, reply)?;
            says = true;
        }
        if says {
            self.trace();
        }
        Ok(says)
    }

    /// Writes bytes to the client, and buffers the part that cannot be written now.
    pub(super) fn pass(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Result<(), RelayEvent> {
        let mut rest = bytes;
        self.has_to_flush |= !bytes.is_empty();
        while self.back.is_empty() && !rest.is_empty() {
            match Pin::new(&mut self.client).poll_write(cx, rest) {
                Poll::Pending => break,
                Poll::Ready(Ok(written @ 1..)) => rest = &rest[written..],
                Poll::Ready(_) => return Err(RelayEvent::Over),
            }
        }
        self.back.extend_from_slice(rest);
        Ok(())
    }

    pub(super) fn write_back(&mut self, cx: &mut Context<'_>) -> Result<bool, RelayEvent> {
        match Pin::new(&mut self.client).poll_write(cx, &self.back) {
            Poll::Pending => Ok(false),
            Poll::Ready(Ok(written @ 1..)) => {
                self.back.advance(written);
                if self.back.is_empty() {
                    self.back = BytesMut::new();
                }
                Ok(true)
            }
            Poll::Ready(_) => Err(RelayEvent::Over),
        }
    }
}
