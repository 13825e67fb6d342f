//! The archive: its list, and the preview and the result of restoring or erasing files.

use argosy_api::Operation;
use argosy_api::archive::{
    ArchiveFilter, ArchiveReason, ArchivedFile, ArchivedFiles, DownloadArchivedFile, EraseFiles, EraseSelection,
    FileResult, ListArchivedFiles, MAX_SELECTED_FILES, RestoreFiles, RestoreSelection,
};
use argosy_api::stored_files::FileQuery;
use argosy_model::catalog::StoragePath;

use super::files::{keep_form, period};
use crate::filters::Chip;
use crate::prelude::*;

const PATH: &str = "/console/archive";

/// The label and `reason` of each chip.
const REASONS: [(&str, &str); 5] = [
    ("All", ""),
    ("Deleted", "deleted,unread,withdrawn"),
    ("Replaced", "replaced"),
    ("Delivered", "delivered,collected"),
    ("Refused", "refused,infected"),
];

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route(PATH, get(list).post(change))
        .route("/console/archive/unread", post(put_back))
        .route("/console/archive/download", get(download))
}

/// Returns the URL of the archived copies of the file with a tracking ID.
pub fn href(id: &str) -> String {
    url(PATH, &[("name", id)])
}

fn file_name(location: &StoragePath) -> String {
    String::from_utf8_lossy(location.path.file_name().unwrap_or_default()).into_owned()
}

fn download_href(file: &ArchivedFile) -> String {
    url("/console/archive/download", &[("file", &file.location.to_string())])
}

fn parse_location(text: &str) -> Result<StoragePath> {
    StoragePath::parse(text).ok_or_else(|| Error::invalid("write a folder as STORAGE:/PATH"))
}

#[derive(Template)]
#[template(path = "files/archive.html")]
struct ListPage<'a> {
    ctx: &'a Context,
    page: Result<ArchivedFiles>,
}

impl ListPage<'_> {
    fn reasons(&self) -> Vec<Chip> {
        self.ctx.chips("reason", &REASONS)
    }

    fn active(&self) -> Vec<Chip> {
        let filters = [("name", "Name"), ("partner", "Partner"), ("path", "Folder")];
        self.ctx.active_filters(&filters)
    }
}

async fn list(ctx: Context) -> Result {
    let query = &ctx.query;
    let reasons = query.get("reason").split_terminator(',');
    let reason: Vec<ArchiveReason> =
        serde_json::from_value(reasons.collect()).map_err(|_| Error::invalid_filter("reason"))?;
    let partner = query.trimmed("partner").map(|name| name.parse());

    let request = ListArchivedFiles {
        filter: ArchiveFilter {
            partner: partner.transpose().map_err(|_| Error::invalid_filter("partner"))?,
            path: query.trimmed("path"),
            name: query.trimmed("name"),
            reason,
        },
        period: period(query),
        page: ctx.paging(MAX_SELECTED_FILES),
    };
    let page = keep_form(ctx.call(request).await)?;
    render(&ListPage { ctx: &ctx, page })
}

async fn download(ctx: Context) -> Result {
    let location = parse_location(ctx.query.get("file"))?;
    let operation = DownloadArchivedFile {
        name: location.storage,
        file: FileQuery { path: location.path },
    };
    ctx.send(&operation.to_request()).await
}

#[derive(Template)]
#[template(path = "files/archive_change.html")]
struct ChangePage<'a> {
    ctx: &'a Context,
    is_erasure: bool,
    is_preview: bool,
    results: Vec<FileResult>,
    unreachable: Vec<String>,
}

impl ChangePage<'_> {
    fn verb(&self) -> &'static str {
        if self.is_erasure { "Erase" } else { "Restore" }
    }

    fn outcome(&self) -> &'static str {
        match (self.is_erasure, self.is_preview) {
            (true, true) => "Will be erased",
            (true, false) => "Erased",
            (false, true) => "Will be restored",
            (false, false) => "Restored",
        }
    }

    fn is_possible(&self) -> bool {
        self.results.iter().any(|result| result.error.is_none())
    }
}

/// Shows what restoring or erasing the selected files would do, and does it once that is confirmed.
async fn change(ctx: Context) -> Result {
    let form = &ctx.form;
    let files = Result::<Vec<_>>::from_iter(form.all("file").into_iter().map(parse_location))?;
    let ids = Vec::from_iter(form.all("id").into_iter().map(str::to_owned));
    if files.is_empty() && ids.is_empty() {
        return Err(Error::invalid("select the files first"));
    }

    let mut page = ChangePage {
        ctx: &ctx,
        is_erasure: form.is("action", "erase"),
        is_preview: !form.has("confirmed"),
        results: Vec::new(),
        unreachable: Vec::new(),
    };
    let dry_run = page.is_preview;

    if page.is_erasure {
        let selection = EraseSelection { ids, files, dry_run };
        let erasure = ctx.call(EraseFiles { selection }).await?;
        page.results = erasure.files;
        page.unreachable = erasure.unreachable;
    } else {
        let selection = RestoreSelection {
            files,
            folder: form.trimmed("folder").as_deref().map(parse_location).transpose()?,
            replace: form.has("replace"),
            deliver: form.has("deliver"),
            dry_run,
        };
        page.results = ctx.call(RestoreFiles { selection }).await?.files;
    }
    render(&page)
}

/// Restores the file that a partner has last deleted unread at a path. It is the remedy of that alert.
async fn put_back(ctx: Context) -> Result {
    let request = ListArchivedFiles {
        filter: ArchiveFilter {
            path: ctx.form.trimmed("path"),
            name: ctx.form.trimmed("id"),
            reason: vec![ArchiveReason::Unread],
            ..ArchiveFilter::default()
        },
        period: Default::default(),
        page: ctx.paging(1),
    };
    let latest = ctx.call(request).await?.files.pop();
    let latest = latest.ok_or_else(|| Error::invalid("the file is no longer in the archive"))?;

    let selection = RestoreSelection {
        files: vec![latest.location],
        ..RestoreSelection::default()
    };
    render(&ChangePage {
        ctx: &ctx,
        is_erasure: false,
        is_preview: false,
        results: ctx.call(RestoreFiles { selection }).await?.files,
        unreachable: Vec::new(),
    })
}
