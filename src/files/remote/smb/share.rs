//! Requests to a share, and open files.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use smb2::client::connection::Connection;
use smb2::msg::close::CloseRequest;
use smb2::msg::create::{CreateDisposition, CreateRequest, CreateResponse, ImpersonationLevel, ShareAccess};
use smb2::pack::{Pack, ReadCursor, Unpack};
use smb2::types::flags::{Capabilities, FileAccessMask};
use smb2::types::status::NtStatus;
use smb2::types::{Command, CreditCharge, FileId, OplockLevel, TreeId};
use smb2::{CompoundOp, Frame, Tree};

use super::status::ends_session;
use crate::client::RemoteError;
use crate::connect::within;

/// The data that a request may move for each credit (MS-SMB2, section 3.1.5.2).
pub(super) const CREDIT_BYTES: usize = 64 * 1024;
/// The most data in one request.
pub(super) const MAX_CHUNK_BYTES: usize = 512 * 1024;
/// The multiple of the timeout for which a server that stays responsive may work on a request, such as a large flush.
const MAX_TIMEOUTS: u32 = 6;
/// Closes the file that an earlier request of the same message has opened.
const CLOSE: CloseRequest = CloseRequest {
    flags: 0,
    file_id: FileId::SENTINEL,
};

/// A logged-in connection to a share.
pub(super) struct Share {
    connection: Connection,
    tree: TreeId,
    /// What precedes each path, if the share can have DFS links.
    prefix: Option<String>,
    timeout: Duration,
}

/// Closes a connection when it is dropped, because an unanswered request may have left a file open.
struct Unanswered<'a>(Option<&'a Connection>);

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        if let Some(connection) = self.0 {
            connection.mark_dead();
        }
    }
}

/// Fails unless `response` reports success.
pub(super) fn check(response: &Frame) -> Result<(), RemoteError> {
    match response.header.status {
        NtStatus::SUCCESS => Ok(()),
        status => Err(status.into()),
    }
}

/// Returns the body of a successful response.
pub(super) fn decode<T: Unpack>(response: &Frame) -> Result<T, RemoteError> {
    check(response)?;
    Ok(T::unpack(&mut ReadCursor::new(&response.body))?)
}

/// Returns a request for [`Share::send`] that moves at most [`CREDIT_BYTES`].
pub(super) fn request(command: Command, body: &dyn Pack) -> CompoundOp<'_> {
    CompoundOp::new(command, body, None)
}

impl Share {
    pub(super) fn new(connection: Connection, tree: &Tree, timeout: Duration) -> Arc<Self> {
        connection.set_response_timeout(Some(timeout));
        connection.set_send_timeout(Some(timeout));
        connection.set_credit_wait_timeout(timeout);

        Arc::new(Self {
            prefix: tree
                .is_dfs
                .then(|| format!("{}\\{}", connection.server_name(), tree.share_name)),
            tree: tree.tree_id,
            connection,
            timeout,
        })
    }

    pub(super) fn is_connected(&self) -> bool {
        !self.connection.is_disconnected()
    }

    /// Returns how much data one request can move.
    pub(super) fn chunk_bytes(&self) -> usize {
        match self.connection.params() {
            Some(agreed) if agreed.capabilities.contains(Capabilities::LARGE_MTU) => {
                let limit = self.connection.compound_write_limit().min(agreed.max_read_size.into());
                (limit as usize).clamp(CREDIT_BYTES, MAX_CHUNK_BYTES)
            }
            _ => CREDIT_BYTES,
        }
    }

