//! Whole files (promise 6): an acknowledged upload is there, complete; no name ever shows half a file.

use argosy_cluster::sim::HarnessError;

use super::Broken;

/// The promise.
pub const PROMISE: &str = "no acknowledged upload is lost, short or torn, and no name ever shows half a file";

/// A name in the end: what was last acknowledged (0: nothing), what was last tried, and what stands there.
pub struct Stands {
    /// The name.
    pub name: String,
    /// The number of the last acknowledged content.
    pub acknowledged: u64,
    /// How that content came: the way, the node and the time, where they are known.
    pub came: Option<String>,
    /// The number of the last content that was tried.
    pub tried: u64,
    /// The number of the content that stands there, or why it is no whole file; `None`: nothing stands there.
    pub found: Option<Result<u64, HarnessError>>,
}

/// `torn` is what was seen of half files during the run.
pub fn check(torn: &[String], stands: &[Stands]) -> Vec<Broken> {
    let mut broken: Vec<Broken> = torn
        .iter()
        .map(|what| Broken::new("whole-files", what.clone()))
        .collect();
    for name in stands {
        let what = match &name.found {
            Some(Err(wrong)) => wrong.to_string(),
            None if name.acknowledged > 0 => format!("content {} was acknowledged and is gone", name.acknowledged),
            Some(Ok(found)) if *found < name.acknowledged => {
                format!(
                    "content {found} stands there, {} was acknowledged later",
                    name.acknowledged
                )
            }
            Some(Ok(found)) if *found > name.tried => format!("content {found} was never sent there"),
            _ => continue,
        };
        let came = name
            .came
            .as_ref()
            .map(|came| format!("; the last acknowledged came by {came}"));
        let what = format!("{}: {what}{}", name.name, came.unwrap_or_default());
        broken.push(Broken::new("whole-files", what));
    }
    broken
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_stand_there_as_acknowledged_is_told_with_how_it_came() {
        let came = "; the last acknowledged came by SFTP at n2";
        for (acknowledged, found, expected) in [
            (0, None, None),
            (4, Some(Ok(4)), None),
            (4, Some(Ok(5)), None),
            (4, None, Some("content 4 was acknowledged and is gone")),
            (4, Some(Ok(3)), Some("content 3 stands there, 4 was acknowledged later")),
            (4, Some(Ok(6)), Some("content 6 was never sent there")),
            (4, Some(Err("torn".into())), Some("torn")),
        ] {
            let stands = Stands {
                name: "a".to_owned(),
                acknowledged,
                came: Some("SFTP at n2".to_owned()),
                tried: 5,
                found,
            };
            let told: Vec<String> = check(&[], &[stands]).into_iter().map(|broken| broken.what).collect();
            let expected: Vec<String> = expected.map(|what| format!("a: {what}{came}")).into_iter().collect();
            assert_eq!(told, expected);
        }
    }
}
