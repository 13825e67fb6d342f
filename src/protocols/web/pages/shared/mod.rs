//! Serves share links to people without an account.
//!
//! | Request | Effect |
//! |---|---|
//! | `GET /s/TOKEN` | Shows a page. It touches no file and counts no use, so link scanners do no harm. |
//! | `POST /s/TOKEN` | Downloads the file, or several files or a folder as a ZIP archive. For those, the field `list` lists the files, and `file` selects one. |
//! | `PUT /s/TOKEN/NAME` | Uploads a new file. |
//!
//! The password is the form field `password`, or the password of Basic authentication.

mod completion;
mod pass;

use std::sync::Arc;

use argosy_auth::AuthError;
use argosy_auth::reason::{Reason, ReasonCode};
use argosy_auth::shares::{self, ShareCommitError};
use argosy_events::SHARE_LINK_METHOD;
use argosy_model::catalog::Operation;
use argosy_model::catalog::tables::shares::{ListedVersion, Share, ShareTarget};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::effective_account;
use argosy_model::path::VirtualPath;
use argosy_session::{Principal, Session};
use argosy_util::error::Explain;
use argosy_util::percent::encode_path;
use argosy_util::text::format_size;
use argosy_vfs::{OpenFile, OpenOptions, VfsError};
use askama::Template;
use futures_util::FutureExt;
use http::request::Parts;
use http::{HeaderName, Method, StatusCode, header};
use hyper::body::Incoming;
use zeroize::Zeroizing;

use self::pass::Pass;
use super::html::{Layout, display_name, render};
use super::{field, parse_form};
use crate::auth::{self, LoginError};
use crate::connection::Connection;
use crate::files::archive;
use crate::files::archive::plan::{ArchiveItem, collect_items, shared_items};
use crate::limits::{
    MAX_SHARE_NAME_BYTES, MAX_SHARED_ARCHIVES, MAX_SHARED_UPLOADS, PAGE_ROWS, SHARED_ARCHIVE_WAIT, SHARED_UPLOAD_WAIT,
};
use crate::response::{self, Response};
use crate::session_cache::SessionGuard;
use crate::uri::{Query, Target};
use crate::{files, status, web_session};

/// The start of the path of every link. The token follows.
pub const PREFIX: &str = "/s/";

const FILE_GONE: &str =
    "This file is no longer available, because it was renamed, changed or deleted. Ask the sender for a new link.";

#[derive(Template)]
#[template(path = "shared.html")]
struct SharedPage<'a> {
    layout: Layout<'a>,
    /// The link and its expiry time, unless it cannot be used.
    link: Option<(&'a Share, UnixMillis)>,
    sender: String,
    step: Step<'a>,
    message: &'a str,
}

/// What the page of a valid link shows.
enum Step<'a> {
    /// Asks for the recipient's address.
    Address,
    /// Asks for the code of this sealed challenge.
    Code(&'a str),
    /// Offers the download or the upload.
    Start,
    /// Lists the files.
    Files(Vec<ArchiveItem>),
}

/// The reason why a request was refused. Only the journal gets the details, which could describe the owner.
struct Refusal(Reason);

impl Refusal {
    fn new(code: ReasonCode, text: impl std::fmt::Display) -> Self {
        Self(Reason::new(code, text))
    }

    fn unconfirmed() -> Self {
        Self::new(
            ReasonCode::MethodNotAllowed,
            "the holder has not confirmed an e-mail address",
        )
    }

    fn changed() -> Self {
        Self::new(
            ReasonCode::Conflict,
            "the file was changed or replaced after it was shared",
        )
    }

    /// Returns whether a file is no longer there as it was sent.
    fn is_file_gone(&self) -> bool {
        matches!(self.0.code, ReasonCode::NotFound | ReasonCode::Conflict)
    }

    fn record(&self, connection: &Connection, share: &Share) {
        let service = &connection.service;
        service.node.record_share_denied(
            &service.failed_login_log,
            share,
            &service.name,
            connection.peer,
            self.0.clone(),
        );
    }

