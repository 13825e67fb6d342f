//! Reads the receivers of X12 and EDIFACT interchanges.
//!
//! Each interchange must end with its own trailer. Otherwise one that was cut short could hide the header of the next.

use super::text::Text;
use super::{Keys, RoutingError, comparable};

/// Maximum number of bytes of a header or a trailer.
const MAX_ENVELOPE_BYTES: usize = 1024;
/// Number of bytes that are examined together. They have room for a header with any usual padding.
const WINDOW_BYTES: usize = 16 * MAX_ENVELOPE_BYTES;
/// The length of what [`contains_header`] looks for.
const HEADER_START_BYTES: usize = 7;
/// The number of elements in an `ISA` segment.
const ISA_ELEMENTS: usize = 16;

/// The characters that structure one interchange.
#[derive(Clone, Copy)]
struct Syntax {
    component: Option<char>,
    element: char,
    release: Option<char>,
    terminator: char,
}

/// The header of an interchange.
struct Header {
    syntax: Syntax,
    qualifier: String,
    receiver: String,
    /// The tag of the trailer, which repeats `reference`.
    trailer: &'static str,
    reference: String,
}

fn is_line_break(character: char) -> bool {
    matches!(character, '\r' | '\n')
}

/// Returns whether programs put `character` between segments or files.
fn is_filler(character: char) -> bool {
    character.is_whitespace() || matches!(character, '\0' | '\u{1a}' | '\u{feff}')
}

fn malformed(reason: &str) -> RoutingError {
    RoutingError::Malformed {
        format: "X12 or EDIFACT",
        reason: reason.to_owned(),
    }
}

/// Returns whether `text` starts with the segment `tag`, even if a line break at a fixed width splits that.
fn has_tag(text: &str, tag: &str) -> bool {
    let mut characters = text.chars().filter(|character| !is_line_break(*character));
    tag.chars().all(|wanted| characters.next() == Some(wanted))
        && characters
            .next()
            .is_some_and(|next| !next.is_alphanumeric() && next != ' ')
}

pub(super) fn starts_interchange(text: &str) -> bool {
    ["ISA", "UNA", "UNB"].iter().any(|tag| has_tag(text, tag))
}

/// Returns whether `segment` contains what begins nearly every header. Many programs give all interchanges one control number.
fn contains_header(segment: &str) -> bool {
    let is_header = |(start, _)| match &segment.as_bytes()[start..] {
        [b'I', b'S', b'A', first, b'0', b'0'..=b'9', second, ..] => first == second && !first.is_ascii_alphanumeric(),
        [b'U', b'N', b'B', _, b'U', b'N', b'O', ..] => true,
        _ => false,
    };
    segment.match_indices(['I', 'U']).any(is_header)
}

/// Removes the first character that is no line break from `text`.
fn take_character(text: &mut &str) -> Option<char> {
    let mut characters = text.trim_start_matches(is_line_break).chars();
    let first = characters.next();
    *text = characters.as_str();
    first
}

/// Removes a terminator from `text`. A line break is one only if a segment follows it.
fn take_terminator(text: &mut &str) -> Option<char> {
    let rest = text.trim_start_matches(is_line_break);
    if rest.starts_with(char::is_alphabetic) {
        let first = text.chars().next().filter(|first| is_line_break(*first));
        *text = rest;
        return first;
    }
    take_character(text)
}

impl Syntax {
    /// Returns the position of the first terminator in `text`. `is_released` continues from the text before it.
    fn find_terminator(self, text: &str, is_released: &mut bool) -> Option<usize> {
        for (index, character) in text.char_indices() {
            if character == self.terminator && !*is_released {
                return Some(index);
            }
            if !is_line_break(character) {
                *is_released = !*is_released && Some(character) == self.release;
            }
        }
        None
    }

