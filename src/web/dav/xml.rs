//! XML, bounded: what a client sends becomes a small tree, or is refused. Pure.
//!
//! What the elements mean is left to the methods.

use quick_xml::XmlVersion;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};
use quick_xml::name::{PrefixDeclaration, ResolveResult};
use quick_xml::reader::NsReader;

use crate::limits::{XML_DEPTH_MAX, XML_PARTS_MAX, XML_SHARED_BYTES_MAX};

/// WebDAV's own namespace.
pub const DAV: &str = "DAV:";
/// The namespace of the prefix `xml`.
const XML: &str = "http://www.w3.org/XML/1998/namespace";
/// The one of declarations of namespaces.
const XMLNS: &str = "http://www.w3.org/2000/xmlns/";

/// A name in a namespace; the namespace is empty where there is none.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct QName {
    /// The namespace.
    pub space: String,
    /// The name in it.
    pub local: String,
}

impl QName {
    /// A name of WebDAV's own.
    pub fn is_dav(&self, local: &str) -> bool {
        self.space == DAV && self.local == local
    }
}

/// An element with all that is in it. Comments and processing instructions are left out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Element {
    /// Its name.
    pub name: QName,
    /// Its attributes, declarations of namespaces left out.
    pub attributes: Vec<(QName, String)>,
    /// What is in it, in its order.
    pub children: Vec<Node>,
}

/// What an element holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Node {
    /// An element.
    Element(Element),
    /// Text.
    Text(String),
}

/// Why bytes are no XML that is taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Malformed(pub String);

impl Element {
    /// The elements in it.
    pub fn elements(&self) -> impl Iterator<Item = &Self> {
        self.children.iter().filter_map(|child| match child {
            Node::Element(element) => Some(element),
            Node::Text(_) => None,
        })
    }

    /// The first element of this name of WebDAV's own.
    pub fn dav(&self, local: &str) -> Option<&Self> {
        self.elements().find(|element| element.name.is_dav(local))
    }

    /// The text right in it.
    pub fn text(&self) -> String {
        let texts = self.children.iter().filter_map(|child| match child {
            Node::Text(text) => Some(&**text),
            Node::Element(_) => None,
        });
        texts.collect()
    }

    /// `xml:lang`, where it is said here.
    pub fn language(&self) -> Option<&str> {
        let mut all = self.attributes.iter();
        let found = all.find(|(name, _)| name.space == XML && name.local == "lang");
        found.map(|(_, value)| &**value)
    }

    /// The same with a language, unless it says one itself.
    pub fn in_language(mut self, language: Option<&str>) -> Self {
        if let (None, Some(language)) = (self.language(), language) {
            let name = QName {
                space: XML.to_owned(),
                local: "lang".to_owned(),
            };
            self.attributes.push((name, language.to_owned()));
        }
        self
    }

    /// What in it has a name that cannot be, if anything has. Others get it back in what they list: it would break all of
    /// that for them.
    pub fn misnamed(&self) -> Option<&'static str> {
        let cannot_be = |name: &QName| {
            name.space == XMLNS || !name.local.starts_with(begins_name) || !name.local.chars().all(is_in_name)
        };
        if self.name.space == XML || cannot_be(&self.name) {
            return Some("an element");
        }
        if self.attributes.iter().any(|(name, _)| cannot_be(name)) {
            return Some("an attribute");
        }
        self.elements().find_map(Self::misnamed)
    }

    /// Writes it so that it means the same wherever it stands.
    pub fn write(&self, out: &mut String) {
        write_start(&self.name, out);
        let mut prefixes = 0;
        for (name, value) in &self.attributes {
            match &*name.space {
                "" => out.push_str(&format!(" {}", name.local)),
                XML => out.push_str(&format!(" xml:{}", name.local)),
                space => {
                    prefixes += 1;
                    out.push_str(&format!(" xmlns:a{prefixes}=\""));
                    escape(space, out);
                    out.push_str(&format!("\" a{prefixes}:{}", name.local));
                }
            }
            out.push_str("=\"");
            escape(value, out);
            out.push('"');
        }
        if self.children.is_empty() {
            return out.push_str("/>");
        }
        out.push('>');
        for child in &self.children {
            match child {
                Node::Element(element) => element.write(out),
                Node::Text(text) => escape(text, out),
            }
        }
        out.push_str(&format!("</{}>", self.name.local));
    }
}

