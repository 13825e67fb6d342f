//! The replicated state of one version of a source file.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Roster;

/// Maximum number of temporary objects that a record remembers to discard.
const MAX_GARBAGE: usize = 8;

/// How far a file has come as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// A destination does not have it yet.
    Sending,
    /// Every destination has it, and the actions that follow are outstanding.
    Delivered,
    /// It stays at the source, and is remembered so that it is not sent again.
    Kept,
    /// It has failed before any destination got it, and is to be moved to the error folder.
    Rejected,
}

/// Why a file is not tried again until an operator asks for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Hold {
    /// It has used up its attempts.
    Failed,
    /// An output may or may not have been published.
    InDoubt,
    /// An operator has given it up.
    Skipped,
    /// It waits for an operator's release. Only the caller of the protocol sets this.
    Unreleased,
}

/// The files that the steps yield for one destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outputs {
    /// Their number.
    pub count: u32,
    /// A digest of their names in order. A delivery continues only with the outputs that it began with.
    pub digest: u64,
}

/// The state of the output that is being delivered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step<H> {
    /// The temporary object may be incomplete. Nobody will publish it.
    Reserved(H),
    /// The temporary object is complete and may have been published.
    Prepared(H),
    /// The file is being written under its final name.
    Direct(H),
    /// It is not known whether the output was published.
    InDoubt(H),
}

impl<H> Step<H> {
    /// Returns the handle of the output.
    pub fn handle(&self) -> &H {
        let (Self::Reserved(handle) | Self::Prepared(handle) | Self::Direct(handle) | Self::InDoubt(handle)) = self;
        handle
    }

    fn may_be_published(&self) -> bool {
        !matches!(self, Self::Reserved(_))
    }
}

/// The progress at one destination. Its size does not depend on the number of outputs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress<H> {
    /// The outputs.
    pub outputs: Outputs,
    /// The number of outputs that are complete.
    pub done: u32,
    /// The state of the next output, once it has been reserved.
    pub step: Option<Step<H>>,
    /// Whether that output was in doubt, and an operator has asked to send it again. The doubt lasts until that succeeds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_in_doubt: bool,
}

impl<H> Progress<H> {
    /// Returns the progress at a destination that has none of `outputs`.
    pub fn new(outputs: Outputs) -> Self {
        Self {
            outputs,
            done: 0,
            step: None,
            was_in_doubt: false,
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.done >= self.outputs.count
    }
}

/// The state of one version of a source file. A path has at most one record, so its versions are delivered in turn.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record<H> {
    /// The version of the source.
    pub version: String,
    /// How far the file has come.
    pub stage: Stage,
    /// Set while the file is not tried again.
    pub hold: Option<Hold>,
    /// The number of failed attempts.
    pub attempts: u32,
    /// Why the last attempt failed.
    pub error: Option<String>,
    /// Whether that error is an outage, which is not the fault of this file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_met_outage: bool,
    /// The progress by the key of the destination, while the stage is [`Stage::Sending`]. An output that is delivered beside
    /// others has an entry of its own; see [`destination_of`](crate::destination_of).
    pub destinations: BTreeMap<String, Progress<H>>,
    /// The members of the destination that is a group. Only those with an unfinished copy are among `destinations`.
    #[serde(default, skip_serializing_if = "Roster::is_empty")]
    pub roster: Roster,
    /// Temporary objects that are no longer needed.
    pub garbage: Vec<H>,
    /// Whether the file may be on its way back to its own name, because it could not be removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_put_back: bool,
}

impl<H: Clone> Record<H> {
    /// Returns the record of a version to which nothing has happened yet.
    pub fn new(version: &str) -> Self {
        Self {
            version: version.to_owned(),
            stage: Stage::Sending,
            hold: None,
            attempts: 0,
            error: None,
            has_met_outage: false,
            destinations: BTreeMap::new(),
            roster: Roster::default(),
            garbage: Vec::new(),
            is_put_back: false,
        }
    }

