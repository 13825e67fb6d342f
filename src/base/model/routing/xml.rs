//! Reads keys from the elements or attributes of an XML document. It expands no entity that the document defines.

use std::fmt::Display;
use std::io::{self, BufRead, Read};

use encoding_rs::Encoding;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};

use super::text::Text;
use super::{Keys, MAX_TOKEN_BYTES, RoutingError};

/// Maximum number of elements within each other.
const MAX_DEPTH: usize = 256;
const MAX_DECLARATION_BYTES: usize = 256;
/// Maximum number of bytes of the name of an element.
const MAX_NAME_BYTES: usize = 4096;

fn malformed(reason: impl Display) -> RoutingError {
    RoutingError::Malformed {
        format: "XML",
        reason: reason.to_string(),
    }
}

/// A path such as `Buyer/ID` or `/Invoice/@to`. Each document chooses its prefixes, so they are ignored.
struct Path<'a> {
    is_from_root: bool,
    elements: Vec<&'a str>,
    attribute: Option<&'a str>,
}

fn local_name(name: &str) -> &str {
    name.rsplit(':').next().unwrap_or(name)
}

impl<'a> Path<'a> {
    fn parse(text: &'a str) -> Self {
        let (elements, attribute) = text
            .split_once('@')
            .map_or((text, None), |(elements, attribute)| (elements, Some(attribute)));
        let elements = elements.split('/').filter(|name| !name.is_empty());

        Self {
            is_from_root: text.starts_with('/') && !text.starts_with("//"),
            elements: elements.map(local_name).collect(),
            attribute: attribute.map(local_name),
        }
    }

    fn matches(&self, open: &[String]) -> bool {
        let Some(above) = open.len().checked_sub(self.elements.len()) else {
            return false;
        };
        (above == 0 || !self.is_from_root) && open[above..] == self.elements[..]
    }
}

fn attribute(element: &BytesStart<'_>, name: &str) -> Result<Option<String>, RoutingError> {
    for attribute in element.attributes() {
        let attribute = attribute.map_err(malformed)?;
        if attribute.key.local_name().as_ref() == name {
            let value = attribute.normalized_value(XmlVersion::Implicit1_0);
            return Ok(Some(value.map_err(malformed)?.into_owned()));
        }
    }
    Ok(None)
}

/// Returns the encoding that the declaration at the start of `content` names.
pub(super) fn declared_encoding(content: &[u8]) -> Option<&'static Encoding> {
    let start = content.trim_ascii_start();
    let mut reader = Reader::from_str(
        start
            .get(..MAX_DECLARATION_BYTES)
            .unwrap_or(start)
            .utf8_chunks()
            .next()?
            .valid(),
    );
    let Ok(Event::Decl(declaration)) = reader.read_event() else {
        return None;
    };

    // A declaration that could be read as ASCII is not in UTF-16, whatever it says.
    let encoding = Encoding::for_label(declaration.encoding()?.ok()?.as_bytes())?;
    Some(encoding.output_encoding())
}

/// What the parser reads. It keeps each token in memory, so it gets only a limited number of bytes for one.
struct Input<'a, 't> {
    text: &'a mut Text<'t>,
    budget: usize,
}

impl Input<'_, '_> {
    /// Drops the text, comments and CDATA sections before the next tag. An attachment makes those large.
    fn skip_content(&mut self) -> Result<(), RoutingError> {
        const SECTIONS: [(&[u8], &[u8]); 2] = [(b"<![CDATA[", b"]]>"), (b"<!--", b"-->")];

        while self.text.skip_to(b"<") {
            let next = self.text.bytes(SECTIONS[0].0.len());
            let Some((start, end)) = SECTIONS.iter().find(|(start, _)| next.starts_with(start)) else {
                break;
            };

            self.text.consume(start.len());
            if !self.text.skip_to(end) {
                return Err(malformed("a section has no end, and it may be cut short"));
            }
            self.text.consume(end.len());
        }
        Ok(())
    }
}

impl Read for Input<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}

impl BufRead for Input<'_, '_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.budget == 0 {
            return Err(io::Error::other("a tag or a key is too long"));
        }
        Ok(self.text.bytes(16))
    }

    fn consume(&mut self, length: usize) {
        self.budget = self.budget.saturating_sub(length);
        self.text.consume(length);
    }
}

/// Adds the text at each place in `document` that has the path `place`.
pub(super) fn read(document: &mut Text<'_>, place: &str, keys: &mut Keys) -> Result<(), RoutingError> {
    let path = Path::parse(place);
    let place = format!("`{place}`");
    let mut reader = Reader::from_reader(Input {
        text: document,
        budget: 0,
    });
    reader.config_mut().expand_empty_elements = true;

    let mut token = Vec::new();
    let mut open: Vec<String> = Vec::new();
    let mut text = String::new();
    let mut is_found = false;
    loop {
        let is_in_key = path.attribute.is_none() && path.matches(&open);
        let input = reader.get_mut();
        input.budget = MAX_TOKEN_BYTES.saturating_sub(text.len());

        // The parser has already read the end of an empty element, after which the text of a key can continue.
        let is_below_key = open.split_last().is_some_and(|(_, above)| path.matches(above));
        if path.attribute.is_some() || !(is_in_key || is_below_key) {
            input.skip_content()?;
        }

        token.clear();
        match reader.read_event_into(&mut token).map_err(malformed)? {
            Event::Start(_) if open.len() == MAX_DEPTH => return Err(malformed("its elements are nested too deeply")),
            Event::Start(element) if element.name().as_ref().len() > MAX_NAME_BYTES => {
                return Err(malformed("the name of an element is too long"));
            }
            Event::Start(element) => {
                open.push(element.local_name().as_ref().to_owned());
                if let Some(name) = path.attribute
                    && path.matches(&open)
                    && let Some(value) = attribute(&element, name)?
                {
                    keys.add("", &value, &place)?;
                    is_found = true;
                }
            }
            Event::Text(part) if is_in_key => text += &part.xml10_content(),
            Event::CData(part) if is_in_key => text += &part.xml10_content(),
            Event::GeneralRef(name) if is_in_key => {
                text += &unescape(&format!("&{};", name.xml10_content())).map_err(malformed)?;
            }
            Event::End(_) => {
                open.pop();
                if is_in_key {
                    keys.add("", &std::mem::take(&mut text), &place)?;
                    is_found = true;
                }
            }
            Event::Eof if !open.is_empty() => return Err(malformed("an element has no end, and it may be cut short")),
            Event::Eof if is_found => return Ok(()),
            Event::Eof => return Err(RoutingError::Missing(place)),
            _ => {}
        }
    }
}
