//! How far the promises were kept, in the words that all levels share.

/// How far the promises were kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Word {
    /// All were judged and kept.
    Kept,
    /// None was broken, and some could not be judged.
    NotAllJudged,
    /// None was broken as far as it went.
    NotRun,
    /// At least one was broken.
    Broken,
}

impl Word {
    /// Every word, the best first.
    pub const ALL: [Self; 4] = [Self::Kept, Self::NotAllJudged, Self::NotRun, Self::Broken];

    /// What it comes to where all was run: this is broken, and this could not be judged.
    pub fn of<T>(broken: &[T], doubtful: &[T]) -> Self {
        match (broken.is_empty(), doubtful.is_empty()) {
            (false, _) => Self::Broken,
            (true, false) => Self::NotAllJudged,
            (true, true) => Self::Kept,
        }
    }

    /// How it is told.
    pub fn told(self) -> &'static str {
        match self {
            Self::Kept => "kept",
            Self::NotAllJudged => "not all judged",
            Self::NotRun => "not judged",
            Self::Broken => "broken",
        }
    }

    /// The class that gives it its colour in a page.
    pub fn class(self) -> &'static str {
        match self {
            Self::Kept => "kept",
            Self::NotAllJudged | Self::NotRun => "doubtful",
            Self::Broken => "broken",
        }
    }
}
