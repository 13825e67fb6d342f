//! A pattern for names that are [folded](crate::path::folded).
//!
//! What is folded is the expression as it was understood, not as it was written: there an escape, a flag or a repetition
//! would come to mean something else.

use regex_syntax::hir::{Class, ClassUnicodeRange, Hir, HirKind, Literal, Repetition};

use crate::path::folded_part;

/// Letters of a class that are folded one by one.
const CLASS_LETTERS_MAX: usize = 256;

/// The expression that matches a folded name where `expression` matches any spelling of it. `None`: that would take too
/// many letters.
pub(super) fn folded(expression: Hir) -> Option<Hir> {
    let each = |parts: Vec<Hir>| parts.into_iter().map(folded).collect::<Option<Vec<_>>>();
    Some(match expression.into_kind() {
        HirKind::Empty => Hir::empty(),
        HirKind::Look(look) => Hir::look(look),
        HirKind::Literal(Literal(bytes)) => Hir::literal(folded_part(&bytes)),
        HirKind::Class(Class::Bytes(mut class)) => {
            class.case_fold_simple();
            Hir::class(Class::Bytes(class))
        }
        // Of single letters an alternation is made to this too.
        HirKind::Class(Class::Unicode(class)) => {
            if class.iter().map(ClassUnicodeRange::len).sum::<usize>() > CLASS_LETTERS_MAX {
                return None;
            }
            let letters = class.iter().flat_map(|range| range.start()..=range.end());
            let literals = letters.map(|letter| Hir::literal(folded_part(letter.to_string().as_bytes())));
            Hir::alternation(literals.collect())
        }
        HirKind::Repetition(Repetition { min, max, greedy, sub }) => Hir::repetition(Repetition {
            min,
            max,
            greedy,
            sub: Box::new(folded(*sub)?),
        }),
        HirKind::Capture(capture) => folded(*capture.sub)?,
        HirKind::Concat(parts) => Hir::concat(each(parts)?),
        HirKind::Alternation(parts) => Hir::alternation(each(parts)?),
    })
}
