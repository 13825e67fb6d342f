//! Checks that a provider will read a name or a password as Argosy does.

use argosy_util::text::is_hidden;
use unicode_normalization::is_nfkc;

use super::{LoginAttempt, LoginCredential, ProviderError, ReasonCode};

/// Returns whether string preparation removes `character` (RFC 4518, section 2.2).
fn is_dropped(character: char) -> bool {
    is_hidden(character)
        || matches!(character,
            '\u{34f}' | '\u{6dd}' | '\u{70f}' | '\u{1806}' | '\u{180b}'..='\u{180d}' | '\u{fe00}'..='\u{fe0f}'
            | '\u{fffc}' | '\u{1d173}'..='\u{1d17a}')
}

/// Returns whether `password` can be sent without becoming empty or another password.
///
/// RADIUS pads with NUL, and many servers stop at a NUL or a line break, or trim. To a directory, an empty password is an
/// anonymous bind. U+FFFD stands for any bytes from a client that were not UTF-8.
pub fn is_sendable_password(password: &str) -> bool {
    let is_altered = |character: char| character.is_control() || character == char::REPLACEMENT_CHARACTER;
    let is_blank = |character: char| character.is_whitespace() || is_dropped(character);
    !password.contains(is_altered) && !password.chars().all(is_blank)
}

/// Returns whether string preparation changes only the case of `username`, also after a domain has been removed.
///
/// Any other spelling would escape the bans and the lockout of the name that it becomes.
pub(crate) fn is_sendable_name(username: &str) -> bool {
    let is_altered = |character: char| {
        character.is_whitespace() || is_dropped(character) || character == char::REPLACEMENT_CHARACTER
    };
    let mut words = username.split(['\\', '@', ' ']);
    words.all(|word| !word.is_empty() && !word.contains(is_altered)) && is_nfkc(username)
}

/// Checks an attempt in its final form, after a one-time code has been split off.
pub(super) fn check(attempt: &LoginAttempt) -> Result<(), ProviderError> {
    if !is_sendable_name(&attempt.username) {
        let reason = "the name was not sent, because the provider could read it as another name";
        return Err(ProviderError::denied(ReasonCode::InvalidName, reason, None));
    }
    if let LoginCredential::Password(password) = &attempt.credential
        && !is_sendable_password(password)
    {
        if attempt.allows_blank() && password.bytes().all(|byte| byte == b' ') {
            return Ok(());
        }
        let reason = "the password was not sent, because it is blank, has a control character or is not UTF-8";
        return Err(ProviderError::denied(ReasonCode::WrongPassword, reason, None));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use argosy_model::ids::Name;

    use super::*;
    use crate::provider::Challenge;

    #[test]
    fn only_the_response_to_a_challenge_with_state_may_be_blank() {
        for (state, password, is_sent) in [
            (None, "", false),
            (Some(""), "", false),
            (Some(""), " ", false),
            (Some("state"), "", true),
            (Some("state"), " ", true),
            (Some("state"), "\0", false),
        ] {
            let attempt = LoginAttempt {
                username: "ann".to_owned(),
                credential: LoginCredential::Password(zeroize::Zeroizing::new(password.to_owned())),
                challenge: state.map(|state: &str| Challenge {
                    text: "Press Enter".to_owned(),
                    server: None,
                    state: state.as_bytes().to_vec(),
                    round: 1,
                }),
                protocol: "sftp",
                service: Name::parse("sftp").unwrap(),
                peer: "192.0.2.1:1024".parse().unwrap(),
            };
            assert_eq!(check(&attempt).is_ok(), is_sent, "{state:?} {password:?}");
        }
    }

    #[test]
    fn ordinary_names_and_passwords_are_sendable() {
        for name in [
            "Ann Lee",
            "CORP\\ann",
            "ann@example.org",
            "J\u{fc}rgen",
            "\u{5c71}\u{7530}",
        ] {
            assert!(is_sendable_name(name), "{name}");
        }
        for password in [" two  words ", "p\u{e4}ss\u{b2}", "\u{2764}\u{fe0f}"] {
            assert!(is_sendable_password(password), "{password}");
        }
    }
}
