//! Every event is recorded: a node's journal consists of complete, consecutively numbered lines.
//!
//! A file may end in a partial line if the node was killed. The next start removes that line and reuses its number.

use super::Violation;

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "every node's journal is complete and consecutively numbered";

/// Checks a node's journal. `lines` gives, for each line in order, its sequence number (`None` if the line is
/// malformed) and whether it is the last line of its file.
pub fn check(node: &str, lines: &[(Option<u64>, bool)]) -> Option<Violation> {
    let mut previous = None;
    for (index, (number, last_of_file)) in lines.iter().enumerate() {
        let violation = |message: String| {
            Some(Violation::new(
                "journal-complete",
                format!("{node}, journal line {index}: {message}"),
            ))
        };
        match (number, previous) {
            (None, _) if *last_of_file => {}
            (None, _) => return violation("is incomplete".to_owned()),
            (Some(number), Some(previous)) if *number != previous + 1 => {
                return violation(format!("has number {number} after {previous}"));
            }
            (Some(number), _) => previous = Some(*number),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_gap_and_torn_line_but_allows_torn_tail() {
        for (valid, lines) in [
            (true, vec![(Some(1), false), (Some(2), true), (Some(3), false)]),
            (true, vec![(Some(1), false), (None, true), (Some(2), false)]),
            (false, vec![(Some(1), false), (None, false), (Some(2), false)]),
            (false, vec![(Some(1), false), (Some(3), false)]),
        ] {
            assert_eq!(check("n1", &lines).is_none(), valid, "{lines:?}");
        }
    }
}
