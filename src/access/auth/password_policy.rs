//! Password policy: minimum length, minimum entropy, absence of the account name, history and maximum age.
//!
//! The rules are part of the cluster settings and of groups. Code that sets a password calls this module, and is itself responsible
//! for rejecting or hashing the password.
//!
//! # Entropy estimate
//!
//! Each character contributes log2 of the size of the password's alphabet. That size is the sum over the character
//! classes in use: 26 for lowercase letters, 26 for uppercase letters, 10 for digits, [`PUNCTUATION_CLASS_SIZE`] for
//! other ASCII characters and [`NON_ASCII_CLASS_SIZE`] for the rest.
//!
//! A predictable character contributes only one bit. A character is predictable if it equals or is adjacent to the
//! previous one (`aaa`, `abc`, `321`), completes a three-character sequence that occurred earlier or lies in one of
//! [`KEYBOARD_ROWS`], or is part of one of [`WEAK_WORDS`]. If the password is one such word with only digits and
//! punctuation around it, all its characters are predictable. No dictionary is used, so the estimate is an upper bound.

use argosy_model::catalog::{Account, Object, PasswordHash, PasswordRules, View, inherit};
use argosy_model::clock::UnixMillis;
use zeroize::Zeroizing;

use crate::limits::MIN_ADMINISTRATOR_PASSWORD_CHARS;

/// Number of ASCII characters that are neither letters nor digits.
const PUNCTUATION_CLASS_SIZE: u32 = 33;
/// Assumed number of non-ASCII characters.
const NON_ASCII_CLASS_SIZE: u32 = 100;
/// Words that attackers try first.
const WEAK_WORDS: [&str; 33] = [
    "password",
    "passwort",
    "passw0rd",
    "qwerty",
    "qwertz",
    "azerty",
    "asdfgh",
    "welcome",
    "letmein",
    "admin",
    "login",
    "secret",
    "dragon",
    "monkey",
    "iloveyou",
    "spring",
    "summer",
    "autumn",
    "winter",
    "changeme",
    "fall",
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
/// The keys of the QWERTY, QWERTZ and AZERTY layouts, row after row.
const KEYBOARD_ROWS: [&str; 4] = [
    "1234567890qwertyuiopasdfghjklzxcvbnm",
    "qwertzuiopasdfghjklyxcvbnm",
    "azertyuiopqsdfghjklmwxcvbn",
    "!@#$%^&*()_+",
];

/// Returns a message for each rule that `password` violates. Each message is a clause without a subject, such as `has 5
/// characters, ...`.
///
/// Does not check the password history, because that requires hashing.
pub fn violations(rules: &PasswordRules, password: &str, account: &str) -> Vec<String> {
    let mut violations = Vec::new();
    let length = password.chars().count();
    if length < rules.min_length as usize {
        violations.push(format!(
            "has {length} characters, but at least {} are required",
            rules.min_length
        ));
    }
    if contains_name(password, account) {
        violations.push("must not contain the account name".to_owned());
    }
    let bits = entropy_bits(password);
    if bits < rules.min_entropy {
        violations.push(format!(
            "is too easy to guess (about {bits} bits of entropy, but at least {} are required); use more and \
                 different words",
            rules.min_entropy
        ));
    }
    violations
}

/// Returns the rule that an administrator's `password` violates, in the form of [`violations`]. These rules are fixed.
pub fn administrator_violation(password: &str, administrator: &str) -> Option<String> {
    let length = password.chars().count();
    if length < MIN_ADMINISTRATOR_PASSWORD_CHARS {
        return Some(format!(
            "has {length} characters, but at least {MIN_ADMINISTRATOR_PASSWORD_CHARS} are required"
        ));
    }
    if contains_name(password, administrator) {
        return Some("must not contain the administrator's name".to_owned());
    }

    let is_weak = entropy_bits(password) < PasswordRules::default().min_entropy;
    is_weak.then(|| "is too easy to guess; use more and different words".to_owned())
}

/// Returns `true` if `password` contains `name`, ignoring case. A name of one or two characters matches only a password
/// that is nothing but repetitions of it.
fn contains_name(password: &str, name: &str) -> bool {
    let password = Zeroizing::new(password.to_lowercase());
    let lower_name = name.to_lowercase();
    password.contains(&lower_name)
        && (name.chars().count() >= PasswordRules::MIN_NAME_CHARS
            || password.trim_start_matches(&lower_name).is_empty())
}

/// Returns the violation message for a reused password.
pub fn reuse_violation(rules: &PasswordRules) -> String {
    match rules.history_count {
        0 => "must differ from the current password".to_owned(),
        count => format!("must differ from the current password and the previous {count}"),
    }
}

/// Returns the hashes that a new password must not match: the current one and up to `history_count` previous ones.
pub fn recent_hashes<'a>(rules: &PasswordRules, account: &'a Account) -> impl Iterator<Item = &'a PasswordHash> {
    let previous = account
        .password_state
        .previous_hashes
        .iter()
        .take(rules.history_count as usize);
    account.password.iter().chain(previous)
}

/// Returns the reason why `account` must change its password before it can log in, or `None` if no change is required.
pub fn required_change_reason(view: &View, account: &Object<Account>, now: UnixMillis) -> Option<String> {
    let state = &account.spec.password_state;
    if state.must_change {
        return Some("the password must be changed".to_owned());
    }
    let max_age = inherit::password_rules(view, &account.spec).max_age?;
    state
        .requires_change(Some(max_age), now)
        .then(|| format!("the password is older than {max_age} and must be changed"))
}

