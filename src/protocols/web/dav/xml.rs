//! Parses XML request bodies into a size-limited tree, and serializes elements. Performs no I/O.

use quick_xml::XmlVersion;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};
use quick_xml::name::{PrefixDeclaration, ResolveResult};
use quick_xml::reader::NsReader;

use crate::limits::{MAX_XML_DEPTH, MAX_XML_INHERITED_BYTES, MAX_XML_NODES};

/// The WebDAV namespace.
pub const DAV_NAMESPACE: &str = "DAV:";
/// The namespace of the `xml` prefix.
const XML_NAMESPACE: &str = "http://www.w3.org/XML/1998/namespace";
/// The namespace of namespace declarations.
const XMLNS_NAMESPACE: &str = "http://www.w3.org/2000/xmlns/";

/// A qualified XML name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct QName {
    /// The namespace URI. Empty if the name has no namespace.
    pub namespace: String,
    /// The local name.
    pub local: String,
}

impl QName {
    /// Returns `true` if this is the name `local` in the `DAV:` namespace.
    pub fn is_dav(&self, local: &str) -> bool {
        self.namespace == DAV_NAMESPACE && self.local == local
    }
}

/// An XML element and its content, without comments and processing instructions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Element {
    /// The element name.
    pub name: QName,
    /// The attributes, without namespace declarations.
    pub attributes: Vec<(QName, String)>,
    /// The child nodes in document order.
    pub children: Vec<Node>,
}

/// A child node of an element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Node {
    /// A child element.
    Element(Element),
    /// Character data.
    Text(String),
}

/// The reason why an XML document was rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct XmlError(pub String);

impl Element {
    /// Returns the child elements.
    pub fn elements(&self) -> impl Iterator<Item = &Self> {
        self.children.iter().filter_map(|child| match child {
            Node::Element(element) => Some(element),
            Node::Text(_) => None,
        })
    }

    /// Returns the first child element named `local` in the `DAV:` namespace.
    pub fn dav_child(&self, local: &str) -> Option<&Self> {
        self.elements().find(|element| element.name.is_dav(local))
    }

    /// Returns the concatenated text of the direct children.
    pub fn text(&self) -> String {
        let texts = self.children.iter().filter_map(|child| match child {
            Node::Text(text) => Some(&**text),
            Node::Element(_) => None,
        });
        texts.collect()
    }

    /// Returns the `xml:lang` attribute of this element, ignoring inherited values.
    pub fn language(&self) -> Option<&str> {
        let mut attributes = self.attributes.iter();
        let resolved = attributes.find(|(name, _)| name.namespace == XML_NAMESPACE && name.local == "lang");
        resolved.map(|(_, value)| &**value)
    }

    /// Sets `xml:lang` to `language` unless the element already has that attribute.
    pub fn with_default_language(mut self, language: Option<&str>) -> Self {
        if let (None, Some(language)) = (self.language(), language) {
            let name = QName {
                namespace: XML_NAMESPACE.to_owned(),
                local: "lang".to_owned(),
            };
            self.attributes.push((name, language.to_owned()));
        }
        self
    }