fn write_start(name: &QName, out: &mut String) {
    out.push_str(&format!("<{} xmlns=\"", name.local));
    escape(&name.space, out);
    out.push('"');
}

/// An element without content.
pub fn write_empty(name: &QName, out: &mut String) {
    write_start(name, out);
    out.push_str("/>");
}

/// Text in XML, within quotes too. What XML 1.0 cannot hold becomes U+FFFD.
pub fn escape(text: &str, out: &mut String) {
    for one in text.chars() {
        match one {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\r' => out.push_str("&#13;"),
            one if is_allowed(one) => out.push(one),
            _ => out.push('\u{fffd}'),
        }
    }
}

/// Whether a name can begin with it (XML 1.0, 2.3); the colon stands between prefix and name.
fn begins_name(one: char) -> bool {
    matches!(one,
        'A'..='Z' | 'a'..='z' | '_' | '\u{c0}'..='\u{d6}' | '\u{d8}'..='\u{f6}' | '\u{f8}'..='\u{2ff}'
        | '\u{370}'..='\u{37d}' | '\u{37f}'..='\u{1fff}' | '\u{200c}' | '\u{200d}' | '\u{2070}'..='\u{218f}'
        | '\u{2c00}'..='\u{2fef}' | '\u{3001}'..='\u{d7ff}' | '\u{f900}'..='\u{fdcf}' | '\u{fdf0}'..='\u{fffd}'
        | '\u{10000}'..='\u{effff}')
}

fn is_in_name(one: char) -> bool {
    begins_name(one)
        || matches!(one, '0'..='9' | '-' | '.' | '\u{b7}' | '\u{300}'..='\u{36f}' | '\u{203f}' | '\u{2040}')
}

fn is_allowed(one: char) -> bool {
    matches!(one, '\t' | '\n' | '\r' | ' '..='\u{d7ff}' | '\u{e000}'..='\u{fffd}' | '\u{10000}'..)
}

/// Reads one element with all that is in it.
///
/// # Errors
/// It cannot be read, or something in it has a name that cannot be.
pub fn parse(bytes: &[u8]) -> Result<Element, Malformed> {
    let whole = read(bytes)?;
    match whole.misnamed() {
        Some(what) => Err(Malformed(format!("the XML has a name of {what} that cannot be"))),
        None => Ok(whole),
    }
}

/// The same whatever the names in it.
///
/// # Errors
/// It is not well-formed, not UTF-8, has a document type or an entity of its own, is deeper than [`XML_DEPTH_MAX`], has
/// more than [`XML_PARTS_MAX`] elements and attributes, or a namespace or a language of more than
/// [`XML_SHARED_BYTES_MAX`].
pub fn read(bytes: &[u8]) -> Result<Element, Malformed> {
    let text = std::str::from_utf8(bytes).map_err(|_| bad("the XML is not UTF-8"))?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut reader = NsReader::from_str(text);
    let config = reader.config_mut();
    config.expand_empty_elements = true;
    config.enable_all_checks(true);
    let mut open: Vec<Element> = Vec::new();
    let mut left = XML_PARTS_MAX;
    let mut whole = None;
    loop {
        let event = reader
            .read_event()
            .map_err(|error| Malformed(format!("the XML is not well-formed: {error}")))?;
        match event {
            Event::Start(start) => {
                if open.len() >= XML_DEPTH_MAX {
                    return Err(Malformed(format!("the XML is deeper than {XML_DEPTH_MAX} elements")));
                }
                if open.is_empty() && whole.is_some() {
                    return Err(bad("the XML has more than one root element"));
                }
                open.push(element(&reader, &start, &mut left)?);
            }
            Event::End(_) => {
                let done = open
                    .pop()
                    .ok_or_else(|| bad("the XML ends an element that has not begun"))?;
                match open.last_mut() {
                    Some(parent) => parent.children.push(Node::Element(done)),
                    None => whole = Some(done),
                }
            }
            Event::Text(text) => add_text(&mut open, &text.xml10_content())?,
            Event::CData(text) => add_text(&mut open, &text.xml10_content())?,
            Event::GeneralRef(reference) => {
                let one = match &*reference.xml10_content() {
                    "lt" => '<',
                    "gt" => '>',
                    "amp" => '&',
                    "quot" => '"',
                    "apos" => '\'',
                    _ => match reference.resolve_char_ref() {
                        Ok(Some(one)) => one,
                        _ => return Err(bad("the XML uses an entity; only the five of XML itself are known")),
                    },
                };
                add_text(&mut open, one.encode_utf8(&mut [0; 4]))?;
            }
            Event::DocType(_) => return Err(bad("the XML has a document type; none is taken")),
            // Empty ones are given as a beginning and an end.
            Event::Decl(_) | Event::Comment(_) | Event::PI(_) | Event::Empty(_) => {}
            Event::Eof => break,
        }
    }
    if !open.is_empty() {
        return Err(bad("the XML breaks off"));
    }
    whole.ok_or_else(|| bad("the XML has no element"))
}

