//! Lists a folder with `MLSD` or `LIST`. The names that those leave out come from `NLST`, and are looked up one by one.

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};

use argosy_model::clock::Clock;
use argosy_storage::FileType;
use argosy_util::error::Message;
use bytes::Bytes;

use super::control::Connection;
use super::parse;
use super::session::{Session, is_unknown_command, unless_refused};
use crate::client::{RemoteAttributes, RemoteEntry, RemoteError};
use crate::connect::within;

/// Maximum size of the reply to `NLST`, which is kept in memory.
const MAX_NAMES_BYTES: usize = 16 << 20;
/// Maximum number of names that are remembered, so that `NLST` does not repeat them.
const MAX_SEEN_NAMES: usize = 1 << 20;
/// How servers that refuse to list an empty folder say so.
const EMPTY_PHRASES: [&str; 4] = ["no files", "no members", "no data sets", "is empty"];

/// A listing in progress.
#[derive(Default)]
pub(super) struct Entries {
    folder: Vec<u8>,
    /// The only name that is worth a lookup, if the caller searches for one.
    wanted: Option<Vec<u8>>,
    /// `None` after the end.
    data: Option<Connection>,
    /// Entries that were read ahead.
    batch: Vec<RemoteEntry>,
    /// The hashes of the names so far.
    seen: HashSet<u64>,
    hasher: RandomState,
    /// Whether a line could not be parsed, and `NLST` has not made up for that.
    pub incomplete: bool,
    /// The names from `NLST` that have yet to be looked up. `None` until it has been sent.
    names: Option<VecDeque<Vec<u8>>>,
}

impl Entries {
    /// Returns whether `name` has not been seen before.
    fn note(&mut self, name: &[u8]) -> bool {
        self.seen.len() < MAX_SEEN_NAMES && self.seen.insert(self.hasher.hash_one(name))
    }
}

/// Removes the folder that some servers put in front of a name.
fn bare_name<'a>(name: &'a [u8], folder: &[u8]) -> &'a [u8] {
    match name.iter().rposition(|byte| *byte == b'/') {
        Some(slash) if name.starts_with(b"/") || [folder, b"."].contains(&&name[..slash]) => &name[slash + 1..],
        _ => name,
    }
}

/// Removes the version that OpenVMS appends to a name, such as `;1`.
fn without_version(name: &[u8]) -> &[u8] {
    match name.iter().rposition(|byte| *byte == b';') {
        Some(end) if parse::number::<u16>(&name[end + 1..]).is_some() => &name[..end],
        _ => name,
    }
}

fn says_empty(error: &RemoteError) -> bool {
    matches!(error, RemoteError::Failed(reply) if EMPTY_PHRASES.iter().any(|phrase| reply.to_lowercase().contains(phrase)))
}

impl Session {
    /// Starts a listing, and reads its first entries. With `wanted`, other entries may be left out.
    pub async fn list(&mut self, folder: &[u8], wanted: Option<&[u8]>) -> Result<Entries, RemoteError> {
        let new = || Entries {
            folder: folder.to_vec(),
            wanted: wanted.map(Vec::from),
            ..Entries::default()
        };

        if self.has_mlst {
            let argument = self.argument(folder).await?;
            match self.start_listing("MLSD", &argument, new()).await {
                Err(error) if is_unknown_command(&error) => self.has_mlst = false,
                Err(error) if says_empty(&error) => return self.enter(folder).await.map(|()| new()),
                result => return result,
            }
        }

        // As an argument of LIST, the path would be a pattern, and a missing folder would appear to be empty.
        self.enter(folder).await?;
        // Without `-a`, Unix servers omit names that start with a dot. Others refuse it or take it for a name.
        if let Some(entries) = unless_refused(self.start_listing("LIST", b"-a", new()).await)?
            && !entries.seen.is_empty()
        {
            return Ok(entries);
        }

        match self.start_listing("LIST", b"", new()).await {
            Err(error) if says_empty(&error) => Ok(new()),
            Err(error) if error.is_refusal() => {
                let mut entries = new();
                self.add_names(&mut entries).await?.then_some(entries).ok_or(error)
            }
            result => result,
        }
    }

    async fn start_listing(
        &mut self,
        verb: &str,
        argument: &[u8],
        mut entries: Entries,
    ) -> Result<Entries, RemoteError> {
        entries.data = Some(self.start(verb, argument, 0).await?);
        entries.batch = self.next_lines(&mut entries).await?;
        Ok(entries)
    }

