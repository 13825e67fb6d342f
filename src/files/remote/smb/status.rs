//! The meaning of the library's errors and of the server's status codes (MS-ERREF, section 2.3.1).

use argosy_util::error::Message;
use smb2::Error;
use smb2::types::status::NtStatus;

use crate::client::{RemoteError, printable};

const QUOTA_EXCEEDED: NtStatus = NtStatus(0xC000_0044);
const MEDIA_WRITE_PROTECTED: NtStatus = NtStatus(0xC000_00A2);
const NAME_TOO_LONG: NtStatus = NtStatus(0xC000_0106);
const NTLM_BLOCKED: NtStatus = NtStatus(0xC000_0418);
const DISK_QUOTA_EXCEEDED: NtStatus = NtStatus(0xC000_0802);

impl From<NtStatus> for RemoteError {
    fn from(status: NtStatus) -> Self {
        match status {
            NtStatus::NO_SUCH_FILE
            | NtStatus::OBJECT_NAME_NOT_FOUND
            | NtStatus::OBJECT_PATH_NOT_FOUND
            | NtStatus::DELETE_PENDING => Self::NotFound,
            NtStatus::OBJECT_NAME_COLLISION => Self::Exists,
            NtStatus::SHARING_VIOLATION | NtStatus::FILE_LOCK_CONFLICT => Self::InUse,
            NtStatus::DISK_FULL | QUOTA_EXCEEDED | DISK_QUOTA_EXCEEDED => Self::Full,
            NtStatus::ACCESS_DENIED | NtStatus::CANNOT_DELETE | MEDIA_WRITE_PROTECTED => {
                Self::Denied(status.to_string())
            }
            NtStatus::OBJECT_NAME_INVALID | NAME_TOO_LONG => {
                Self::InvalidName("the share refuses the name as invalid or too long".into())
            }
            NtStatus::PATH_NOT_COVERED => Self::Unsupported("DFS links"),
            NtStatus::STOPPED_ON_SYMLINK => Self::Unsupported("symbolic links"),
            _ if ends_session(status) => Self::Unreachable("the remote server has ended the session".into()),
            _ => Self::Failed(status.to_string()),
        }
    }
}

impl From<Error> for RemoteError {
    fn from(error: Error) -> Self {
        match error {
            Error::Protocol { status, .. } => status.into(),
            Error::Io(error) => error.into(),
            Error::InvalidData { message } | Error::Auth { message } => {
                Self::Protocol(Message::new(printable(message.as_bytes())))
            }
            Error::SignatureInvalid { .. } => Self::Protocol("its signature is missing or wrong".into()),
            Error::ShareRedirected { .. } => Self::Settings("the share is on another server of its cluster".into()),
            Error::Disconnected | Error::SessionExpired => {
                Self::Unreachable("the connection to the remote server was closed".into())
            }
            _ => Self::Unreachable("timed out waiting for the remote server".into()),
        }
    }
}

/// Returns whether no further request on the connection can succeed.
pub(super) fn ends_session(status: NtStatus) -> bool {
    matches!(status, NtStatus::USER_SESSION_DELETED | NtStatus::NETWORK_NAME_DELETED)
}

/// Converts the failure of a login.
pub(super) fn login_error(error: Error) -> RemoteError {
    let hint = "a domain user is `DOMAIN\\user`";
    let status = match error {
        Error::Protocol { status, .. } => status,
        Error::GuestSessionRefused { .. } => {
            let reason = "the user name or the password is wrong, and the server offered only guest access";
            return RemoteError::LoginRefused(Message::hinted(reason, hint));
        }
        error => return RemoteError::LoginFailed(Message::new(RemoteError::from(error).to_string())),
    };

    RemoteError::LoginRefused(match status {
        NtStatus::LOGON_FAILURE => Message::hinted("the user name or the password is wrong", hint),
        NtStatus::PASSWORD_EXPIRED | NtStatus::PASSWORD_MUST_CHANGE => "the password has expired".into(),
        NtStatus::ACCOUNT_DISABLED | NtStatus::ACCOUNT_EXPIRED => "the user is disabled or has expired".into(),
        NtStatus::ACCOUNT_LOCKED_OUT => "the user is locked out".into(),
        NtStatus::ACCOUNT_RESTRICTION | NtStatus::INVALID_LOGON_HOURS | NtStatus::INVALID_WORKSTATION => {
            "the user may not log in at this time, from this computer or with NTLM".into()
        }
        NtStatus::NOT_SUPPORTED | NTLM_BLOCKED => {
            "the server does not allow NTLM, and Kerberos is not supported".into()
        }
        _ => return RemoteError::LoginFailed(Message::new(status.to_string())),
    })
}

/// Converts the failure to connect to `share`. The result is never an error of a single file.
pub(super) fn share_error(error: Error, share: &str) -> RemoteError {
    let Error::Protocol { status, .. } = error else {
        return error.into();
    };

    match status {
        NtStatus::BAD_NETWORK_NAME => RemoteError::Settings(Message::hinted(
            format!("the server has no share `{share}`"),
            "for a DFS path, name the file server and the share that it leads to",
        )),
        NtStatus::ACCESS_DENIED => {
            RemoteError::Settings(Message::new(format!("the user may not use the share `{share}`")))
        }
        _ => RemoteError::Unreachable(Message::new(format!("the share `{share}` is unavailable: {status}"))),
    }
}