    /// Searches the subtree for an invalid XML name and returns the kind of node that has it.
    ///
    /// Properties are returned to other clients, so one invalid name would make their entire PROPFIND response
    /// malformed.
    pub fn find_invalid_name(&self) -> Option<&'static str> {
        let is_invalid = |name: &QName| {
            name.namespace == XMLNS_NAMESPACE
                || !name.local.starts_with(is_name_start_char)
                || !name.local.chars().all(is_name_char)
        };
        if self.name.namespace == XML_NAMESPACE || is_invalid(&self.name) {
            return Some("an element");
        }
        if self.attributes.iter().any(|(name, _)| is_invalid(name)) {
            return Some("an attribute");
        }
        self.elements().find_map(Self::find_invalid_name)
    }

    /// Serializes the element with its own namespace declarations, so that it can be embedded in any document.
    pub fn write(&self, out: &mut String) {
        write_start(&self.name, out);

        let mut prefixes = 0;
        for (name, value) in &self.attributes {
            match &*name.namespace {
                "" => out.push_str(&format!(" {}", name.local)),
                XML_NAMESPACE => out.push_str(&format!(" xml:{}", name.local)),
                namespace => {
                    prefixes += 1;
                    out.push_str(&format!(" xmlns:a{prefixes}=\""));
                    escape(namespace, out);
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
    escape(&name.namespace, out);
    out.push('"');
}

/// Writes an empty element.
pub fn write_empty(name: &QName, out: &mut String) {
    write_start(name, out);
    out.push_str("/>");
}

/// Escapes text for element content or a double-quoted attribute. Characters that XML 1.0 does not allow become U+FFFD.
pub fn escape(text: &str, out: &mut String) {
    for ch in text.chars() {
        match ch {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            // In an attribute, a parser would read these as spaces (XML 1.0, section 3.3.3).
            '\t' => out.push_str("&#9;"),
            '\n' => out.push_str("&#10;"),
            '\r' => out.push_str("&#13;"),
            ch if is_xml_char(ch) => out.push(ch),
            _ => out.push('\u{fffd}'),
        }
    }
}

/// Returns `true` for a `NameStartChar` (XML 1.0, section 2.3) other than the colon, which separates prefix and local
/// name.
fn is_name_start_char(ch: char) -> bool {
    matches!(ch,
        'A'..='Z' | 'a'..='z' | '_' | '\u{c0}'..='\u{d6}' | '\u{d8}'..='\u{f6}' | '\u{f8}'..='\u{2ff}'
        | '\u{370}'..='\u{37d}' | '\u{37f}'..='\u{1fff}' | '\u{200c}' | '\u{200d}' | '\u{2070}'..='\u{218f}'
        | '\u{2c00}'..='\u{2fef}' | '\u{3001}'..='\u{d7ff}' | '\u{f900}'..='\u{fdcf}' | '\u{fdf0}'..='\u{fffd}'
        | '\u{10000}'..='\u{effff}')
}

fn is_name_char(ch: char) -> bool {
    is_name_start_char(ch)
        || matches!(ch, '0'..='9' | '-' | '.' | '\u{b7}' | '\u{300}'..='\u{36f}' | '\u{203f}' | '\u{2040}')
}

fn is_xml_char(ch: char) -> bool {
    matches!(ch, '\t' | '\n' | '\r' | ' '..='\u{d7ff}' | '\u{e000}'..='\u{fffd}' | '\u{10000}'..)
}

/// Parses a document and returns its root element.
///
/// # Errors
/// Fails in the same cases as [`parse_lenient`], and if an element or attribute has an invalid name.
pub fn parse(bytes: &[u8]) -> Result<Element, XmlError> {
    let root = parse_lenient(bytes)?;
    match root.find_invalid_name() {
        Some(kind) => Err(XmlError(format!("the XML contains {kind} with an invalid name"))),
        None => Ok(root),
    }
}

/// Parses a document without validating element and attribute names.
///
/// # Errors
/// Fails if the document is not well-formed UTF-8 XML, has a DOCTYPE or a custom entity, is nested deeper than
/// [`MAX_XML_DEPTH`], has more than [`MAX_XML_NODES`] elements and attributes, or has a namespace or language longer
/// than [`MAX_XML_INHERITED_BYTES`].
pub fn parse_lenient(bytes: &[u8]) -> Result<Element, XmlError> {
    let text = std::str::from_utf8(bytes).map_err(|_| xml_error("the XML is not valid UTF-8"))?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);

    let mut reader = NsReader::from_str(text);
    let config = reader.config_mut();
    config.expand_empty_elements = true;
    config.enable_all_checks(true);

    let mut stack: Vec<Element> = Vec::new();
    let mut remaining_nodes = MAX_XML_NODES;
    let mut root = None;

    loop {
        let event = reader
            .read_event()
            .map_err(|error| XmlError(format!("the XML is not well-formed: {error}")))?;
        match event {
            Event::Start(start) => {
                if stack.len() >= MAX_XML_DEPTH {
                    return Err(XmlError(format!(
                        "the XML is nested deeper than {MAX_XML_DEPTH} levels"
                    )));
                }
                if stack.is_empty() && root.is_some() {
                    return Err(xml_error("the XML has more than one root element"));
                }
                stack.push(parse_start_tag(&reader, &start, &mut remaining_nodes)?);
            }
            Event::End(_) => {
                let finished = stack
                    .pop()
                    .ok_or_else(|| xml_error("the XML has an end tag without a start tag"))?;
                match stack.last_mut() {
                    Some(parent) => parent.children.push(Node::Element(finished)),
                    None => root = Some(finished),
                }
            }
            Event::Text(text) => add_text(&mut stack, &text.xml10_content())?,
            Event::CData(text) => add_text(&mut stack, &text.xml10_content())?,
            Event::GeneralRef(reference) => {
                let ch = match &*reference.xml10_content() {
                    "lt" => '<',
                    "gt" => '>',
                    "amp" => '&',
                    "quot" => '"',
                    "apos" => '\'',
                    _ => match reference.resolve_char_ref() {
                        Ok(Some(ch)) => ch,
                        _ => {
                            return Err(xml_error(
                                "the XML uses an unknown entity; only the five predefined entities are supported",
                            ));
                        }
                    },
                };
                add_text(&mut stack, ch.encode_utf8(&mut [0; 4]))?;
            }
            Event::DocType(_) => return Err(xml_error("the XML must not have a DOCTYPE")),
            // `Empty` never occurs, because empty elements are expanded into `Start` and `End`.
            Event::Decl(_) | Event::Comment(_) | Event::PI(_) | Event::Empty(_) => {}
            Event::Eof => break,
        }
    }

    if !stack.is_empty() {
        return Err(xml_error("the XML ends unexpectedly"));
    }
    root.ok_or_else(|| xml_error("the XML has no root element"))
}

fn xml_error(text: &str) -> XmlError {
    XmlError(text.to_owned())
}

fn add_text(stack: &mut [Element], text: &str) -> Result<(), XmlError> {
    if !text.chars().all(is_xml_char) {
        return Err(xml_error("the XML contains an invalid character"));
    }
    let Some(element) = stack.last_mut() else {
        return if text.trim().is_empty() {
            Ok(())
        } else {
            Err(xml_error("the XML has text outside the root element"))
        };
    };
    match element.children.last_mut() {
        Some(Node::Text(previous)) => previous.push_str(text),
        _ => element.children.push(Node::Text(text.to_owned())),
    }
    Ok(())
}

/// Unescapes and validates a namespace URI. The reader returns it still escaped, so serializing it unchanged would
/// escape it twice.
fn parse_namespace(escaped: &str) -> Result<String, XmlError> {
    let too_long = || xml_error("the XML has a namespace that is too long");
    // Even fully escaped, a valid namespace is no longer than this. Rejecting early avoids scanning a huge value for
    // every element that uses it.
    if escaped.len() > MAX_XML_INHERITED_BYTES * "&quot;".len() {
        return Err(too_long());
    }
    let unescaped =
        unescape(escaped).map_err(|error| XmlError(format!("the XML has an invalid namespace: {error}")))?;
    if unescaped.len() > MAX_XML_INHERITED_BYTES {
        return Err(too_long());
    }
    if !unescaped.chars().all(is_xml_char) {
        return Err(xml_error("the XML contains an invalid character"));
    }
    Ok(unescaped.into_owned())
}

fn to_qname(resolved: (ResolveResult<'_>, &str)) -> Result<QName, XmlError> {
    let namespace = match resolved.0 {
        ResolveResult::Bound(namespace) => parse_namespace(namespace.0)?,
        ResolveResult::Unbound => String::new(),
        ResolveResult::Unknown(prefix) => {
            return Err(XmlError(format!("the XML uses the undeclared prefix `{prefix}`")));
        }
    };
    Ok(QName {
        namespace,
        local: resolved.1.to_owned(),
    })
}

fn count_node(remaining_nodes: &mut usize) -> Result<(), XmlError> {
    *remaining_nodes = remaining_nodes
        .checked_sub(1)
        .ok_or_else(|| XmlError(format!("the XML has more than {MAX_XML_NODES} elements and attributes")))?;
    Ok(())
}

fn parse_start_tag(
    reader: &NsReader<&[u8]>,
    start: &BytesStart<'_>,
    remaining_nodes: &mut usize,
) -> Result<Element, XmlError> {
    count_node(remaining_nodes)?;

    let resolver = reader.resolver();
    let (namespace, local) = resolver.resolve_element(start.name());
    let name = to_qname((namespace, local.into_inner()))?;

    let mut attributes = Vec::new();
    for attribute in start.attributes() {
        count_node(remaining_nodes)?;
        let attribute = attribute.map_err(|error| XmlError(format!("the XML has an invalid attribute: {error}")))?;
        let value = attribute
            .normalized_value(XmlVersion::Implicit1_0)
            .map_err(|error| XmlError(format!("the XML has an invalid attribute: {error}")))?;
        match attribute.key.as_namespace_binding() {
            Some(PrefixDeclaration::Named(_)) if value.is_empty() => {
                return Err(xml_error("the XML binds a prefix to an empty namespace"));
            }
            Some(_) => continue,
            None => {}
        }

        if !value.chars().all(is_xml_char) {
            return Err(xml_error("the XML contains an invalid character"));
        }

        let (namespace, local) = resolver.resolve_attribute(attribute.key);
        let name = to_qname((namespace, local.into_inner()))?;
        if name.namespace == XML_NAMESPACE && value.len() > MAX_XML_INHERITED_BYTES {
            return Err(xml_error("the XML has an `xml:lang` value that is too long"));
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
    fn serialization_round_trips() {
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
    fn rejects_malformed_and_oversized_xml() {
        let deep = "<a>".repeat(100_000);
        // Every descendant element would hold its own copy of this value.
        let long = "u".repeat(MAX_XML_INHERITED_BYTES + 1);
        let inherited = ["xmlns", "xml:lang", "p:b='' xmlns:p"].map(|name| format!("<a {name}='{long}'/>"));
        let wide = format!("<a>{}</a>", "<b/>".repeat(MAX_XML_NODES));
        let attributes: String = (0..MAX_XML_NODES).map(|number| format!(" b{number}=''")).collect();
        let many_attributes = format!("<a{attributes}/>");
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
            &many_attributes,
            &inherited[0],
            &inherited[1],
            &inherited[2],
        ] {
            assert!(parse(text.as_bytes()).is_err(), "{:.60}", text);
        }
        assert!(parse(b"<a>\xff</a>").is_err());
        let deepest_valid = "<a>".repeat(MAX_XML_DEPTH) + &"</a>".repeat(MAX_XML_DEPTH);
        assert!(parse(deepest_valid.as_bytes()).is_ok());
        assert!(parse(wide.replacen("<b/>", "", 1).as_bytes()).is_ok());
        assert!(parse(inherited[0].replacen('u', "", 1).as_bytes()).is_ok());
    }
}
