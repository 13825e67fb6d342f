//! The page of a folder, and the page on which one of its files is renamed, moved, deleted or downloaded.
//!
//! Both take `back`, the page to which an operation returns.

use argosy_api::Operation;
use argosy_api::diagnostics::{FolderEntry, FolderListing, FolderQuery, ListFolder};
use argosy_api::options::Binary;
use argosy_api::stored_files::{
    ChangedFile, DeleteFile, DownloadFile, FileQuery, GetStoredFile, MoveFile, MoveTarget, StoredFile, TakenNames,
    UploadFile, UploadOptions,
};
use argosy_model::catalog::StoragePath;
use argosy_model::path::VirtualPath;
use argosy_util::text::visible;
use axum::body::Body;

use super::sign_in::local_target;
use crate::html;
use crate::navigation::object_url;
use crate::prelude::*;

/// The only address whose request has a file as its body instead of a form.
pub const UPLOAD: &str = "/console/upload";

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/storages/{name}/folder", get(show_folder))
        .route("/console/storages/{name}/file", get(show_file).post(change))
        .route("/console/storages/{name}/download", get(download))
        .route(UPLOAD, post(upload))
}

/// Returns the URL of the page of a folder.
pub fn href(folder: &StoragePath) -> String {
    page_url(folder.storage.as_str(), "folder", &html::text(&folder.path))
}

/// Returns the URL of the page of a file. Its forms have the fragments `#rename` and `#delete`.
pub fn file_href(file: &StoragePath) -> String {
    page_url(file.storage.as_str(), "file", &html::text(&file.path))
}

fn page_url(storage: &str, page: &str, path: &str) -> String {
    url(
        &format!("/console/storages/{}/{page}", encode(storage)),
        &[("path", path)],
    )
}

fn folder_of(file: &StoragePath) -> StoragePath {
    StoragePath::new(&file.storage, &file.path.parent().unwrap_or_default())
}

fn name_of(file: &StoragePath) -> String {
    String::from_utf8_lossy(file.path.file_name().unwrap_or_default()).into_owned()
}

fn parse_location(storage: &str, path: &str) -> Result<StoragePath> {
    Ok(StoragePath {
        storage: storage.parse()?,
        path: VirtualPath::parse(path.as_bytes()).map_err(Error::invalid)?,
    })
}

/// Returns the location of the file `name` in `folder`.
fn child(folder: &StoragePath, name: &str) -> Result<StoragePath> {
    if name.contains('/') || matches!(name, "" | "." | "..") {
        return Err(Error::invalid("enter the name of a file, without a folder"));
    }
    let path = folder.path.join(name.as_bytes()).map_err(Error::invalid)?;
    Ok(StoragePath::new(&folder.storage, &path))
}

fn query_of(file: &StoragePath) -> FileQuery {
    FileQuery {
        path: file.path.clone(),
    }
}

/// The folder that the query selects with `path` and `q`.
pub struct Folder {
    /// The name of the storage.
    pub storage: String,
    /// The path within the storage.
    pub path: String,
    /// The entries.
    pub listing: Result<FolderListing>,
}

impl Folder {
    /// Lists the folder of `storage` that the request names.
    pub async fn read(ctx: &Context, storage: &str) -> Result<Self> {
        let path = format!("/{}", ctx.query.get("path").trim_matches('/'));
        let operation = ListFolder {
            name: storage.parse()?,
            query: FolderQuery {
                path: Some(path.clone()),
                contains: ctx.query.trimmed("q"),
            },
        };

        Ok(Self {
            listing: ctx.call(operation).await,
            storage: storage.to_owned(),
            path,
        })
    }

    fn child_path(&self, name: &str) -> String {
        format!("{}/{name}", self.path.trim_end_matches('/'))
    }

    /// Returns the URL of the page of another folder in the storage.
    pub fn href(&self, path: &str) -> String {
        page_url(&self.storage, "folder", path)
    }

    /// Returns the URL of the page of a file or a subfolder.
    pub fn entry_href(&self, entry: &FolderEntry) -> String {
        let page = if entry.size.is_some() { "file" } else { "folder" };
        page_url(&self.storage, page, &self.child_path(&entry.name))
    }

    /// Returns the query with which the picker shows another folder in the storage.
    pub fn query_for(&self, path: &str) -> String {
        url("", &[("storage", &self.storage), ("path", path)])
    }

    /// Returns the query with which the picker shows a subfolder.
    pub fn child_query(&self, name: &str) -> String {
        self.query_for(&self.child_path(name))
    }

    /// Returns the name and the path of the storage's root and of each folder down to this one.
    pub fn ancestors(&self) -> Vec<(&str, String)> {
        let mut ancestors = vec![(self.storage.as_str(), "/".to_owned())];
        let mut path = String::new();
        for name in self.path.split('/').filter(|name| !name.is_empty()) {
            path = format!("{path}/{name}");
            ancestors.push((name, path.clone()));
        }
        ancestors
    }
}

#[derive(Template)]
#[template(path = "storages/folder.html")]
struct FolderPage<'a> {
    ctx: &'a Context,
    name: String,
    storage_url: String,
    upload_url: String,
    folder: Folder,
}

async fn show_folder(ctx: Context, Path(storage): Path<String>) -> Result {
    let folder = Folder::read(&ctx, &storage).await?;
    let name = folder.path.rsplit('/').find(|name| !name.is_empty());
    let name = name.unwrap_or(&storage).to_owned();
    let query = [
        ("storage", storage.as_str()),
        ("path", folder.path.as_str()),
        ("back", ctx.query.get("back")),
    ];
    let upload_url = url(UPLOAD, &query);

    render(&FolderPage {
        ctx: &ctx,
        name,
        storage_url: object_url(Kind::Storage, &storage),
        upload_url,
        folder,
    })
}

