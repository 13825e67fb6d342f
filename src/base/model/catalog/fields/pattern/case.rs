//! Adapts a pattern to [case-folded](crate::path::fold_case) names.
//!
//! Folding is applied to the parsed expression. Folding the source text would change the meaning of escapes, flags and
//! repetitions.

use regex_syntax::hir::{Class, ClassUnicodeRange, Hir, HirKind, Literal, Repetition};

use crate::path::fold_case_fragment;

/// Maximum size of a Unicode class, whose characters are folded one by one.
const MAX_CLASS_CHARS: usize = 256;

/// Returns an expression that matches a folded name if `expression` matches the name in any case. Returns `None` if a
/// Unicode class has more than [`MAX_CLASS_CHARS`] characters.
pub(super) fn fold_hir(expression: Hir) -> Option<Hir> {
    let fold_all = |parts: Vec<Hir>| parts.into_iter().map(fold_hir).collect::<Option<Vec<_>>>();
    Some(match expression.into_kind() {
        HirKind::Empty => Hir::empty(),
        HirKind::Look(assertion) => Hir::look(assertion),
        HirKind::Literal(Literal(bytes)) => Hir::literal(fold_case_fragment(&bytes)),
        HirKind::Class(Class::Bytes(mut class)) => {
            class.case_fold_simple();
            Hir::class(Class::Bytes(class))
        }
        // The parser also turns an alternation of single characters into a Unicode class.
        HirKind::Class(Class::Unicode(class)) => {
            if class.iter().map(ClassUnicodeRange::len).sum::<usize>() > MAX_CLASS_CHARS {
                return None;
            }
            let characters = class.iter().flat_map(|range| range.start()..=range.end());
            let literals =
                characters.map(|character| Hir::literal(fold_case_fragment(character.to_string().as_bytes())));
            Hir::alternation(literals.collect())
        }
        HirKind::Repetition(Repetition { min, max, greedy, sub }) => Hir::repetition(Repetition {
            min,
            max,
            greedy,
            sub: Box::new(fold_hir(*sub)?),
        }),
        HirKind::Capture(capture) => fold_hir(*capture.sub)?,
        HirKind::Concat(parts) => Hir::concat(fold_all(parts)?),
        HirKind::Alternation(parts) => Hir::alternation(fold_all(parts)?),
    })
}
