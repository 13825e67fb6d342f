//! A minimal FTP test client that can also violate the protocol.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

pub(super) trait AsyncStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> AsyncStream for T {}

pub(super) struct Client {
    stream: Option<Box<dyn AsyncStream>>,
    pub(super) connector: TlsConnector,
    pub(super) private: bool,
    /// The host for passive data connections.
    pub(super) host: IpAddr,
}

const TIMEOUT: Duration = Duration::from_secs(60);

impl Client {
    pub(super) fn new(stream: impl AsyncStream + 'static, connector: TlsConnector) -> Self {
        Self {
            stream: Some(Box::new(stream)),
            connector,
            private: false,
            host: Ipv4Addr::LOCALHOST.into(),
        }
    }

    pub(super) fn stream(&mut self) -> &mut Box<dyn AsyncStream> {
        self.stream.as_mut().unwrap()
    }

    /// Takes the control stream for direct use.
    pub(super) fn take_stream(&mut self) -> Box<dyn AsyncStream> {
        self.stream.take().unwrap()
    }

    /// Reads one line. Returns `None` if the server has closed the connection.
    async fn read_line(&mut self) -> Option<String> {
        let mut line = Vec::new();
        loop {
            match self.stream().read_u8().await {
                Ok(b'\n') => return Some(String::from_utf8_lossy(&line).trim_end().to_owned()),
                Ok(byte) => line.push(byte),
                Err(_) => return None,
            }
        }
    }

    /// Reads the next reply. The code is 0 if the server has closed the connection.
    pub(super) async fn reply(&mut self) -> (u16, String) {
        timeout(TIMEOUT, self.reply_lines())
            .await
            .expect("timed out waiting for a reply")
    }

    async fn reply_lines(&mut self) -> (u16, String) {
        let Some(first) = self.read_line().await else {
            return (0, String::new());
        };
        let code = first[..3].parse().unwrap();
        let mut text = first.clone();
        if first.as_bytes()[3] == b'-' {
            let end = format!("{code} ");
            while let Some(line) = self.read_line().await {
                text.push('\n');
                text.push_str(&line);
                if line.starts_with(&end) {
                    break;
                }
            }
        }
        (code, text)
    }

    pub(super) async fn send(&mut self, line: &str) {
        let line = format!("{line}\r\n");
        self.stream().write_all(line.as_bytes()).await.unwrap();
        self.stream().flush().await.unwrap();
    }

    pub(super) async fn command(&mut self, line: &str) -> (u16, String) {
        self.send(line).await;
        self.reply().await
    }

    pub(super) async fn code(&mut self, line: &str) -> u16 {
        self.command(line).await.0
    }

    pub(super) async fn log_in(&mut self) {
        assert_eq!(self.code("USER alice").await, 331);
        assert_eq!(self.command("PASS secret").await.0, 230);
        assert_eq!(self.code("TYPE I").await, 200);
    }

    /// Sends AUTH TLS and performs the handshake.
    pub(super) async fn auth_tls(&mut self) {
        assert_eq!(self.code("AUTH TLS").await, 234);
        self.start_tls().await;
    }

    pub(super) async fn start_tls(&mut self) {
        let stream = self.stream.take().unwrap();
        self.stream = Some(self.tls(stream).await);
        self.private = true;
    }

    async fn tls(&self, stream: impl AsyncStream + 'static) -> Box<dyn AsyncStream> {
        let host = rustls::pki_types::ServerName::try_from("localhost").unwrap();
        Box::new(self.connector.connect(host, stream).await.unwrap())
    }

    /// Sends EPSV and returns the port.
    pub(super) async fn epsv(&mut self) -> u16 {
        let (code, text) = self.command("EPSV").await;
        assert_eq!(code, 229, "{text}");
        let port = text.split("|||").nth(1).unwrap();
        port.trim_end_matches("|)").parse().unwrap()
    }

    /// Opens a passive data connection without starting TLS.
    pub(super) async fn connect_passive(&mut self) -> TcpStream {
        let port = self.epsv().await;
        TcpStream::connect((self.host, port)).await.unwrap()
    }

    /// Starts TLS on a data connection if the session uses protected transfers.
    pub(super) async fn wrap_data_stream(&self, stream: TcpStream) -> Box<dyn AsyncStream> {
        if self.private {
            self.tls(stream).await
        } else {
            Box::new(stream)
        }
    }

    /// Starts a transfer and returns its data connection.
    pub(super) async fn start_transfer(&mut self, line: &str) -> Box<dyn AsyncStream> {
        let stream = self.connect_passive().await;
        let (code, text) = self.command(line).await;
        assert_eq!(code, 150, "{text}");
        self.wrap_data_stream(stream).await
    }

    /// Runs a complete download and returns the last reply code and the data.
    pub(super) async fn download(&mut self, line: &str) -> (u16, Vec<u8>) {
        let stream = self.connect_passive().await;
        let (code, _) = self.command(line).await;
        if code != 150 {
            return (code, Vec::new());
        }
        let mut stream = self.wrap_data_stream(stream).await;
        let mut content = Vec::new();
        let read = timeout(TIMEOUT, stream.read_to_end(&mut content)).await.unwrap();
        assert!(read.is_ok(), "{read:?}");
        drop(stream);
        (self.reply().await.0, content)
    }

    /// Runs a complete upload and returns the last reply code.
    pub(super) async fn upload(&mut self, line: &str, content: &[u8]) -> u16 {
        let stream = self.connect_passive().await;
        let (code, _) = self.command(line).await;
        if code != 150 {
            return code;
        }
        let mut stream = self.wrap_data_stream(stream).await;
        stream.write_all(content).await.unwrap();
        stream.shutdown().await.unwrap();
        self.reply().await.0
    }
}
