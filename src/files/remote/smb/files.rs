//! Listings, downloads and uploads.

use std::collections::VecDeque;
use std::sync::Arc;

use argosy_storage::FileType;
use argosy_util::task::dyn_async;
use bytes::Bytes;
use smb2::msg::create::ShareAccess;
use smb2::msg::directory_info::{DirectoryInfoEntry, parse_entries};
use smb2::msg::flush::FlushRequest;
use smb2::msg::header::Header;
use smb2::msg::query_directory::{
    FileInformationClass, QueryDirectoryFlags, QueryDirectoryRequest, QueryDirectoryResponse,
};
use smb2::msg::read::{ReadRequest, ReadResponse};
use smb2::msg::write::{WriteRequest, WriteResponse};
use smb2::types::flags::FileAccessMask;
use smb2::types::status::NtStatus;
use smb2::types::{Command, FileId};
use smb2::{FileAttributes, Frame, ReparseTag};
use tokio::task::JoinHandle;

use super::share::{CREDIT_BYTES, Handle, MAX_CHUNK_BYTES, Share, check, decode, request};
use super::{ONLY_FILE, ONLY_FOLDER, attributes};
use crate::client::{Listing, Reader, RemoteEntry, RemoteError, Writer};
use crate::sftp::MAX_UNACKNOWLEDGED_BYTES;

/// The most requests of one file that await a response.
const MAX_IN_FLIGHT: usize = 8;
// A resumed upload sends only this much again.
const _: () = assert!(MAX_IN_FLIGHT * MAX_CHUNK_BYTES <= MAX_UNACKNOWLEDGED_BYTES);
const ENTRY_FORMAT: FileInformationClass = FileInformationClass::FileBothDirectoryInformation;

/// Requests in the order of their offsets. Each runs to its end and keeps its file open, even if this is dropped.
type InFlight<T> = VecDeque<JoinHandle<Result<T, RemoteError>>>;

/// Waits for the first request, if there is one. Cancel safe.
async fn finish_first<T>(requests: &mut InFlight<T>) -> Result<Option<T>, RemoteError> {
    let Some(first) = requests.front_mut() else {
        return Ok(None);
    };
    let result = first.await;

    requests.pop_front();
    result.map_err(|_| interrupted())?.map(Some)
}

fn interrupted() -> RemoteError {
    RemoteError::Unreachable("a request was interrupted".into())
}

pub(super) struct SmbListing {
    folder: Handle,
    query: QueryDirectoryRequest,
}

impl SmbListing {
    /// Starts to list the entries of `path` that match `pattern`.
    pub(super) async fn open(share: &Arc<Share>, path: &str, pattern: &str) -> Result<Self, RemoteError> {
        let mut opening = share.opening(path, FileAccessMask::FILE_READ_DATA, ONLY_FOLDER);
        opening.share_access.0 |= ShareAccess::FILE_SHARE_WRITE;
        let folder = share.open(&opening).await?;

        let query = QueryDirectoryRequest {
            file_information_class: ENTRY_FORMAT,
            flags: QueryDirectoryFlags(0),
            file_index: 0,
            file_id: folder.id,
            output_buffer_length: CREDIT_BYTES as u32,
            file_name: pattern.to_owned(),
        };
        Ok(Self { folder, query })
    }
}

fn entry(listed: DirectoryInfoEntry) -> RemoteEntry {
    let mut attributes = attributes(listed.file_attributes, listed.end_of_file, listed.last_write_time);
    // Other reparse points are files like any other, such as deduplicated ones.
    if FileAttributes(listed.file_attributes).is_reparse_point() && ReparseTag(listed.ea_size).is_name_surrogate() {
        attributes.file_type = FileType::Link;
    }

    RemoteEntry {
        name: listed.file_name.into(),
        attributes,
    }
}

#[dyn_async]
impl Listing for SmbListing {
    async fn next(&mut self) -> Result<Vec<RemoteEntry>, RemoteError> {
        let response = self
            .folder
            .share
            .call(Command::QueryDirectory, &self.query, CREDIT_BYTES)
            .await?;
        if matches!(response.header.status, NtStatus::NO_MORE_FILES | NtStatus::NO_SUCH_FILE) {
            self.folder.close().await?;
            return Ok(Vec::new());
        }

        let batch: QueryDirectoryResponse = decode(&response)?;
        let entries = parse_entries(ENTRY_FORMAT, &batch.output_buffer)?;
        if entries.is_empty() {
            return Err(RemoteError::Protocol("a part of a listing is empty".into()));
        }
        Ok(entries.into_iter().map(entry).collect())
    }
}

/// Reads a file up to the size that it had when it was opened. No other client can write to it meanwhile.
pub(super) struct SmbReader {
    file: Arc<Handle>,
    /// The data that came with the opening.
    first: Option<Bytes>,
    /// The offset of the next request.
    offset: u64,
    in_flight: InFlight<Bytes>,
    failure: Option<RemoteError>,
}

fn reading(file_id: FileId, offset: u64, length: usize) -> ReadRequest {
    ReadRequest {
        padding: 0,
        flags: 0,
        length: length as u32,
        offset,
        file_id,
        minimum_count: 0,
        channel: 0,
        remaining_bytes: 0,
        read_channel_info: Vec::new(),
    }
}