fn bad(text: &str) -> Malformed {
    Malformed(text.to_owned())
}

fn add_text(open: &mut [Element], text: &str) -> Result<(), Malformed> {
    if !text.chars().all(is_allowed) {
        return Err(bad("the XML holds a character that XML cannot hold"));
    }
    let Some(element) = open.last_mut() else {
        return match text.trim().is_empty() {
            true => Ok(()),
            false => Err(bad("the XML has text outside of its element")),
        };
    };
    match element.children.last_mut() {
        Some(Node::Text(before)) => before.push_str(text),
        _ => element.children.push(Node::Text(text.to_owned())),
    }
    Ok(())
}

/// A namespace as it is meant: the reader gives it as it was written, and what is written again would be another.
fn namespace(written: &str) -> Result<String, Malformed> {
    let long = || bad("the XML has a namespace that is too long");
    // What we write takes no more; more is not looked through for each element that it is for.
    if written.len() > XML_SHARED_BYTES_MAX * "&quot;".len() {
        return Err(long());
    }
    let meant = unescape(written).map_err(|error| Malformed(format!("a namespace in the XML: {error}")))?;
    if meant.len() > XML_SHARED_BYTES_MAX {
        return Err(long());
    }
    if !meant.chars().all(is_allowed) {
        return Err(bad("the XML holds a character that XML cannot hold"));
    }
    Ok(meant.into_owned())
}

