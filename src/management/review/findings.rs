//! Collects findings, and merges those that say the same of several objects.

use std::collections::{BTreeMap, BTreeSet};

use argosy_api::findings::{Finding, FindingCode};
use argosy_model::catalog::ObjectKey;
use argosy_util::text::{capitalize, enumerate, plural};

/// The number of partners or objects that a sentence names. It counts the others.
const MAX_NAMED: usize = 5;
/// The number of objects that a finding lists.
const MAX_OBJECTS: usize = 100;
/// The number of findings with one code. A further one counts the others, so that no code hides another.
const MAX_PER_CODE: usize = 20;

/// Whom or what a sentence is about. Companies come first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject {
    /// Whether it starts with neither the name of a company nor an address, whose case is kept.
    is_phrase: bool,
    pub words: String,
    objects: Vec<ObjectKey>,
}

impl Subject {
    pub fn proper(words: impl Into<String>) -> Self {
        Self {
            is_phrase: false,
            words: words.into(),
            objects: Vec::new(),
        }
    }

    pub fn phrase(words: impl Into<String>) -> Self {
        Self {
            is_phrase: true,
            ..Self::proper(words)
        }
    }

    pub fn of(mut self, key: ObjectKey) -> Self {
        self.objects.push(key);
        self
    }

    /// Combines subjects into one: `Acme, Bolt and 12 more`.
    pub fn join(all: &BTreeSet<Self>) -> Option<Self> {
        let mut names = Vec::from_iter(all.iter().map(|subject| subject.words.as_str()));
        names.dedup();
        let objects = all.iter().flat_map(|subject| &subject.objects);

        Some(Self {
            is_phrase: all.first()?.is_phrase,
            words: bounded(names),
            objects: objects.take(MAX_OBJECTS).cloned().collect(),
        })
    }
}

pub(crate) fn words(text: impl Into<String>) -> [Subject; 1] {
    [Subject::phrase(text)]
}

/// Lists the first `names`, and counts the others.
pub(crate) fn bounded<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names = Vec::from_iter(names);
    let more = format!("{} more", names.len().saturating_sub(MAX_NAMED));

    let mut shown: Vec<&str> = names.iter().copied().take(MAX_NAMED).collect();
    if names.len() > MAX_NAMED {
        shown.push(&more);
    }
    enumerate(shown)
}

#[derive(Clone, Default)]
struct Sentence {
    causes: BTreeSet<ObjectKey>,
    subjects: BTreeSet<Subject>,
}

/// The findings of a review, by their code and the text that follows their subject.
#[derive(Clone, Default)]
pub struct Findings(BTreeMap<(FindingCode, String), Sentence>);

impl Findings {
    /// Adds "SUBJECTS TEXT", unless there are no subjects.
    pub(crate) fn add(
        &mut self,
        code: FindingCode,
        cause: Option<&ObjectKey>,
        subjects: impl IntoIterator<Item = Subject>,
        text: String,
    ) {
        let sentence = self.0.entry((code, text)).or_default();
        sentence.causes.extend(cause.cloned());
        sentence.subjects.extend(subjects);
    }

    /// Adds "OBJECT: CLAUSE".
    pub fn warn(&mut self, code: FindingCode, key: &ObjectKey, clause: impl std::fmt::Display) {
        self.add(code, Some(key), words(key.to_string()), format!(": {clause}"));
    }

    /// Returns the findings, the most serious first.
    pub fn finish(self) -> Vec<Finding> {
        let all = self
            .0
            .into_iter()
            .filter_map(|((code, text), sentence)| sentence.finish(code, &text));
        let all = Vec::from_iter(all);

        let mut shown = Vec::new();
        for alike in all.chunk_by(|left, right| left.code == right.code) {
            shown.extend(alike.iter().take(MAX_PER_CODE).cloned());

            if let Some(next) = alike.get(MAX_PER_CODE) {
                let count = plural((alike.len() - MAX_PER_CODE) as u64, "more finding");
                shown.push(Finding {
                    text: format!("The review has {count} of this type."),
                    objects: Vec::new(),
                    ..next.clone()
                });
            }
        }
        shown
    }
}

impl Sentence {
    fn finish(self, code: FindingCode, text: &str) -> Option<Finding> {
        let subject = Subject::join(&self.subjects)?;
        let start = if subject.is_phrase {
            capitalize(subject.words)
        } else {
            subject.words
        };

        let affected = BTreeSet::from_iter(subject.objects);
        let objects = self.causes.iter().chain(affected.difference(&self.causes));
        Some(Finding {
            code,
            severity: code.severity(),
            objects: objects.take(MAX_OBJECTS).cloned().map(Into::into).collect(),
            text: format!("{start}{text}."),
        })
    }
}
