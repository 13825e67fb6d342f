//! Single sign-on from the command line, with a redirect to a loopback port (RFC 8252, section 7.3).
//!
//! The browser delivers a grant, which is useless without a verifier that never leaves this process until the grant is
//! redeemed. With a phishing link, the grant goes to the loopback address of the victim, not to the attacker.

use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use argosy_api::Operation;
use argosy_api::login::{BeginSignOn, LoginCredentials, SignOn};
use argosy_api::status::GetLiveness;
use argosy_model::ids::Name;
use argosy_util::crypto::{random, sha256};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::SessionProfile;
use crate::client::target::remote_client;
use crate::error::CliError;
use crate::limits;

/// Has the user sign on with a browser, and returns the credentials to sign in with.
pub(super) async fn obtain_grant(
    target: &SessionProfile,
    provider: &Name,
    open: bool,
) -> Result<LoginCredentials, CliError> {
    let server = reachable_server(target).await?;

    let verifier = URL_SAFE_NO_PAD.encode(random::<32>().map_err(CliError::other)?);
    let challenge = hex::encode(sha256(verifier.as_bytes()));

    let cannot_listen = |error| CliError::failed("cannot listen on a loopback port").with_source(error);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
    let listener = listener.map_err(cannot_listen)?;
    let port = listener.local_addr().map_err(cannot_listen)?.port();

    let sign_on = SignOn {
        provider: provider.clone(),
        port: port.try_into().ok(),
        challenge: challenge.clone(),
    };
    let url = format!("{server}{}", BeginSignOn { sign_on }.to_request().target);
    eprintln!("Open this URL in a browser on this machine:\n  {url}");

    if open {
        // The URL has been printed, so a failure needs no message.
        let (program, arguments): (_, &[&str]) = match std::env::consts::OS {
            "windows" => ("rundll32", &["url.dll,FileProtocolHandler"]),
            "macos" => ("open", &[]),
            _ => ("xdg-open", &[]),
        };
        let mut opener = Command::new(program);
        opener.args(arguments).arg(&url).stdin(Stdio::null());
        let _ = opener.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    }

    let grant = timeout(limits::SIGN_ON_TIMEOUT, receive_grant(&listener, &challenge)).await;
    match grant
        .map_err(|_| CliError::failed("the sign-on was not completed in time").with_hint("run the command again"))?
    {
        grant if grant.is_empty() => Err(CliError::failed("the sign-on failed").with_hint(
            "check the provider's name, or ask an administrator for the reason in the event \
                 `admin-login-failed`",
        )),
        grant => Ok(LoginCredentials {
            grant: Some(grant),
            verifier: Some(verifier),
            ..LoginCredentials::default()
        }),
    }
}

/// Returns the URL of the first server that responds.
async fn reachable_server(target: &SessionProfile) -> Result<&str, CliError> {
    let trust = target.store.trust(&target.profile)?;
    let mut last_error = CliError::unavailable("no server is configured");
    for server in &target.profile.servers {
        let client = remote_client(std::slice::from_ref(server), &trust, Default::default())?;
        match client.call(GetLiveness {}).await {
            Ok(_) => return Ok(server.trim_end_matches('/')),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Waits for the redirect. Connections are served concurrently, because browsers open some that they never use.
async fn receive_grant(listener: &TcpListener, challenge: &str) -> String {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Ok((stream, _)) = listener.accept(), if connections.len() < limits::MAX_REDIRECT_CONNECTIONS => {
                connections.spawn(timeout(limits::CONNECT_TIMEOUT, answer(stream, challenge.to_owned())));
            }
            Some(result) = connections.join_next() => {
                if let Ok(Ok(Some(grant))) = result {
                    return grant;
                }
            }
            else => tokio::time::sleep(limits::RETRY_INTERVAL).await,
        }
    }
}

/// Answers one request. Returns its grant, which is empty after a failure, or `None` if it is not for this sign-on.
async fn answer(mut stream: TcpStream, challenge: String) -> Option<String> {
    let mut lines = BufReader::new((&mut stream).take(limits::MAX_SECRET_BYTES)).lines();
    let request = lines.next_line().await.ok()??;
    while !lines.next_line().await.ok()??.is_empty() {}
    let query = request.strip_prefix(&format!("GET /?challenge={challenge}&grant="));
    let grant = query.and_then(|rest| rest.split(' ').next());
    let (status, text) = match grant {
        None => ("404 Not Found", "Not found."),
        Some("") => ("403 Forbidden", "The sign-on failed. See the terminal."),
        Some(_) => ("200 OK", "You can close this window and return to the terminal."),
    };
    let headers = "content-type: text/plain\r\ncache-control: no-store\r\nconnection: close";
    let response = format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{text}\n");
    let _ = stream.write_all(response.as_bytes()).await;
    grant.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ignores_idle_connections_and_other_sign_ons() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let browser = async {
            let _idle = TcpStream::connect(address).await.unwrap();
            for (query, status) in [("challenge=other&grant=foreign", 404), ("challenge=own&grant=g", 200)] {
                let mut stream = TcpStream::connect(address).await.unwrap();
                let request = format!("GET /?{query} HTTP/1.1\r\nhost: x\r\n\r\n");
                stream.write_all(request.as_bytes()).await.unwrap();
                let mut response = String::new();
                stream.read_to_string(&mut response).await.unwrap();
                assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
            }
        };
        assert_eq!(tokio::join!(receive_grant(&listener, "own"), browser).0, "g");
    }
}
