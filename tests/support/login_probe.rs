//! In-process SFTP login probe. Starting a Python interpreter for each attempt would take longer than the login.
//!
//! Client compatibility, and everything after the login, is tested with real clients.

use std::error::Error;
use std::sync::Arc;

use russh::ChannelMsg;
use russh::client::{Config, Handler, connect_stream};
use russh::keys::{PrivateKeyWithHashAlg, PublicKeyOrCertificate, load_secret_key};
use tokio::net::TcpSocket;

use super::{Login, limits};

/// `SSH_FXP_INIT` followed by `SSH_FXP_REALPATH` for `.`.
const INIT_AND_REALPATH: &[u8] = b"\0\0\0\x05\x01\0\0\0\x03\0\0\0\x0a\x10\0\0\0\x01\0\0\0\x01.";
/// Prefix of the `SSH_FXP_NAME` response that resolves `.` to `/`.
const ROOT_NAME_PREFIX: &[u8] = b"\x68\0\0\0\x01\0\0\0\x01\0\0\0\x01/";

/// SSH client handler that accepts any host key.
pub struct AcceptAnyHostKey;

impl Handler for AcceptAnyHostKey {
    type Error = russh::Error;

    async fn check_server_key(&mut self, _: &PublicKeyOrCertificate) -> Result<bool, Self::Error> {
        Ok(true)
    }
}

/// Logs in, opens SFTP, sends one request and disconnects. Fails if a step fails or [`limits::LOGIN`] elapses.
pub fn probe_login(login: &Login) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        match tokio::time::timeout(limits::LOGIN, run_probe(login)).await {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err(format!("timed out after {:?}", limits::LOGIN)),
        }
    })
}

async fn run_probe(login: &Login) -> Result<(), Box<dyn Error>> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((login.source_ip, 0).into())?;
    let stream = socket.connect(login.server).await?;
    stream.set_nodelay(true)?;
    let mut client = connect_stream(Arc::new(Config::default()), stream, AcceptAnyHostKey).await?;
    let account = &login.account;
    let response = if login.use_key {
        let key = Arc::new(load_secret_key(&account.key, None)?);
        // Skip the unsigned public key query, which would count as a separate attempt.
        let key = PrivateKeyWithHashAlg::new(key, None);
        client.authenticate_publickey_direct(&account.name, key).await?
    } else {
        client.authenticate_password(&account.name, &account.password).await?
    };
    if !response.success() {
        return Err(format!("the login was rejected: {response:?}").into());
    }
    let mut channel = client.channel_open_session().await?;
    channel.request_subsystem(true, "sftp").await?;
    channel.data_bytes(INIT_AND_REALPATH).await?;
    let mut received: Vec<u8> = Vec::new();
    loop {
        match channel.wait().await {
            Some(ChannelMsg::Data { data }) => received.extend_from_slice(&data),
            Some(ChannelMsg::Success | ChannelMsg::WindowAdjusted { .. }) => {}
            other => return Err(format!("expected an SFTP response, got {other:?}").into()),
        }
        // The first packet is `SSH_FXP_VERSION`.
        if let Some(response) = packets(&received).nth(1) {
            return if response.starts_with(ROOT_NAME_PREFIX) {
                Ok(())
            } else {
                Err(format!("the initial directory is not /: {}", response.escape_ascii()).into())
            };
        }
    }
}

/// Returns the complete packets in an SFTP stream, without their length prefixes.
fn packets(mut stream: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = stream.split_first_chunk()?;
        let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
        let (packet, next) = rest.split_at_checked(length)?;
        stream = next;
        Some(packet)
    })
}
