//! Tests of the SFTP client.

mod openssh;
mod scripted;

use std::time::Duration;

use bytes::Bytes;

use super::*;
use crate::connect::unobserved;

const TIMEOUT: Duration = Duration::from_secs(30);

fn spec(port: u16, pin: &str) -> SftpStorage {
    let mut spec = SftpStorage {
        host: "127.0.0.1".parse().unwrap(),
        port: Some(port),
        host_keys: vec![pin.to_owned()],
        ..SftpStorage::default()
    };
    spec.remote.username = Some(crate::testing::sftp::Sshd::USER.to_owned());
    spec
}

fn connector(spec: &SftpStorage, password: Option<&str>, key: Option<&str>) -> SftpConnector {
    let secret = |text: &str| Zeroizing::new(text.to_owned());
    SftpConnector::new(spec, Dialer::direct(TIMEOUT), password.map(secret), key.map(secret)).unwrap()
}

fn content(length: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..251).collect();
    let mut content = period.repeat(length / 251 + 1);
    content.truncate(length);
    content
}

async fn download(client: &dyn Client, path: &[u8], offset: u64) -> Result<Vec<u8>, RemoteError> {
    let mut reader = client.read(path, offset).await?;
    let mut data = Vec::new();
    while let Some(chunk) = reader.next().await? {
        data.extend_from_slice(&chunk);
    }
    Ok(data)
}

async fn upload(client: &dyn Client, path: &[u8], mode: WriteMode, data: &[u8]) -> Result<(), RemoteError> {
    let mut writer = client.write(path, mode).await?;
    writer.write(Bytes::copy_from_slice(data)).await?;
    writer.finish().await
}

async fn list(client: &dyn Client, path: &[u8]) -> Result<Vec<crate::client::RemoteEntry>, RemoteError> {
    let mut listing = client.list(path).await?;
    let mut entries = Vec::new();
    loop {
        match listing.next().await? {
            batch if batch.is_empty() => return Ok(entries),
            batch => entries.extend(batch),
        }
    }
}

/// The input is the type of a reply, and its fields after the ID.
#[test]
fn fuzz_sftp_replies() {
    use wire::{Fields, Request, kind};
    argosy_fuzz::run("sftp_replies", |input| {
        let Some((found, fields)) = input.split_first() else {
            return;
        };
        for request in [kind::READDIR, kind::STAT, kind::OPEN, kind::REMOVE].map(|kind| Request::new(kind, b"a")) {
            match request.expected.check(*found, Fields(Bytes::copy_from_slice(fields))) {
                Ok(Ok(Some(mut fields))) if *found == kind::NAME => {
                    assert!(fields.entries().unwrap_or_default().len() <= input.len() / 12);
                }
                Ok(Ok(Some(mut fields))) => drop(fields.attributes(b"")),
                Ok(Ok(None)) => assert_eq!(*found, kind::STATUS),
                Ok(Err(error)) | Err(error) => assert!(!error.to_string().contains(char::is_control), "{error:?}"),
            }
        }
    });
}
