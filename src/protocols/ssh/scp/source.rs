//! `scp -f`: sends files to the client.

use argosy_model::path::VirtualPath;
use argosy_vfs::{Attributes, FileType, Listing, OpenFile, OpenOptions, VfsError};
use bytes::Bytes;

use super::glob::{self, GlobBudget};
use super::input::{Ack, InputReader};
use super::limits::{ENTRIES_PER_BATCH, MAX_DEPTH, MAX_SKIPPED_BYTES, OVERLOADED_READ_BYTES, READ_BYTES};
use super::shell_words::ShellWord;
use super::wire::{self, ERROR, Record, Times};
use super::{Channel, ScpContext, ScpError, finish, status};

/// Runs `scp -f` to completion. `recursive` and `preserve` are the options `-r` and `-p`.
pub(super) async fn run<C: Channel>(
    context: &ScpContext,
    input: &mut InputReader<'_, C>,
    (recursive, preserve): (bool, bool),
    paths: &[ShellWord],
) -> u32 {
    let channel = input.channel();
    let mut sender = Sender {
        context,
        channel,
        input,
        recursive,
        preserve,
        errors: 0,
    };
    let result = sender.send_all(paths).await;
    finish(channel, result, sender.errors).await
}

/// A folder that is being sent.
struct OpenFolder {
    path: VirtualPath,
    listing: Listing,
    /// Names that have been listed but not yet sent, in reverse order.
    batch: Vec<Bytes>,
    /// Whether this folder or one of its ancestors was reached through a symbolic link.
    via_link: bool,
}

struct Sender<'a, 'c, C> {
    context: &'a ScpContext,
    channel: &'c C,
    input: &'a mut InputReader<'c, C>,
    recursive: bool,
    preserve: bool,
    errors: u64,
}

impl<C: Channel> Sender<'_, '_, C> {
    async fn send_all(&mut self, args: &[ShellWord]) -> Result<(), ScpError> {
        if self.input.read_ack().await? == Ack::Fatal {
            return Err(ScpError::Aborted);
        }
        let mut budget = GlobBudget::default();
        for arg in args {
            let expanded = {
                let _busy = self.channel.mark_busy(0);
                glob::expand(self.context, arg, &mut budget).await
            };
            match expanded {
                Ok(paths) => {
                    for path in paths {
                        self.send_path(&path).await?;
                    }
                }
                Err(error) => self.send_vfs_error(&arg.bytes, &error).await?,
            }
        }
        Ok(())
    }

    async fn send(&self, bytes: Vec<u8>) -> Result<(), ScpError> {
        Ok(self.channel.send(bytes.into()).await?)
    }

    /// Reports that one file or folder could not be sent.
    async fn send_error(&mut self, name: &[u8], text: &str) -> Result<(), ScpError> {
        self.errors += 1;
        let line = status::error_line("scp", name, text);
        self.send(wire::encode_error(ERROR, &line)).await
    }

    async fn send_vfs_error(&mut self, name: &[u8], error: &VfsError) -> Result<(), ScpError> {
        self.context.log_error(error);
        self.send_error(name, &status::error_message(error)).await
    }

    /// Sends a record and returns `true` if the client accepts it.
    async fn send_record(&mut self, record: &Record) -> Result<bool, ScpError> {
        self.send(wire::encode(record)).await?;
        self.await_ack().await
    }

    async fn await_ack(&mut self) -> Result<bool, ScpError> {
        match self.input.read_ack().await? {
            Ack::Ok => Ok(true),
            Ack::Error => {
                self.errors += 1;
                Ok(false)
            }
            Ack::Fatal => Err(ScpError::Aborted),
        }
    }

    async fn send_times(&mut self, attributes: &Attributes) -> Result<bool, ScpError> {
        if !self.preserve {
            return Ok(true);
        }
        let times = Times {
            modified: attributes.modified,
            accessed: attributes.accessed,
        };
        self.send_record(&Record::Times(times)).await
    }

    async fn stat(&self, path: &VirtualPath) -> Result<Attributes, VfsError> {
        let _busy = self.channel.mark_busy(0);
        self.context.vfs.attributes(&self.context.session, path, true).await
    }

