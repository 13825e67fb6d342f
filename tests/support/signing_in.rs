//! A login that is only tried, made by this process itself: an interpreter of Python for each would take most of its time.
//!
//! What people sign in with, and all that follows a login, is left to real clients.

use std::error::Error;
use std::sync::Arc;

use russh::ChannelMsg;
use russh::client::{Config, Handler, connect_stream};
use russh::keys::{PrivateKeyWithHashAlg, PublicKeyOrCertificate, load_secret_key};
use tokio::net::TcpSocket;

use super::{Login, limits};

/// INIT, and REALPATH of the folder in which one begins.
const ASK: &[u8] = b"\0\0\0\x05\x01\0\0\0\x03\0\0\0\x0a\x10\0\0\0\x01\0\0\0\x01.";
/// How a NAME that answers it with `/` begins.
const HOME: &[u8] = b"\x68\0\0\0\x01\0\0\0\x01\0\0\0\x01/";

/// Takes any host key.
pub struct Trusting;

impl Handler for Trusting {
    type Error = russh::Error;

    async fn check_server_key(&mut self, _: &PublicKeyOrCertificate) -> Result<bool, Self::Error> {
        Ok(true)
    }
}

/// Signs in, opens SFTP, asks one question, leaves. Fails if any of it does, or takes longer than [`limits::LOGIN`].
pub fn sign_in(login: &Login) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        match tokio::time::timeout(limits::LOGIN, asked(login)).await {
            Ok(answer) => answer.map_err(|error| error.to_string()),
            Err(_) => Err(format!("no answer within {:?}", limits::LOGIN)),
        }
    })
}

async fn asked(login: &Login) -> Result<(), Box<dyn Error>> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((login.from, 0).into())?;
    let stream = socket.connect(login.server).await?;
    stream.set_nodelay(true)?;
    let mut client = connect_stream(Arc::new(Config::default()), stream, Trusting).await?;
    let account = &login.account;
    let answer = if login.by_key {
        let key = Arc::new(load_secret_key(&account.key, None)?);
        // Without asking first whether the key would do: that would be a try of its own.
        let key = PrivateKeyWithHashAlg::new(key, None);
        client.authenticate_publickey_direct(&account.name, key).await?
    } else {
        client.authenticate_password(&account.name, &account.password).await?
    };
    if !answer.success() {
        return Err(format!("the login was refused: {answer:?}").into());
    }
    let mut files = client.channel_open_session().await?;
    files.request_subsystem(true, "sftp").await?;
    files.data_bytes(ASK).await?;
    let mut said: Vec<u8> = Vec::new();
    loop {
        match files.wait().await {
            Some(ChannelMsg::Data { data }) => said.extend_from_slice(&data),
            Some(ChannelMsg::Success | ChannelMsg::WindowAdjusted { .. }) => {}
            other => return Err(format!("{other:?} came instead of an answer").into()),
        }
        // The first one tells the version.
        if let Some(answer) = packets(&said).nth(1) {
            return match answer.starts_with(HOME) {
                true => Ok(()),
                false => Err(format!("the home is not at /: {}", answer.escape_ascii()).into()),
            };
        }
    }
}

/// The whole packets of an SFTP stream, without their lengths.
fn packets(mut stream: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = stream.split_first_chunk()?;
        let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
        let (packet, next) = rest.split_at_checked(length)?;
        stream = next;
        Some(packet)
    })
}