    /// Removes the next segment from `text`, and returns it without its terminator.
    fn take_segment<'a>(self, text: &mut &'a str) -> &'a str {
        let Some(end) = self.find_terminator(text, &mut false) else {
            return std::mem::take(text);
        };

        let (segment, rest) = text.split_at(end);
        *text = &rest[self.terminator.len_utf8()..];
        segment
    }

    /// Removes a segment of any length from `text`. Fails if a header begins within it.
    fn skip_segment(self, text: &mut Text<'_>) -> Result<(), RoutingError> {
        let mut is_released = false;

        loop {
            // The end of a window is examined again with the next, because a header may begin there.
            let window = text.peek(WINDOW_BYTES);
            let is_last = window.len() < WINDOW_BYTES;
            let overlap = if is_last { 0 } else { HEADER_START_BYTES };
            let length = window.floor_char_boundary(window.len() - overlap);

            let end = self.find_terminator(&window[..length], &mut is_released);
            if contains_header(&window[..end.unwrap_or(window.len())]) {
                return Err(malformed(
                    "an interchange begins within another, which may be cut short",
                ));
            }

            text.consume(end.map_or(length, |end| end + self.terminator.len_utf8()));
            if end.is_some() || is_last {
                return Ok(());
            }
        }
    }

    /// Returns the components of each element of a header or a trailer, beginning with its tag.
    fn split(self, segment: &str) -> Option<Vec<Vec<String>>> {
        let segment = segment.trim_end_matches(is_filler);
        if segment.len() > MAX_ENVELOPE_BYTES {
            return None;
        }

        let mut elements = vec![vec![String::new()]];
        let mut characters = segment.chars().filter(|character| !is_line_break(*character));
        while let Some(character) = characters.next() {
            if character == self.element {
                elements.push(vec![String::new()]);
            } else if Some(character) == self.component {
                elements.last_mut()?.push(String::new());
            } else if Some(character) == self.release {
                elements.last_mut()?.last_mut()?.extend(characters.next());
            } else {
                elements.last_mut()?.last_mut()?.push(character);
            }
        }
        Some(elements)
    }
}

impl Header {
    /// Counts elements instead of characters, because not every program pads them.
    fn take_x12(text: &mut &str) -> Option<Self> {
        let whole = *text;
        let element = whole.chars().filter(|character| !is_line_break(*character)).nth(3)?;
        let (last, _) = whole.match_indices(element).nth(ISA_ELEMENTS - 1)?;

        *text = &whole[last + element.len_utf8()..];
        take_character(text)?;
        let syntax = Syntax {
            component: None,
            element,
            release: None,
            terminator: take_terminator(text)?,
        };

        let elements = syntax.split(&whole[..last])?;
        Some(Self {
            syntax,
            qualifier: elements.get(7)?.concat(),
            receiver: elements.get(8)?.concat(),
            trailer: "IEA",
            reference: elements.get(13)?.concat(),
        })
    }

    fn take_edifact(text: &mut &str) -> Option<Self> {
        let syntax = if has_tag(text, "UNA") {
            let [.., component, element, _, release, _] = [(); 8].map(|()| take_character(text));
            Syntax {
                component,
                element: element?,
                release: release.filter(|release| *release != ' '),
                terminator: take_terminator(text)?,
            }
        } else if text.starts_with("UNB\u{1d}") {
            Syntax {
                component: Some('\u{1f}'),
                element: '\u{1d}',
                release: None,
                terminator: '\u{1c}',
            }
        } else {
            Syntax {
                component: Some(':'),
                element: '+',
                release: Some('?'),
                terminator: '\'',
            }
        };

        *text = text.trim_start_matches(is_filler);
        let segment = syntax.take_segment(text);
        let elements = syntax.split(segment)?;
        let receiver = elements.get(3)?;

        has_tag(segment, "UNB").then_some(Self {
            syntax,
            qualifier: receiver.get(1).cloned().unwrap_or_default(),
            receiver: receiver.first()?.clone(),
            trailer: "UNZ",
            reference: elements.get(5)?.first()?.clone(),
        })
    }

    /// Removes the rest of the interchange from `text`.
    fn take_body(&self, text: &mut Text<'_>) -> Result<(), RoutingError> {
        loop {
            text.skip_while(is_filler);
            let mut window = text.peek(WINDOW_BYTES);
            if window.is_empty() || starts_interchange(window) {
                return Err(malformed("an interchange has no trailer, and may be cut short"));
            }

            let is_trailer = has_tag(window, self.trailer);
            let trailer = is_trailer.then(|| self.syntax.split(self.syntax.take_segment(&mut window)));
            self.syntax.skip_segment(text)?;

            match trailer.as_ref().map(Option::as_deref) {
                None => {}
                Some(Some([_, _, reference])) if comparable(&reference.concat()) == comparable(&self.reference) => {
                    return Ok(());
                }
                Some(_) => return Err(malformed("a trailer does not have the control number of its header")),
            }
        }
    }
}

/// Adds the receiver of each interchange in `text`.
pub(super) fn read(text: &mut Text<'_>, keys: &mut Keys) -> Result<(), RoutingError> {
    loop {
        let window = text.peek(WINDOW_BYTES);
        let mut rest = window;
        let header = if window.is_empty() {
            return Ok(());
        } else if !starts_interchange(window) {
            return Err(malformed("other text follows an interchange"));
        } else if has_tag(window, "ISA") {
            Header::take_x12(&mut rest)
        } else {
            Header::take_edifact(&mut rest)
        };
        let header = header.ok_or_else(|| malformed("the header of an interchange is incomplete"))?;
        let length = window.len() - rest.len();
        text.consume(length);

        keys.add(&header.qualifier, &header.receiver, "the header of its interchange")?;
        header.take_body(text)?;
        text.skip_while(is_filler);
    }
}
