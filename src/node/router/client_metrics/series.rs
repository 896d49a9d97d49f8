//! Turns the points that clients push into lines of the metrics page. Pure.
//!
//! Nothing that a client sends can break the page or pass for another's metric. Each name begins with
//! `kafka_client_`, as none of the broker's does. The end of a name tells its type, so no two clients can
//! disagree about it. Each series has its client's instance id, in a label that the client cannot set.
//!
//! A push is first read into `Points`, within the limits for one client. These then become the client's
//! `ClientSeries`, within the room that the other clients have left on the page.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

use super::otlp::{self, Buckets, Kind, Point, Value};
use super::subscriptions::Client;

/// The lines that all clients together, and one of them, may have on the page.
pub(super) const SERIES_MAX: usize = 50_000;
pub(super) const CLIENT_SERIES_MAX: usize = 2_000;
/// A longer line counts several times towards `SERIES_MAX`, which thereby bounds the bytes of the page.
const LINE_BYTES: usize = 512;
const NAME_BYTES_MAX: usize = 200;
/// These two count the attributes of a point and those of its resource together.
const LABELS_MAX: usize = 16;
const LABEL_BYTES_MAX: usize = 1_024;
const BOUNDS_MAX: usize = 64;
/// The values of the labels that the broker adds are cut to so many characters.
const IDENTITY_CHARS_MAX: usize = 128;