fn resolved(found: (ResolveResult<'_>, &str)) -> Result<QName, Malformed> {
    let space = match found.0 {
        ResolveResult::Bound(space) => namespace(space.0)?,
        ResolveResult::Unbound => String::new(),
        ResolveResult::Unknown(prefix) => {
            return Err(Malformed(format!(
                "the XML does not say what the prefix `{prefix:?}` stands for"
            )));
        }
    };
    Ok(QName {
        space,
        local: found.1.to_owned(),
    })
}

fn count(left: &mut usize) -> Result<(), Malformed> {
    *left = left
        .checked_sub(1)
        .ok_or_else(|| Malformed(format!("the XML has more than {XML_PARTS_MAX} elements and attributes")))?;
    Ok(())
}

fn element(reader: &NsReader<&[u8]>, start: &BytesStart<'_>, left: &mut usize) -> Result<Element, Malformed> {
    count(left)?;
    let resolver = reader.resolver();
    let (space, local) = resolver.resolve_element(start.name());
    let name = resolved((space, local.into_inner()))?;
    let mut attributes = Vec::new();
    for attribute in start.attributes() {
        count(left)?;
        let attribute = attribute.map_err(|error| Malformed(format!("an attribute in the XML: {error}")))?;
        let value = attribute
            .normalized_value(XmlVersion::Implicit1_0)
            .map_err(|error| Malformed(format!("an attribute in the XML: {error}")))?;
        match attribute.key.as_namespace_binding() {
            Some(PrefixDeclaration::Named(_)) if value.is_empty() => {
                return Err(bad("the XML gives a prefix an empty namespace"));
            }
            Some(_) => continue,
            None => {}
        }
        if !value.chars().all(is_allowed) {
            return Err(bad("the XML holds a character that XML cannot hold"));
        }
        let (space, local) = resolver.resolve_attribute(attribute.key);
        let name = resolved((space, local.into_inner()))?;
        if name.space == XML && value.len() > XML_SHARED_BYTES_MAX {
            return Err(bad("the XML has a language that is too long"));
        }
        attributes.push((name, value.into_owned()));
    }
    Ok(Element {
        name,
        attributes,
        children: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_again_means_the_same() {
        for (text, expected) in [
            (
                "<D:a xmlns:D='DAV:'><D:b/> x &amp; &#65;<![CDATA[<]]></D:a>",
                "<a xmlns=\"DAV:\"><b xmlns=\"DAV:\"/> x &amp; A&lt;</a>",
            ),
            ("<?xml version='1.0'?>\n<!-- - --><a/>\n", "<a xmlns=\"\"/>"),
            ("<p:a xmlns:p='u?b&amp;&#99;'/>", "<a xmlns=\"u?b&amp;c\"/>"),
            (
                "<a xmlns='u' xmlns:p='v' p:q='1' xml:lang='en' r='&quot;'><b xmlns=''>c</b></a>",
                "<a xmlns=\"u\" xmlns:a1=\"v\" a1:q=\"1\" xml:lang=\"en\" r=\"&quot;\"><b xmlns=\"\">c</b></a>",
            ),
        ] {
            let parsed = parse(text.as_bytes()).unwrap();
            let mut out = String::new();
            parsed.write(&mut out);
            assert_eq!(out, expected);
            assert_eq!(parse(out.as_bytes()).unwrap(), parsed);
        }
    }

    #[test]
    fn what_is_no_xml_or_could_grow_is_refused() {
        let deep = "<a>".repeat(100_000);
        // Ten thousand elements below it would hold it ten thousand times.
        let long = "u".repeat(XML_SHARED_BYTES_MAX + 1);
        let shared = ["xmlns", "xml:lang", "p:b='' xmlns:p"].map(|name| format!("<a {name}='{long}'/>"));
        let wide = format!("<a>{}</a>", "<b/>".repeat(XML_PARTS_MAX));
        let attributes: String = (0..XML_PARTS_MAX).map(|number| format!(" b{number}=''")).collect();
        let adorned = format!("<a{attributes}/>");
        for text in [
            "",
            "x",
            "<a>",
            "<a></b>",
            "<a/><b/>",
            "<a/>x",
            "<a b='1' b='2'/>",
            "<p:a/>",
            "<a xmlns:p=''/>",
            "<!DOCTYPE a [<!ENTITY e 'x'>]><a>&e;</a>",
            "<!DOCTYPE a SYSTEM 'file:///etc/passwd'><a/>",
            "<a>&e;</a>",
            "<a b='&e;'/>",
            "<a>&#0;</a>",
            "<a>\u{1}</a>",
            "<a xmlns='\u{1}'/>",
            "<a xmlns='&#1;'/>",
            "<1/>",
            "<a\u{a0}/>",
            "<a\u{2028}b/>",
            "<\u{d7}/>",
            "<a \u{d7}=''/>",
            "<xml:a/>",
            "<a xmlns='http://www.w3.org/XML/1998/namespace'/>",
            "<a xmlns='http://www.w3.org/2000/xmlns/'/>",
            "</a>",
            &deep,
            &wide,
            &adorned,
            &shared[0],
            &shared[1],
            &shared[2],
        ] {
            assert!(parse(text.as_bytes()).is_err(), "{:.60}", text);
        }
        assert!(parse(b"<a>\xff</a>").is_err());
        let fine = "<a>".repeat(XML_DEPTH_MAX) + &"</a>".repeat(XML_DEPTH_MAX);
        assert!(parse(fine.as_bytes()).is_ok());
        assert!(parse(wide.replacen("<b/>", "", 1).as_bytes()).is_ok());
        assert!(parse(shared[0].replacen('u', "", 1).as_bytes()).is_ok());
    }
}