    /// Returns the status, the problem type and the message for the client.
    fn describe(&self) -> (StatusCode, &'static str, &'static str) {
        use ReasonCode as Code;
        match self.0.code {
            Code::WrongPassword => (StatusCode::FORBIDDEN, "wrong-password", "The password is incorrect."),
            Code::MethodNotAllowed => (
                StatusCode::FORBIDDEN,
                "unconfirmed",
                "Open the link and confirm your e-mail address first.",
            ),
            Code::Throttled | Code::Banned => (
                StatusCode::TOO_MANY_REQUESTS,
                "throttled",
                "There have been too many failed attempts. Try again later.",
            ),
            Code::Busy
            | Code::Stale
            | Code::Internal
            | Code::Unavailable
            | Code::StorageError
            | Code::ProviderUnavailable => (
                StatusCode::SERVICE_UNAVAILABLE,
                "unavailable",
                "The server can’t handle this request right now. Try again in a moment.",
            ),
            Code::Limit => (
                StatusCode::GONE,
                "used-up",
                "This link has been used as often as it allows. Ask the sender for a new one.",
            ),
            Code::Invalid => (
                StatusCode::UNPROCESSABLE_ENTITY,
                "invalid-name",
                "The file name is too long or isn’t valid.",
            ),
            _ => (
                StatusCode::NOT_FOUND,
                "not-found",
                "This link has expired or is no longer available. Ask the sender for a new one.",
            ),
        }
    }
}

impl From<AuthError> for Refusal {
    fn from(error: AuthError) -> Self {
        Self(Reason::from(&error))
    }
}

impl From<ShareCommitError> for Refusal {
    fn from(error: ShareCommitError) -> Self {
        match error {
            ShareCommitError::Rejected(_) => Self::new(ReasonCode::Limit, error),
            ShareCommitError::Unavailable(_) => Self::new(ReasonCode::Unavailable, error),
        }
    }
}

impl From<VfsError> for Refusal {
    fn from(error: VfsError) -> Self {
        let code = match status::for_error(&error).0 {
            status if status.is_server_error() => ReasonCode::Unavailable,
            StatusCode::NOT_FOUND => ReasonCode::NotFound,
            _ => ReasonCode::Permission,
        };
        Self::new(code, error)
    }
}

/// Handles a request for a link. `rest` is the part of the path after [`PREFIX`].
pub async fn handle(connection: &Connection, head: &Parts, body: &mut Incoming, rest: &str) -> Response {
    if web_session::is_cross_site_write(connection, head) {
        return auth::RequestAuthError::CrossSite.to_response();
    }

    let (token, name) = rest.split_once('/').unwrap_or((rest, ""));
    let node = &connection.service.node;
    let Some(share) = shares::find(&(node.views)(), token) else {
        return refuse(connection, head, None, &Refusal::new(ReasonCode::InvalidToken, ""));
    };

    let is_confirmed = !share.restricted || Pass::of(connection, head, &share).is_some();
    let result = match (&head.method, &share.target) {
        (&Method::GET | &Method::HEAD, _) => {
            let step = if is_confirmed { Step::Start } else { Step::Address };
            admit(connection, &share)
                .await
                .map(|_| page(connection, StatusCode::OK, Some(&share), step, ""))
        }
        (&Method::POST, _) if !is_confirmed => {
            let form = parse_form(body).await.unwrap_or_default();
            admit(connection, &share)
                .await
                .and_then(|_| pass::confirm(connection, &share, token, &form))
        }
        _ if !is_confirmed => Err(Refusal::unconfirmed()),
        (&Method::POST, ShareTarget::Download(_) | ShareTarget::Folder) => {
            download(
                connection,
                head,
                &parse_form(body).await.unwrap_or_default(),
                &share,
                token,
            )
            .boxed()
            .await
        }
        (&Method::PUT, ShareTarget::Upload { .. }) => upload(connection, head, body, &share, name).boxed().await,
        (_, ShareTarget::Download(_) | ShareTarget::Folder) => Ok(response::method_not_allowed("GET, HEAD, POST")),
        (_, ShareTarget::Upload { .. }) => Ok(response::method_not_allowed("GET, HEAD, PUT")),
    };

    result.unwrap_or_else(|refusal| {
        if !web_session::is_safe_method(&head.method) {
            refusal.record(connection, &share);
        }
        refuse(connection, head, Some(&share), &refusal)
    })
}

