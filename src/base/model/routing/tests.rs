use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::catalog::testing::object;
use crate::catalog::{ObjectId, Partner};

fn rule() -> PartnerKey {
    PartnerKey::parse("edi,xml=cac:Buyer/ID,json=buyer.id").unwrap()
}

fn read_with(rule: &PartnerKey, content: impl AsRef<[u8]>) -> Result<Vec<String>, RoutingError> {
    let mut keys = Keys::default();
    keys.read(rule, &mut content.as_ref())?;
    Ok(keys.found.iter().map(Key::to_string).collect())
}

fn read(content: impl AsRef<[u8]>) -> Result<Vec<String>, RoutingError> {
    read_with(&rule(), content)
}

fn x12(receiver: &str) -> String {
    format!(
        "ISA*00*          *00*          *ZZ*US             *ZZ*{receiver:15}*270108*1200*U*00401*000000007*0*P*>~\
         GS*IN*US*THEM*20270108*1200*1*X*004010~N1*BY*ISA TOOLS~GE*1*1~IEA*1*000000007~"
    )
}

fn edifact(receiver: &str) -> String {
    format!("UNA:+.? 'UNB+UNOC:3+US?+1:14+{receiver}:14+270108:1200+77'FTX+AAI+++it?'UNB+s'UNZ+1+77'")
}

fn wrap(text: &str, width: usize) -> Vec<u8> {
    Vec::from_iter(text.as_bytes().chunks(width)).join(&b"\r\n"[..])
}

