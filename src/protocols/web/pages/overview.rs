//! What a partner sees beside a folder: the files that wait for it, and what has become of its latest uploads.

use argosy_api::files::TrackedFile;
use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_vfs::{Entry, Permissions, VfsError};
use futures_util::future::{join, join_all};
use tokio::time::timeout;

use super::listing::{ListContext, ListOptions, SortKey, load_page};
use crate::connection::Connection;
use crate::limits::{MAX_OVERVIEW_FOLDERS, MAX_OVERVIEW_ROWS, OVERVIEW_TIMEOUT};
use crate::session_cache::SessionGuard;

/// Number of the latest entries of an outbox among which those that wait are searched.
const MAX_EXAMINED_ROWS: usize = 100;

/// A list that cannot be read in time is left out, so that the folder is still shown.
#[derive(Default)]
pub(super) struct Overview {
    /// The outboxes in which something waits, or may wait among the older entries.
    pub(super) outboxes: Vec<Outbox>,
    /// The latest uploads, wherever they are now.
    pub(super) uploads: Vec<TrackedFile>,
    is_partner: bool,
}

/// A folder from which the account only downloads.
pub(super) struct Outbox {
    pub(super) path: VirtualPath,
    /// The latest entries that the account has not downloaded.
    pub(super) newest: Vec<Entry>,
    /// The number of all its entries.
    pub(super) count: usize,
}

impl Overview {
    /// Returns the overview for the page of `folder`. A partner has one in its root and where it uploads, and any other
    /// account where its uploads are passed on.
    pub(super) async fn load(
        connection: &Connection,
        guard: &SessionGuard,
        permissions: &Permissions,
        folder: &VirtualPath,
    ) -> Self {
        let session = guard.session();
        let account = session.effective_account(&(connection.service.node.views)());
        let is_partner = account.is_ok_and(|account| account.spec.partner.is_some());
        let may_upload = permissions.allows_within(Operation::Write, folder);
        let is_shown = if is_partner {
            folder.is_root() || may_upload
        } else {
            may_upload && permissions.is_on_route(folder)
        };
        if !is_shown {
            return Self::default();
        }

        let others = permissions
            .download_folders()
            .into_iter()
            .filter(|path| is_partner && !folder.is_within(path));
        let mut listings = Vec::new();
        for path in others.take(MAX_OVERVIEW_FOLDERS) {
            listings.push(timeout(OVERVIEW_TIMEOUT, Outbox::load(connection, guard, path)));
        }

        let sent = timeout(OVERVIEW_TIMEOUT, connection.vfs.sent_files(session, None));
        let (listings, sent) = join(join_all(listings), sent).await;

        let mut outboxes = Vec::from_iter(listings.into_iter().flatten().flatten());
        outboxes.retain(|outbox| !outbox.newest.is_empty() || outbox.count > MAX_EXAMINED_ROWS);

        let mut uploads = sent.ok().flatten().unwrap_or_default().files;
        uploads.truncate(MAX_OVERVIEW_ROWS);

        Self {
            outboxes,
            uploads,
            is_partner,
        }
    }

    /// Returns the state of one of the uploads.
    pub(super) fn status(&self, file: &TrackedFile) -> &'static str {
        super::sent::status(file, self.is_partner)
    }
}

impl Outbox {
    async fn load(connection: &Connection, guard: &SessionGuard, path: VirtualPath) -> Result<Self, VfsError> {
        let session = guard.session();
        let context = ListContext {
            connection,
            session,
            path: &path,
        };
        let options = ListOptions {
            sort: SortKey::Modified,
            descending: true,
            filter: String::new(),
            page: 0,
            after: None,
        };

        let _permit = guard.acquire_sort_permit().await;
        let entries = connection.vfs.list(session, &path).await?;
        let page = load_page(&context, entries, &options).await?;

        // A listing starts with its folders, however old they are.
        let mut rows = page.rows;
        rows.sort_by_key(|entry| std::cmp::Reverse(entry.attributes.modified));
        rows.truncate(MAX_EXAMINED_ROWS);

        let mut newest = Vec::new();
        for entry in rows {
            let file = path.join(&entry.name).map_err(|_| VfsError::NotFound)?;
            if !connection.vfs.was_downloaded(session, &file, &entry.attributes).await {
                newest.push(entry);
            }
            if newest.len() == MAX_OVERVIEW_ROWS {
                break;
            }
        }

        Ok(Self {
            path,
            newest,
            count: page.matched,
        })
    }
}
