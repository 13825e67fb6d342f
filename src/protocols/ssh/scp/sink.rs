//! `scp -t`: receives files from the client.
//!
//! [`SinkState`] decides what to do with each record, and this module performs the I/O. Each file is staged, and
//! published only after all of its data has arrived and the client has confirmed it or sent a clean EOF.

use argosy_model::path::VirtualPath;
use argosy_util::error::Message;
use argosy_vfs::{AttributeChange, FileType, OpenFile, OpenOptions, VfsError};
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::glob::{self, GlobBudget};
use super::input::{Ack, InputReader};
use super::limits::{MAX_PENDING_WRITES, MAX_SKIPPED_BYTES};
use super::shell_words::ShellWord;
use super::state::{IncomingFile, IncomingFolder, SinkAction, SinkState, SinkTarget};
use super::wire::{self, ERROR};
use super::{Channel, ScpContext, ScpError, finish, status};

/// The options of `scp -t`.
#[derive(Debug, Clone, Copy)]
pub(super) struct SinkOptions {
    pub(super) recursive: bool,
    pub(super) preserve: bool,
    pub(super) require_folder: bool,
}

/// Runs `scp -t` to completion.
pub(super) async fn run<C: Channel>(
    context: &ScpContext,
    input: &mut InputReader<'_, C>,
    options: SinkOptions,
    target: &ShellWord,
) -> u32 {
    let channel = input.channel();
    let mut receiver = Receiver {
        context,
        channel,
        input,
        preserve: options.preserve,
        errors: 0,
    };
    let result = receiver.receive_all(options, target).await;
    finish(channel, result, receiver.errors).await
}

struct Receiver<'a, 'c, C> {
    context: &'a ScpContext,
    channel: &'c C,
    input: &'a mut InputReader<'c, C>,
    preserve: bool,
    errors: u64,
}

impl<C: Channel> Receiver<'_, '_, C> {
    async fn receive_all(&mut self, options: SinkOptions, target: &ShellWord) -> Result<(), ScpError> {
        let target = self.resolve_target(options, target).await?;
        let mut state = SinkState::new(target, options.recursive, options.preserve);
        self.send_ok().await?;

        while let Some(line) = self.input.read_line().await? {
            let record = wire::parse(&line)
                .map_err(|error| ScpError::Fatal(Message::new(format!("protocol error: {error}"))))?;
            match state.handle_record(record) {
                SinkAction::Ack => self.send_ok().await?,
                SinkAction::Finish => return self.send_ok().await,
                SinkAction::ClientError => self.errors += 1,
                SinkAction::Reject { name, reason } => self.send_error(&name, &reason).await?,
                SinkAction::ReceiveFile(file) => self.receive_file(&file).await?,
                SinkAction::EnterFolder(folder) => match self.enter_folder(&folder).await {
                    Ok(()) => {
                        state.push_folder(folder);
                        self.send_ok().await?;
                    }
                    Err(error) => self.send_vfs_error(&folder.path, &error).await?,
                },
                SinkAction::LeaveFolder(folder) => match self.leave_folder(&folder).await {
                    Ok(()) => self.send_ok().await?,
                    Err(error) => self.send_vfs_error(&folder.path, &error).await?,
                },
                SinkAction::Abort(None) => return Err(ScpError::Aborted),
                SinkAction::Abort(Some(reason)) => {
                    return Err(ScpError::Fatal(Message::new(format!("protocol error: {reason}"))));
                }
            }
        }

        // EOF inside a folder means that the transfer is incomplete.
        self.errors += u64::from(state.is_inside_folder());
        Ok(())
    }

    async fn resolve_target(&self, options: SinkOptions, word: &ShellWord) -> Result<SinkTarget, ScpError> {
        let reject = |name: &[u8], text: &str| {
            let line = status::error_line("scp", name, text);
            // Strip the `scp: ` prefix and the newline, which `finish` adds again.
            ScpError::Fatal(Message::new(
                String::from_utf8_lossy(&line[5..line.len() - 1]).into_owned(),
            ))
        };

        let _busy = self.channel.mark_busy(0);
        let mut budget = GlobBudget::default();
        let paths = glob::expand(self.context, word, &mut budget).await;
        let paths = paths.map_err(|error| reject(&word.bytes, &status::error_message(&error)))?;
        let [raw_path] = paths.as_slice() else {
            return Err(reject(&word.bytes, "ambiguous target: more than one path matches"));
        };

        let path = self
            .context
            .resolve(raw_path)
            .map_err(|error| reject(raw_path, &error.to_string()))?;
        let is_folder = self.context.is_folder(&path).await;
        if options.require_folder && !is_folder {
            return Err(reject(raw_path, &status::error_message(&VfsError::NotFolder)));
        }

        Ok(SinkTarget {
            path,
            is_folder,
            has_trailing_slash: raw_path.last() == Some(&b'/'),
        })
    }

    async fn send_ok(&self) -> Result<(), ScpError> {
        Ok(self.channel.send(Bytes::from_static(&[wire::OK])).await?)
    }

    async fn send_error(&mut self, name: &[u8], reason: &str) -> Result<(), ScpError> {
        self.errors += 1;
        let line = status::error_line("scp", name, reason);
        Ok(self.channel.send(wire::encode_error(ERROR, &line).into()).await?)
    }

    async fn send_vfs_error(&mut self, path: &VirtualPath, error: &VfsError) -> Result<(), ScpError> {
        self.context.log_error(error);
        self.send_error(path.as_bytes(), &status::error_message(error)).await
    }

