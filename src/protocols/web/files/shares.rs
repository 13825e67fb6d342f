//! `/api/files/v1/shares`: lists, creates and revokes the account's share links. `pages::shared` serves the links.

use std::num::NonZeroU32;
use std::sync::Arc;

use argosy_auth::SelfServiceError;
use argosy_auth::shares::{NewShare, ended_links, link_owner, owned_by, parse_recipients};
use argosy_model::catalog::Operation;
use argosy_model::catalog::tables::shares::{FolderContents, ShareSummary, ShareTarget, SharedFile, SharedVersion};
use argosy_model::endpoints::web_url;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_vfs::{Attributes, FileType, VfsError};
use http::request::Parts;
use http::{Method, StatusCode, header};
use hyper::body::Incoming;
use zeroize::Zeroizing;

use super::archive::plan::collect_items;
use super::messages::{CreateShare, CreatedShare, ShareKind, ShareList};
use crate::account_api::api::error_response;
use crate::connection::Connection;
use crate::limits::{DEFAULT_SHARE_FILE_BYTES, DEFAULT_SHARE_UPLOADS, MAX_SHARED_FILES};
use crate::request::read_json;
use crate::response::{self, ErrorResponse, Response};
use crate::{pages, status};

/// The path of the endpoint, relative to the API prefix.
pub(super) const PATH: &str = "/shares";

/// Returns the `Allow` header for the path that `rest` follows.
pub(super) fn allowed_methods(rest: &str) -> &'static str {
    match rest {
        "" => "GET, HEAD, POST, OPTIONS",
        _ => "DELETE, OPTIONS",
    }
}

/// Handles an authenticated request. `rest` is empty or `/ID`.
pub(super) async fn handle(
    connection: &Connection,
    session: &Arc<Session>,
    head: &Parts,
    body: &mut Incoming,
    rest: &str,
) -> Result<Response, ErrorResponse> {
    match (&head.method, rest.strip_prefix('/')) {
        (&Method::GET | &Method::HEAD, None) => {
            let shares = list(connection, session).map_err(error_response)?;
            let ended = list_ended(connection, session).map_err(error_response)?;
            Ok(response::json(StatusCode::OK, &ShareList { shares, ended }))
        }
        (&Method::POST, None) => create(connection, session, head, read_json(body).await?).await,
        (&Method::DELETE, Some(id)) => {
            let _busy = connection.mark_busy();
            let revoked = connection.service.node.authenticator.revoke_share(session, id).await;
            revoked.map_err(error_response)?;
            Ok(response::empty(StatusCode::NO_CONTENT))
        }
        _ => Ok(response::method_not_allowed(allowed_methods(rest))),
    }
}

/// Returns the unexpired links of the session's account, newest first.
pub fn list(connection: &Connection, session: &Session) -> Result<Vec<ShareSummary>, SelfServiceError> {
    let node = &connection.service.node;
    let view = (node.views)();
    let now = node.clock.now();
    link_owner(&view, session)?;
    let shares = owned_by(&view, session);
    let mut shares: Vec<_> = shares.filter(|share| now < share.expires_at).collect();
    shares.sort_by_key(|share| std::cmp::Reverse(share.created_at));
    Ok(shares.iter().map(|share| share.summary(&view, now)).collect())
}

/// Returns the links of the session's account that have expired or were revoked, the latest first.
pub fn list_ended(connection: &Connection, session: &Session) -> Result<Vec<ShareSummary>, SelfServiceError> {
    let node = &connection.service.node;
    let view = (node.views)();
    let now = node.clock.now();
    link_owner(&view, session)?;

    let expired = owned_by(&view, session).filter(|share| share.expires_at <= now);
    let mut ended = Vec::from_iter(expired.map(|share| share.summary(&view, now)));
    ended.extend(ended_links(&view, session).map(|ended| ended.summary(&view)));
    ended.sort_by(|a, b| b.expires_at.cmp(&a.expires_at));
    Ok(ended)
}

/// Returns the attributes by which a link recognizes its file.
pub fn file_version(attributes: &Attributes) -> SharedVersion {
    SharedVersion {
        tag: attributes.version_tag,
        size: attributes.size,
        modified: attributes.modified,
    }
}

/// Returns the version that a download of `path` would get now.
pub async fn current_version(
    connection: &Connection,
    session: &Arc<Session>,
    path: &VirtualPath,
) -> Result<SharedVersion, VfsError> {
    let file = connection.vfs.open_unless_folder(session, path).await?;
    let file = file.ok_or(VfsError::IsFolder)?;
    file.suppress_event();
    Ok(file_version(&file.attributes_at_open().await?))
}

/// Returns what the `folders` have now.
async fn list_contents(
    connection: &Connection,
    session: &Arc<Session>,
    folders: &[VirtualPath],
) -> Result<FolderContents, ErrorResponse> {
    let items = match collect_items(&connection.vfs, session, folders.to_vec()).await {
        Ok(items) if items.len() <= FolderContents::MAX_ENTRIES => items,
        Ok(_) | Err((_, VfsError::Limit(_))) => {
            return Err(invalid(
                "This folder has more than 10,000 entries. Send a subfolder, or include the files that are added later",
            ));
        }
        Err((_, error)) => return Err(Box::new(status::error_response(&error, session))),
    };

    let mut contents = FolderContents::default();
    for item in &items {
        contents.insert(&item.path, item.listed_version());
    }
    Ok(contents)
}

fn invalid(message: &str) -> ErrorResponse {
    error_response(SelfServiceError::Invalid(message.into()))
}