    /// Sends a path that the client requested, recursively if it is a folder.
    async fn send_path(&mut self, raw_path: &[u8]) -> Result<(), ScpError> {
        let path = match self.context.resolve(raw_path) {
            Ok(path) => path,
            Err(error) => return self.send_error(raw_path, &error.to_string()).await,
        };

        let mut stack = Vec::new();
        if let Some(folder) = self.send_entry(path, false, 0).await? {
            stack.push(folder);
        }

        while let Some(folder) = stack.last_mut() {
            let next = match folder.batch.pop() {
                Some(name) => Ok(Some(name)),
                None => self.next_batch(folder).await,
            };

            match next {
                Ok(Some(name)) => {
                    let path = folder.path.join(&name);
                    let via_link = folder.via_link;
                    let depth = stack.len();
                    match path {
                        Ok(path) => stack.extend(self.send_entry(path, via_link, depth).await?),
                        Err(error) => self.send_error(&name, &error.to_string()).await?,
                    }
                }
                result => {
                    if let Err(error) = result {
                        let path = folder.path.clone();
                        self.send_vfs_error(path.as_bytes(), &error).await?;
                    }
                    stack.pop();
                    self.send_record(&Record::EndFolder).await?;
                }
            }
        }

        Ok(())
    }

    /// Lists the next batch of entries and returns its first name, or `None` at the end of the folder.
    async fn next_batch(&self, folder: &mut OpenFolder) -> Result<Option<Bytes>, VfsError> {
        let _busy = self.channel.mark_busy(0);
        let entries = folder.listing.next(ENTRIES_PER_BATCH).await?;
        folder.batch = entries.into_iter().rev().map(|entry| entry.name).collect();
        Ok(folder.batch.pop())
    }

    /// Sends a file, or the record that starts a folder. Returns the folder if the caller must send its contents.
    async fn send_entry(
        &mut self,
        path: VirtualPath,
        via_link: bool,
        depth: usize,
    ) -> Result<Option<OpenFolder>, ScpError> {
        let attributes = match self.stat(&path).await {
            Ok(attributes) => attributes,
            Err(error) => {
                self.send_vfs_error(path.as_bytes(), &error).await?;
                return Ok(None);
            }
        };

        match attributes.file_type {
            FileType::File => {
                self.send_file(&path).await?;
                Ok(None)
            }
            FileType::Folder if self.recursive => self.start_folder(path, &attributes, via_link, depth).await,
            _ => {
                self.send_error(path.as_bytes(), "not a regular file").await?;
                Ok(None)
            }
        }
    }

    async fn start_folder(
        &mut self,
        path: VirtualPath,
        attributes: &Attributes,
        via_link: bool,
        depth: usize,
    ) -> Result<Option<OpenFolder>, ScpError> {
        let is_link = depth > 0 && self.is_link(&path).await;
        let Some(name) = path.file_name().map(<[u8]>::to_vec) else {
            let text = "the root folder has no name and cannot be copied; specify its contents instead, such as '*'";
            self.send_error(b"/", text).await?;
            return Ok(None);
        };

        if depth >= MAX_DEPTH {
            let text = format!("folders are nested more than {MAX_DEPTH} levels deep");
            self.send_error(path.as_bytes(), &text).await?;
            return Ok(None);
        }

        // Follow at most one folder link per path, because a link to an ancestor would be copied endlessly.
        if is_link && via_link {
            let text = "not following a folder link below another folder link";
            self.send_error(path.as_bytes(), text).await?;
            return Ok(None);
        }

        let opened = {
            let _busy = self.channel.mark_busy(0);
            self.context.vfs.list(&self.context.session, &path).await
        };
        let listing = match opened {
            Ok(listing) => listing,
            Err(error) => {
                self.send_vfs_error(path.as_bytes(), &error).await?;
                return Ok(None);
            }
        };

        let record = Record::Folder {
            mode: attributes.mode,
            name,
        };
        let accepted = self.send_times(attributes).await? && self.send_record(&record).await?;
        Ok(accepted.then(|| OpenFolder {
            path,
            listing,
            batch: Vec::new(),
            via_link: via_link || is_link,
        }))
    }