const PREFIX: &str = "kafka_client_";
const PRINCIPAL: &str = "principal";
const IDENTITY_LABELS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    PRINCIPAL,
];
/// The names of counters and histograms end with these, so that of a gauge must not.
const TYPED_ENDINGS: [&str; 5] = [
    "_total",
    "_histogram",
    "_histogram_bucket",
    "_histogram_sum",
    "_histogram_count",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DropReason {
    Unrequested,
    Unsupported,
    TooLong,
    Duplicate,
    ClientFull,
    BrokerFull,
}

impl DropReason {
    pub(super) const NAMES: [&'static str; 6] = [
        "unrequested",
        "unsupported",
        "too_long",
        "duplicate",
        "client_full",
        "broker_full",
    ];
}

/// How many points were dropped for each [`DropReason`].
pub(super) type DropCounts = [u64; DropReason::NAMES.len()];

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SeriesKey {
    name: String,
    kind: Kind,
    /// The client's own labels as they stand on the page, each after a comma: `,a="1",b="2"`.
    labels: String,
}

#[derive(Debug)]
struct PushedValue {
    value: Value,
    /// The value is the change since the last push.
    is_delta: bool,
}

/// The points of one push.
#[derive(Debug, Default)]
pub(super) struct Points {
    by_key: BTreeMap<SeriesKey, PushedValue>,
    /// The lines that the points need. Those of duplicates count too, which bounds the work on one push.
    line_count: usize,
    dropped: DropCounts,
}

impl Points {
    /// Returns `None` if the payload is malformed.
    pub(super) fn read(payload: &[u8], is_requested: impl Fn(&str) -> bool) -> Option<Self> {
        let mut points = Self::default();
        otlp::read(payload, &mut |point| {
            let added = match is_requested(point.name) {
                true => points.add(point),
                false => Err(DropReason::Unrequested),
            };
            if let Err(reason) = added {
                points.dropped[reason as usize] += 1;
            }
        })?;
        Some(points)
    }

    fn add(&mut self, mut point: Point<'_>) -> Result<(), DropReason> {
        let value = point
            .value
            .take()
            .filter(is_well_formed)
            .ok_or(DropReason::Unsupported)?;
        if is_too_long(&point) {
            return Err(DropReason::TooLong);
        }
        if self.line_count + lines_of(&value) > CLIENT_SERIES_MAX {
            return Err(DropReason::ClientFull);
        }
        self.line_count += lines_of(&value);
        let key = SeriesKey {
            name: name_on_page(point.name, point.kind),
            kind: point.kind,
            labels: labels_of(&point),
        };
        if self.by_key.contains_key(&key) {
            return Err(DropReason::Duplicate);
        }
        let is_delta = point.is_delta;
        self.by_key.insert(key, PushedValue { value, is_delta });
        Ok(())
    }
}

fn is_too_long(point: &Point<'_>) -> bool {
    let label_count = point.resource.len() + point.attributes.len();
    if point.name.len() > NAME_BYTES_MAX || label_count > LABELS_MAX {
        return true;
    }
    let attributes = point.resource.iter().chain(&point.attributes);
    let label_bytes: usize = attributes.map(|(key, text)| key.len() + text.len()).sum();
    label_bytes > LABEL_BYTES_MAX
}

fn is_well_formed(value: &Value) -> bool {
    let Value::Histogram(buckets) = value else {
        return true;
    };
    let Buckets { bounds, counts, .. } = &**buckets;
    if bounds.len() > BOUNDS_MAX {
        return false;
    }
    // The last bucket has no bound. A histogram may also have no buckets at all.
    let counts_fit_bounds = counts.len() == bounds.len() + 1 || (counts.is_empty() && bounds.is_empty());
    let are_bounds_finite = bounds.iter().all(|bound| bound.is_finite());
    let do_bounds_rise = bounds.windows(2).all(|pair| pair[0] < pair[1]);
    counts_fit_bounds && are_bounds_finite && do_bounds_rise
}

fn lines_of(value: &Value) -> usize {
    match value {
        Value::Number(_) => 1,
        // A line for each bound, and one each for the `+Inf` bucket, the sum and the count.
        Value::Histogram(buckets) => buckets.bounds.len() + 3,
    }
}

fn sanitized(name: &str) -> String {
    name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
}

fn name_on_page(name: &str, kind: Kind) -> String {
    let short = name.strip_prefix("org.apache.kafka.").unwrap_or(name);
    let name = format!("{PREFIX}{}", sanitized(short));
    match kind {
        Kind::Counter if !name.ends_with("_total") => name + "_total",
        Kind::Histogram => name + "_histogram",
        Kind::Gauge if TYPED_ENDINGS.iter().any(|ending| name.ends_with(ending)) => name + "_value",
        _ => name,
    }
}

/// Of two attributes with one name the later counts, so the point's overrides the resource's.
fn labels_of(point: &Point<'_>) -> String {
    let mut by_name: BTreeMap<String, &str> = BTreeMap::new();
    for (key, text) in point.resource.iter().chain(&point.attributes) {
        let mut name = sanitized(key);
        let is_legal = name.starts_with(|first: char| first.is_ascii_alphabetic());
        let is_brokers = IDENTITY_LABELS.contains(&name.as_str());
        let has_meaning_in_prometheus = matches!(name.as_str(), "le" | "quantile" | "job" | "instance");
        if !is_legal || is_brokers || has_meaning_in_prometheus {
            name.insert_str(0, "exported_");
        }
        by_name.insert(name, &**text);
    }
    let mut labels = String::new();
    for (name, text) in by_name {
        push_label(&mut labels, &name, text);
    }
    labels
}

/// Prometheus takes a label with an empty value for an absent one, so none is written.
fn push_label(labels: &mut String, name: &str, text: &str) {
    if text.is_empty() {
        return;
    }
    labels.extend([",", name, "=\""]);
    for letter in text.chars() {
        match letter {
            '\\' | '"' => labels.extend(['\\', letter]),
            '\n' => labels.push_str("\\n"),
            _ if letter.is_control() => labels.push(' '),
            _ => labels.push(letter),
        }
    }
    labels.push('"');
}

/// The series of a client's last push.
#[derive(Debug)]
pub(super) struct ClientSeries {
    /// The labels that the broker adds, as they stand on the page.
    identity: String,
    by_key: BTreeMap<SeriesKey, Value>,
    /// What the series count towards `SERIES_MAX`: each line once for every `LINE_BYTES` that it begins.
    count: usize,
}

impl ClientSeries {
    /// `before` holds the series of the previous push, to which the points that are deltas are added. A point
    /// that would raise `count` above `room` is dropped. `dropped` holds the broker's totals, which grow by
    /// all points of this push that were dropped, here or in `Points::read`.
    pub(super) fn new(
        client: &Client<'_>,
        points: Points,
        before: Option<&Self>,
        room: usize,
        dropped: &mut DropCounts,
    ) -> Self {
        for (total, count) in dropped.iter_mut().zip(points.dropped) {
            *total += count;
        }
        let identity = identity_of(client);
        let (mut kept, mut count) = (Vec::new(), 0);
        for (key, PushedValue { mut value, is_delta }) in points.by_key {
            let line_bytes = key.name.len() + identity.len() + key.labels.len();
            let weight = lines_of(&value) * line_bytes.div_ceil(LINE_BYTES);
            if count + weight > room {
                dropped[DropReason::BrokerFull as usize] += 1;
                continue;
            }
            if is_delta && let Some(earlier) = before.and_then(|before| before.by_key.get(&key)) {
                accumulate(&mut value, earlier);
            }
            count += weight;
            kept.push((key, value));
        }
        Self {
            identity,
            by_key: kept.into_iter().collect(),
            count,
        }
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }
}

fn identity_of(client: &Client<'_>) -> String {
    let mut labels = String::new();
    for name in IDENTITY_LABELS {
        let text = match name {
            PRINCIPAL => client.principal.clone(),
            _ => client.property(name).unwrap_or_default(),
        };
        let cut: String = text.chars().take(IDENTITY_CHARS_MAX).collect();
        push_label(&mut labels, name, &cut);
    }
    labels.trim_start_matches(',').to_owned()
}

/// Adds the `earlier` total to `change`, which becomes the new total. A histogram whose bounds have changed
/// starts again.
fn accumulate(change: &mut Value, earlier: &Value) {
    match (change, earlier) {
        (Value::Number(change), Value::Number(earlier)) => *change += *earlier,
        (Value::Histogram(change), Value::Histogram(earlier)) if change.bounds == earlier.bounds => {
            for (count, earlier) in change.counts.iter_mut().zip(&earlier.counts) {
                *count = count.saturating_add(*earlier);
            }
            change.count = change.count.saturating_add(earlier.count);
            change.sum += earlier.sum;
        }
        _ => {}
    }
}

/// Writes all series of one name together, after one line with their type.
pub(super) fn write_lines(clients: &[Arc<ClientSeries>], page: &mut String) {
    let mut all: Vec<(&SeriesKey, &str, &Value)> = Vec::new();
    for client in clients {
        all.extend(
            client
                .by_key
                .iter()
                .map(|(key, value)| (key, client.identity.as_str(), value)),
        );
    }
    all.sort_by(|(left, ..), (right, ..)| left.name.cmp(&right.name));
    let mut last_name = "";
    // Writing to a String cannot fail.
    for (key, identity, value) in all {
        let SeriesKey { name, kind, labels } = key;
        if name.as_str() != last_name {
            let kind = match kind {
                Kind::Gauge => "gauge",
                Kind::Counter => "counter",
                Kind::Histogram => "histogram",
            };
            let _ = writeln!(page, "# HELP {name} Pushed by clients.\n# TYPE {name} {kind}");
            last_name = name.as_str();
        }
        match value {
            Value::Number(number) => {
                let _ = writeln!(page, "{name}{{{identity}{labels}}} {}", number_text(*number));
            }
            Value::Histogram(buckets) => write_histogram(name, &format!("{identity}{labels}"), buckets, page),
        }
    }
}

fn write_histogram(name: &str, labels: &str, buckets: &Buckets, page: &mut String) {
    // A bucket of Prometheus also counts what is in all buckets before it.
    let mut below = 0_u64;
    for (bound, count) in buckets.bounds.iter().zip(&buckets.counts) {
        below = below.saturating_add(*count);
        let _ = writeln!(
            page,
            "{name}_bucket{{{labels},le=\"{}\"}} {below}",
            number_text(*bound)
        );
    }
    let count = buckets.count.max(below);
    let _ = writeln!(page, "{name}_bucket{{{labels},le=\"+Inf\"}} {count}");
    let _ = writeln!(page, "{name}_sum{{{labels}}} {}", number_text(buckets.sum));
    let _ = writeln!(page, "{name}_count{{{labels}}} {count}");
}

/// Very large and very small numbers get an exponent, because they could otherwise have hundreds of digits.
fn number_text(number: f64) -> String {
    if number.is_infinite() {
        String::from(if number > 0.0 { "+Inf" } else { "-Inf" })
    } else if number == 0.0 || (1e-6..1e18).contains(&number.abs()) {
        number.to_string()
    } else {
        format!("{number:e}")
    }
}
