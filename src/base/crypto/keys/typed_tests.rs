//! Keys as mail programs, spreadsheets and editors leave them.

use super::*;

const ED25519: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl";

fn keys_in(text: &str) -> Vec<(String, String)> {
    let entries = split_public_keys(text).unwrap();
    Vec::from_iter(entries.iter().map(|entry| parse_user_key(entry, false).unwrap()))
}

#[test]
fn wrapped_key_is_read_at_any_width() {
    let (algorithm, data) = ED25519.split_once(' ').unwrap();
    let expected = vec![(ED25519.to_owned(), "ann@pc".to_owned()); 2];

    for width in 5..=data.len() {
        let wrapped = Vec::from_iter(data.as_bytes().chunks(width).map(String::from_utf8_lossy)).join("\r\n");
        for text in [
            format!("{algorithm} {wrapped} ann@pc\n"),
            format!("> {algorithm}\u{a0}{} ann@pc\n", wrapped.replace('\n', "\n> ")),
            format!("{algorithm}\n{wrapped}\nann@pc\n"),
        ] {
            assert_eq!(keys_in(&text.repeat(2)), expected, "{text}");
        }
    }
}

#[test]
fn second_key_in_a_line_never_becomes_a_comment() {
    for separator in [",", ", ", "; ", " ann@pc, "] {
        assert_eq!(keys_in(&[ED25519; 3].join(separator)).len(), 3, "{separator}");
    }
    for separator in [" ", " ann@pc from=\"192.0.2.1\" "] {
        let split = split_public_keys(&[ED25519; 2].join(separator));
        assert!(matches!(split, Err(SshKeyError::SharedLine)), "{separator}");
    }
}
