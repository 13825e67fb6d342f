//! Says what a change to the configuration will do. `docs/reference/findings.md` lists what is reported.
//!
//! [`review`] is a pure function of the states before and after the change. The dry run, the commit, a change request and
//! `doctor` therefore agree with each other, on every node. It refuses nothing: that is for the rules of the catalog.

mod access;
mod archive;
mod connections;
mod files;
mod findings;
mod mounts;
mod notifications;
mod report;
mod restrictions;
mod routes;
#[cfg(test)]
mod tests;
mod transfers;
mod trust;
pub mod undeliverable;

use std::sync::Arc;

use argosy_api::Problem;
use argosy_api::changes::AccessReview;
use argosy_api::findings::{Finding, FindingCode};
use argosy_model::catalog::tables::removals::FileRequest;
use argosy_model::catalog::{Kind, ObjectKey, TenantSet, Transaction, View};

pub use self::findings::Findings;
pub use self::mounts::others_in;
use self::report::Report;
pub use self::trust::issued_passwords;

/// A step from one state of the whole cluster to another.
#[derive(Clone)]
pub struct Change {
    /// The state before it.
    pub before: Arc<View>,
    /// The state after it.
    pub after: Arc<View>,
    /// The objects in which the two differ.
    pub keys: Vec<ObjectKey>,
    /// What it asks for the files of deleted partners and accounts.
    pub file_requests: Vec<FileRequest>,
    /// The tenants to which the reader of the review is limited. No other object is named.
    pub tenants: Option<TenantSet>,
}

impl Change {
    /// Describes what `transaction` makes of `before`.
    pub fn new(before: Arc<View>, transaction: &Transaction, tenants: Option<&TenantSet>) -> Result<Self, Problem> {
        let mut after = before.after(transaction).map_err(Problem::internal)?;

        let revoked = before.revoked_by_reset(transaction);
        for key in &revoked {
            after.substitute(key, None).map_err(Problem::internal)?;
        }
        for name in before.accounts_losing_links(transaction) {
            after
                .operational
                .shares
                .remove_account(&name.clone().into(), &mut Vec::new());
        }

        let spec = |view: &View, key: &ObjectKey| view.object(key).map(|object| object.spec);
        let mut keys = Vec::from_iter(transaction.keys().filter(|key| spec(&before, key) != spec(&after, key)));
        keys.extend(revoked);
        keys.sort();

        Ok(Self {
            before,
            after: Arc::new(after),
            keys,
            file_requests: transaction.file_requests.clone(),
            tenants: tenants.cloned(),
        })
    }

    /// Returns the two states as the reader sees them.
    pub fn visible(&self) -> [Arc<View>; 2] {
        [&self.before, &self.after].map(|view| match &self.tenants {
            Some(tenants) => Arc::new(view.for_tenants(tenants)),
            None => view.clone(),
        })
    }
}

/// What follows from a change.
pub struct Review {
    /// The effects that its fields do not show.
    pub findings: Findings,
    /// The details of what users may do.
    pub access: AccessReview,
}

/// Reviews `change`. This takes long if it affects many accounts.
///
/// # Errors
/// Fails if it has too many different effects on access.
pub fn review(change: &Change) -> Result<Review, Problem> {
    let views = change.visible();
    let mut report = Report::new(change, views.each_ref());

    let access = report.access()?;
    for key in &change.keys {
        report.object(key);
    }
    report.unlisted_users();
    report.files();

    Ok(Review {
        findings: report.findings,
        access,
    })
}

/// Reviews the partners and transfers of `view` as if they were new, and returns what is a fault for as long as it lasts.
pub fn lasting_faults(view: &Arc<View>) -> Vec<Finding> {
    let partners = view.partners.keys().map(|name| ObjectKey::new(Kind::Partner, name));
    let transfers = view.transfers.keys().map(|name| ObjectKey::new(Kind::Transfer, name));
    let change = Change {
        before: Arc::default(),
        after: view.clone(),
        keys: partners.chain(transfers).collect(),
        file_requests: Vec::new(),
        tenants: None,
    };

    let mut report = Report::new(&change, [&change.before, &change.after]);
    for key in &change.keys {
        report.object(key);
    }

    let mut findings = report.findings.finish();
    findings.retain(|finding| matches!(finding.code, FindingCode::CompetingTransfers | FindingCode::QuotaGap));
    findings
}
