//! Carries the library's messages over a stream of ours, which may pass a gateway or a proxy (MS-SMB2, section 2.1).

use std::sync::{Arc, OnceLock};

use argosy_net::dial::Stream;
use async_trait::async_trait;
use bytes::Buf;
use smb2::client::connection::Connection;
use smb2::crypto::kdf::PreauthHasher;
use smb2::msg::header::Header;
use smb2::transport::{TransportReceive, TransportSend};
use smb2::types::flags::{Capabilities, SecurityMode};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, ReadHalf, WriteHalf};
use tokio::sync::Mutex;

use super::share::MAX_CHUNK_BYTES;

/// Limit of a message from the server. No request asks for more than one chunk.
const MAX_MESSAGE_BYTES: usize = 2 * MAX_CHUNK_BYTES;
/// The bits that are added to a NEGOTIATE request, by the offset of their byte (MS-SMB2, section 2.2.3). The library
/// omits both, and without the second a server that requires encryption refuses the login.
const ADDED_BITS: [(usize, u8); 2] = [
    (Header::SIZE + 4, SecurityMode::SIGNING_REQUIRED as u8),
    (Header::SIZE + 8, Capabilities::ENCRYPTION as u8),
];

/// The first message in one direction, which is that of the negotiation.
type FirstMessage = Arc<OnceLock<Vec<u8>>>;

struct Sender<S> {
    stream: Mutex<WriteHalf<S>>,
    first: FirstMessage,
}

struct Receiver<S> {
    stream: Mutex<BufReader<ReadHalf<S>>>,
    first: FirstMessage,
}

/// Agrees on a dialect with the server `host` at the other end of `stream`.
pub(super) async fn negotiate(stream: impl Stream + 'static, host: &str) -> smb2::Result<Connection> {
    let request = FirstMessage::default();
    let response = FirstMessage::default();

    let (reading, writing) = tokio::io::split(stream);
    let sender = Sender {
        stream: Mutex::new(writing),
        first: request.clone(),
    };
    let receiver = Receiver {
        stream: Mutex::new(BufReader::new(reading)),
        first: response.clone(),
    };

    let mut connection = Connection::from_transport(Box::new(sender), Box::new(receiver), host);
    connection.set_compression_requested(false);
    connection.negotiate().await?;

    let (request, response) = request.get().zip(response.get()).ok_or(smb2::Error::Disconnected)?;
    if connection.preauth_hasher().value() != hash_exchange(request, response).value() {
        return Err(smb2::Error::invalid_data(
            "the first message is not that of the negotiation",
        ));
    }

    // SMB 3.1.1 derives its keys from the messages as they were sent.
    connection.with_preauth_hasher_mut(|hasher| *hasher = hash_exchange(&amend_negotiation(request), response));
    Ok(connection)
}

fn hash_exchange(request: &[u8], response: &[u8]) -> PreauthHasher {
    let mut hasher = PreauthHasher::new();
    hasher.update(request);
    hasher.update(response);
    hasher
}

fn amend_negotiation(request: &[u8]) -> Vec<u8> {
    let mut request = request.to_vec();
    for (offset, bits) in ADDED_BITS {
        if let Some(byte) = request.get_mut(offset) {
            *byte |= bits;
        }
    }
    request
}

#[async_trait]
impl<S: Stream> TransportSend for Sender<S> {
    async fn send(&self, message: &[u8]) -> smb2::Result<()> {
        let mut stream = self.stream.lock().await;
        let message = match self.first.get() {
            Some(_) => message,
            None => &amend_negotiation(self.first.get_or_init(|| message.to_vec())),
        };

        let length = (message.len() as u32).to_be_bytes();
        stream.write_all_buf(&mut Buf::chain(&length[..], message)).await?;
        Ok(stream.flush().await?)
    }
}

#[async_trait]
impl<S: Stream> TransportReceive for Receiver<S> {
    async fn receive(&self) -> smb2::Result<Vec<u8>> {
        let mut stream = self.stream.lock().await;
        let length = stream.read_u32().await? as usize;
        if length > MAX_MESSAGE_BYTES {
            return Err(smb2::Error::invalid_data("a message is too long"));
        }

        let mut message = Vec::with_capacity(length);
        let mut rest = (&mut *stream).take(length as u64);
        while message.len() < length {
            if rest.read_buf(&mut message).await? == 0 {
                return Err(smb2::Error::Disconnected);
            }
        }

        self.first.get_or_init(|| message.clone());
        Ok(message)
    }
}