    /// Returns the entries of the next lines, or none once the server has confirmed their end.
    async fn next_lines(&mut self, entries: &mut Entries) -> Result<Vec<RemoteEntry>, RemoteError> {
        let Some(mut data) = entries.data.take() else {
            return Ok(Vec::new());
        };

        let mut batch = Vec::new();
        let now = Clock::system().now();
        let timeout = self.dialer.timeout;
        let read = async {
            while batch.is_empty() || data.buffer().contains(&b'\n') {
                let Some(line) = self.next_line(&mut data).await? else {
                    break;
                };
                let entry = if self.has_mlst {
                    parse::facts(&line)
                } else {
                    parse::list_line(&line, now)
                };
                let Some(mut entry) = entry else {
                    entries.incomplete |= !line.is_empty() && !line.starts_with(b"total ");
                    continue;
                };

                entry.name = entry.name.slice_ref(bare_name(&entry.name, &entries.folder));
                entries.note(&entry.name);
                batch.push(entry);
            }
            Ok(())
        };

        if let Err(error) = within(timeout, "a listing from the FTP server", read).await {
            return Err(self.interrupted(error).await);
        }

        if batch.is_empty() {
            self.end_download(&mut data).await?;
        } else {
            entries.data = Some(data);
        }
        Ok(batch)
    }

    /// Returns the lines of `NLST`, or `None` if the server refuses it.
    async fn read_names(&mut self, argument: &[u8]) -> Result<Option<Vec<Vec<u8>>>, RemoteError> {
        let read = async {
            let mut data = self.start("NLST", argument, 0).await?;
            let mut names = Vec::new();
            let mut size = 0;
            while let Some(line) = within(
                self.dialer.timeout,
                "a listing from the FTP server",
                self.next_line(&mut data),
            )
            .await?
            {
                size += line.len() + size_of::<Vec<u8>>();
                if size > MAX_NAMES_BYTES {
                    return Err(RemoteError::Protocol(
                        "the folder is too large to be listed name by name".into(),
                    ));
                }
                names.push(line);
            }
            self.end_download(&mut data).await.map(|()| names)
        };

        match read.await {
            Err(error) if says_empty(&error) => Ok(Some(Vec::new())),
            result => unless_refused(result),
        }
    }

    /// Queues the names that `entries` lacks. Returns `false` if the server refuses `NLST`.
    async fn add_names(&mut self, entries: &mut Entries) -> Result<bool, RemoteError> {
        entries.names = Some(VecDeque::new());
        self.enter(&entries.folder).await?;
        let has_dot_name = |names: &Vec<Vec<u8>>| names.iter().any(|name| name.starts_with(b"."));
        let lines = match self.read_names(b"-a").await?.filter(has_dot_name) {
            None => self.read_names(b"").await?,
            lines => lines,
        };
        let Some(lines) = lines else { return Ok(false) };
        let has_versions = entries.seen.is_empty() && lines.iter().all(|name| without_version(name) != name);
        for line in lines {
            let name = bare_name(line.strip_suffix(b"/").unwrap_or(&line), &entries.folder);
            let name = if has_versions { without_version(name) } else { name };
            let is_wanted = entries.wanted.as_deref().is_none_or(|wanted| wanted == name);
            if is_wanted && !matches!(name, b"" | b"." | b"..") && entries.note(name) {
                entries.names.get_or_insert_default().push_back(name.to_vec());
            }
        }
        entries.incomplete = entries.seen.len() >= MAX_SEEN_NAMES;
        Ok(true)
    }

    /// Returns the next entries, or none at the end of the listing.
    pub async fn next_entries(&mut self, entries: &mut Entries) -> Result<Vec<RemoteEntry>, RemoteError> {
        let mut batch = std::mem::take(&mut entries.batch);
        if batch.is_empty() {
            batch = self.next_lines(entries).await?;
        }
        if !batch.is_empty() {
            return Ok(batch);
        }

        let mut attributes = RemoteAttributes {
            file_type: FileType::File,
            size: None,
            modified: None,
            mode: None,
        };

        if entries.incomplete && entries.names.is_none() && !self.add_names(entries).await? {
            if entries.seen.is_empty() {
                let message = "the listing is not in the MLSD, Unix or DOS format, and the server refuses NLST";
                return Err(RemoteError::Protocol(Message::new(message)));
            }
            // One odd line must not make the whole folder unreadable. The caller reports a name that is invalid.
            return Ok(vec![RemoteEntry {
                name: Bytes::from_static(b"/"),
                attributes,
            }]);
        }

        let Some(name) = entries.names.as_mut().and_then(VecDeque::pop_front) else {
            return Ok(batch);
        };

        let path = [
            entries.folder.strip_suffix(b"/").unwrap_or(&entries.folder),
            b"/",
            &name,
        ]
        .concat();
        match self.describe(&path).await {
            Ok(Some(found)) => attributes = found,
            Ok(None) => attributes.modified = self.modified(&path).await?,
            Err(RemoteError::InvalidName(_)) => {}
            Err(error) => return Err(error),
        }

        Ok(vec![RemoteEntry {
            name: name.into(),
            attributes,
        }])
    }
}
