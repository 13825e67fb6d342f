//! An upload in steps, by tus 1.0, as a partner behind a balancer makes it: begun at one node, gone on with at another
//! from where the first one came to.
//!
//! Signing in and all other ways are left to `clients`.

use std::ffi::OsStr;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::clients::{Clients, Way};
use crate::live::limits::{LOCKED_PAUSE, LOCKED_TRIES_MAX};

/// Where uploads are begun.
const UPLOADS: &str = "/api/files/v1/uploads";
const VERSION: &str = "Tus-Resumable: 1.0.0";
const BYTES: &str = "Content-Type: application/offset+octet-stream";

/// One upload: whose, and what is sent.
pub struct Upload<'a> {
    /// The client.
    pub clients: &'a Clients,
    /// The account.
    pub account: &'a str,
    /// The file that is sent.
    pub from: &'a Path,
}

impl Upload<'_> {
    /// Uploads to `name`: a half at this node, whatever comes of it, and the rest at the next one.
    ///
    /// # Errors
    /// What the client said.
    pub fn put(&self, node: usize, name: &str) -> Result<(), HarnessError> {
        let told = |error: std::io::Error| harness_error!("{}: {error}", self.from.display());
        let length = std::fs::metadata(self.from).map_err(told)?.len();
        let place = self.begin(node, name, length)?;
        // A node that is killed meanwhile has some of it; the next one says how much.
        drop(self.send(node, &place, 0, length / 2));
        let next = (node + 1) % self.clients.nodes();
        let head = self.patiently(next, &place, &["--head"])?;
        let offset = field(&head, "upload-offset").and_then(|offset| offset.parse().ok());
        let offset: u64 = offset.ok_or("the answer says no offset")?;
        self.send(next, &place, offset, length.saturating_sub(offset))
    }

    fn begin(&self, node: usize, name: &str, length: u64) -> Result<String, HarnessError> {
        let path = STANDARD.encode(format!("/{name}"));
        let metadata = format!("Upload-Metadata: path {path},overwrite");
        let length = format!("Upload-Length: {length}");
        let head = self.ask(node, UPLOADS, &["-X", "POST", "-H", &metadata, "-H", &length])?;
        field(&head, "location").ok_or_else(|| harness_error!("the answer says no place"))
    }

    /// Sends so many bytes from `offset` on.
    fn send(&self, node: usize, place: &str, offset: u64, length: u64) -> Result<(), HarnessError> {
        let piece = self.beside("piece");
        let told = |error: std::io::Error| harness_error!("{}: {error}", piece.display());
        let mut from = std::fs::File::open(self.from).map_err(told)?;
        from.seek(SeekFrom::Start(offset)).map_err(told)?;
        let mut to = std::fs::File::create(&piece).map_err(told)?;
        std::io::copy(&mut from.take(length), &mut to).map_err(told)?;
        let (offset, source) = (format!("Upload-Offset: {offset}"), piece.display().to_string());
        let words = ["-X", "PATCH", "-H", BYTES, "-H", &offset, "-T", &source];
        self.patiently(node, place, &words).map(drop)
    }

    /// Asks again while another node holds the upload: it lets go a moment after it has answered or died.
    fn patiently(&self, node: usize, place: &str, words: &[&str]) -> Result<String, HarnessError> {
        let mut tries = 1;
        loop {
            match self.ask(node, place, words) {
                Err(said) if said.contains("423") && tries < LOCKED_TRIES_MAX => tries += 1,
                other => return other,
            }
            std::thread::sleep(LOCKED_PAUSE);
        }
    }

    /// One request; the head of its answer.
    fn ask(&self, node: usize, place: &str, words: &[&str]) -> Result<String, HarnessError> {
        let file = self.beside("head");
        let mut all: Vec<&OsStr> = ["-o", "/dev/null", "-H", VERSION, "-D"].map(OsStr::new).into();
        all.push(file.as_os_str());
        all.extend(words.iter().map(OsStr::new));
        self.clients.curl(Way::Tus, node, self.account, place, &all)?;
        std::fs::read_to_string(&file).map_err(|error| harness_error!("{}: {error}", file.display()))
    }

    fn beside(&self, end: &str) -> PathBuf {
        self.from.with_extension(end)
    }
}

/// A field of the last head that came: one that only told to go on stands before it.
fn field(heads: &str, name: &str) -> Option<String> {
    let fields = heads.lines().rev().filter_map(|line| line.split_once(':'));
    let mut found = fields.filter(|(found, _)| found.eq_ignore_ascii_case(name));
    found.next().map(|(_, value)| value.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_found_whatever_its_letters_are() {
        let heads = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nUpload-Offset: 12\r\nlocation: /a:b\r\n\r\n";
        assert_eq!(field(heads, "upload-offset").as_deref(), Some("12"));
        assert_eq!(field(heads, "location").as_deref(), Some("/a:b"));
        assert_eq!(field(heads, "upload-length"), None);
    }
}