    /// Creates the folder unless it exists.
    async fn enter_folder(&self, folder: &IncomingFolder) -> Result<(), VfsError> {
        let ScpContext { vfs, session } = self.context;
        let _busy = self.channel.mark_busy(0);
        let mode = folder.effective_mode(self.preserve);
        match vfs.attributes(session, &folder.path, true).await {
            Ok(attributes) if attributes.file_type == FileType::Folder => Ok(()),
            Ok(_) => Err(VfsError::NotFolder),
            Err(VfsError::NotFound) => match vfs.create_folder(session, &folder.path, Some(mode)).await {
                // Another session created it concurrently.
                Err(VfsError::Exists) => Ok(()),
                result => result,
            },
            Err(error) => Err(error),
        }
    }

    /// Applies the folder's times, which cannot be set until its contents are written. As in OpenSSH, an existing
    /// folder keeps its mode unless `-p` was given.
    async fn leave_folder(&self, folder: &IncomingFolder) -> Result<(), VfsError> {
        let _busy = self.channel.mark_busy(0);
        let change = AttributeChange {
            mode: self.preserve.then_some(folder.mode),
            times: folder.times.map(|times| (times.accessed, times.modified)),
            ..AttributeChange::default()
        };
        if change == AttributeChange::default() {
            return Ok(());
        }
        let ScpContext { vfs, session } = self.context;
        vfs.set_attributes(session, &folder.path, &change).await
    }

    /// Receives one file, or reports to the client why it failed.
    async fn receive_file(&mut self, file: &IncomingFile) -> Result<(), ScpError> {
        let opened = self.open(file).await;
        let handle = match opened {
            Ok(handle) => handle,
            Err(error) => return self.send_vfs_error(&file.path, &error).await,
        };
        self.send_ok().await?;
        let received = self.receive_data(&handle, file.size).await?;
        let sender_status = self.input.read_file_status().await?;
        let result = match (received, sender_status) {
            (Err(error), _) => Err(error),
            (Ok(()), Ack::Ok) => self.publish(handle, file).await,
            (Ok(()), Ack::Error) => {
                self.discard(handle).await;
                let text = "not published: the client failed to read the complete file";
                return self.send_error(file.path.as_bytes(), text).await;
            }
            (Ok(()), Ack::Fatal) => return Err(ScpError::Aborted),
        };
        match result {
            Ok(()) => self.send_ok().await,
            Err(error) => self.send_vfs_error(&file.path, &error).await,
        }
    }

    async fn open(&self, file: &IncomingFile) -> Result<OpenFile, VfsError> {
        let _busy = self.channel.mark_busy(0);
        let options = OpenOptions {
            write: true,
            create: true,
            truncate: true,
            mode: Some(file.mode),
            ..OpenOptions::default()
        };
        let handle = self
            .context
            .vfs
            .open(&self.context.session, &file.path, &options)
            .await?;
        handle.check_announced_size(file.size).await?;
        Ok(handle)
    }

    /// Receives `size` bytes and writes them to the file, with several writes in flight.
    ///
    /// After a write error, the remaining data is discarded so that the transfer can continue with the next file, and
    /// the error is returned in the inner result. If more than [`MAX_SKIPPED_BYTES`] remain, the transfer is aborted
    /// instead.
    async fn receive_data(&mut self, handle: &OpenFile, size: u64) -> Result<Result<(), VfsError>, ScpError> {
        let mut offset = 0;
        let mut disconnected = false;
        let mut first_error: Option<VfsError> = None;
        let mut pending_writes = FuturesUnordered::new();

        while offset < size {
            if first_error.is_some() && size - offset > MAX_SKIPPED_BYTES {
                break;
            }

            let received = tokio::select! {
                Some(result) = pending_writes.next(), if !pending_writes.is_empty() => {
                    first_error = first_error.or(Result::err(result));
                    continue;
                }
                received = self.input.read_chunk(size - offset), if pending_writes.len() < MAX_PENDING_WRITES => received,
            };
            let Some(chunk) = received else {
                disconnected = true;
                break;
            };

            let length = chunk.len() as u64;
            if first_error.is_none() {
                pending_writes.push(write(self.channel, handle, offset, chunk));
            }
            offset += length;
        }

        while let Some(result) = pending_writes.next().await {
            first_error = first_error.or(result.err());
        }

        if disconnected {
            // Pending writes were completed first, so a partial upload that is kept can be resumed.
            return Err(ScpError::Disconnected);
        }

        match first_error {
            Some(error) if offset < size => {
                self.context.log_error(&error);
                Err(ScpError::Fatal(Message::new(format!(
                    "{}; aborting because too much data remains to skip",
                    status::error_message(&error)
                ))))
            }
            Some(error) => Ok(Err(error)),
            None => Ok(Ok(())),
        }
    }

    async fn publish(&self, handle: OpenFile, file: &IncomingFile) -> Result<(), VfsError> {
        let _busy = self.channel.mark_busy(0);
        let change = AttributeChange {
            mode: self.preserve.then_some(file.mode),
            times: file.times.map(|times| (times.accessed, times.modified)),
            ..AttributeChange::default()
        };
        if change != AttributeChange::default() {
            handle.set_attributes(&change).await?;
        }
        handle.commit().await
    }

    /// Discards an upload whose data may be corrupt. Truncates it so that no partial upload is kept for resuming.
    async fn discard(&self, handle: OpenFile) {
        let _busy = self.channel.mark_busy(0);
        let truncate = AttributeChange {
            size: Some(0),
            ..AttributeChange::default()
        };
        let _ = handle.set_attributes(&truncate).await;
    }
}

async fn write<C: Channel>(channel: &C, handle: &OpenFile, offset: u64, chunk: Bytes) -> Result<(), VfsError> {
    let _busy = channel.mark_busy(0);
    handle.write_at(offset, chunk).await
}