#[test]
fn finds_the_key_however_the_file_was_saved() {
    let xml = r#"<?xml version="1.0"?><!DOCTYPE a><i xmlns:b="u"><Seller><ID>1</ID></Seller>
        <b:Buyer><b:ID scheme="x"> A&amp;<![CDATA[B]]> </b:ID></b:Buyer></i>"#;

    for (content, key) in [
        (x12("ACME"), "ZZ:ACME"),
        (x12("ACME").replace('~', "~\r\n"), "ZZ:ACME"),
        (x12("ACME").replace('~', "\r\n"), "ZZ:ACME"),
        (x12("ACME").replace('~', "\n").replace('*', "|"), "ZZ:ACME"),
        (x12("ACME").replace("  ", "") + "\u{1a}", "ZZ:ACME"),
        (x12("ACME").repeat(2), "ZZ:ACME"),
        (edifact("401"), "14:401"),
        (edifact("401")[9..].to_owned(), "14:401"),
        (edifact("401").replace('+', "|").replace(':', "^"), "14:401"),
        (xml.to_owned(), "A&B"),
        ("<Buyer><ID>1<br/>2</ID></Buyer>".to_owned(), "12"),
        (r#"{"seller": {"id": 1.5}, "buyer": {"id": 42}}"#.to_owned(), "42"),
        (r#"[{"buyer": {"id": "a"}}, {"buyer": {"id": " a"}}]"#.to_owned(), "a"),
    ] {
        let marked = format!("\u{feff}\r\n{content}\r\n");
        let utf_16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));

        for saved in [content.as_bytes(), marked.as_bytes(), &utf_16] {
            assert_eq!(read(saved), Ok(vec![key.to_owned()]), "{content}");
        }
    }

    let attribute = PartnerKey::parse("xml=/i/@to").unwrap();
    assert_eq!(read_with(&attribute, r#"<i to="7"><i to="8"/></i>"#).unwrap(), ["7"]);
}

#[test]
fn reads_a_key_in_the_declared_encoding_and_never_guesses() {
    let document =
        |declaration: &str, id: &[u8]| [declaration.as_bytes(), b"<Buyer><ID>", id, b"</ID></Buyer>"].concat();
    let latin = document(r#"<?xml version="1.0" encoding="ISO-8859-1"?>"#, b"M\xf6ller");
    let mislabelled = document(r#"<?xml version="1.0" encoding="utf-16"?>"#, "Möller".as_bytes());

    assert_eq!(read(latin).unwrap(), ["Möller"]);
    assert_eq!(read(mislabelled).unwrap(), ["Möller"]);
    assert_eq!(read(document("", b"M\xf6ller")), Err(RoutingError::Unreadable));
}

#[test]
fn finds_every_receiver() {
    for content in [
        x12("A") + &x12("B").replace('*', "|").replace('~', "!"),
        x12("A") + "\n\u{feff}" + &edifact("B"),
        "<a><Buyer><ID>A</ID></Buyer><Buyer><ID>B</ID></Buyer></a>".to_owned(),
        r#"{"buyer": {"id": "A", "id": "B"}}"#.to_owned(),
    ] {
        assert_eq!(read(&content).map(|keys| keys.len()), Ok(2), "{content}");
    }
}

/// Returns a file of each format with `filler` between the keys `A` and `B`.
fn padded(filler: &str) -> [String; 6] {
    let xml = |between: String| format!("<a><Buyer><ID>A</ID></Buyer>{between}<Buyer><ID>B</ID></Buyer></a>");
    [
        x12("A").replace("ISA TOOLS", filler) + &x12("B"),
        edifact("A").replace("FTX+", &format!("FTX+{filler}?'UNZ+1+1")) + &edifact("B"),
        xml(format!("<pdf>{filler}</pdf>")),
        xml(format!("<![CDATA[{filler}<Buyer><ID>C</ID></Buyer>]]>")),
        xml(format!("<!--{filler}<Buyer><ID>C</ID></Buyer>--><e/>")),
        format!(r#"[{{"buyer": {{"id": "A"}}, "pdf": "{filler}\""}}, {{"buyer": {{"id": "B"}}}}]"#),
    ]
}

#[test]
fn finds_a_receiver_after_more_than_may_be_in_memory() {
    let [_, _, text, section, comment, _] = padded(&"x".repeat(MAX_TOKEN_BYTES + 1));
    for content in [text, section, comment] {
        assert_eq!(read(content).unwrap(), ["A", "B"]);
    }

    let error = read(format!("<Buyer><ID>{}</ID></Buyer>", "x".repeat(2 * MAX_TOKEN_BYTES))).unwrap_err();
    assert!(matches!(error, RoutingError::Malformed { .. }), "{error}");
}

#[test]
fn stops_reading_once_the_file_goes_to_nobody() {
    let mut view = View::default();
    for (name, id) in [("a", "1-a"), ("b", "1-b")] {
        let partner: Partner = serde_json::from_value(serde_json::json!({"identifiers": [name]})).unwrap();
        let mut partner = object(name, partner);
        Arc::make_mut(&mut partner).id = ObjectId::parse(id).unwrap();
        view.partners.insert(name.parse().unwrap(), partner);
    }
    let view = Arc::new(view);

    let ambiguous = padded("").map(|content| (content, "is for two partners"));
    for (start, reason) in ambiguous.into_iter().chain([("%PDF".to_owned(), "is not X12")]) {
        let mut content = start.as_bytes().chain(std::io::repeat(b' ').take(1 << 30));
        let error = Keys::within(view.clone(), None)
            .read(&rule(), &mut content)
            .unwrap_err();

        assert!(error.to_string().contains(reason), "{start}: {error}");
        assert!(content.into_inner().1.limit() > (1 << 30) - (1 << 20), "{start}");
    }
}

#[test]
fn says_why_a_file_has_no_key() {
    for (content, reason) in [
        ("", "is not X12, EDIFACT, XML or JSON"),
        ("ISAAC,1", "is not X12, EDIFACT, XML or JSON"),
        ("ISA*00*", "header of an interchange is incomplete"),
        (&x12(""), "has no key in the header"),
        (&(x12("A") + "Regards"), "other text follows"),
        (&x12("A").replace("IEA*1*000000007~", ""), "has no trailer"),
        ("<a><Buyer><ID/></Buyer></a>", "has no key in `cac:Buyer/ID`"),
        ("<a><Buyer><ID>A</ID></Buyer>", "may be cut short"),
        ("<a><Buyer><ID>&own;</ID></Buyer></a>", "not valid XML"),
        (&"<a>".repeat(1000), "nested too deeply"),
        (r#"[{"buyer": {"id": "A"}}, {}]"#, "has no key in `buyer.id`"),
        (r#"{"buyer": {"id": true}}"#, "a text or a whole number"),
        (&"[".repeat(1000), "not valid JSON"),
    ] {
        let error = read(content).unwrap_err().to_string();
        assert!(error.contains(reason), "{content}: {error}");
    }

    let only_edi = PartnerKey::parse("edi").unwrap();
    assert_eq!(read_with(&only_edi, "<a/>"), Err(RoutingError::OtherFormat("XML")));
}

#[test]
fn compares_identifiers_without_case_or_padding() {
    for (left, right, is_same) in [
        ("0010042", "10042 ", true),
        ("zz: acme", "ZZ:ACME", true),
        ("01:007", "1:7", true),
        ("0A", "A", false),
        ("100", "1", false),
    ] {
        assert_eq!(comparable(left) == comparable(right), is_same, "{left}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn line_breaks_at_a_fixed_width_change_nothing(receiver in "[A-Z0-9]{1,15}", width in 5_usize..100) {
        for content in [x12(&receiver), edifact(&receiver)] {
            prop_assert_eq!(read(wrap(&content, width)), Ok(read(&content).unwrap()));
        }
    }

    #[test]
    fn cut_interchange_never_hides_the_next(cut in 0_usize..200, is_x12: bool, is_next_x12: bool) {
        let first = if is_x12 { x12("A") } else { edifact("A") };
        let next = if is_next_x12 { x12("B") } else { edifact("B") };
        let content = first[..cut.min(first.len())].to_owned() + &next;

        if let Ok(keys) = read(&content) {
            prop_assert!(keys.iter().any(|key| key.ends_with(":B")), "{}", content);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// The lengths put the end of a window or a chunk into the markup after the filler.
    #[test]
    fn end_of_a_chunk_changes_nothing(end in prop::sample::select(vec![16_usize << 10, 64 << 10]), before in 0_usize..200) {
        let filler = "ö".to_owned() + &"x".repeat(end - before);

        for (content, short) in padded(&filler).iter().zip(padded("ö")) {
            prop_assert_eq!(read(content), Ok(read(short).unwrap()));
        }
    }
}

#[test]
fn header_within_a_long_segment_is_found_at_any_position() {
    let first = x12("A");
    let (start, _) = first.split_once("ISA TOOLS").unwrap();

    for length in 16 * 1024 - 30..16 * 1024 + 10 {
        let error = read(start.to_owned() + &"x".repeat(length) + &x12("B")).unwrap_err();
        assert!(error.to_string().contains("begins within another"), "{length}: {error}");
    }
}

#[test]
fn fuzz_routing_keys() {
    argosy_fuzz::run("routing_keys", |input| {
        if let Ok(keys) = read(input) {
            assert!((1..=MAX_KEYS).contains(&keys.len()));
            assert!(
                keys.iter()
                    .all(|key| !key.is_empty() && !key.contains(char::is_control))
            );
        }
    });
}
