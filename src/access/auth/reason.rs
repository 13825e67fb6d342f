//! Why a login failed or a connection ended, as recorded in the journal.

pub use argosy_events::ReasonCode;
use argosy_model::identity::NoAccount;
use argosy_model::ids::Name;
use argosy_session::CloseReason;

use crate::AuthError;
use crate::provider::ProviderError;
use crate::totp::TotpError;

/// The `reason_code` and `reason` of an event. Neither is sent to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reason {
    /// The reason code.
    pub code: ReasonCode,
    /// The human-readable explanation.
    pub text: String,
    /// The identity provider that refused a login or could not decide on it.
    pub provider: Option<Name>,
}

impl Reason {
    /// Creates a reason.
    pub fn new(code: ReasonCode, text: impl std::fmt::Display) -> Self {
        Self {
            code,
            text: text.to_string(),
            provider: None,
        }
    }
}

impl From<&CloseReason> for Reason {
    fn from(reason: &CloseReason) -> Self {
        let code = match reason {
            CloseReason::Revoked(_) => ReasonCode::Revoked,
            CloseReason::SignedOut => ReasonCode::Success,
            CloseReason::Administrator => ReasonCode::ClosedByAdministrator,
            CloseReason::ServiceDisabled | CloseReason::Stopping => ReasonCode::Shutdown,
        };
        Self::new(code, reason)
    }
}

impl From<&AuthError> for Reason {
    fn from(error: &AuthError) -> Self {
        use AuthError as E;
        let code = match error {
            E::Busy => ReasonCode::Busy,
            E::Stale(_) => ReasonCode::Stale,
            E::Random(_) | E::VerificationFailed => ReasonCode::Internal,
            E::PasswordChangeFailed(_) => ReasonCode::Unavailable,
            E::ServiceRemoved | E::SessionClosed(CloseReason::ServiceDisabled | CloseReason::Stopping) => {
                ReasonCode::Shutdown
            }
            E::SessionClosed(_) | E::PasswordRemoved | E::PasswordChanged | E::PasswordChangedDuringLogin => {
                ReasonCode::Revoked
            }
            E::SecondFactor(TotpError::WrongCode) => ReasonCode::WrongCode,
            E::SecondFactor(TotpError::CodeUsed) => ReasonCode::CodeReused,
            E::SecondFactor(TotpError::NoQuorum) => ReasonCode::NoQuorum,
            E::SecondFactor(TotpError::Unavailable(_)) => ReasonCode::Unavailable,
            E::SecondFactor(_) => ReasonCode::SecondFactorRequired,
            E::NotAdministrator(_) => ReasonCode::Permission,
            E::LocalAdministratorName => ReasonCode::InvalidName,
            E::ConnectionClosing => ReasonCode::LoginAbandoned,
            E::Throttled(_) => ReasonCode::Throttled,
            E::Banned(_) => ReasonCode::Banned,
            E::MustChangePassword(_) | E::PasswordChangeNeedsKey => ReasonCode::PasswordChangeRequired,
            E::UnknownAccount | E::Provider(_, ProviderError::UnknownUser) => ReasonCode::UnknownAccount,
            E::InvalidName => ReasonCode::InvalidName,
            E::Provider(_, ProviderError::Denied { code, .. }) => *code,
            E::Provider(_, ProviderError::Challenge(_)) | E::Challenge(_) => ReasonCode::SecondFactorRequired,
            E::Provider(_, ProviderError::PasswordExpired(_)) => ReasonCode::PasswordChangeRequired,
            E::Provider(_, ProviderError::Unavailable(_)) => ReasonCode::ProviderUnavailable,
            E::NoPassword | E::EmptyPassword | E::WrongPassword => ReasonCode::WrongPassword,
            E::SharingNotAllowed => ReasonCode::Permission,
            E::ShareRevoked | E::ShareMoved | E::TemporaryCredentialDeleted(_) => ReasonCode::Revoked,
            E::ShareExpired | E::TemporaryCredentialExpired(_) => ReasonCode::CredentialExpired,
            E::MixedTemporaryCredentials | E::PasswordChangeWithTemporaryCredential => ReasonCode::MethodNotAllowed,
            E::AccountDisabled => ReasonCode::AccountDisabled,
            E::PartnerDisabled => ReasonCode::PartnerDisabled,
            E::AccountExpired => ReasonCode::AccountExpired,
            E::AccountInactive(_) => ReasonCode::AccountInactive,
            E::AccountNetwork(_) | E::GroupNetwork(..) | E::ServiceNetwork(_) | E::CertificateNetwork(_) => {
                ReasonCode::NetworkNotAllowed
            }
            E::AccountHours(_) | E::GroupHours(..) | E::ServiceHours(_) => ReasonCode::OutsideHours,
            E::ServiceNotInTenant | E::ServiceNotAllowed | E::ProviderNotUsed => ReasonCode::ServiceNotAllowed,
            E::ExternalUserRefused(
                NoAccount::LocalName | NoAccount::TenantPrefix | NoAccount::UnsafeName | NoAccount::AmbiguousName,
            ) => ReasonCode::InvalidName,
            E::ExternalUserRefused(_) => ReasonCode::ProviderDenied,
            E::UnknownKey(_) | E::Key(_) | E::WrongPrincipal(_) | E::WrongSubject(_) | E::AccountMismatch => {
                ReasonCode::UnknownKey
            }
            E::KeyExpired(_) | E::TokenExpired | E::CertificateExpired => ReasonCode::CredentialExpired,
            E::TokenDeleted | E::MalformedToken | E::TokenOfOtherAccount | E::UnknownToken => ReasonCode::InvalidToken,
            E::SshCertificateRevoked(_) | E::CertificateRevoked | E::StaleCrl => ReasonCode::CertificateRevoked,
            E::HostCertificate
            | E::CertificateSignature(_)
            | E::CertificateKey(_)
            | E::NoPrincipal
            | E::CertificateTooLarge
            | E::InvalidSourceAddress
            | E::ForcedCommand
            | E::UnknownCriticalOption(_)
            | E::UntrustedAuthority
            | E::CertificateNotYetValid
            | E::TrustPath(_)
            | E::InvalidCertificate(_) => ReasonCode::InvalidCertificate,
            E::Provider(_, ProviderError::Unsupported)
            | E::PasswordNotAllowed
            | E::KeyNotAllowed
            | E::PasswordAndKeyRequired
            | E::PasswordRequired
            | E::KeyRequired
            | E::DsaNotAllowed
            | E::SignatureAlgorithm(_)
            | E::ClientCertificateRequired
            | E::ClientCertificatesOff
            | E::SessionCertificateMissing
            | E::RepeatedMethod
            | E::Incomplete
            | E::NoCredential => ReasonCode::MethodNotAllowed,
        };

        let provider = match error {
            E::Provider(_, ProviderError::UnknownUser | ProviderError::Unsupported) => None,
            E::Provider(provider, _) => Some(provider.clone()),
            E::Challenge(pending) => Some(pending.prompt.provider.clone()),
            _ => None,
        };

        Self {
            provider,
            ..Self::new(code, error)
        }
    }
}