/// Returns the data of a response, which must be from 1 to `max` bytes.
fn data_of(response: &Frame, max: usize) -> Result<Vec<u8>, RemoteError> {
    let ReadResponse { data, .. } = decode(response)?;
    if data.is_empty() || data.len() > max {
        return Err(RemoteError::Protocol("a read has returned no data or too much".into()));
    }
    Ok(data)
}

async fn read_exactly(file: Arc<Handle>, offset: u64, length: usize) -> Result<Bytes, RemoteError> {
    let mut data = Vec::new();
    while data.len() < length {
        let rest = length - data.len();
        let request = reading(file.id, offset + data.len() as u64, rest);
        let part = data_of(&file.share.call(Command::Read, &request, rest).await?, rest)?;

        if data.is_empty() {
            data = part;
        } else {
            data.extend(part);
        }
    }
    Ok(data.into())
}

impl SmbReader {
    pub(super) async fn open(share: &Arc<Share>, path: &str, mut offset: u64) -> Result<Self, RemoteError> {
        let opening = share.opening(path, FileAccessMask::FILE_READ_DATA, ONLY_FILE);
        let reading = reading(FileId::SENTINEL, offset, CREDIT_BYTES);
        let requests = [request(Command::Create, &opening), request(Command::Read, &reading)];
        let [opened, read] = share.send(requests).await?;
        let file = Arc::new(share.adopt(&opened)?);

        let mut first = None;
        if offset < file.size {
            let data = data_of(&read, CREDIT_BYTES)?;
            offset = offset.saturating_add(data.len() as u64);
            first = Some(data.into());
        }

        Ok(Self {
            file,
            first,
            offset,
            in_flight: InFlight::new(),
            failure: None,
        })
    }
}

#[dyn_async]
impl Reader for SmbReader {
    async fn next(&mut self) -> Result<Option<Bytes>, RemoteError> {
        self.failure.clone().map_or(Ok(()), Err)?;
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }

        while self.offset < self.file.size && self.in_flight.len() < MAX_IN_FLIGHT {
            let length = (self.file.size - self.offset).min(self.file.share.chunk_bytes() as u64);
            let read = read_exactly(self.file.clone(), self.offset, length as usize);
            self.in_flight.push_back(tokio::spawn(read));
            self.offset += length;
        }

        match finish_first(&mut self.in_flight).await {
            Ok(None) => self.file.close().await.map(|()| None),
            result => result.inspect_err(|error| self.failure = Some(error.clone())),
        }
    }
}

pub(super) struct SmbWriter {
    file: Arc<Handle>,
    chunk_bytes: usize,
    /// The data at `offset`, which is less than a chunk.
    buffer: Vec<u8>,
    offset: u64,
    in_flight: InFlight<()>,
    /// An error during a call, so that nothing can follow one that has failed or was dropped.
    state: Result<(), RemoteError>,
}

async fn write_exactly(file: Arc<Handle>, offset: u64, data: Vec<u8>) -> Result<(), RemoteError> {
    let mut request = WriteRequest {
        data_offset: Header::SIZE as u16 + WriteRequest::STRUCTURE_SIZE - 1,
        offset,
        file_id: file.id,
        channel: 0,
        remaining_bytes: 0,
        write_channel_info_offset: 0,
        write_channel_info_length: 0,
        flags: 0,
        data,
    };

    while !request.data.is_empty() {
        let response = file.share.call(Command::Write, &request, request.data.len()).await?;
        let WriteResponse { count, .. } = decode(&response)?;
        if count == 0 || count as usize > request.data.len() {
            return Err(RemoteError::Protocol("a write has stored no data or too much".into()));
        }

        request.data.drain(..count as usize);
        request.offset += u64::from(count);
    }
    Ok(())
}

impl SmbWriter {
    pub(super) fn new(file: Handle, offset: u64) -> Self {
        Self {
            chunk_bytes: file.share.chunk_bytes(),
            file: Arc::new(file),
            buffer: Vec::new(),
            offset,
            in_flight: InFlight::new(),
            state: Ok(()),
        }
    }

    async fn append(&mut self, mut data: &[u8]) -> Result<(), RemoteError> {
        while let Some((part, rest)) = data.split_at_checked(self.chunk_bytes - self.buffer.len()) {
            self.buffer.extend_from_slice(part);
            data = rest;

            let chunk = std::mem::replace(&mut self.buffer, Vec::with_capacity(self.chunk_bytes));
            let write = write_exactly(self.file.clone(), self.offset, chunk);
            self.in_flight.push_back(tokio::spawn(write));
            self.offset += self.chunk_bytes as u64;

            if self.in_flight.len() == MAX_IN_FLIGHT {
                finish_first(&mut self.in_flight).await?;
            }
        }

        self.buffer.extend_from_slice(data);
        Ok(())
    }
}

#[dyn_async]
impl Writer for SmbWriter {
    async fn write(&mut self, data: Bytes) -> Result<(), RemoteError> {
        self.state.clone()?;

        self.state = Err(interrupted());
        self.state = self.append(&data).await;
        self.state.clone()
    }

    async fn finish(mut self: Box<Self>) -> Result<(), RemoteError> {
        self.state.clone()?;

        write_exactly(self.file.clone(), self.offset, std::mem::take(&mut self.buffer)).await?;
        while finish_first(&mut self.in_flight).await?.is_some() {}

        let flush = FlushRequest { file_id: self.file.id };
        check(&self.file.share.call(Command::Flush, &flush, 0).await?)?;

        self.file.close().await
    }
}