fn refuse(connection: &Connection, head: &Parts, share: Option<&Share>, refusal: &Refusal) -> Response {
    let (status, code, message) = refusal.describe();
    if head.method == Method::PUT {
        return response::problem(status, code, message);
    }
    match refusal.0.code {
        ReasonCode::WrongPassword => page(connection, status, share, Step::Start, message),
        ReasonCode::MethodNotAllowed => page(connection, status, share, Step::Address, ""),
        _ => page(connection, status, None, Step::Start, message),
    }
}

fn page(connection: &Connection, status: StatusCode, share: Option<&Share>, step: Step<'_>, message: &str) -> Response {
    let view = (connection.service.node.views)();
    let mut sender = String::new();
    let link = share.and_then(|share| {
        let owner = effective_account(&view, &share.account, share.external.as_ref()).ok()?;
        sender = share.sender(&view, &owner.spec);
        Some((share, share.valid_until(&view, &owner.spec)?))
    });

    let step = match (step, share) {
        (Step::Start, Some(share)) if share.password.is_none() && share.target.files().len() > 1 => {
            Step::Files(shared_items(share.target.files()))
        }
        (step, _) => step,
    };

    let layout = Layout::new(connection, None);
    let mut response = render(
        &SharedPage {
            layout,
            link,
            sender,
            step,
            message,
        },
        status,
    );
    response::set_static_header(&mut response, HeaderName::from_static("x-robots-tag"), "noindex");
    response
}

/// Checks everything that needs neither the password nor the storage.
async fn admit(connection: &Connection, share: &Share) -> Result<Principal, Refusal> {
    let service = &connection.service;
    let authenticator = &service.node.authenticator;
    let principal = authenticator
        .authenticate_share(share, &service.name, connection.peer.ip())
        .await?;
    if share.is_used_up() {
        return Err(Refusal::new(ReasonCode::Limit, "the share link has been used up"));
    }
    Ok(match &connection.certificate {
        Some(certificate) => principal.with_client_certificate(certificate),
        None => principal,
    })
}

/// Starts the session of one download or upload. `password` takes precedence over that of Basic authentication.
async fn start_session(
    connection: &Connection,
    head: &Parts,
    share: &Share,
    password: Option<String>,
) -> Result<Arc<SessionGuard>, Refusal> {
    let node = &connection.service.node;

    let _busy = connection.mark_busy();
    let _buffer_limit = connection.limit_buffering();
    admit(connection, share).await?;

    if !Pass::of(connection, head, share).is_some_and(|pass| pass.knows_password) {
        let basic = || auth::basic_credentials(&head.headers).map(|(_, password)| password);
        let password = password.map(Zeroizing::new).or_else(basic).unwrap_or_default();
        let verified = node
            .authenticator
            .verify_share_password(share, password, connection.peer.ip())
            .await;
        verified.inspect_err(|_| connection.count_failed_login())?;
    }

    // Learn of a revocation that another node has just confirmed.
    node.locks.catch_up().await;
    let guard = auth::start_session(connection, admit(connection, share).await?, SHARE_LINK_METHOD, 0).await;
    let guard = guard.map_err(|error| match error {
        LoginError::Rejected(reason) => Refusal(reason),
        LoginError::TooManySessions(text) => Refusal::new(ReasonCode::Busy, text),
    })?;

    connection.set_authenticated(guard.session());
    Ok(Arc::new(guard))
}