#[derive(Template)]
#[template(path = "storages/file.html")]
struct FilePage<'a> {
    ctx: &'a Context,
    storage: String,
    folder: String,
    folder_url: String,
    name: String,
    found: Result<StoredFile>,
    /// Why the submitted form has had no effect.
    failure: Option<Error>,
    /// The values of the forms.
    new_name: String,
    to_storage: String,
    to_folder: String,
}

impl FilePage<'_> {
    /// Returns the URL of another `page` about this file.
    fn action(&self, page: &str) -> String {
        let query = &self.ctx.query;
        url(
            &page_url(&self.storage, page, query.get("path")),
            &[("back", query.get("back"))],
        )
    }
}

/// Says which names a transfer takes, with the patterns between backticks.
fn describe_names(taken: &TakenNames) -> String {
    let list = |patterns: &[String]| format!("`{}`", patterns.join("` or `"));

    let mut text = format!("Transfer `{}` takes ", taken.transfer);
    if taken.include.is_empty() {
        text.push_str("any name");
    } else {
        text.push_str(&format!("names like {}", list(&taken.include)));
    }
    if let Some(regex) = &taken.regex {
        text.push_str(&format!(", if the path matches `{regex}`"));
    }
    if !taken.exclude.is_empty() {
        text.push_str(&format!(", but not {}", list(&taken.exclude)));
    }
    text + "."
}

async fn file_page(ctx: &Context, file: &StoragePath, failure: Option<Error>) -> Result {
    let operation = GetStoredFile {
        name: file.storage.clone(),
        file: query_of(file),
    };
    let found = ctx.call(operation).await;

    let storage = file.storage.to_string();
    let parent = folder_of(file);
    let folder = html::text(&parent.path);
    let name = name_of(file);
    let submitted = |field: &str, initial: &str| ctx.form.optional(field).unwrap_or_else(|| initial.to_owned());

    render(&FilePage {
        ctx,
        new_name: submitted("new_name", &name),
        to_storage: submitted("to_storage", &storage),
        to_folder: submitted("to_folder", &folder),
        storage,
        folder,
        folder_url: href(&parent),
        name,
        found,
        failure,
    })
}

async fn show_file(ctx: Context, Path(storage): Path<String>) -> Result {
    let file = parse_location(&storage, ctx.query.get("path"))?;
    file_page(&ctx, &file, None).await
}

async fn change(ctx: Context, Path(storage): Path<String>) -> Result {
    let file = parse_location(&storage, ctx.query.get("path"))?;
    match submit(&ctx, &file).await {
        Ok(response) => Ok(response),
        Err(error) => {
            let status = error.status;
            Ok((status, file_page(&ctx, &file, Some(error)).await?).into_response())
        }
    }
}

/// Carries out the form that was submitted for `file`.
async fn submit(ctx: &Context, file: &StoragePath) -> Result {
    let form = &ctx.form;
    let name = file.storage.clone();

    let (to, done) = match form.get("operation") {
        "rename" => {
            let to = child(&folder_of(file), form.get("new_name").trim())?;
            let done = format!("Renamed to {}", name_of(&to));
            (to, done)
        }
        "move" => {
            let folder = parse_location(form.get("to_storage").trim(), form.get("to_folder"))?;
            (child(&folder, &name_of(file))?, format!("Moved to {folder}"))
        }
        "delete" => {
            let operation = DeleteFile {
                name,
                file: query_of(file),
            };
            let deleted = ctx.call(operation).await?;
            return Ok(finish(ctx, &deleted, format!("Deleted {}", name_of(file))));
        }
        _ => return Err(Error::invalid("the form is incomplete; reload the page")),
    };

    let operation = MoveFile {
        name,
        file: query_of(file),
        to: MoveTarget {
            storage: Some(to.storage),
            path: to.path,
        },
    };
    let moved = ctx.call(operation).await?;

    if form.get("operation") == "rename" && moved.pending.is_empty() {
        return Ok(finish(ctx, &moved, format!("{done}, but no transfer takes that name")));
    }
    Ok(finish(ctx, &moved, done))
}

/// Goes to `back`, or else to the tracked file or its folder, and says what was `done`.
fn finish(ctx: &Context, file: &ChangedFile, mut done: String) -> Response {
    for transfer in &file.pending {
        done.push_str(&format!(". Transfer {transfer} takes it"));
    }

    if ctx.form.get("operation") == "rename" && !file.pending.is_empty() {
        done.push_str(". Any alert about the old name ends within seconds");
    }

    let next = match &file.tracking_id {
        _ if ctx.query.has("back") => local_target(ctx.query.get("back")).to_owned(),
        Some(id) => super::files::href(id),
        None => href(&folder_of(&file.location)),
    };
    ctx.redirect(&next, &visible(done))
}

async fn download(ctx: Context, Path(storage): Path<String>) -> Result {
    let file = parse_location(&storage, ctx.query.get("path"))?;
    let operation = DownloadFile {
        name: file.storage.clone(),
        file: query_of(&file),
    };

    // The API makes it an attachment.
    ctx.send(&operation.to_request()).await
}

/// Receives the request of `upload.js`.
async fn upload(ctx: Context, content: Body) -> Result {
    let query = &ctx.query;
    let file = child(
        &parse_location(query.get("storage"), query.get("path"))?,
        query.get("name"),
    )?;
    let operation = UploadFile {
        name: file.storage.clone(),
        file: query_of(&file),
        options: UploadOptions {
            replace: query.has("replace"),
        },
        content: Binary,
    };

    let uploaded = ctx.upload(operation, content).await?;
    Ok(finish(&ctx, &uploaded, format!("Uploaded {}", name_of(&file))))
}