async fn create(
    connection: &Connection,
    session: &Arc<Session>,
    head: &Parts,
    request: CreateShare,
) -> Result<Response, ErrorResponse> {
    let _busy = connection.mark_busy();
    if !connection.http_settings().web_client {
        return Err(invalid(
            "Links need the web client, which is turned off for this service",
        ));
    }

    let paths = requested_paths(&request)?;
    let target = match paths.as_slice() {
        [path] => inspect(connection, session, &request, path).await?,
        paths => inspect_files(connection, session, &request, paths).await?,
    };

    let contents = match target {
        ShareTarget::Folder if !request.include_later_files => Some(list_contents(connection, session, &paths).await?),
        _ => None,
    };

    let mut recipients = Vec::from_iter(request.recipients.iter().flat_map(|list| parse_recipients(list)));
    recipients.sort();
    recipients.dedup();

    let default_uses = matches!(request.kind, ShareKind::Upload).then_some(DEFAULT_SHARE_UPLOADS);
    let new = NewShare {
        path: shared_ancestor(&paths),
        target,
        contents,
        lifetime: request.lifetime,
        password: request.password.map(Zeroizing::new),
        max_uses: request.max_uses.map(NonZeroU32::get).or(default_uses),
        message: request.message,
        recipients,
        restricted: request.restricted,
    };
    let node = &connection.service.node;
    let created = node.authenticator.create_share(session, &node.name, new).await;
    let (share, token) = created.map_err(error_response)?;
    let view = (node.views)();
    let origin = web_url(&view, &connection.settings.spec).unwrap_or_else(|| {
        let host = head.headers.get(header::HOST).and_then(|host| host.to_str().ok());
        let host = head.uri.authority().map(http::uri::Authority::as_str).or(host);
        format!("{}://{}", connection.protocol(), host.unwrap_or("localhost"))
    });

    let url = format!("{origin}{}{}", pages::shared::PREFIX, token.as_str());
    let not_sent_to = node.authenticator.send_share(&share, &url).await;
    let share = share.summary(&view, node.clock.now());
    Ok(response::json(
        StatusCode::CREATED,
        &CreatedShare {
            share,
            url,
            not_sent_to,
        },
    ))
}

/// Returns the distinct paths of `request` in order. There is at least one.
fn requested_paths(request: &CreateShare) -> Result<Vec<VirtualPath>, ErrorResponse> {
    let mut paths = match (&request.path, request.paths.len()) {
        (Some(path), 0) => vec![path.clone()],
        (Some(_), _) | (None, 0) => return Err(invalid("Give either `path` or `paths`")),
        (None, ..=MAX_SHARED_FILES) => request.paths.clone(),
        (None, _) => {
            let message = format!("A link can have at most {MAX_SHARED_FILES} files. Send their folder instead");
            return Err(invalid(&message));
        }
    };

    paths.sort();
    paths.dedup();
    Ok(paths)
}

/// Returns the longest path that is or contains each of `paths`.
fn shared_ancestor(paths: &[VirtualPath]) -> VirtualPath {
    let mut candidates = std::iter::successors(paths.first().cloned(), VirtualPath::parent);
    let found = candidates.find(|candidate| paths.iter().all(|path| path.is_within(candidate)));
    found.unwrap_or_else(VirtualPath::root)
}

/// Checks that each of `paths` is a file that the account can download.
async fn inspect_files(
    connection: &Connection,
    session: &Arc<Session>,
    request: &CreateShare,
    paths: &[VirtualPath],
) -> Result<ShareTarget, ErrorResponse> {
    let mut files = Vec::new();
    for path in paths {
        let ShareTarget::Download(file) = inspect(connection, session, request, path).await? else {
            return Err(invalid("A folder needs a link of its own"));
        };
        files.extend(file);
    }
    Ok(ShareTarget::Download(files))
}

/// Checks that the account itself can do what the link is to allow.
async fn inspect(
    connection: &Connection,
    session: &Arc<Session>,
    request: &CreateShare,
    path: &VirtualPath,
) -> Result<ShareTarget, ErrorResponse> {
    let vfs = &connection.vfs;
    let failed = |error: VfsError| Box::new(status::error_response(&error, session));
    let attributes = vfs.attributes(session, path, false).await.map_err(failed)?;

    match (&request.kind, attributes.file_type) {
        (ShareKind::Download, FileType::File) => {
            match current_version(connection, session, path).await.map_err(failed)? {
                SharedVersion { tag: 0, .. } => Err(invalid(
                    "Files on this storage cannot be sent, because it does not report when one is replaced",
                )),
                version => Ok(ShareTarget::Download(vec![SharedFile {
                    path: path.clone(),
                    version,
                    downloaded_at: None,
                }])),
            }
        }
        (ShareKind::Download, FileType::Folder) => {
            let permissions = vfs.permissions(session).map_err(failed)?;
            if !permissions.allows(Operation::List, path) || !permissions.allows_within(Operation::Read, path) {
                return Err(failed(VfsError::Denied(Operation::Read)));
            }
            if permissions.leads_elsewhere(path) {
                return Err(invalid(
                    "This folder leads to other storage locations. Send one of its subfolders instead",
                ));
            }
            Ok(ShareTarget::Folder)
        }
        (ShareKind::Upload, FileType::Folder) => {
            if !vfs
                .permissions(session)
                .map_err(failed)?
                .allows_within(Operation::Write, path)
            {
                return Err(failed(VfsError::Denied(Operation::Write)));
            }
            let max_file_size = request.max_file_size.map_or(DEFAULT_SHARE_FILE_BYTES, |size| size.0);
            Ok(ShareTarget::Upload { max_file_size })
        }
        (ShareKind::Download, _) => Err(invalid("Only regular files and folders can be sent")),
        (ShareKind::Upload, _) => Err(invalid("Uploads can be requested only for a folder")),
    }
}
