//! The view of Files that lists the files in the source of one transfer, and retries, releases or skips them.

use argosy_api::transfers::{FileFilter, FilePage, FileState, GetTransferStatus, ListTransferFiles};
use argosy_model::catalog::Transfer;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;

use crate::filters::Chip;
use crate::prelude::*;

const PAGE_SIZE: usize = 50;

/// The value of `queue` for all files that have yet to be delivered. Any other is a [`FileState`].
pub const UNFINISHED: &str = "unfinished";

/// The label and `queue` of each chip.
const STATES: [(&str, &str); 7] = [
    ("All", ""),
    ("Unfinished", UNFINISHED),
    ("Held", "held"),
    ("Failed", "failed"),
    ("In doubt", "in-doubt"),
    ("Skipped", "skipped"),
    ("Delivered and kept", "kept"),
];

/// Returns the URL of the files of `transfer` that have `state`.
pub fn href(transfer: &str, state: &str) -> String {
    url(
        "/console/files",
        &[("transfer", transfer), ("of", "transfer"), ("queue", state)],
    )
}

/// Returns the path of a file within the source folder.
pub fn relative(transfer: &Typed<Transfer>, path: &VirtualPath) -> String {
    let folder = transfer.spec.source.path.to_string();
    let prefix = format!("{}/", folder.trim_end_matches('/'));
    let path = path.to_string();
    path.strip_prefix(&prefix).unwrap_or(&path).to_owned()
}

/// Returns the hashes of the held files on `page` that the administrator may release.
pub fn held_hashes(page: &FilePage) -> Vec<String> {
    let held = page.files.iter().filter_map(|file| file.held.as_ref());
    held.filter(|held| !held.is_own)
        .map(|held| held.sha256.clone())
        .collect()
}

#[derive(Template)]
#[template(path = "files/queue.html")]
struct QueuePage<'a> {
    ctx: &'a Context,
    /// The URL below which the actions are.
    base: String,
    transfer: Typed<Transfer>,
    states: Vec<Chip>,
    can_retry_all: bool,
    /// A page of the files, if they can be listed.
    files: Option<Result<FilePage>>,
}

/// Renders the queue of the transfer that the query names.
pub async fn show(ctx: &Context) -> Result {
    let name: Name = ctx.query.get("transfer").parse()?;
    let base = format!("/console/transfers/{}", encode(&name));
    let transfer = ctx.read::<Transfer>(name.as_str()).await?;
    let status = ctx.call(GetTransferStatus { name: name.clone() }).await?;

    let mut files = None;
    // The API would wait for a node to take the transfer over.
    if ctx.quorum && status.report.is_some() {
        let state = if ctx.query.is("queue", UNFINISHED) {
            None
        } else {
            ctx.query.choice("queue")?
        };
        let filter = FileFilter { state };
        let page = ctx.paging(PAGE_SIZE);
        let listed = ctx.call(ListTransferFiles { name, filter, page }).await;
        files = Some(super::files::keep_form(listed)?);
    }

    render(&QueuePage {
        ctx,
        base,
        transfer,
        states: ctx.chips("queue", &STATES),
        can_retry_all: status.report.is_some_and(|report| report.failed + report.retrying > 0),
        files,
    })
}
