//! Compares this machine's clock with the other members', and has the node go by the majority's: one clock that is a day
//! ahead must not end what others hold, nor bans, nor what people have.
//!
//! Showing the time is left to `clock`; the journal is dated by the machine's own, as its other logs are.

use argosy_admin::peers;
use argosy_cluster::{Cluster, NodeId};
use argosy_events::metrics::Samples;
use argosy_model::catalog::Catalog;
use argosy_model::clock::{Clock, UnixMillis};
use bytes::Bytes;
use futures_util::future::join_all;
use tokio::sync::watch;

use crate::server::limits;

/// The route by which a node tells what its machine's clock shows.
pub const CLOCK: &str = "clock";

/// This machine's clock and what the node makes of it.
#[derive(Clone)]
pub struct Clocks {
    /// The machine's.
    pub machine: Clock,
    /// The cluster's time, made [of it](Clock::of_cluster).
    pub of_cluster: Clock,
}

impl Clocks {
    /// The system's clock, which counts until it is compared.
    pub fn system() -> Self {
        let machine = Clock::system();
        Self {
            of_cluster: Clock::of_cluster(machine.clone()),
            machine,
        }
    }

    /// Compares every [`limits::CLOCKS_LOOK_EVERY`] until `stop` turns true, and tells the log when a person must look. The
    /// first [look](Self::look) is left to who knows when there is a state to look at.
    pub async fn run(self, cluster: Cluster<Catalog>, mut stop: watch::Receiver<bool>) {
        let mut told = false;
        loop {
            tokio::select! {
                () = tokio::time::sleep(limits::CLOCKS_LOOK_EVERY) => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
            self.look(&cluster).await;
            let advice = self.advice();
            match &advice {
                Some(advice) if !told => tracing::error!("{advice}"),
                None if told => tracing::info!("the clock of this machine is right again"),
                Some(_) | None => {}
            }
            told = advice.is_some();
        }
    }

    /// Asks all other voters once.
    pub async fn look(&self, cluster: &Cluster<Catalog>) {
        let (status, level) = (cluster.status(), cluster.feature_level());
        // Not applied yet: who the others are is not known, and this node may not be alone.
        if level == 0 || !status.members.contains_key(&status.node) {
            return;
        }
        let voters = status.members.iter().filter(|(_, member)| member.voter);
        let others: Vec<NodeId> = voters.map(|(id, _)| *id).filter(|id| *id != status.node).collect();
        let count = others.len();
        let answers = join_all(others.into_iter().map(|id| self.ask(cluster, id))).await;
        self.settle(answers.into_iter().flatten().collect(), count);
    }

    /// How many milliseconds a node's clock is ahead of this machine's.
    async fn ask(&self, cluster: &Cluster<Catalog>, node: NodeId) -> Option<i64> {
        let asked = self.machine.now();
        let answer = cluster.call(node, CLOCK, Bytes::new(), limits::CLOCK_ASK_MAX).await;
        let theirs: UnixMillis = peers::decode(CLOCK, &answer.ok()?).ok()?;
        ahead(theirs, asked, self.machine.now())
    }

    /// Takes the time from what `heard` of so many `others` says: how far each is ahead of this machine's.
    fn settle(&self, heard: Vec<i64>, others: usize) {
        let behind = heard.iter().copied().min().map(|first| first.min(0).saturating_neg());
        if let Some(off) = majority(heard, others) {
            self.of_cluster.agree(off);
        } else if self.of_cluster.is_agreed() {
            // It goes on as it was agreed, along the machine's clock as long as that is not set to something else.
            if self.off().unsigned_abs() <= limits::CLOCKS_APART_MAX_MILLIS {
                self.of_cluster.agree(0);
            }
        } else if let Some(behind) = behind {
            self.of_cluster.doubt(behind);
        }
    }

    /// How many milliseconds the machine's clock is ahead of the time that the node goes by.
    pub fn off(&self) -> i64 {
        self.machine.now().0.saturating_sub(self.of_cluster.now().0)
    }

    /// Reports the offset of the system clock from the cluster's time.
    pub fn report_metrics(&self, samples: &mut Samples) {
        samples.gauge(
            "argosy_clock_offset_seconds",
            "Offset of the system clock from cluster time, positive if ahead. Offsets up to a minute are ignored.",
            &[],
            self.off() as f64 / 1000.0,
        );
    }

    /// Whether files that this machine dates may look older than they are.
    pub fn ages_files(&self) -> bool {
        let off = self.off();
        off < 0 && off.unsigned_abs() > limits::CLOCKS_APART_MAX_MILLIS
    }

    /// What a person is to see to.
    pub fn advice(&self) -> Option<String> {
        let off = self.off();
        let (apart, way) = (off.unsigned_abs(), if off > 0 { "ahead of" } else { "behind" });
        if apart > limits::CLOCKS_APART_MAX_MILLIS {
            let seconds = apart / 1000;
            return Some(format!(
                "clock: this machine's is {seconds} s {way} the other nodes', and the node goes by theirs: set it right, or \
                 restart the node if it is right and the others are down"
            ));
        }
        let surely = self.of_cluster.surely();
        let doubt = self.of_cluster.now().0.abs_diff(surely.0);
        // Where no other was heard yet, nothing is known to be wrong.
        (surely.0 > 0 && doubt > limits::CLOCKS_APART_MAX_MILLIS).then(|| {
            let seconds = doubt / 1000;
            format!(
                "clock: this machine's is {seconds} s ahead of another node's, and no majority says which is right: \
                 set the wrong one"
            )
        })
    }
}

/// How many milliseconds `theirs` is ahead of this machine's clock, which showed the other two when it was `asked` for and
/// `heard`. `None`: those are too far apart. The machine stood still, as one that is moved or saved does, or its clock was
/// set: how old the answer is is not known.
fn ahead(theirs: UnixMillis, asked: UnixMillis, heard: UnixMillis) -> Option<i64> {
    let is_fresh = heard.0.abs_diff(asked.0) <= limits::CLOCKS_APART_MAX_MILLIS;
    is_fresh.then(|| theirs.0.saturating_sub(heard.0))
}

/// How far the time of a majority of this node and so many `others` is ahead of this machine's clock; `None`: no majority
/// was `heard` to have the same.
fn majority(mut heard: Vec<i64>, others: usize) -> Option<i64> {
    let voters = others + 1;
    let majority = voters / 2 + 1;
    heard.push(0);
    let near = heard
        .iter()
        .filter(|off| off.unsigned_abs() <= limits::CLOCKS_APART_MAX_MILLIS);
    if near.count() >= majority {
        return Some(0);
    }
    heard.sort_unstable();
    let mut groups = heard.windows(majority);
    let same = groups.find(|group| group[0].abs_diff(group[majority - 1]) <= limits::CLOCKS_APART_MAX_MILLIS)?;
    Some(same[majority / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const DAY: i64 = 24 * HOUR;
    /// Hours from 1970 to the moment that the tests count from.
    const BEGUN: i64 = 500_000;

    #[test]
    fn the_time_is_what_a_majority_has_and_this_machine_s_where_it_is_among_them() {
        let check = |heard: &[i64], others: usize, expected: Option<i64>| {
            assert_eq!(majority(heard.to_vec(), others), expected, "{heard:?} of {others}");
        };
        check(&[], 0, Some(0));
        check(&[5, -7], 2, Some(0));
        check(&[5], 2, Some(0));
        check(&[DAY, 5], 2, Some(0));
        check(&[-DAY, 5 - DAY], 2, Some(5 - DAY));
        check(&[365 * DAY, 365 * DAY], 2, Some(365 * DAY));
        check(&[-DAY, -DAY, 0, -DAY], 4, Some(-DAY));
        check(&[i64::MIN, i64::MAX], 2, None);
        check(&[-DAY, DAY], 2, None);
        check(&[-DAY], 2, None);
        check(&[-DAY], 1, None);
        check(&[], 2, None);
    }

    #[test]
    fn an_answer_that_came_before_the_machine_stood_still_does_not_set_the_clock_back() {
        let check = |theirs: i64, asked: i64, heard: i64, expected: Option<i64>| {
            let found = ahead(UnixMillis(theirs), UnixMillis(asked), UnixMillis(heard));
            assert_eq!(found, expected, "{theirs}, asked at {asked}, heard at {heard}");
        };
        check(DAY, 0, 400, Some(DAY - 400));
        check(0, 0, HOUR, None);
        check(HOUR, 0, HOUR, None);
        check(HOUR, HOUR, 0, None);
    }

    #[test]
    fn files_look_older_than_they_are_where_the_machine_s_clock_is_behind() {
        for (ahead, expected) in [(-24, true), (0, false), (24, false)] {
            let machine = Clock::fixed(UnixMillis((BEGUN + ahead) * HOUR));
            let clocks = Clocks {
                of_cluster: Clock::of_cluster(machine.clone()),
                machine,
            };
            assert!(!clocks.ages_files(), "nothing is agreed");
            clocks.settle(vec![-ahead * HOUR; 2], 2);
            assert_eq!(clocks.ages_files(), expected, "{ahead} hours ahead");
        }
    }

    /// Looks one after the other, each with: what this machine's clock shows and what is heard of so many others, then
    /// what the time is, and what it surely is; all in hours.
    fn check(others: usize, looks: &[(i64, &[i64], i64, i64)]) {
        let machine = Clock::fixed(UnixMillis(0));
        let clocks = Clocks {
            of_cluster: Clock::of_cluster(machine.clone()),
            machine,
        };
        for (shown, heard, now, surely) in looks {
            clocks.machine.set(UnixMillis((BEGUN + shown) * HOUR));
            clocks.settle(heard.iter().map(|other| (other - shown) * HOUR).collect(), others);
            let hours = |at: UnixMillis| (at.0 + HOUR / 2).div_euclid(HOUR) - BEGUN;
            let found = (hours(clocks.of_cluster.now()), hours(clocks.of_cluster.surely()));
            assert_eq!(found, (*now, *surely), "{shown}, {heard:?} of {looks:?}");
            let is_told = clocks.advice().is_some();
            let is_wrong = shown != now || (now != surely && *surely != -BEGUN);
            assert_eq!(is_told, is_wrong, "{shown}, {heard:?} of {looks:?}");
        }
    }

    #[test]
    fn a_node_whose_clock_is_a_day_ahead_goes_by_the_others() {
        check(
            2,
            &[(24, &[0, 0], 0, 0), (24, &[0], 0, 0), (24, &[], 0, 0), (0, &[0], 0, 0)],
        );
        // Set while it runs, and whoever is left does not say.
        check(2, &[(0, &[0, 0], 0, 0), (24, &[], 0, 0), (24, &[0, 0], 0, 0)]);
        // The others were behind, and are set right one by one.
        check(2, &[(0, &[-24, -24], -24, -24), (0, &[0, -24], 0, 0)]);
    }

    #[test]
    fn a_month_that_has_passed_for_all_is_believed_at_once() {
        check(2, &[(0, &[0, 0], 0, 0), (720, &[720, 720], 720, 720)]);
        check(0, &[(0, &[], 0, 0), (720, &[], 720, 720)]);
    }

    #[test]
    fn without_a_majority_a_node_goes_by_its_own_clock_and_ends_nothing_by_it() {
        check(1, &[(24, &[0], 24, 0), (0, &[0], 0, 0)]);
        check(2, &[(24, &[], 24, -BEGUN), (24, &[0], 24, 0), (24, &[0, 0], 0, 0)]);
    }
}