    /// Sends `requests` in one message, and returns their responses, which may be errors.
    pub(super) async fn send<const N: usize>(
        &self,
        mut requests: [CompoundOp<'_>; N],
    ) -> Result<[Frame; N], RemoteError> {
        for request in &mut requests {
            request.tree_id = Some(self.tree);
        }

        let mut unanswered = Unanswered(Some(&self.connection));
        let responses = within(MAX_TIMEOUTS * self.timeout, "a response", async {
            let responses = self.connection.execute_compound(&requests).await?;
            Ok(responses.into_iter().collect::<Result<Vec<_>, _>>()?)
        });
        let responses = responses.await?;

        if !responses.iter().any(|response| ends_session(response.header.status)) {
            unanswered.0.take();
        }
        responses
            .try_into()
            .map_err(|_| RemoteError::Protocol("a response is missing".into()))
    }

    /// Sends one request that moves up to `bytes` of data.
    pub(super) async fn call(&self, command: Command, body: &dyn Pack, bytes: usize) -> Result<Frame, RemoteError> {
        let mut request = request(command, body);
        request.credit_charge = CreditCharge(bytes.div_ceil(CREDIT_BYTES).max(1) as u16);

        let [response] = self.send([request]).await?;
        Ok(response)
    }

    /// Returns a request that opens the existing `path`. Unless `access` covers only attributes, the server refuses it
    /// while another program has the file open for writing, and then keeps such programs out.
    pub(super) fn opening(&self, path: &str, access: u32, options: u32) -> CreateRequest {
        let name = match &self.prefix {
            Some(prefix) if path.is_empty() => prefix.clone(),
            Some(prefix) => format!("{prefix}\\{path}"),
            None => path.to_owned(),
        };

        CreateRequest {
            requested_oplock_level: OplockLevel::None,
            impersonation_level: ImpersonationLevel::Impersonation,
            desired_access: FileAccessMask::new(access | FileAccessMask::FILE_READ_ATTRIBUTES),
            file_attributes: 0,
            share_access: ShareAccess(ShareAccess::FILE_SHARE_READ | ShareAccess::FILE_SHARE_DELETE),
            create_disposition: CreateDisposition::FileOpen,
            create_options: options,
            name,
            create_contexts: Vec::new(),
        }
    }

    pub(super) async fn open(self: &Arc<Self>, opening: &CreateRequest) -> Result<Handle, RemoteError> {
        let opened = self.call(Command::Create, opening, 0).await?;
        self.adopt(&opened)
    }

    /// Opens and closes a file in one round trip.
    pub(super) async fn visit(self: &Arc<Self>, opening: &CreateRequest) -> Result<CreateResponse, RemoteError> {
        let requests = [request(Command::Create, opening), request(Command::Close, &CLOSE)];
        let [opened, closed] = self.send(requests).await?;

        self.adopt(&opened)?.confirm_close(&closed)?;
        decode(&opened)
    }

    /// Opens a file, applies the SET_INFO request `change` and closes the file, in one round trip.
    pub(super) async fn change(
        self: &Arc<Self>,
        opening: &CreateRequest,
        change: &dyn Pack,
    ) -> Result<(), RemoteError> {
        let requests = [
            request(Command::Create, opening),
            request(Command::SetInfo, change),
            request(Command::Close, &CLOSE),
        ];
        let [opened, changed, closed] = self.send(requests).await?;

        let closed = self.adopt(&opened)?.confirm_close(&closed);
        check(&changed).and(closed)
    }

    /// Returns the file that a CREATE request has opened.
    pub(super) fn adopt(self: &Arc<Self>, response: &Frame) -> Result<Handle, RemoteError> {
        let opened: CreateResponse = decode(response)?;
        Ok(Handle {
            share: self.clone(),
            id: opened.file_id,
            size: opened.end_of_file,
            is_open: AtomicBool::new(true),
        })
    }

    async fn close(&self, file_id: FileId) -> Result<(), RemoteError> {
        check(&self.call(Command::Close, &CloseRequest { file_id, ..CLOSE }, 0).await?)
    }
}

/// An open file or folder. If it is dropped, it is closed in the background.
pub(super) struct Handle {
    pub(super) share: Arc<Share>,
    pub(super) id: FileId,
    /// The size when it was opened.
    pub(super) size: u64,
    is_open: AtomicBool,
}

impl Handle {
    pub(super) async fn close(&self) -> Result<(), RemoteError> {
        if self.is_open.swap(false, Ordering::Relaxed) {
            self.share.close(self.id).await?;
        }
        Ok(())
    }

    fn confirm_close(self, response: &Frame) -> Result<(), RemoteError> {
        check(response).inspect(|()| self.is_open.store(false, Ordering::Relaxed))
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if !*self.is_open.get_mut() {
            return;
        }

        let share = self.share.clone();
        let id = self.id;
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn(async move { share.close(id).await })),
            Err(_) => share.connection.mark_dead(),
        }
    }
}
