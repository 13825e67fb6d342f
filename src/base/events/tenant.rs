//! Decides which tenant an event belongs to. The administrators of a tenant see no other events.

use argosy_model::catalog::{Kind, View};
use argosy_model::ids::Name;

use crate::{Event, Requester};

impl Event {
    /// Returns the tenant of the object that the event is about. An event that is not listed here belongs to none.
    #[rustfmt::skip]
    pub(crate) fn tenant(&self, view: &View) -> Option<Name> {
        let (kind, name) = match self {
            _ if view.tenants.is_empty() => return None,
            Self::FileOperation(operation) if operation.details.provider.is_none() => (Kind::Account, operation.account.as_str()),
            Self::CatalogChanged { tenant, .. }
            | Self::ChangeRequested { tenant, .. }
            | Self::ChangeRequestClosed { tenant, .. } => return tenant.clone(),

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

            Self::TransferDelivered { file }
            | Self::TransferCompleted { file, .. }
            | Self::TransferSkipped { file, .. }
            | Self::TransferRetrying { file, .. }
            | Self::TransferFailed { file, .. }
            | Self::TransferInDoubt { file, .. }
            | Self::TransferResending { file, .. }
            | Self::FileFound { file } => (Kind::Transfer, file.transfer.as_str()),
            Self::TransferStep { transfer, .. }
            | Self::TransferBlocked { transfer, .. }
            | Self::TransferRecovered { transfer }
            | Self::TransferRunFinished { transfer, .. }
            | Self::TransferRequested { transfer, .. } => (Kind::Transfer, transfer.as_str()),
            Self::DeadlineWarning { progress }
            | Self::DeadlineMissed { progress }
            | Self::DeadlineRecovered { progress }
            | Self::DeadlineMet { progress } => (Kind::ExpectedFile, progress.deadline.as_str()),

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
            | Self::As2ReceiptSent { message, .. } => (Kind::As2Partner, message.partner.as_str()),
            Self::As2Rejected { partner: Some(partner), .. } | Self::As2PartnerTested { partner, .. } => (Kind::As2Partner, partner.as_str()),
            _ => return None,
        };
        view.objects(kind).tenant(name)
    }
}
