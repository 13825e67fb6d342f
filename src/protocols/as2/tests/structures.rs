//! Fuzz targets for BER and CMS alone, of which a damaged message exercises only a small part.

use argosy_model::expansion::ExpansionLimit;

use super::*;
use crate::cms::{Container, SignedData, Trust};

const CONSTRUCTED: u8 = 0x20;

/// Joins the segments of a string with the reader of elements in memory.
fn join_segments(string: ber::Element<'_>) -> Vec<u8> {
    if string.tag & CONSTRUCTED == 0 {
        return string.contents.to_vec();
    }

    let segments = string.children().rest().unwrap();
    segments.into_iter().flat_map(join_segments).collect()
}

/// Reads an element and its descendants, and checks that each can be written and read again.
fn check_tree(element: ber::Element<'_>, levels: usize) {
    let encoded = ber::encode(element.tag, &[element.contents]);
    let decoded = Cursor(&encoded).take_last(element.tag).unwrap();
    assert_eq!(decoded.contents, element.contents);

    if levels > 0 && element.tag & CONSTRUCTED != 0 {
        for child in element.children().rest().unwrap_or_default() {
            check_tree(child, levels - 1);
        }
    }
}

/// The first byte says where the rest is split in two, as a message is between memory and a file.
#[test]
fn fuzz_ber() {
    argosy_fuzz::run("ber", |input| {
        let Some((split, input)) = input.split_first() else {
            return;
        };

        let mut cursor = Cursor(input);
        let element = cursor.any();
        if let Ok(element) = element {
            assert_eq!([element.raw, cursor.0].concat(), input);
            check_tree(element, 20);
        }

        let (start, end) = input.split_at(input.len().min(usize::from(*split)));
        let blob = Blob::concat([start.to_vec().into(), end.to_vec().into()]);
        if let Ok((string, rest)) = ber::split_string(&blob, &spool()) {
            assert_eq!(bytes(&string), join_segments(element.unwrap()));
            assert_eq!(bytes(&rest), cursor.0);
        }
    });
}

/// The corpus has signatures of the fixture `content`, and envelopes with the fixture `signed.eml`.
#[test]
fn fuzz_cms() {
    let mut partner = partner("partner small ecdsa root");
    partner.allow_weak_algorithms = true;
    let trust = Trust::of(&partner, now());
    let identities = [identity("ours")];
    let content = Blob::from(fixture("content"));
    let enveloped = fixture("signed.eml");

    argosy_fuzz::run("cms", |input| {
        if let Ok(data) = SignedData::parse(input)
            && let Ok(signature) = data.verify(&content, &trust)
        {
            assert_eq!(signature.hashed, signature.digest.hash(&content).unwrap().as_ref());
            let _ = data.check_all_fields(&signature, &trust);
        }

        let input = Blob::from(input.to_vec());
        match cms::container(&input) {
            Ok(Container::Encrypted) => {
                if let Ok(decrypted) = cms::decrypt(&input, &identities, &trust, &|_| Ok(()), &spool())
                    && !decrypted.is_malleable
                    && decrypted.problem.is_none()
                {
                    assert_eq!(bytes(&decrypted.content), enveloped);
                }
            }
            Ok(Container::Compressed) => drop(cms::decompress(&input, ExpansionLimit::DEFAULT, &spool())),
            Err(_) => {}
        }
    });
}