async fn download(
    connection: &Connection,
    head: &Parts,
    form: &Query,
    share: &Share,
    token: &str,
) -> Result<Response, Refusal> {
    let password = form.get("password").map(|_| field(form, "password"));
    let guard = start_session(connection, head, share, password).await?;

    let vfs = &connection.vfs;
    let _busy = connection.mark_busy();

    let explain = |refusal: Refusal, message: &str| {
        if !refusal.is_file_gone() {
            return Err(refusal);
        }
        refusal.record(connection, share);
        Ok(page(
            connection,
            StatusCode::NOT_FOUND,
            Some(share),
            Step::Start,
            message,
        ))
    };

    if let [file] = share.target.files() {
        let sent = send_file(connection, head, guard, share, &file.path).await;
        return sent.or_else(|refusal| explain(refusal, FILE_GONE));
    }

    let is_folder = share.target == ShareTarget::Folder;
    if is_folder && vfs.permissions(guard.session())?.leads_elsewhere(&share.path) {
        return Err(AuthError::ShareMoved.into());
    }

    let used_up = |message: &str| Ok(page(connection, StatusCode::GONE, Some(share), Step::Start, message));
    if form.get("file").is_some() {
        let target = Target::parse(&field(form, "file")).ok();
        let path = target
            .and_then(|target| target.path.rebase(&VirtualPath::root(), &share.path))
            .ok_or(VfsError::NotFound)?;
        if !share.allows_use(Some(&path)) {
            return used_up("This file has been downloaded as often as the link allows.");
        }

        let sent = send_file(connection, head, guard, share, &path).await;
        return sent.or_else(|refusal| explain(refusal, FILE_GONE));
    }

    if form.get("list").is_none() && !share.allows_use(None) {
        return used_up("Some files have been downloaded as often as the link allows. Download the others one by one.");
    }

    let permit = connection
        .service
        .shared_archives
        .acquire(&share.owner(), MAX_SHARED_ARCHIVES, SHARED_ARCHIVE_WAIT)
        .await
        .ok_or_else(|| Refusal::new(ReasonCode::Busy, "too many archives are being downloaded"))?;
    let roots = [share.path.clone()];
    let items = if is_folder {
        collect_items(vfs, guard.session(), roots.to_vec()).await
    } else {
        Ok(shared_items(share.target.files()))
    };
    let mut items = match items {
        Err((_, VfsError::Limit(_))) => {
            return Ok(page(
                connection,
                StatusCode::PAYLOAD_TOO_LARGE,
                None,
                Step::Start,
                "This folder has too many files. Ask the sender for a link to a part of it.",
            ));
        }
        items => items.map_err(|(_, error)| error)?,
    };

    if let Some(contents) = &share.contents {
        items.retain(|item| contents.contains(&item.path, item.listed_version()));
    }

    if form.get("list").is_none() {
        if let Err(refusal) = check_versions(connection, guard.session(), share, &items).await {
            return explain(
                refusal,
                "Some files are no longer available. Download the others one by one.",
            );
        }

        connection
            .service
            .node
            .authenticator
            .count_share_use(share, None)
            .await?;
        let response = archive::respond(vfs, guard, permit, &roots, items);
        return Ok(completion::record(connection, share, None, response));
    }

    items.retain(|item| !item.is_folder);
    items.sort_unstable_by(|left, right| left.name.cmp(&right.name));

    let mut pass = Pass::of(connection, head, share).unwrap_or_else(|| Pass::new(connection));
    pass.knows_password = true;
    pass.attach(
        connection,
        share,
        token,
        page(connection, StatusCode::OK, Some(share), Step::Files(items), ""),
    )
}

/// Checks that all files of `share` are as they were sent, so that an archive is refused before it counts as a use.
async fn check_versions(
    connection: &Connection,
    session: &Arc<Session>,
    share: &Share,
    items: &[ArchiveItem],
) -> Result<(), Refusal> {
    let file_count = items.iter().filter(|item| !item.is_folder).count();
    if share
        .contents
        .as_ref()
        .is_some_and(|contents| file_count < contents.file_count())
    {
        return Err(Refusal::changed());
    }

    for file in share.target.files() {
        if files::shares::current_version(connection, session, &file.path).await? != file.version {
            return Err(Refusal::changed());
        }
    }
    Ok(())
}

async fn send_file(
    connection: &Connection,
    head: &Parts,
    guard: Arc<SessionGuard>,
    share: &Share,
    path: &VirtualPath,
) -> Result<Response, Refusal> {
    let range = if share.max_uses.is_none() {
        head.headers.get(header::RANGE)
    } else {
        None
    };

    let version = if share.target == ShareTarget::Folder {
        None
    } else {
        let shared = share.target.files().iter().find(|file| file.path == *path);
        Some(shared.ok_or(VfsError::NotFound)?.version)
    };

    let file = connection.vfs.open_unless_folder(guard.session(), path).await?;
    let file = file.ok_or_else(Refusal::changed)?;

    let admitted = async {
        let attributes = file.attributes_at_open().await?;
        if version.is_some_and(|version| version != files::shares::file_version(&attributes)) {
            return Err(Refusal::changed());
        }

        let listed = ListedVersion {
            size: attributes.size,
            modified: attributes.modified,
            tag: attributes.version_tag,
        };
        if share
            .contents
            .as_ref()
            .is_some_and(|contents| !contents.contains(path, Some(listed)))
        {
            return Err(VfsError::NotFound.into());
        }

        connection
            .service
            .node
            .authenticator
            .count_share_use(share, Some(path))
            .await?;
        Ok(attributes)
    };
    let attributes = admitted.await.inspect_err(|_| file.suppress_event())?;

    // With a limit, every download gets the whole file, so that ranges neither waste a limit nor bypass it.
    let (mut get, ()) = http::Request::new(()).into_parts();
    get.version = head.version;
    if let Some(range) = range {
        get.headers.insert(header::RANGE, range.clone());
    }

    let name = path.file_name().unwrap_or_default();
    let mut response = files::file_response(file, guard, name, &attributes, &get);
    response::set_static_header(&mut response, header::CACHE_CONTROL, "no-store");
    if share.max_uses.is_some() {
        response::set_static_header(&mut response, header::ACCEPT_RANGES, "none");
    }

    Ok(completion::record(connection, share, Some(path.clone()), response))
}