    async fn is_link(&self, path: &VirtualPath) -> bool {
        let ScpContext { vfs, session } = self.context;
        let attributes = vfs.attributes(session, path, false).await;
        attributes.is_ok_and(|attributes| attributes.file_type == FileType::Link)
    }

    async fn send_file(&mut self, path: &VirtualPath) -> Result<(), ScpError> {
        let opened = self.open(path).await;
        let (handle, attributes) = match opened {
            Ok(opened) => opened,
            Err(error) => return self.send_vfs_error(path.as_bytes(), &error).await,
        };

        let record = Record::File {
            mode: attributes.mode,
            size: attributes.size,
            name: path.file_name().unwrap_or_default().to_vec(),
        };
        if !(self.send_times(&attributes).await? && self.send_record(&record).await?) {
            return Ok(());
        }

        let sent = self.send_data(&handle, attributes.size).await?;
        let pending_download = handle.pending_download();
        let result = match sent {
            Ok(()) => handle.commit().await,
            Err(error) => Err(error),
        };

        match result {
            Ok(()) => self.send(vec![wire::OK]).await?,
            Err(error) => self.send_vfs_error(path.as_bytes(), &error).await?,
        }

        if self.await_ack().await?
            && let Some(pending_download) = pending_download
        {
            pending_download.confirm();
        }

        Ok(())
    }

    async fn open(&self, path: &VirtualPath) -> Result<(OpenFile, Attributes), VfsError> {
        let _busy = self.channel.mark_busy(0);
        let options = OpenOptions {
            read: true,
            ..OpenOptions::default()
        };
        let handle = self.context.vfs.open(&self.context.session, path, &options).await?;
        let attributes = handle.attributes().await?;
        Ok((handle, attributes))
    }

    /// Sends exactly `size` bytes, reading the next chunk while the current one is sent.
    ///
    /// After a read error, the rest is padded with zeros so that the transfer can continue, and the error is returned
    /// in the inner result. If more than [`MAX_SKIPPED_BYTES`] remain, the transfer is aborted instead.
    async fn send_data(&mut self, handle: &OpenFile, size: u64) -> Result<Result<(), VfsError>, ScpError> {
        let mut offset = 0;
        let mut next = self.read_chunk(handle, offset, size).await;
        while offset < size {
            let chunk = match next {
                Ok(chunk) => chunk,
                Err(error) => return self.pad_with_zeros(size - offset, error).await.map(Err),
            };
            offset += chunk.len() as u64;
            let (sent, read) = tokio::join!(self.channel.send(chunk), self.read_chunk(handle, offset, size));
            sent?;
            next = read;
        }
        Ok(Ok(()))
    }

    /// Reads the chunk at `offset`, without reading past `size`.
    async fn read_chunk(&self, handle: &OpenFile, offset: u64, size: u64) -> Result<Bytes, VfsError> {
        if offset >= size {
            return Ok(Bytes::new());
        }
        let max_length = if self.channel.is_overloaded() {
            OVERLOADED_READ_BYTES
        } else {
            READ_BYTES
        };
        let length = usize::try_from(size - offset).map_or(max_length, |remaining| remaining.min(max_length));
        let _busy = self.channel.mark_busy(length);
        let chunk = handle.read_at(offset, length).await?;
        if chunk.is_empty() {
            return Err(VfsError::Unsupported(
                "the file was truncated during the download".into(),
            ));
        }
        Ok(chunk)
    }

    async fn pad_with_zeros(&self, mut remaining: u64, error: VfsError) -> Result<VfsError, ScpError> {
        if remaining > MAX_SKIPPED_BYTES || matches!(error, VfsError::Revoked(_)) {
            self.context.log_error(&error);
            let text = format!("{}; the file is incomplete", status::error_message(&error));
            self.channel
                .send_stderr(status::error_line("scp", b"", &text).into())
                .await?;
            // SCP cannot report an error in the middle of file data, so the only option is to close the channel.
            return Err(ScpError::Disconnected);
        }
        let zeros = Bytes::from(vec![0; OVERLOADED_READ_BYTES]);
        while remaining > 0 {
            let length = remaining.min(zeros.len() as u64);
            self.channel
                .send(zeros.slice(..usize::try_from(length).unwrap_or(0)))
                .await?;
            remaining -= length;
        }
        Ok(error)
    }
}
