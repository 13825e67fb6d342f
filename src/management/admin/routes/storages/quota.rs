//! `/api/v1/quotas`: lists the usage of the folders that have a quota, and requests scans of them.

use std::ops::Bound;
use std::sync::Arc;

use argosy_api::Problem;
use argosy_api::usage::{ListQuotas, QuotaFilter, QuotaPage, QuotaUsage, Rescan, RescanQuotas};
use argosy_model::access::Access;
use argosy_model::catalog::limits::MAX_OPERATIONAL_OPS;
use argosy_model::catalog::tables::quota_usage::{FolderUsage, QuotaOp, ScanNeed};
use argosy_model::catalog::{OperationalOp, StoragePath, View};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;

use crate::changes::propose;
use crate::request::dispatch::{Call, Route, route};
use crate::request::options;
use crate::request::options::page_size;
use crate::security::authn::Caller;
use crate::security::tenants::has_account;

pub(super) fn routes() -> Vec<Route> {
    vec![route(list), route(rescan)]
}

fn select<'a>(
    view: &'a Arc<View>,
    caller: &Caller,
    filter: &QuotaFilter,
    after: Option<StoragePath>,
) -> impl Iterator<Item = &'a Arc<FolderUsage>> {
    let account = filter.account.as_deref().and_then(|name| view.account(name));
    let is_known = caller.tenants().is_none() || account.is_some();
    let access = account.map(|account| Access::new(view.clone(), account));
    let own = access.iter().flat_map(Access::quotas);
    let own: Vec<_> = own.map(|(mount, _)| mount.location()).collect();
    let from = after.map_or(Bound::Unbounded, Bound::Excluded);
    let folders = view.operational.quotas.folders.range((from, Bound::Unbounded));
    folders.map(|(_, usage)| usage).filter(move |usage| {
        let StoragePath { storage, path } = &usage.folder;
        let is_labeled = is_known && filter.account == usage.label.account;
        (caller.tenants().is_none() || view.is_in_tenant(&usage.folder))
            && (filter.account.is_none() || is_labeled || own.contains(&usage.folder))
            && filter.storage.as_ref().is_none_or(|wanted| wanted == storage)
            && filter.folder.as_ref().is_none_or(|wanted| path.is_within(wanted))
    })
}

fn cursor(folder: &StoragePath) -> String {
    format!("{}/{}", folder.storage, hex::encode(folder.path.as_bytes()))
}

fn parse_cursor(text: &str) -> Option<StoragePath> {
    let (storage, path) = text.split_once('/')?;
    Some(StoragePath {
        storage: Name::parse(storage).ok()?,
        path: VirtualPath::parse(&hex::decode(path).ok()?).ok()?,
    })
}

async fn list(call: Call, ListQuotas { filter, page }: ListQuotas) -> Result<QuotaPage, Problem> {
    let limit = page_size(&page);
    let after = options::cursor(&page, parse_cursor)?;
    let view = call.view();
    let now = call.node.clock.now();

    let selected: Vec<_> = select(&view, &call.caller, &filter, after).take(limit).collect();
    let quotas = selected.iter().map(|usage| QuotaUsage {
        storage: usage.folder.storage.clone(),
        folder: usage.folder.path.to_string(),
        account: usage
            .label
            .account
            .clone()
            .filter(|account| call.caller.tenants().is_none() || has_account(&view, account)),
        used_bytes: usage.used.bytes.max(0).unsigned_abs(),
        max_bytes: usage.label.limit.size.map(|size| size.0),
        used_files: usage.used.files.max(0).unsigned_abs(),
        max_files: usage.label.limit.files,
        reserved_bytes: usage.reserved(None, now).bytes.max(0).unsigned_abs(),
        scanned_at: usage.scanned_at,
        scan_pending: usage.scan != ScanNeed::Periodic,
    });

    Ok(QuotaPage {
        quotas: quotas.collect(),
        next: selected.get(limit - 1).map(|last| cursor(&last.folder)),
    })
}

async fn rescan(call: Call, RescanQuotas { filter }: RescanQuotas) -> Result<Rescan, Problem> {
    let request = |usage: &Arc<FolderUsage>| OperationalOp::Quota {
        folder: usage.folder.clone(),
        change: QuotaOp::Rescan,
    };
    let scans: Vec<_> = select(&call.view(), &call.caller, &filter, None).map(request).collect();
    for batch in scans.chunks(MAX_OPERATIONAL_OPS) {
        propose::commit_operations(&call, &call.caller, batch.to_vec()).await?;
    }
    Ok(Rescan { folders: scans.len() })
}
