//! The client for the `RESPMOD` method of ICAP (RFC 3507).
//!
//! Only the status 204 means that a file is clean. With 200, servers also return files that they skipped, and the
//! beginning of a file that they later find to be infected.

use std::io;
use std::sync::Arc;

use argosy_model::catalog::IcapScanner;
use argosy_model::path::windows;
use argosy_net::{dial, outbound};
use argosy_util::percent;
use futures_util::TryStreamExt;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, BufWriter,
};
use tokio_rustls::TlsConnector;

use super::{MAX_RESPONSE_BYTES, ScanError, ScanFile, Verdict, connect, exchange, found, quote};
use crate::ActionError;

pub(super) async fn scan(spec: &IcapScanner, file: ScanFile<'_>) -> Result<Verdict, ScanError> {
    let server = spec.server().map_err(ActionError::temporary)?;
    let head = request_head(&spec.url, server.authority, &file);
    let stream = connect(server.authority, dial::connect((server.host, server.port))).await?;
    if !server.is_tls {
        return exchange(stream, |writer| send(writer, head, file), receive).await;
    }
    let config = outbound::trust_config(&spec.tls);
    let connector = TlsConnector::from(Arc::new(config.map_err(ActionError::temporary)?));
    let stream = connect(server.authority, dial::start_tls(&connector, server.host, stream)).await;
    // The conversion adds advice to TLS errors.
    let stream = stream.map_err(|error| ActionError::connection(&error, &error))?;
    exchange(stream, |writer| send(writer, head, file), receive).await
}

/// Returns the ICAP request up to the content, which is presented as the response to an HTTP download.
fn request_head(url: &str, authority: &str, file: &ScanFile<'_>) -> String {
    let name = percent::encode_bytes(&windows::sanitize(file.name));
    let size = file.size;
    let request = format!("GET /{name} HTTP/1.1\r\nHost: argosy\r\n\r\n");
    let response =
        format!("HTTP/1.1 200 OK\r\nContent-Type: application/octet-stream\r\nContent-Length: {size}\r\n\r\n");
    format!(
        "RESPMOD {} ICAP/1.0\r\nHost: {authority}\r\nAllow: 204\r\nConnection: close\r\n\
         Encapsulated: req-hdr=0, res-hdr={}, res-body={}\r\n\r\n{request}{response}",
        url.replacen("icaps://", "icap://", 1),
        request.len(),
        request.len() + response.len(),
    )
}

async fn send(writer: impl AsyncWrite + Unpin, head: String, mut file: ScanFile<'_>) -> Result<(), ScanError> {
    let mut writer = BufWriter::new(writer);
    writer.write_all(head.as_bytes()).await?;
    while let Some(chunk) = file.content.try_next().await.map_err(ScanError::Content)? {
        // An empty chunk would end the file.
        if !chunk.is_empty() {
            writer.write_all(format!("{:x}\r\n", chunk.len()).as_bytes()).await?;
            writer.write_all(&chunk).await?;
            writer.write_all(b"\r\n").await?;
        }
    }
    writer.write_all(b"0\r\n\r\n").await?;
    Ok(writer.flush().await?)
}

pub(super) async fn receive(reader: impl AsyncRead + Unpin) -> Result<Verdict, ScanError> {
    let mut reader = BufReader::new(reader.take(MAX_RESPONSE_BYTES));
    let status_line = read_line(&mut reader).await?;
    let status = match status_line.split(' ').collect::<Vec<_>>()[..] {
        ["ICAP/1.0", status @ ("200" | "201" | "204" | "403"), ..] => status,
        _ => return Err(ScanError::Response(quote(&status_line))),
    };

    let mut lines = Vec::new();
    loop {
        match read_line(&mut reader).await? {
            line if line.is_empty() => break,
            line => lines.push(line),
        }
    }

    let header = |wanted: &str| {
        let mut headers = lines.iter().filter_map(|line| line.split_once(':'));
        headers.find_map(|(name, value)| name.trim().eq_ignore_ascii_case(wanted).then_some(value.trim()))
    };

    if let Some(infection) = header("X-Infection-Found") {
        let threat = infection
            .split(';')
            .find_map(|field| field.trim().strip_prefix("Threat="));
        return found(threat.unwrap_or_default());
    }
    if let Some(threat) = header("X-Virus-ID").or_else(|| header("X-Virus-Name")) {
        return found(threat);
    }

    let has_http_response = header("Encapsulated").is_some_and(|parts| parts.starts_with("res-hdr=0"));
    let has_violations = lines
        .iter()
        .filter_map(|line| line.split_once(':'))
        .any(|(name, count)| name.trim().eq_ignore_ascii_case("X-Violations-Found") && count.trim() != "0");
    match status {
        _ if has_violations => found(""),
        "204" => Ok(Verdict::Clean),
        "403" => Err(ScanError::Response(quote(&status_line))),
        // Some servers only replace the file with an error page.
        _ if has_http_response && read_line(&mut reader).await?.split(' ').nth(1) == Some("403") => found(""),
        _ => Err(ScanError::NoVerdict),
    }
}

async fn read_line(reader: &mut (impl AsyncBufRead + Unpin)) -> io::Result<String> {
    let mut line = Vec::new();
    reader.read_until(b'\n', &mut line).await?;
    match line.strip_suffix(b"\n") {
        Some(line) => Ok(String::from_utf8_lossy(line).trim_end_matches('\r').to_owned()),
        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}
