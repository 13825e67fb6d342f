//! Protocol drivers that execute the steps of the table, using one Python script per protocol.
//!
//! To add a protocol, give its script, the steps that it does not support, and its code for each [`ErrorKind`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::step::{Content, Entry, EntryKind, ErrorKind, Outcome, RowPath, Step};
use crate::support::Login;
use crate::support::background::BackgroundClient;

/// A protocol under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Sftp,
    Scp,
    /// FTP or FTPS.
    Ftp,
    /// The file API over HTTP or HTTPS.
    Http,
    /// WebDAV over HTTP or HTTPS.
    Dav,
}

/// All protocols under test.
pub const PROTOCOLS: [Protocol; 5] = [
    Protocol::Sftp,
    Protocol::Scp,
    Protocol::Ftp,
    Protocol::Http,
    Protocol::Dav,
];

/// For each error kind: the SFTP, FTP and HTTP codes, and lower-case message fragments that identify it in at least one
/// protocol. SCP has only messages.
const ERRORS: [(ErrorKind, u64, u64, u64, &[&str]); 10] = [
    // Must come first, because the SCP message for this error starts with "Permission denied".
    (ErrorKind::OutsideMount, 3, 550, 403, &["leads outside"]),
    (
        ErrorKind::NotFound,
        2,
        550,
        404,
        &["no such file or", "does not exist; create"],
    ),
    (
        ErrorKind::AlreadyExists,
        4,
        550,
        409,
        &["name exists", "file exists", "destination already exists"],
    ),
    (
        ErrorKind::Denied,
        3,
        550,
        403,
        &[
            "lacks the",
            "you cannot",
            "may not",
            "permission denied",
            "root folder cannot be deleted",
        ],
    ),
    (
        ErrorKind::IsFolder,
        4,
        550,
        409,
        &["is a folder", "is a directory", "not a regular file"],
    ),
    (
        ErrorKind::NotFolder,
        2,
        550,
        404,
        &["is not a folder", "not a directory"],
    ),
    (ErrorKind::NotEmpty, 4, 550, 409, &["not empty"]),
    (
        ErrorKind::InvalidName,
        4,
        553,
        422,
        &["is longer than", "reserved by the server", "names on a"],
    ),
    (ErrorKind::IntoItself, 8, 504, 422, &["into itself"]),
    (ErrorKind::Unsupported, 8, 504, 422, &["does not support"]),
];

impl Protocol {
    fn script(self) -> &'static str {
        match self {
            Self::Sftp => "conformance_sftp.py",
            Self::Scp => "conformance_scp.py",
            Self::Ftp => "conformance_ftp.py",
            Self::Http => "conformance_http.py",
            Self::Dav => "conformance_dav.py",
        }
    }

    /// Returns the reason why this protocol cannot express `step`, or `None` if it can.
    pub fn unsupported_reason(self, step: Step) -> Option<&'static str> {
        let (path, to) = step.paths();
        let has_newline = [Some(path), to].into_iter().flatten().any(|path| path.contains(&b'\n'));
        let contains_dot_dot = |path: RowPath| path.split(|byte| *byte == b'/').any(|part| part == b"..");
        let has_dot_dot = [Some(path), to].into_iter().flatten().any(contains_dot_dot);
        match (self, step) {
            (Self::Scp | Self::Ftp, _) if has_newline => {
                Some("the protocol is line-based, so names cannot contain a newline")
            }
            (Self::Ftp, Step::RenameNew(..)) => Some("RNTO always replaces an existing target"),
            (Self::Ftp, Step::Link(..)) => Some("FTP cannot create links"),
            (
                Self::Scp,
                Step::PutAt(..)
                | Step::Append(..)
                | Step::GetFrom(..)
                | Step::Rename(..)
                | Step::RenameNew(..)
                | Step::Delete(_)
                | Step::RemoveFolder(_)
                | Step::ListLong(_)
                | Step::SetModified(..)
                | Step::SetMode(..)
                | Step::Link(..),
            ) => Some("SCP only copies complete files and trees"),
            (Self::Http | Self::Dav, _) if has_dot_dot => {
                Some("clients normalize `..`, and the server rejects paths that contain it")
            }
            (Self::Http | Self::Dav, Step::PutAt(..) | Step::Append(..)) => Some("PUT always writes the complete file"),
            (Self::Dav, Step::RemoveFolder(_)) => Some("DELETE removes a folder recursively"),
            (Self::Dav, Step::Mode(_) | Step::SetMode(..)) => Some("WebDAV has no permission bits"),
            (Self::Dav, Step::Hash(_)) => Some("WebDAV has no checksums"),
            (Self::Http | Self::Dav, Step::ListLong(_)) => Some("HTTP listings are only machine-readable"),
            (Self::Http | Self::Dav, Step::Link(..)) => Some("HTTP cannot create links"),
            (Self::Scp, Step::CreateNewFolder(_)) => Some("SCP enters an existing folder instead of failing"),
            _ => None,
        }
    }

    /// Returns the protocol's code for an error kind, or `None` if the protocol has no code per kind.
    pub fn code(self, kind: ErrorKind) -> Option<u64> {
        let (_, sftp, ftp, http, _) = ERRORS.iter().find(|(known, ..)| *known == kind).unwrap();
        match self {
            Self::Sftp => Some(*sftp),
            Self::Ftp => Some(*ftp),
            Self::Http => Some(*http),
            // WebDAV status codes depend on the request rather than on the cause of the error.
            Self::Scp | Self::Dav => None,
        }
    }
}

