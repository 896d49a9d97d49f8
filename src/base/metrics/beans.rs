//! The metrics as Kafka's JVM would show them: MBeans, with their keys in Kafka's order, and attributes.
//!
//! | Kafka's library | MBean | attributes |
//! | --- | --- | --- |
//! | Yammer | `kafka.log:type=Log,name=Size,topic=t` | `Value`, or those of a meter or a histogram |
//! | its own | `kafka.server:type=raft-metrics` | the name of each metric, such as `current-epoch` |
//!
//! The tuple `MBean` is a domain, a type and a name. The rates of a meter are computed from its counts on
//! successive pages.

use std::collections::HashMap;
use std::fmt::{self, Write};
use std::ops::Range;
use std::time::Instant;

use super::histogram::{QUANTILES, Summary};
use super::page::{Keys, MBean};
use super::rates::Rates;

const RATES: [&str; 4] = ["MeanRate", "OneMinuteRate", "FiveMinuteRate", "FifteenMinuteRate"];
/// The MBeans of these types come from Kafka's own library, although the types do not end in `-metrics`.
const QUOTA_TYPES: [&str; 4] = ["Produce", "Fetch", "Request", "ControllerMutation"];

#[derive(Debug, Clone, PartialEq)]
pub enum AttributeValue {
    Whole(f64),
    Real(f64),
    Text(String),
}

impl AttributeValue {
    pub fn number(&self) -> Option<f64> {
        match self {
            Self::Whole(number) | Self::Real(number) => Some(*number),
            Self::Text(_) => None,
        }
    }
}

/// As in Java, only a real number has a decimal point.
impl fmt::Display for AttributeValue {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Whole(number) => write!(formatter, "{number}"),
            Self::Real(number) => write!(formatter, "{number:?}"),
            Self::Text(text) => formatter.write_str(text),
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Attribute<'a> {
    /// Such as `kafka.log:type=Log,name=Size,topic=t,partition=0`.
    pub object_name: &'a str,
    pub name: &'a str,
    pub value: &'a AttributeValue,
}

/// An [`Attribute`] whose names are ranges of `Beans::names`.
#[derive(Debug)]
struct StoredAttribute {
    object_name: Range<usize>,
    name: Range<usize>,
    value: AttributeValue,
}

/// The attributes of one page. The names share one string, because a page may have a million of them.
#[derive(Debug)]
pub struct Beans {
    names: String,
    attributes: Vec<StoredAttribute>,
    now: Instant,
    earlier: MeterHistory,
    /// The rates of this page's meters, by object name. Each moves here from `earlier` when it is added.
    meters: HashMap<String, Rates>,
}

/// What one page leaves to the next.
#[derive(Debug)]
pub struct MeterHistory {
    time: Instant,
    meters: HashMap<String, Rates>,
}

impl MeterHistory {
    pub fn new(now: Instant) -> Self {
        Self {
            time: now,
            meters: HashMap::new(),
        }
    }
}

impl Beans {
    pub(crate) fn new(earlier: MeterHistory, now: Instant) -> Self {
        Self {
            names: String::new(),
            attributes: Vec::new(),
            now,
            earlier,
            meters: HashMap::new(),
        }
    }

    /// Meters that this page lacks are forgotten.
    pub fn into_history(self) -> MeterHistory {
        MeterHistory {
            time: self.now,
            meters: self.meters,
        }
    }

