//! Decides which account, tenant and other object an event belongs to.

use argosy_model::catalog::{BackupSchedule, Kind, ObjectId, View};
use argosy_model::ids::Name;
use serde::Serialize;

use crate::partners::{self, RelatedPartner};
use crate::{Event, Requester};

/// The objects that an event belongs to, as they were when it was recorded.
///
/// An event outlasts them, and others may take their names. So compare these IDs to decide whose it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Attribution {
    /// The name of the tenant, for display and for searches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Name>,
    /// The tenant. Its administrators and event handlers get no other events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant_id: Option<ObjectId>,
    /// The name of the partner of the account, transfer or other object. For a shared transfer, it is the partner at the
    /// only destination that the event is about, or else at the source.
    // `json::render` writes it, because some events have this field themselves.
    #[serde(skip)]
    pub partner: Option<Name>,
    /// The ID of that partner.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partner_id: Option<ObjectId>,
    /// The partners from and to which a file goes, or whose objects one change affects. See [`Self::partners`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub related_partners: Vec<RelatedPartner>,
    /// The local account in the field `account`, or the sender of a file that a transfer handles.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account_id: Option<ObjectId>,
    /// The transfer, `expected-file`, event handler, storage or other object that the event is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object_id: Option<ObjectId>,
}

impl Attribution {
    /// Looks up the objects of `event` in `view`.
    pub fn new(event: &Event, view: &View) -> Self {
        let mut attribution = Self {
            account_id: event.other_account(view),
            object_id: event.failed_object(view),
            ..Self::default()
        };
        attribution.add_partners(event, view);

        let Some((kind, name)) = event.subject() else {
            return attribution;
        };

        let objects = view.objects(kind);
        match kind {
            Kind::Account => attribution.account_id = objects.id(name),
            Kind::Tenant => {}
            _ => attribution.object_id = objects.id(name),
        }

        let tenant = match kind {
            _ if view.tenants.is_empty() => None,
            Kind::Tenant => view.tenants.get(name),
            _ => objects.tenant(name).and_then(|tenant| view.tenants.get(&tenant)),
        };
        attribution.tenant = tenant.map(|tenant| tenant.name.clone());
        attribution.tenant_id = tenant.map(|tenant| tenant.id);

        attribution
    }

    /// Like [`new`](Self::new), for an event about the object `id`. If that has been deleted, its name counts for nothing.
    pub fn for_object(event: &Event, view: &View, id: ObjectId) -> Self {
        let mut current = Self::new(event, view);
        if matches!(event, Event::CredentialExpiring { account: None, .. }) {
            current.assign(partners::of_credential(view, id));
        }
        match event.subject() {
            None | Some((Kind::Tenant, _)) => current,
            _ if current.account_id == Some(id) || current.object_id == Some(id) => current,
            Some((Kind::Account, _)) => Self {
                account_id: Some(id),
                ..Self::default()
            },
            Some(_) => Self {
                account_id: event.tracking().and_then(|tracking| tracking.sender_id),
                object_id: Some(id),
                ..Self::default()
            },
        }
    }

    /// Returns the ID of the object that `KIND/NAME`, or the ID of a job, refers to in `view`.
    pub fn object_named(subject: &str, view: &View) -> Option<ObjectId> {
        let (prefix, name) = subject.split_once('/')?;
        let kind = if prefix == BackupSchedule::JOB_KIND {
            Kind::BackupSchedule
        } else {
            Kind::ALL.into_iter().find(|kind| kind.as_str() == prefix)?
        };
        view.objects(kind).id(name)
    }
}

impl Event {
    /// Returns whether the event has its own field `partner`.
    pub(crate) fn names_partner(&self) -> bool {
        let is_alert = matches!(
            self,
            Self::AlertOpened { .. } | Self::AlertEnded { .. } | Self::AlertDismissed { .. }
        );
        !is_alert && matches!(self.subject(), Some((Kind::Partner, _)))
    }

    /// Returns the object of a failure that belongs to no tenant.
    fn failed_object(&self, view: &View) -> Option<ObjectId> {
        match self {
            Self::GatewayDown { gateway, .. } => view.objects(Kind::Gateway).id(gateway.as_str()),
            Self::ServiceFailed { service, .. } => view.objects(Kind::Service).id(service.as_str()),
            Self::JobFailed { job, .. } => Attribution::object_named(job, view),
            _ => None,
        }
    }

