//! Fetches the pages of a list, and merges them into one.

use argosy_api::Operation;
use argosy_api::approval::RequestPage;
use argosy_api::changes::{ExportPage, HistoryPage, RevisionPage};
use argosy_api::files::TrackedFiles;
use argosy_api::objects::ObjectPage;
use argosy_api::options::Paging;
use argosy_api::transfers::FilePage;
use argosy_api::usage::{QuotaPage, SharePage};

use super::Client;
use crate::error::CliError;
use crate::limits::{MAX_PAGES, PAGE_SIZE};

/// One page of a list.
pub trait Page {
    /// Returns the position of the next page, if there may be one.
    fn next(&self) -> Option<String>;
    /// Returns the number of rows.
    fn rows(&self) -> usize;
    /// Appends the following page. The other fields, such as a revision, remain those of the first page.
    fn append(&mut self, page: Self);
}

macro_rules! pages {
    ($($page:ty: $rows:ident $(, $other:ident)*;)*) => {$(
        impl Page for $page {
            fn next(&self) -> Option<String> {
                self.next.clone()
            }

            fn rows(&self) -> usize {
                self.$rows.len()
            }

            fn append(&mut self, page: Self) {
                self.$rows.extend(page.$rows);
                $(self.$other.extend(page.$other);)*
                self.next = page.next;
            }
        }
    )*};
}

pages! {
    argosy_api::archive::ArchivedFiles: files, gaps;
    ExportPage: objects, omitted, requires;
    FilePage: files;
    HistoryPage: entries;
    ObjectPage: objects;
    QuotaPage: quotas;
    RequestPage: requests;
    RevisionPage: objects;
    SharePage: shares;
    TrackedFiles: files;
}

impl Client {
    /// Fetches all pages of a list. `operation` builds the request for each.
    pub(crate) async fn list<O: Operation<Response: Page>>(
        &self,
        operation: impl Fn(Paging) -> O,
    ) -> Result<O::Response, CliError> {
        self.list_first(usize::MAX, operation).await
    }

    /// Like [`list`](Self::list), but stops once it has at least `rows` rows.
    pub(crate) async fn list_first<O: Operation<Response: Page>>(
        &self,
        rows: usize,
        operation: impl Fn(Paging) -> O,
    ) -> Result<O::Response, CliError> {
        let limit = Some(rows.min(PAGE_SIZE));
        let mut merged = self.call(operation(Paging { limit, after: None })).await?.value;
        for _ in 0..MAX_PAGES {
            let after = merged.next();
            if after.is_none() || merged.rows() >= rows {
                return Ok(merged);
            }
            merged.append(self.call(operation(Paging { limit, after })).await?.value);
        }
        Err(CliError::failed("the list has too many pages"))
    }
}
