//! Graphs over time, as SVG that stretches with its card. The labels are HTML, so they do not stretch. Pure.

use maud::{Html, html};

use super::text;
use crate::history::Point;

const WIDTH: f64 = 600.0;
const HEIGHT: f64 = 100.0;
/// The axis covers at least this, so that the first few samples do not fill the graph.
const SPAN_MIN_MS: i64 = 60_000;
const COLOURS: [&str; 2] = ["first", "second"];

pub(crate) struct Chart<'a> {
    pub(crate) title: &'a str,
    /// One or two, each with its name. The points are in the order of their times, and may be gaps.
    pub(crate) lines: Vec<(&'a str, Vec<Point>)>,
    /// Points that are further apart are not joined, because nothing is known of the time between them.
    pub(crate) step_max_ms: i64,
    /// Writes a value with its unit.
    pub(crate) unit: fn(f64) -> String,
    /// It is shown until a line has two points.
    pub(crate) while_empty: &'a str,
}

/// Turns times and values into the coordinates of the SVG, whose origin is at the top left.
struct ChartScale {
    /// The time at the right edge.
    now_ms: i64,
    span_ms: i64,
    /// The value at the upper edge.
    top: f64,
}

impl ChartScale {
    fn x(&self, time_ms: i64) -> f64 {
        let age_ms = self.now_ms.saturating_sub(time_ms);
        (WIDTH * (1.0 - age_ms as f64 / self.span_ms as f64)).min(WIDTH)
    }

    fn y(&self, value: f64) -> f64 {
        HEIGHT * (1.0 - value.max(0.0) / self.top)
    }

    /// The `points` of an SVG polyline.
    fn line(&self, points: &[Point]) -> String {
        let position = |&(time_ms, value): &Point| format!("{:.1},{:.1}", self.x(time_ms), self.y(value));
        match points {
            // A point that stands alone is repeated, so that it is drawn as a dot.
            [only] => format!("{0} {0}", position(only)),
            _ => Vec::from_iter(points.iter().map(position)).join(" "),
        }
    }

    /// The `points` of an SVG polygon that fills the area below the line.
    fn area(&self, points: &[Point]) -> Option<String> {
        let (&(first_ms, _), &(last_ms, _)) = (points.first()?, points.last()?);
        let (left, right) = (self.x(first_ms), self.x(last_ms));
        Some(format!(
            "{left:.1},{HEIGHT} {} {right:.1},{HEIGHT}",
            self.line(points)
        ))
    }
}