    /// Returns whether a destination has or may have an output, so that starting afresh could publish it twice.
    pub fn has_progress(&self) -> bool {
        self.stage != Stage::Sending || self.has_open_outcome() || self.has_complete_output()
    }

    fn has_complete_output(&self) -> bool {
        !self.roster.served.is_empty() || self.destinations.values().any(|at| at.done > 0)
    }

    /// Returns whether an output is prepared or in doubt. Such a record is needed even if its source is gone.
    pub(crate) fn has_open_outcome(&self) -> bool {
        let mut steps = self.destinations.values().filter_map(|at| at.step.as_ref());
        steps.any(Step::may_be_published) || self.was_in_doubt()
    }

    /// Returns whether an output is in doubt, and no operator has asked to send it again.
    pub fn is_in_doubt(&self) -> bool {
        let mut steps = self.destinations.values().map(|at| &at.step);
        steps.any(|step| matches!(step, Some(Step::InDoubt(_))))
    }

    /// Returns whether an output that was in doubt has yet to be sent again.
    pub(crate) fn was_in_doubt(&self) -> bool {
        self.destinations.values().any(|at| at.was_in_doubt)
    }

    /// Returns whether no destination is known to have the file, and no attempt has left that in doubt.
    pub(crate) fn is_undelivered(&self) -> bool {
        let may_have_it =
            |at: &Progress<H>| at.was_in_doubt || matches!(at.step, Some(Step::InDoubt(_) | Step::Direct(_)));
        self.stage == Stage::Sending && !self.has_complete_output() && !self.destinations.values().any(may_have_it)
    }

    pub(crate) fn step(&self, key: &str) -> Option<Step<H>> {
        self.destinations.get(key)?.step.clone()
    }

    pub(crate) fn set_step(&mut self, key: &str, step: Option<Step<H>>) {
        if let Some(progress) = self.destinations.get_mut(key) {
            progress.step = step;
        }
    }

    /// Counts the current output of the destination `key` as complete.
    pub(crate) fn complete_output(&mut self, key: &str) {
        if let Some(progress) = self.destinations.get_mut(key) {
            progress.done += 1;
            progress.step = None;
            progress.was_in_doubt = false;
        }
    }

    /// Ends the hold and resets the attempts. Gives up the outputs in doubt if they were the reason for the hold.
    pub fn release(&mut self) {
        let resends = self.hold.take() == Some(Hold::InDoubt);
        self.attempts = 0;
        if self.stage == Stage::Rejected {
            self.stage = Stage::Sending;
        }

        if resends {
            for progress in self.destinations.values_mut() {
                progress.was_in_doubt |= matches!(progress.step, Some(Step::InDoubt(_)));
            }
            self.abandon(|_, step| matches!(step, Step::InDoubt(_)));
        }
    }

    pub(crate) fn limit_garbage(&mut self) {
        self.garbage.drain(..self.garbage.len().saturating_sub(MAX_GARBAGE));
    }

    /// Gives up the steps that `select` picks. Their temporary objects are discarded after the next commit.
    pub(crate) fn abandon(&mut self, select: impl Fn(&str, &Step<H>) -> bool) {
        self.limit_garbage();
        for (key, progress) in &mut self.destinations {
            let step = progress.step.take_if(|step| select(key, step));
            self.garbage.extend(step.map(|step| step.handle().clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_resends_only_what_is_shown_as_in_doubt() {
        let in_doubt = Some(Step::InDoubt(7));
        for (hold, expected) in [
            (Some(Hold::InDoubt), &None),
            (Some(Hold::Failed), &in_doubt),
            (None, &in_doubt),
        ] {
            let mut record = Record {
                hold,
                ..Record::new("v")
            };
            let progress = Progress {
                step: in_doubt.clone(),
                ..Progress::new(Outputs::default())
            };
            record.destinations.insert("a".to_owned(), progress);
            record.release();
            assert_eq!((record.hold, &record.step("a")), (None, expected), "{hold:?}");
        }
    }
}