    pub fn attributes(&self) -> impl Iterator<Item = Attribute<'_>> {
        self.attributes.iter().map(|stored| Attribute {
            object_name: &self.names[stored.object_name.clone()],
            name: &self.names[stored.name.clone()],
            value: &stored.value,
        })
    }

    pub(super) fn add_value(&mut self, mbean: MBean<'_>, keys: Keys<'_>, value: AttributeValue) {
        let (_, _, name) = mbean;
        let bean = self.add_name(mbean, keys);
        self.add(&bean, if is_yammer(mbean) { "Value" } else { name }, value);
    }

    pub(super) fn add_meter(&mut self, mbean: MBean<'_>, keys: Keys<'_>, count: f64) {
        let (_, _, name) = mbean;
        let bean = self.add_name(mbean, keys);
        if !is_yammer(mbean) {
            return self.add(&bean, &format!("{name}-count"), AttributeValue::Real(count));
        }
        let rates = self.update_rates(&bean, count);
        self.add(&bean, "Count", AttributeValue::Whole(count));
        // A meter named `...Percent` counts nanoseconds, and its rates are shares of the time.
        let unit = if name.ends_with("Percent") { 1e-9 } else { 1.0 };
        for (attribute, rate) in RATES.into_iter().zip(rates) {
            self.add(&bean, attribute, AttributeValue::Real(rate * unit));
        }
    }

    /// Returns the meter's rates in the order of `RATES`. A new meter starts from 0 at the earlier page.
    fn update_rates(&mut self, bean: &Range<usize>, count: f64) -> [f64; 4] {
        let object_name = &self.names[bean.clone()];
        let (object_name, mut rates) = match self.earlier.meters.remove_entry(object_name) {
            Some(known) => known,
            None => (object_name.to_owned(), Rates::new(self.earlier.time)),
        };
        let values = rates.update(count, self.now);
        self.meters.insert(object_name, rates);
        values
    }

    pub(super) fn add_histogram(&mut self, mbean: MBean<'_>, keys: Keys<'_>, summary: &Summary) {
        let bean = self.add_name(mbean, keys);
        self.add(&bean, "Count", AttributeValue::Whole(summary.count as f64));
        let moments = [
            ("Min", summary.min),
            ("Max", summary.max),
            ("Mean", summary.mean),
            ("StdDev", summary.deviation),
        ];
        let percentiles = QUANTILES.iter().map(|quantile| quantile.attribute);
        for (name, value) in moments.into_iter().chain(percentiles.zip(summary.quantiles)) {
            self.add(&bean, name, AttributeValue::Real(value));
        }
    }

    fn add(&mut self, bean: &Range<usize>, name: &str, value: AttributeValue) {
        let start = self.names.len();
        self.names.push_str(name);
        self.attributes.push(StoredAttribute {
            object_name: bean.clone(),
            name: start..self.names.len(),
            value,
        });
    }

    /// Appends the MBean's object name to `names`, and returns its range there. As in Kafka, a key without a
    /// value is left out.
    fn add_name(&mut self, mbean: MBean<'_>, keys: Keys<'_>) -> Range<usize> {
        let (domain, kind, name) = mbean;
        let start = self.names.len();
        self.names.extend([domain, ":type=", kind]);
        if is_yammer(mbean) {
            self.names.extend([",name=", name]);
        }
        for (key, value) in keys.iter().filter(|(_, value)| !value.is_empty()) {
            self.names.extend([",", key, "="]);
            match needs_quotes(value) {
                true => push_quoted(&mut self.names, value),
                false => self.names.push_str(value),
            }
        }
        start..self.names.len()
    }
}

/// The type of an MBean tells whether Kafka makes it with Yammer or with its own library.
fn is_yammer((_, kind, _): MBean<'_>) -> bool {
    !kind.ends_with("-metrics") && !QUOTA_TYPES.contains(&kind)
}

/// Kafka quotes a value in an MBean's name if it has special characters.
pub(super) fn needs_quotes(value: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-%. \t".contains(&byte);
    !value.bytes().all(is_plain)
}

/// Follows Java's `ObjectName.quote`.
fn push_quoted(text: &mut String, value: &str) {
    text.push('"');
    for letter in value.chars() {
        // Writing to a String cannot fail.
        let _ = match letter {
            '\n' => text.write_str("\\n"),
            '"' | '\\' | '*' | '?' => write!(text, "\\{letter}"),
            _ => text.write_char(letter),
        };
    }
    text.push('"');
}