/// Derives the error kind from an error message.
fn classify_error(text: &str) -> Option<ErrorKind> {
    let text = text.to_lowercase();
    let matches_text = |(.., fragments): &&(ErrorKind, u64, u64, u64, &[&str])| {
        fragments.iter().any(|fragment| text.contains(fragment))
    };
    ERRORS.iter().find(matches_text).map(|(kind, ..)| *kind)
}

/// Logged-in clients of one protocol, one per node. Steps rotate through them.
pub struct Driver {
    /// The protocol that the clients use.
    pub protocol: Protocol,
    clients: Vec<BackgroundClient>,
    next_client: usize,
    folder: tempfile::TempDir,
}

impl Driver {
    /// Starts one client for each login. `service_kind` is the kind of the service, such as `ftps`.
    pub fn start(protocol: Protocol, service_kind: &str, logins: &[Login]) -> Self {
        let start = |login: &Login| login.spawn_python(protocol.script(), json!({"protocol": service_kind}));
        let mut clients: Vec<_> = logins.iter().map(start).collect();
        for client in &mut clients {
            client.expect("started");
        }
        Self {
            protocol,
            clients,
            next_client: 0,
            folder: crate::support::temp_dir(),
        }
    }

    /// Executes `step` on the next node and returns the response.
    pub fn execute(&mut self, step: Step, folder: &str) -> StepResponse {
        let download_path = self.folder.path().join("downloaded");
        let line = encode_step(step, folder, &self.folder.path().join("source"), &download_path);
        let node = self.next_client % self.clients.len();
        self.next_client += 1;
        self.clients[node].send(&line.to_string());
        let json = self.clients[node].expect("result")["result"].clone();
        StepResponse {
            protocol: self.protocol,
            request: line.to_string(),
            json,
            download_path,
        }
    }
}

/// Encodes a step as a JSON request for the driver script.
fn encode_step(step: Step, folder: &str, source: &Path, download_path: &Path) -> Value {
    let encode_path = |path: &[u8]| json!(latin1(&absolute_path(path, folder)));
    let (path, to) = step.paths();
    let mut line = json!({"path": encode_path(path)});
    let mut set = |name: &str, value: Value| line[name] = value;
    let write_source = |content: Content| {
        std::fs::write(source, content.bytes()).unwrap();
        json!(source)
    };
    if let Some(to) = to {
        set("to", encode_path(to));
    }
    let name = match step {
        Step::Put(_, content)
        | Step::PutWithMtime(_, content, _)
        | Step::PutAt(_, _, content)
        | Step::Append(_, content) => {
            set("source", write_source(content));
            match step {
                Step::PutWithMtime(_, _, time) => {
                    set("time", json!(time));
                    "put_with_mtime"
                }
                Step::PutAt(_, offset, _) => {
                    set("offset", json!(offset));
                    "put_at"
                }
                Step::Append(..) => "append",
                _ => "put",
            }
        }
        Step::Get(_) => {
            set("destination", json!(download_path));
            "get"
        }
        Step::GetFrom(_, offset) => {
            set("destination", json!(download_path));
            set("offset", json!(offset));
            "get_from"
        }
        Step::SetModified(_, time) => {
            set("time", json!(time));
            "set_modified"
        }
        Step::SetMode(_, mode) => {
            set("mode", json!(mode));
            "set_mode"
        }
        Step::Link(_, target) => {
            set("target", json!(latin1(&substitute_folder(target, folder))));
            "link"
        }
        Step::Rename(..) => "rename",
        Step::RenameNew(..) => "rename_new",
        Step::Delete(_) => "delete",
        Step::CreateFolder(_) => "create_folder",
        Step::CreateNewFolder(_) => "create_new_folder",
        Step::RemoveFolder(_) => "remove_folder",
        Step::List(_) => "list",
        Step::ListLong(_) => "list_long",
        Step::Names(_) => "names",
        Step::Stat(_) => "stat",
        Step::Modified(_) => "modified",
        Step::Mode(_) => "mode",
        Step::Hash(_) => "hash",
    };
    set("method", json!(name));
    line
}