/// Estimates the entropy of `password` in bits, rounded down.
fn entropy_bits(password: &str) -> u32 {
    let lower: Vec<char> = password
        .chars()
        .map(|character| character.to_ascii_lowercase())
        .collect();
    let mut predictable = vec![false; lower.len()];
    for (index, pair) in lower.windows(2).enumerate() {
        let step = i64::from(u32::from(pair[1])) - i64::from(u32::from(pair[0]));
        predictable[index + 1] |= step.abs() <= 1;
    }

    for end in 3..lower.len() {
        let last = &lower[end - 2..=end];
        predictable[end] |= lower[..end].windows(3).any(|earlier| earlier == last);
    }

    for (index, keys) in lower.windows(3).enumerate() {
        predictable[index + 2] |= is_keyboard_run(keys);
    }

    let stem = password.trim_matches(|character: char| character.is_ascii() && !character.is_ascii_alphabetic());
    if WEAK_WORDS.iter().any(|word| word.eq_ignore_ascii_case(stem)) {
        predictable.fill(true);
    }

    for word in WEAK_WORDS {
        let word: Vec<char> = word.chars().collect();
        for (index, found) in lower.windows(word.len()).enumerate() {
            if found == word {
                predictable[index..index + word.len()].fill(true);
            }
        }
    }

    let bits: f64 = f64::from(alphabet_size(password)).log2();
    let sum: f64 = predictable
        .iter()
        .map(|predictable| if *predictable { 1.0 } else { bits })
        .sum();
    sum as u32
}

/// Returns whether `keys` follow each other in one of [`KEYBOARD_ROWS`], in either direction.
fn is_keyboard_run(keys: &[char]) -> bool {
    let mut runs = KEYBOARD_ROWS.iter().flat_map(|row| row.as_bytes().windows(keys.len()));
    runs.any(|run| {
        let run = run.iter().copied().map(char::from);
        run.clone().eq(keys.iter().copied()) || run.rev().eq(keys.iter().copied())
    })
}

/// Returns the combined size of the character classes used in `password`, and at least 2.
fn alphabet_size(password: &str) -> u32 {
    let size_if_used = |in_class: fn(&char) -> bool, size: u32| {
        if password.chars().any(|character| in_class(&character)) {
            size
        } else {
            0
        }
    };
    let size = size_if_used(char::is_ascii_lowercase, 26)
        + size_if_used(char::is_ascii_uppercase, 26)
        + size_if_used(char::is_ascii_digit, 10)
        + size_if_used(
            |character| character.is_ascii() && !character.is_ascii_alphanumeric(),
            PUNCTUATION_CLASS_SIZE,
        )
        + size_if_used(|character| !character.is_ascii(), NON_ASCII_CLASS_SIZE);
    size.max(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entropy_reflects_alphabet_and_predictability() {
        for (password, bits) in [
            ("", 0),
            ("aaaaaaaaaaaaaaaaaaaa", 23),
            ("abcdefghijklmnopqrst", 23),
            ("password", 8),
            ("Password1!", 10),
            ("tkvxwpzb", 33),
            ("correct horse battery", 104),
            ("pwvxpwvxpwvx", 30),
            ("\u{e9}\u{e8}\u{fc}\u{f6}", 20),
        ] {
            assert_eq!(entropy_bits(password), bits, "{password}");
        }
    }

    #[test]
    fn rejects_password_that_contains_account_name() {
        for (account, password, is_rejected) in [
            ("alice", "xx-ALICE-2031!", true),
            ("Alice", "tkvx alice wpzb", true),
            ("bob", "tkvx bob wpzb", true),
            ("j\u{f6}rg", "tkvx J\u{d6}RG wpzb", true),
            ("alice", "tkvx alic wpzb", false),
            ("al", "a tall tale of wpzb", false),
            ("al", "alALalALalAL", true),
        ] {
            let expected = Vec::from_iter(is_rejected.then_some("must not contain the account name"));
            let rules = PasswordRules {
                min_entropy: 0,
                ..PasswordRules::default()
            };
            let found = violations(&rules, password, account);
            assert_eq!(found, expected, "{account}: {password}");
        }
    }

    #[test]
    fn accounts_and_administrators_need_twelve_unpredictable_characters() {
        for (password, is_accepted) in [
            ("tkvxwpzbqm\u{e9}", false),
            ("tkvxwpzbqmd\u{e9}", true),
            ("correct horse", true),
            ("password1234", false),
            ("Password1234!", false),
            ("aaaaaaaaaaaa", false),
            ("123456789012", false),
            ("qwertyuiop12", false),
            ("qwertyuiopas", false),
            ("mnbvcxzlkjhg", false),
            ("Winter2027!!", false),
            ("#2027October", false),
            ("Winter-harbor-2027", true),
        ] {
            let found = violations(&PasswordRules::default(), password, "alice");
            assert_eq!(found.is_empty(), is_accepted, "{password}");
            assert_eq!(
                administrator_violation(password, "anna").is_none(),
                is_accepted,
                "{password}"
            );
        }
    }

    #[test]
    fn reports_every_violation() {
        let rules = PasswordRules {
            min_length: 10,
            min_entropy: 40,
            max_age: None,
            history_count: 0,
        };
        assert_eq!(violations(&rules, "tkvx wpzb Qj5", "alice"), Vec::<String>::new());
        let both = violations(&rules, "password", "alice");
        assert_eq!(both.len(), 2, "{both:?}");
        assert!(both[0].contains("8 characters") && both[1].contains("bits"), "{both:?}");
        // Length is measured in characters, not bytes.
        assert_eq!(
            violations(&rules, "\u{e9}\u{fc}\u{f6}\u{e0}\u{ea}\u{f9}\u{e7}", "alice").len(),
            1
        );
    }
}
