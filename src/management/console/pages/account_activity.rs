//! What the page of an account shows besides its own configuration.

use std::collections::BTreeSet;

use argosy_api::accounts::GetLastLogin;
use argosy_api::files::{AccountFilter, DueTime, ListDeadlines, Period};
use argosy_api::reports::{AtRevision, GetReport, ReportName};
use argosy_api::transfers::{ListTransferStatus, TransferStatus};
use argosy_api::usage::{ListQuotas, QuotaFilter, QuotaUsage};
use argosy_model::catalog::actions::ActionSpec;
use argosy_model::catalog::{Account, EventHandler, Group, Mount, StoragePath, TotpOwner, Transfer};

use crate::objects::list_local;
use crate::prelude::*;

/// Number of due times that are shown.
const RECENT: usize = 8;

/// Maximum number of transfers and of handlers that are examined.
const MAX_OBJECTS: usize = 1000;

/// The due times, transfers and notifications of an account.
#[derive(Default)]
pub struct AccountActivity {
    pub has_second_factor: bool,
    pub last_login: Option<argosy_model::clock::UnixMillis>,
    /// The mounts that it has through a group, with the name of that group.
    pub inherited: Vec<(String, Mount)>,
    pub deadlines: Vec<DueTime>,
    /// Each transfer, and how it concerns the account.
    pub transfers: Vec<(TransferStatus, &'static str)>,
    pub handlers: Vec<Typed<EventHandler>>,
    pub quotas: Vec<QuotaUsage>,
    /// The rows of the report on credentials that have an expiry.
    pub expiring: Vec<Value>,
}

impl AccountActivity {
    /// Collects the parts. Those that need the audit log are empty while it cannot be read.
    pub async fn load(ctx: &Context, account: &Typed<Account>) -> Result<Self> {
        let mut this = Self::default();
        let name = Some(account.name.to_string());
        this.has_second_factor = second_factor(ctx, account.name.as_str()).await.is_ok();
        this.last_login = ctx
            .call(GetLastLogin {
                name: account.name.clone(),
            })
            .await
            .unwrap_or_default()
            .time;
        let mut groups = BTreeSet::new();
        let mut pending = account.spec.groups.clone();
        while let Some(group) = pending.pop() {
            if groups.insert(group.to_string()) {
                let group = ctx.read::<Group>(group.as_str()).await?;
                this.inherited.extend(
                    group
                        .spec
                        .mounts
                        .iter()
                        .filter_map(|mount| Some((group.name.to_string(), mount.for_user(&account.name)?))),
                );
                pending.extend(group.spec.groups.clone());
            }
        }
        let filter = AccountFilter {
            account: name.clone(),
            partner: None,
        };
        if ctx.is_auditor() {
            let report = ctx
                .call(GetReport {
                    report: ReportName::Credentials,
                    period: Period::default(),
                    filter: filter.clone(),
                    at: AtRevision::default(),
                })
                .await;
            this.expiring = report
                .into_iter()
                .flat_map(|report| report.rows)
                .map(Value::Object)
                .filter(|row| row["expires_at"].is_string())
                .collect();
        }
        let period = Period {
            since: Some("7d".to_owned()),
            until: None,
        };
        this.deadlines = ctx
            .call(ListDeadlines { filter, period })
            .await
            .unwrap_or_default()
            .deadlines;
        this.deadlines.truncate(RECENT);
        this.quotas = ctx
            .call(ListQuotas {
                filter: QuotaFilter {
                    account: name,
                    ..QuotaFilter::default()
                },
                page: Paging::default(),
            })
            .await?
            .quotas;

        this.handlers = Typed::all(
            ctx.call(list_local(Kind::EventHandler, first(MAX_OBJECTS)))
                .await?
                .objects,
        )?;
        this.handlers.retain(|handler| {
            let filter = &handler.spec.filter;
            let is_for_all = filter.accounts.is_empty() && filter.groups.is_empty();
            filter.accounts.contains(&account.name)
                || filter.groups.iter().any(|group| groups.contains(group.as_str()))
                || is_for_all && matches!(&handler.spec.action, ActionSpec::Email(email) if email.to_account)
        });

        let mounts = account
            .spec
            .home
            .iter()
            .chain(&account.spec.mounts)
            .chain(this.inherited.iter().map(|(_, mount)| mount));
        let folders = Vec::from_iter(mounts.map(Mount::location));
        let transfers =
            Typed::<Transfer>::all(ctx.call(list_local(Kind::Transfer, first(MAX_OBJECTS))).await?.objects)?;
        for status in ctx.call(ListTransferStatus {}).await?.transfers {
            let transfer = transfers.iter().find(|transfer| transfer.name == status.name);
            this.transfers.extend(
                transfer
                    .and_then(|transfer| relation(&transfer.spec, &folders))
                    .map(|relation| (status, relation)),
            );
        }
        Ok(this)
    }
}

/// Reads the second factor of the account `name`.
pub async fn second_factor(ctx: &Context, name: &str) -> Result<Object> {
    let owner = TotpOwner {
        is_administrator: false,
        provider: None,
        name: name.parse()?,
    };
    ctx.object(Kind::Totp, &owner.to_string()).await
}

fn relation(transfer: &Transfer, folders: &[StoragePath]) -> Option<&'static str> {
    let source = StoragePath::new(transfer.source.storage.name(), &transfer.source.fixed_path());
    if folders
        .iter()
        .any(|folder| source.is_within(folder) || transfer.source.recursive && folder.is_within(&source))
    {
        return Some("Takes its files");
    }
    let mut targets = transfer
        .destinations
        .iter()
        .filter_map(|to| Some(StoragePath::new(to.storage.as_ref()?, &to.path)));
    targets
        .any(|target| folders.iter().any(|folder| target.is_within(folder)))
        .then_some("Delivers to it")
}