async fn upload(
    connection: &Connection,
    head: &Parts,
    body: &mut Incoming,
    share: &Share,
    name: &str,
) -> Result<Response, Refusal> {
    let target = Target::parse(name)
        .ok()
        .filter(|target| target.path.components().count() == 1);
    let name = target.as_ref().and_then(|target| target.path.file_name());
    let name = name.filter(|name| name.len() <= MAX_SHARE_NAME_BYTES);
    let name = name.ok_or_else(|| Refusal::new(ReasonCode::Invalid, "the file name is invalid"))?;

    let guard = start_session(connection, head, share, None).await?;
    let session = guard.session();

    let _permit = connection
        .service
        .shared_uploads
        .acquire(&share.id, MAX_SHARED_UPLOADS, SHARED_UPLOAD_WAIT)
        .await
        .ok_or_else(|| Refusal::new(ReasonCode::Busy, "too many files are being uploaded through the link"))?;
    // These errors are about the file that was sent, so the sender may know them.
    let explain = |error: VfsError| match error {
        VfsError::Limit(_)
        | VfsError::Full
        | VfsError::QuotaExceeded(_)
        | VfsError::Filtered(_)
        | VfsError::Infected { .. }
        | VfsError::InvalidName(_) => Ok(status::error_response(&error, session)),
        error => Err(Refusal::from(error)),
    };

    let (file, path) = match create_file(connection, session, share, name).await {
        Ok(file) => file,
        Err(error) => return explain(error),
    };

    let size = match files::receive_body(&file, connection, head, body, session).await {
        Ok(size) => size,
        Err(files::UploadError::Storage(error)) => return explain(error),
        Err(error) => return Ok(error.to_response(session)),
    };

    let _busy = connection.mark_busy();
    // Counting only now keeps interrupted uploads from using up the link.
    let authenticator = &connection.service.node.authenticator;
    authenticator.count_share_use(share, None).await?;
    if let Err(error) = file.commit().await {
        return explain(error);
    }

    authenticator.record_share_upload(share, &path, size);
    Ok(response::empty(StatusCode::CREATED))
}

/// Creates a new file, and returns it with its path. If `name` is taken, adds a random suffix, so that the sender does not learn which names exist.
async fn create_file(
    connection: &Connection,
    session: &Arc<Session>,
    share: &Share,
    name: &[u8],
) -> Result<(OpenFile, VirtualPath), VfsError> {
    let options = OpenOptions {
        write: true,
        create: true,
        exclusive: true,
        ..OpenOptions::default()
    };

    let path = |name: &[u8]| {
        share
            .path
            .join(name)
            .map_err(|error| VfsError::InvalidName(error.explain()))
    };

    let wanted = path(name)?;
    match connection.vfs.open(session, &wanted, &options).await {
        Err(VfsError::Exists | VfsError::IsFolder | VfsError::Denied(Operation::Overwrite)) => {
            let dot = name.iter().skip(1).position(|byte| *byte == b'.');
            let (stem, extensions) = name.split_at(dot.map_or(name.len(), |index| index + 1));
            let suffix = hex::encode(&session.id.0.to_le_bytes()[..4]);
            let unique = path(&[stem, b"-", suffix.as_bytes(), extensions].concat())?;
            Ok((connection.vfs.open(session, &unique, &options).await?, unique))
        }
        opened => Ok((opened?, wanted)),
    }
}