    /// Returns the account of an event whose [subject](Self::subject) is not an account.
    fn other_account(&self, view: &View) -> Option<ObjectId> {
        let name = match self {
            Self::FileOperation(_) => return None,
            Self::As2Received { account, .. } => account,
            Self::DeadlineWarning { progress }
            | Self::DeadlineMissed { progress }
            | Self::DeadlineRecovered { progress }
            | Self::DeadlineMet { progress } => progress.account.as_ref()?,
            Self::CatalogChanged { requester, .. }
            | Self::ChangeRejected { requester, .. }
            | Self::ChangeOutcomeUnknown { requester, .. } => requester.account.as_ref()?,
            _ => return self.tracking()?.sender_id,
        };
        view.objects(Kind::Account).id(name.as_str())
    }

    /// Returns the object that the event is about. An event that is not listed here belongs to no tenant.
    #[rustfmt::skip]
    pub(crate) fn subject(&self) -> Option<(Kind, &str)> {
        if let Some(file) = self.handled_file() {
            return Some((Kind::Tenant, file.tenant.as_ref()?.as_str()));
        }

        Some(match self {
            Self::FileOperation(operation) if operation.details.provider.is_none() => (Kind::Account, operation.account.as_str()),
            Self::CatalogChanged { tenant, .. }
            | Self::PartnerFilesProcessed { tenant, .. }
            | Self::ChangeRequested { tenant, .. }
            | Self::ChangeRequestClosed { tenant, .. } => (Kind::Tenant, tenant.as_ref()?.as_str()),

            Self::LoginAccepted { account, provider: None, .. }
            | Self::SessionEnded { account, provider: None, .. }
            | Self::FailuresSummarized { account, provider: None, .. }
            | Self::AccountThrottled { account, provider: None, .. }
            | Self::QuotaExceeded { account, provider: None, .. }
            | Self::ShareCreated { account, provider: None, .. }
            | Self::ShareDenied { account, provider: None, .. }
            | Self::ShareMailed { account, provider: None, .. }
            | Self::ShareConfirmed { account, provider: None, .. }
            | Self::ShareRevoked { requester: Requester { account: Some(account), .. }, provider: None, .. }
            | Self::CredentialChanged { account, provider: None, .. }
            | Self::InvitationSent { account, .. }
            | Self::PasswordRehashed { account, .. }
            | Self::AccountFolderCreated { owner: account, .. } => (Kind::Account, account.as_str()),
            Self::LoginFailed { account, provider: None, .. }
            | Self::PasswordResetRequested { account, .. }
            | Self::CredentialExpiring { account: Some(account), .. }
            | Self::QuotaNearlyFull { account: Some(account), .. }
            | Self::ReminderSent { account, .. } => (Kind::Account, account.as_str()),
            Self::SecondFactorChanged { owner, .. } | Self::RecoveryCodeUsed { owner, .. } => {
                (Kind::Account, owner.as_str().strip_prefix("account:")?)
            }

            Self::TransferStep { transfer, .. }
            | Self::TransferBlocked { transfer, .. }
            | Self::TransferRecovered { transfer }
            | Self::TransferRunFinished { transfer, .. }
            | Self::TransferRequested { transfer, .. } => (Kind::Transfer, transfer.as_str()),
            Self::DeadlineWarning { progress }
            | Self::DeadlineMissed { progress }
            | Self::DeadlineRecovered { progress }
            | Self::DeadlineMet { progress } => (Kind::ExpectedFile, progress.deadline.as_str()),

            Self::KeySwitched { kind, name, .. } => (Kind::parse(kind)?, name.as_str()),
            Self::AlertOpened { kind, name, .. }
            | Self::AlertEnded { kind, name, .. }
            | Self::AlertDismissed { kind, name, .. } => (Kind::parse(kind)?, name.as_str()),
            Self::HandlerFailed { handler, .. }
            | Self::HandlerRecovered { handler }
            | Self::HandlerDeadLetter { handler, .. }
            | Self::HandlerEventsExpired { handler, .. }
            | Self::HandlerTested { handler, .. } => (Kind::EventHandler, handler.as_str()),
            Self::StorageUnhealthy { storage, .. }
            | Self::StorageRecovered { storage }
            | Self::StorageBanner { storage, .. }
            | Self::StorageListed { storage, .. }
            | Self::StorageTested { storage, .. }
            | Self::FileUndecryptable { storage, .. } => (Kind::Storage, storage.as_str()),
            Self::As2Received { message, .. }
            | Self::As2Sent { message, .. }
            | Self::As2ReceiptReceived { message, .. }
            | Self::As2ReceiptSent { message, .. } => (Kind::Partner, message.partner.as_str()),
            Self::As2Rejected { partner: Some(partner), .. } | Self::As2PartnerTested { partner, .. } => (Kind::Partner, partner.as_str()),
            _ => (Kind::Transfer, self.transferred_file()?.transfer.as_str()),
        })
    }
}