/// Returns `path` as an absolute virtual path.
fn absolute_path(path: &[u8], folder: &str) -> Vec<u8> {
    let path = substitute_folder(path, folder);
    match path.first() {
        Some(b'/') => path,
        _ => [b"/", folder.as_bytes(), b"/", &path].concat(),
    }
}

/// Replaces `{}` in `path` with the folder name.
fn substitute_folder(path: &[u8], folder: &str) -> Vec<u8> {
    match path.windows(2).position(|pair| pair == b"{}") {
        Some(position) => [&path[..position], folder.as_bytes(), &path[position + 2..]].concat(),
        None => path.to_vec(),
    }
}

/// Decodes bytes as Latin-1, so that each byte becomes one character.
fn latin1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

/// The response that a client received for one step.
pub struct StepResponse {
    /// The request that was sent to the driver script.
    pub request: String,
    protocol: Protocol,
    json: Value,
    download_path: PathBuf,
}

impl StepResponse {
    /// Checks the response against `expected`. On a mismatch, returns a short description of the response.
    pub fn compare(&self, expected: &Outcome) -> Result<(), String> {
        if let Outcome::Rejected(kind) = expected {
            return self.expect_error(*kind);
        }
        let expected_json = match expected {
            Outcome::Downloaded(content) if !self.json["downloaded"].is_null() => {
                let downloaded = std::fs::read(&self.download_path).unwrap();
                return if downloaded == content.bytes() {
                    Ok(())
                } else {
                    Err(format!("{} bytes of different content", downloaded.len()))
                };
            }
            Outcome::Success => json!({"done": true}),
            Outcome::Downloaded(_) => json!({"downloaded": true}),
            Outcome::Entries(entries) => {
                let entry = |(name, kind, size): &Entry| json!([latin1(name), kind_name(*kind), size]);
                json!({"entries": entries.iter().map(entry).collect::<Vec<_>>()})
            }
            Outcome::NameList(names) => json!({"names": names.iter().map(|name| latin1(name)).collect::<Vec<_>>()}),
            Outcome::Metadata(kind, size) => json!({"stat": [kind_name(*kind), size]}),
            Outcome::Mtime(time) => json!({"time": time}),
            Outcome::ModeBits(mode) => json!({"mode": mode}),
            Outcome::HashOf(content) => {
                json!({"hash": hex::encode(argosy_util::crypto::sha256(&content.bytes()))})
            }
            Outcome::Rejected(_) => unreachable!(),
        };
        if sorted(&self.json) == sorted(&expected_json) {
            Ok(())
        } else {
            Err(self.describe())
        }
    }

    /// Checks that both the code and the message indicate `kind`.
    fn expect_error(&self, kind: ErrorKind) -> Result<(), String> {
        let text = self.json["rejected"][1].as_str().unwrap_or_default();
        let code_matches = self
            .protocol
            .code(kind)
            .is_none_or(|code| self.json["rejected"][0] == code);
        if code_matches && classify_error(text) == Some(kind) {
            Ok(())
        } else {
            Err(self.describe())
        }
    }

    /// Returns the error code, or `None` if the server reported no error.
    pub fn code(&self) -> Option<u64> {
        self.json["rejected"][0].as_u64()
    }

    /// Returns the response as JSON text.
    pub fn describe(&self) -> String {
        self.json.to_string()
    }
}

fn kind_name(kind: EntryKind) -> &'static str {
    match kind {
        EntryKind::File => "file",
        EntryKind::Folder => "folder",
        EntryKind::Link => "link",
    }
}

/// Sorts the listings in a response, because entry order is unspecified.
fn sorted(json: &Value) -> BTreeMap<String, Value> {
    let fields = json.as_object().cloned().unwrap_or_default();
    let sort_listing = |(name, value): (String, Value)| match value {
        Value::Array(mut list) if name == "entries" || name == "names" => {
            list.sort_by_key(Value::to_string);
            (name, Value::Array(list))
        }
        value => (name, value),
    };
    fields.into_iter().map(sort_listing).collect()
}