impl Chart<'_> {
    /// The graph as a card. Several stand side by side in a `.grid`.
    pub(crate) fn card(&self, now_ms: i64) -> Html {
        let legend = html! {
            @for ((name, points), colour) in self.lines.iter().zip(COLOURS) {
                // A value from before a gap would pass for the present one.
                @let is_recent = |(time_ms, _): &&Point| now_ms.saturating_sub(*time_ms) <= self.step_max_ms;
                @if let Some((_, value)) = points.last().filter(is_known).filter(is_recent) {
                    span class={ "legend " (colour) } { (name) " " strong { ((self.unit)(*value)) } }
                }
            }
        };
        let content = match self
            .lines
            .iter()
            .any(|(_, points)| points.iter().filter(is_known).count() > 1)
        {
            true => self.graph(now_ms),
            false => html! { p.waiting { (self.while_empty) } },
        };
        super::widgets::card_with(self.title, legend, content)
    }

    fn graph(&self, now_ms: i64) -> Html {
        let points = || self.lines.iter().flat_map(|(_, points)| points);
        let first_ms = points().map(|(time_ms, _)| *time_ms).min().unwrap_or(now_ms);
        let span_ms = now_ms.saturating_sub(first_ms).max(SPAN_MIN_MS);
        let top = round_up(points().map(|(_, value)| *value).fold(0.0, f64::max));
        let scale = ChartScale { now_ms, span_ms, top };
        let is_joined = |&(before_ms, _): &Point, &(after_ms, _): &Point| {
            after_ms.saturating_sub(before_ms) <= self.step_max_ms
        };
        html! {
            .chart {
                .values { @for share in [1.0, 0.5, 0.0] { span { ((self.unit)(top * share)) } } }
                svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label=(self.title) {
                    @for height in [0.0, HEIGHT / 2.0, HEIGHT] { line x1="0" x2=(WIDTH) y1=(height) y2=(height) {} }
                    @for ((_, points), colour) in self.lines.iter().zip(COLOURS) {
                        g class=(colour) {
                            @let stretches = points.split(|point| !is_known(&point));
                            @for run in stretches.flat_map(|stretch| stretch.chunk_by(is_joined)) {
                                polygon points=[scale.area(run)] {} polyline points=(scale.line(run)) {}
                            }
                        }
                    }
                    (self.tooltips(&scale))
                }
                .times { span { (text::duration(span_ms)) " ago" } span { "now" } }
            }
        }
    }

    /// Each interval of the first line gets a rectangle, whose title shows the values at its end.
    fn tooltips(&self, scale: &ChartScale) -> Html {
        let Some((_, points)) = self.lines.first() else {
            return html! {};
        };
        html! {
            @for ((start_ms, _), (end_ms, _)) in points.iter().zip(points.iter().skip(1)) {
                @let left = scale.x(*start_ms);
                @let width = (scale.x(*end_ms) - left).max(0.0);
                rect x=(format!("{left:.1}")) width=(format!("{width:.1}")) height=(HEIGHT) {
                    title { (self.tip(*end_ms)) }
                }
            }
        }
    }

    fn tip(&self, time_ms: i64) -> String {
        let time = text::time(time_ms);
        let without_milliseconds = time.split('.').next().unwrap_or_default();
        let mut tip = format!("{without_milliseconds} UTC");
        for (name, points) in &self.lines {
            if let Some((_, value)) = points
                .iter()
                .filter(is_known)
                .find(|(at_ms, _)| *at_ms == time_ms)
            {
                tip.push_str(&format!("\n{name} {}", (self.unit)(*value)));
            }
        }
        tip
    }
}

fn is_known((_, value): &&Point) -> bool {
    !value.is_nan()
}

/// The next value that makes a good top of an axis, and whose half is round too: 41 gives 60. A graph of only
/// zeros gets the axis 0, 1, 2.
fn round_up(value: f64) -> f64 {
    if value <= 0.0 {
        return 2.0;
    }
    let power = 10_f64.powf(value.log10().floor());
    [1.0, 2.0, 4.0, 6.0, 8.0]
        .into_iter()
        .map(|step| step * power)
        .find(|top| *top >= value)
        .unwrap_or(10.0 * power)
}

#[cfg(test)]
mod chart_test {
    use super::*;

    #[test]
    fn line_spans_the_graph_and_ends_at_its_round_top() {
        let points = vec![(0, 0.0), (60_000, 15.0), (120_000, 40.0)];
        let mut chart = Chart {
            title: "Lag",
            lines: vec![("lag", points)],
            step_max_ms: 60_000,
            unit: text::amount,
            while_empty: "none",
        };
        assert!(
            chart
                .card(120_000)
                .into_string()
                .contains(r#"points="0.0,100.0 300.0,62.5 600.0,0.0""#)
        );
        chart.lines[0].1[1].0 = 30_000;
        let with_gap = chart.card(120_000).into_string();
        assert!(with_gap.contains(r#"<polyline points="0.0,100.0 150.0,62.5">"#));
        assert!(with_gap.contains(r#"<polyline points="600.0,0.0 600.0,0.0">"#));
        chart.lines[0].1 = vec![
            (0, 40.0),
            (1, crate::history::GAP),
            (60_000, 40.0),
            (60_001, crate::history::GAP),
        ];
        let with_gaps = chart.card(120_000).into_string();
        assert_eq!(with_gaps.matches("<polyline").count(), 2);
        assert!(!with_gaps.contains("NaN") && !with_gaps.contains("legend"));
        assert_eq!([0.0, 0.3, 41.0, 900.0].map(round_up), [2.0, 0.4, 60.0, 1000.0]);
    }
}
