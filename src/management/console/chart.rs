//! Bar charts. Positions are percentages, so that text keeps its size at every width.

use argosy_api::reports::ChartPoint;
use askama::Template;

/// Length of the shortest segment, so that a small value next to a large one is still visible.
const MIN_LENGTH: f64 = 1.5;
/// Maximum number of steps on an axis, which is what fits on a phone.
const MAX_STEPS: usize = 4;

/// What the values of a chart are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Count,
    Bytes,
}

impl Unit {
    /// Formats a value.
    pub fn format(self, value: u64) -> String {
        match self {
            Self::Count => value.to_string(),
            Self::Bytes => crate::html::size(value),
        }
    }

    /// Returns the smallest round step with which an axis reaches `peak`.
    fn step(self, peak: u64) -> u64 {
        let base: u64 = if self == Self::Bytes { 1024 } else { 1000 };
        let least = peak.div_ceil(MAX_STEPS as u64).max(1);
        let scale = base.pow(least.ilog(base));
        let half = base / 2;
        let steps = [1, 2, 5, 10, 20, 50, 100, 200, half, base].map(|factor| scale.saturating_mul(factor));
        steps.into_iter().find(|step| *step >= least).unwrap_or(least)
    }
}

/// One color of a chart.
pub struct Series {
    pub label: String,
    /// `first`, `second`, `warning` or `danger`.
    pub class: &'static str,
}

/// Columns over time with the series side by side, or a horizontal bar for each category.
#[derive(Template)]
#[template(path = "chart.html")]
pub struct Chart {
    pub title: String,
    pub over_time: bool,
    pub unit: Unit,
    pub series: Vec<Series>,
    pub points: Vec<ChartPoint>,
}

struct Tick {
    label: String,
    position: String,
}

struct Bar {
    /// The label and the values.
    text: String,
    left: String,
    width: String,
    segments: Vec<Segment>,
}

struct Segment {
    class: &'static str,
    left: String,
    width: String,
    top: String,
    height: String,
}

fn percent(value: f64) -> String {
    format!("{value:.2}%")
}

impl Chart {
    fn values(&self) -> impl Iterator<Item = u64> {
        self.points.iter().flat_map(|point| point.values.iter().copied())
    }

    /// Returns the sum of all values.
    pub fn total(&self) -> u64 {
        self.values().fold(0, u64::saturating_add)
    }

    fn peak(&self) -> u64 {
        self.values().max().unwrap_or_default().max(1)
    }

    fn value_ticks(&self) -> Vec<Tick> {
        let step = self.unit.step(self.peak());
        let count = self.peak().div_ceil(step);
        let ticks = (0..=count).map(|index| Tick {
            label: self.unit.format(step.saturating_mul(index)).replace(".0", ""),
            position: percent(100.0 - 100.0 * index as f64 / count as f64),
        });
        ticks.collect()
    }

    fn time_ticks(&self) -> Vec<Tick> {
        let count = self.points.len();
        let labeled = self.points.iter().enumerate().step_by(count.div_ceil(MAX_STEPS).max(1));
        let ticks = labeled.map(|(index, point)| Tick {
            label: point.label.clone(),
            position: percent(100.0 * (index as f64 + 0.5) / count as f64),
        });
        ticks.collect()
    }

    fn bars(&self) -> Vec<Bar> {
        let step = self.unit.step(self.peak());
        let axis_end = self.peak().div_ceil(step) as f64 * step as f64;
        let width = 100.0 / self.points.len() as f64;
        let column = width * 0.8 / self.series.len() as f64;

        let mut bars = Vec::new();
        for (index, point) in self.points.iter().enumerate() {
            let mut text = point.label.clone();
            let left = width * (index as f64 + 0.1);
            let mut segments = Vec::new();
            for (position, (series, value)) in self.series.iter().zip(&point.values).enumerate() {
                text.push_str(&format!("\n{}: {}", series.label, self.unit.format(*value)));
                if *value > 0 {
                    let height = (100.0 * *value as f64 / axis_end).max(MIN_LENGTH);
                    segments.push(Segment {
                        class: series.class,
                        left: percent(left + column * position as f64),
                        width: percent(column),
                        top: percent(100.0 - height),
                        height: percent(height),
                    });
                }
            }

            bars.push(Bar {
                text,
                left: percent(left),
                width: percent(width * 0.8),
                segments,
            });
        }

        bars
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_scaled_to_an_axis_with_round_ticks() {
        for (unit, value, ticks, height) in [
            (Unit::Count, 1, "0 1", "100.00%"),
            (Unit::Count, 7, "0 2 4 6 8", "87.50%"),
            (Unit::Count, 1200, "0 500 1000 1500", "80.00%"),
            (Unit::Bytes, 3 << 20, "0B 1MiB 2MiB 3MiB", "100.00%"),
        ] {
            let chart = Chart {
                title: String::new(),
                over_time: true,
                unit,
                series: vec![Series {
                    label: String::new(),
                    class: "first",
                }],
                points: vec![ChartPoint {
                    label: String::new(),
                    values: vec![value],
                }],
            };
            let labels = Vec::from_iter(chart.value_ticks().into_iter().map(|tick| tick.label));
            assert_eq!(labels.join(" ").replace('\u{a0}', ""), ticks);
            assert_eq!(chart.bars()[0].segments[0].height, height);
        }
    }
}
