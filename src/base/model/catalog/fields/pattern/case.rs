//! Adapts a pattern to [case-folded](crate::path::fold_case) and [lower-case](lowercase) names.
//!
//! Folding is applied to the parsed expression. Folding the source text would change the meaning of escapes, flags and
//! repetitions.

use std::sync::LazyLock;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Literal, Repetition};
use unicode_normalization::UnicodeNormalization;

use crate::path::fold_case_fragment;

/// The letters that are the upper case of their own lower case. Variants such as the Kelvin sign are left out: they
/// are members of `[^a-zA-Z]`, which must not match `k`.
static CAPITALS: LazyLock<ClassUnicode> = LazyLock::new(|| {
    // No later character has a lower case.
    let letters = ('A'..'\u{1f000}').filter(|letter| letter.is_uppercase());
    class_of(letters.filter(|letter| lowercase_char(*letter).to_uppercase().eq([*letter])))
});

/// Returns `text` in NFC and in lower case. Unlike folding, this keeps `ß` and invisible characters.
pub(super) fn lowercase(text: &str) -> String {
    text.nfc().map(lowercase_char).collect()
}

fn lowercase_char(character: char) -> char {
    let mut lower = character.to_lowercase();
    if lower.len() > 1 {
        return character;
    }
    lower.next().unwrap_or(character)
}

/// Returns an expression that matches a folded or lower-case name if `expression` matches the name in any case.
pub(super) fn fold_hir(expression: Hir) -> Hir {
    let fold_all = |parts: Vec<Hir>| parts.into_iter().map(fold_hir).collect::<Vec<_>>();
    match expression.into_kind() {
        HirKind::Empty => Hir::empty(),
        HirKind::Look(assertion) => Hir::look(assertion),
        HirKind::Literal(Literal(bytes)) => fold_literal(&String::from_utf8_lossy(&bytes)),
        HirKind::Class(Class::Bytes(mut class)) => {
            class.case_fold_simple();
            Hir::class(Class::Bytes(class))
        }
        HirKind::Class(Class::Unicode(class)) => fold_class(class),
        HirKind::Repetition(Repetition { min, max, greedy, sub }) => Hir::repetition(Repetition {
            min,
            max,
            greedy,
            sub: Box::new(fold_hir(*sub)),
        }),
        HirKind::Capture(capture) => fold_hir(*capture.sub),
        HirKind::Concat(parts) => Hir::concat(fold_all(parts)),
        HirKind::Alternation(parts) => Hir::alternation(fold_all(parts)),
    }
}

fn fold_literal(text: &str) -> Hir {
    let lower = lowercase(text).into_bytes();
    let folded = fold_case_fragment(text.as_bytes());

    // Invisible characters fold to nothing, which every name contains.
    if folded.is_empty() || folded == lower {
        return Hir::literal(lower);
    }
    Hir::alternation(vec![Hir::literal(folded), Hir::literal(lower)])
}

fn fold_class(mut class: ClassUnicode) -> Hir {
    // Where case is ignored, the parser turns each letter into the class of its cases.
    let fold = |member: char| fold_case_fragment(member.to_string().as_bytes());
    if let Some(first) = class.ranges().first().map(ClassUnicodeRange::start)
        && first.is_alphabetic()
        && members(&class).all(|member| fold(member) == fold(first))
    {
        let spellings = members(&class).map(|member| fold_literal(&member.to_string()));
        return Hir::alternation(spellings.collect());
    }

    let mut capitals = class.clone();
    capitals.intersect(&CAPITALS);
    class.union(&class_of(members(&capitals).map(lowercase_char)));
    Hir::class(Class::Unicode(class))
}

fn members(class: &ClassUnicode) -> impl Iterator<Item = char> {
    class.iter().flat_map(|range| range.start()..=range.end())
}

fn class_of(characters: impl Iterator<Item = char>) -> ClassUnicode {
    ClassUnicode::new(characters.map(|character| ClassUnicodeRange::new(character, character)))
}
