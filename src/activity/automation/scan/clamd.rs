//! The client for the `INSTREAM` command of clamd(8).

use argosy_model::catalog::ClamdScanner;
use argosy_net::dial;
use futures_util::TryStreamExt;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, BufWriter};
use tokio::net::UnixStream;

use super::{MAX_RESPONSE_BYTES, ScanError, ScanFile, Verdict, connect, exchange, found, quote};

pub(super) async fn scan(spec: &ClamdScanner, file: ScanFile<'_>) -> Result<Verdict, ScanError> {
    let address = spec.address.as_str();
    if address.starts_with('/') {
        let stream = connect(address, UnixStream::connect(address)).await?;
        return exchange(stream, |writer| send(writer, file), receive).await;
    }
    let stream = connect(address, dial::connect(address)).await?;
    exchange(stream, |writer| send(writer, file), receive).await
}

async fn send(writer: impl AsyncWrite + Unpin, mut file: ScanFile<'_>) -> Result<(), ScanError> {
    let mut writer = BufWriter::new(writer);
    writer.write_all(b"zINSTREAM\0").await?;
    while let Some(bytes) = file.content.try_next().await.map_err(ScanError::Content)? {
        // This also skips an empty chunk, which would end the file.
        for chunk in bytes.chunks(u32::MAX as usize) {
            writer.write_u32(chunk.len() as u32).await?;
            writer.write_all(chunk).await?;
        }
    }
    writer.write_u32(0).await?;
    Ok(writer.flush().await?)
}

pub(super) async fn receive(reader: impl AsyncRead + Unpin) -> Result<Verdict, ScanError> {
    let mut reader = BufReader::new(reader.take(MAX_RESPONSE_BYTES));
    let mut response = Vec::new();
    if reader.read_until(0, &mut response).await? == 0 {
        return Err(ScanError::Io(std::io::ErrorKind::UnexpectedEof.into()));
    }
    let response = String::from_utf8_lossy(&response);
    let result = response.strip_prefix("stream: ");
    match result.and_then(|result| result.strip_suffix(" FOUND\0")) {
        Some(threat) => found(threat),
        None if result == Some("OK\0") => Ok(Verdict::Clean),
        None if response.starts_with("INSTREAM size limit") => {
            Err(ScanError::Unsupported("StreamMaxLength".to_owned()))
        }
        None => Err(ScanError::Response(quote(&response))),
    }
}
