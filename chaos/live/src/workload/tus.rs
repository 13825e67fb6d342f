//! A tus 1.0 resumable upload as seen behind a load balancer: started on one node and resumed on another from the
//! stored offset.

use std::ffi::OsStr;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::clients::{Clients, Protocol};
use crate::limits::{LOCKED_RETRY_DELAY, MAX_LOCKED_ATTEMPTS};

/// Endpoint that creates uploads.
const UPLOADS: &str = "/api/files/v1/uploads";
const VERSION: &str = "Tus-Resumable: 1.0.0";
const CONTENT_TYPE: &str = "Content-Type: application/offset+octet-stream";

/// Parameters of one tus upload.
pub struct Upload<'a> {
    /// Runs the curl requests.
    pub clients: &'a Clients,
    /// Account name.
    pub account: &'a str,
    /// Path of the local source file.
    pub from: &'a Path,
}

impl Upload<'_> {
    /// Uploads to `name`. Sends the first half to `node`, ignoring any error, and the rest to the next node.
    ///
    /// # Errors
    /// Returns the client's error output if the upload fails.
    pub fn put(&self, node: usize, name: &str) -> Result<(), HarnessError> {
        let with_context = |error: std::io::Error| harness_error!("{}: {error}", self.from.display());
        let length = std::fs::metadata(self.from).map_err(with_context)?.len();
        let location = self.create(node, name, length)?;
        // If the node is killed during this request, it may store only part of the data. The next node reports the
        // offset.
        drop(self.send(node, &location, 0, length / 2));
        let next = (node + 1) % self.clients.node_count();
        let headers = self.request_with_retry(next, &location, &["--head"])?;
        let offset = header_value(&headers, "upload-offset").and_then(|offset| offset.parse().ok());
        let offset: u64 = offset.ok_or("response has no Upload-Offset header")?;
        self.send(next, &location, offset, length.saturating_sub(offset))
    }

    fn create(&self, node: usize, name: &str, length: u64) -> Result<String, HarnessError> {
        let path = STANDARD.encode(format!("/{name}"));
        let metadata = format!("Upload-Metadata: path {path},overwrite");
        let length = format!("Upload-Length: {length}");
        let headers = self.request(node, UPLOADS, &["-X", "POST", "-H", &metadata, "-H", &length])?;
        header_value(&headers, "location").ok_or_else(|| harness_error!("response has no Location header"))
    }

    /// Sends `length` bytes starting at `offset`.
    fn send(&self, node: usize, location: &str, offset: u64, length: u64) -> Result<(), HarnessError> {
        let chunk = self.sibling_path("chunk");
        let with_context = |error: std::io::Error| harness_error!("{}: {error}", chunk.display());
        let mut from = std::fs::File::open(self.from).map_err(with_context)?;
        from.seek(SeekFrom::Start(offset)).map_err(with_context)?;
        let mut to = std::fs::File::create(&chunk).map_err(with_context)?;
        std::io::copy(&mut from.take(length), &mut to).map_err(with_context)?;
        let offset = format!("Upload-Offset: {offset}");
        let source = chunk.display().to_string();
        let args = ["-X", "PATCH", "-H", CONTENT_TYPE, "-H", &offset, "-T", &source];
        self.request_with_retry(node, location, &args).map(drop)
    }

    /// Retries while another node has the upload locked. The lock is released shortly after that node responds or dies.
    fn request_with_retry(&self, node: usize, location: &str, args: &[&str]) -> Result<String, HarnessError> {
        let mut tries = 1;
        loop {
            match self.request(node, location, args) {
                Err(error) if error.contains("423") && tries < MAX_LOCKED_ATTEMPTS => tries += 1,
                other => return other,
            }
            std::thread::sleep(LOCKED_RETRY_DELAY);
        }
    }

    /// Sends one request and returns the response headers.
    fn request(&self, node: usize, location: &str, args: &[&str]) -> Result<String, HarnessError> {
        let file = self.sibling_path("head");
        let mut curl_args: Vec<&OsStr> = ["-o", "/dev/null", "-H", VERSION, "-D"].map(OsStr::new).into();
        curl_args.push(file.as_os_str());
        curl_args.extend(args.iter().map(OsStr::new));
        self.clients
            .curl(Protocol::Tus, node, self.account, location, &curl_args)?;
        std::fs::read_to_string(&file).map_err(|error| harness_error!("{}: {error}", file.display()))
    }

    fn sibling_path(&self, extension: &str) -> PathBuf {
        self.from.with_extension(extension)
    }
}

/// Returns the last value of a response header. The dump may start with an interim `100 Continue` response.
fn header_value(headers: &str, name: &str) -> Option<String> {
    let fields = headers.lines().rev().filter_map(|line| line.split_once(':'));
    let mut matches = fields.filter(|(matches, _)| matches.eq_ignore_ascii_case(name));
    matches.next().map(|(_, value)| value.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_lookup_is_case_insensitive() {
        let headers = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nUpload-Offset: 12\r\nlocation: /a:b\r\n\r\n";
        assert_eq!(header_value(headers, "upload-offset").as_deref(), Some("12"));
        assert_eq!(header_value(headers, "location").as_deref(), Some("/a:b"));
        assert_eq!(header_value(headers, "upload-length"), None);
    }
}
