//! The state of an account, as Active Directory and OpenLDAP record it.

use argosy_auth::provider::ReasonCode;
use argosy_model::catalog::LdapPreset;
use argosy_model::clock::UnixMillis;
use jiff::civil::DateTime;
use jiff::tz::Offset;

use super::connection::{Entry, Outcome, code};

/// The value of `pwdAccountLockedTime` for a lock that only an administrator can remove.
const PERMANENT_LOCK: &str = "000001010000Z";
/// `ACCOUNTDISABLE` in `userAccountControl`.
const DISABLED_FLAG: i64 = 0x2;
/// `LOCKOUT` in `msDS-User-Account-Control-Computed`.
const LOCKED_FLAG: i64 = 0x10;
/// Milliseconds from 1601, where Windows timestamps start, to 1970.
const WINDOWS_EPOCH_MILLIS: i64 = 11_644_473_600_000;
const DAY_MILLIS: i64 = 86_400_000;

/// The code and the reason of a refusal.
pub(super) type Refusal = (ReasonCode, &'static str);

const WRONG_PASSWORD: Refusal = (ReasonCode::WrongPassword, "the directory rejected the password");
const DISABLED: Refusal = (ReasonCode::AccountDisabled, "the account is disabled in the directory");
const EXPIRED: Refusal = (ReasonCode::AccountExpired, "the account has expired in the directory");
pub(super) const LOCKED: Refusal = (ReasonCode::AccountLocked, "the account is locked in the directory");
pub(super) const MUST_CHANGE: Refusal = (
    ReasonCode::PasswordChangeRequired,
    "the password must be changed in the directory",
);

/// Returns the attributes to read from a user's entry, besides the name and the keys.
pub(super) fn attributes(preset: LdapPreset) -> &'static [&'static str] {
    match preset {
        LdapPreset::ActiveDirectory => &[
            "mail",
            "objectGUID",
            "objectSid",
            "primaryGroupID",
            "userAccountControl",
            "msDS-User-Account-Control-Computed",
            "accountExpires",
        ],
        LdapPreset::Openldap => &[
            "mail",
            "entryUUID",
            "nsAccountLock",
            "pwdAccountLockedTime",
            "pwdPolicySubentry",
            "pwdReset",
            "pwdStartTime",
            "pwdEndTime",
            "shadowExpire",
        ],
    }
}

/// Checks that the account may log in, and returns when it expires. [`is_locked`] checks temporary OpenLDAP locks.
pub(super) fn check(preset: LdapPreset, user: &Entry, now: UnixMillis) -> Result<Option<UnixMillis>, Refusal> {
    let expires_at = match preset {
        LdapPreset::ActiveDirectory => {
            let unreadable = (
                ReasonCode::ProviderDenied,
                "cannot read userAccountControl; grant read access to it",
            );
            if user.number("userAccountControl").ok_or(unreadable)? & DISABLED_FLAG != 0 {
                return Err(DISABLED);
            }
            if user.number("msDS-User-Account-Control-Computed").unwrap_or(0) & LOCKED_FLAG != 0 {
                return Err(LOCKED);
            }

            let ticks = user
                .number("accountExpires")
                .filter(|ticks| ![0, i64::MAX].contains(ticks));
            ticks.map(|ticks| ticks / 10_000 - WINDOWS_EPOCH_MILLIS)
        }
        LdapPreset::Openldap => {
            if is_true(user, "nsAccountLock") || user.text("pwdAccountLockedTime") == Some(PERMANENT_LOCK) {
                return Err(DISABLED);
            }

            // A time that cannot be parsed denies access.
            let start = user.text("pwdStartTime");
            if start.is_some_and(|text| parse_time(text).is_none_or(|start| start > now.0)) {
                return Err((
                    ReasonCode::AccountDisabled,
                    "the account is not valid yet in the directory",
                ));
            }

            let end = user.text("pwdEndTime").map(|text| parse_time(text).unwrap_or(0));
            let days = user.number("shadowExpire").filter(|days| *days >= 0);
            end.into_iter()
                .chain(days.map(|days| days.saturating_mul(DAY_MILLIS)))
                .min()
        }
    };

    match expires_at {
        Some(at) if at <= now.0 => Err(EXPIRED),
        _ => Ok(expires_at.map(UnixMillis)),
    }
}

pub(super) fn is_true(user: &Entry, attribute: &str) -> bool {
    user.text(attribute)
        .is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Returns whether a lock from `locked_at` still holds under any of `policies`. It does if none is known.
///
/// OpenLDAP removes `pwdAccountLockedTime` only at the next successful bind, which a user with a key never makes.
pub(super) fn is_locked(locked_at: &str, policies: &[Entry], now: UnixMillis) -> bool {
    let holds = |policy: &Entry| match (parse_time(locked_at), policy.number("pwdLockoutDuration")) {
        (Some(start), Some(seconds @ 1..)) => now.0 < start.saturating_add(seconds.saturating_mul(1_000)),
        _ => true,
    };
    policies.is_empty() || policies.iter().any(holds)
}

/// Parses a generalized time in UTC, with at least minutes, to milliseconds since 1970. Ignores fractions.
fn parse_time(text: &str) -> Option<i64> {
    let digits = text.strip_suffix('Z')?.split(['.', ',']).next()?;
    let time = DateTime::strptime("%Y%m%d%H%M%S", format!("{digits:0<14}")).ok()?;
    // Only the last day of the year 9999, which stands for "never", is out of range.
    Some(
        Offset::UTC
            .to_timestamp(time)
            .unwrap_or(jiff::Timestamp::MAX)
            .as_millisecond(),
    )
}

/// Interprets a failed bind of a user. Returns `None` if the failure is the server's.
pub(super) fn bind_refusal(outcome: &Outcome) -> Option<Refusal> {
    // Active Directory gives the cause as a Windows error number, for example "data 52e".
    let data = outcome
        .message
        .split_once(", data ")
        .and_then(|(_, rest)| rest.get(..3));
    Some(match (outcome.code, data) {
        (code::INVALID_CREDENTIALS, Some("530")) => (
            ReasonCode::OutsideHours,
            "the directory does not allow a login at this time",
        ),
        (code::INVALID_CREDENTIALS, Some("531")) => (
            ReasonCode::ProviderDenied,
            "the directory limits the account to certain computers",
        ),
        (code::INVALID_CREDENTIALS, Some("532" | "773")) => MUST_CHANGE,
        (code::INVALID_CREDENTIALS, Some("533")) => DISABLED,
        (code::INVALID_CREDENTIALS, Some("701")) => EXPIRED,
        (code::INVALID_CREDENTIALS, Some("775")) | (code::CONSTRAINT_VIOLATION, _) => LOCKED,
        (
            code::INVALID_CREDENTIALS
            | code::INAPPROPRIATE_AUTHENTICATION
            | code::NO_SUCH_OBJECT
            | code::INVALID_DN_SYNTAX,
            _,
        ) => WRONG_PASSWORD,
        (code::UNWILLING_TO_PERFORM, _) => (
            ReasonCode::ProviderDenied,
            "the directory is unwilling to log the user in",
        ),
        _ => return None,
    })
}
