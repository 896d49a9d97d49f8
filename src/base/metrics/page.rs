//! What collectors write to. It becomes either MBeans for the rules of a JMX agent, or kavka's own text.
//!
//! In that text, names and labels are those that the JMX exporter's example rules derive from the MBeans:
//!
//! | MBean | on the page |
//! | --- | --- |
//! | gauge `kafka.log:type=Log,name=Size` | `kafka_log_log_size` |
//! | meter `kafka.server:type=X,name=BytesInPerSec` | `kafka_server_x_bytesin_total` |
//! | histogram `kafka.network:type=X,name=TimeMs` | `kafka_network_x_timems{quantile}` and `..._count` |

use std::fmt::Write;
use std::time::Instant;

use super::beans::{AttributeValue, Beans, needs_quotes};
use super::histogram::{Histogram, QUANTILES};
use super::text::{push_head, push_label, quoted};

/// A page that collectors are writing to. Each metric must be written by one call, with all its samples.
#[derive(Debug, Default)]
pub struct Page {
    text: String,
    /// If this is set, only what is no MBean goes into `text`.
    beans: Option<Beans>,
}

/// The domain, type and name of an MBean.
pub type MBean<'a> = (&'a str, &'a str, &'a str);

/// The further keys of an MBean. Rules depend on their order, so it must be Kafka's.
pub(super) type Keys<'a> = &'a [(&'a str, &'a str)];

/// The further keys of an MBean, and its value.
pub type Sample<'a> = (&'a [(&'a str, &'a str)], f64);

impl Page {
    pub(super) fn of_beans(beans: Beans) -> Self {
        Self {
            text: String::new(),
            beans: Some(beans),
        }
    }

    pub(super) fn into_parts(self) -> (String, Option<Beans>) {
        (self.text, self.beans)
    }

    /// False if the page is made for the rules of a JMX agent.
    pub fn is_own(&self) -> bool {
        self.beans.is_none()
    }

    /// Writes a gauge. A metric without samples is left out.
    pub fn gauge<'a>(&mut self, mbean: MBean<'_>, samples: impl IntoIterator<Item = Sample<'a>>) {
        let (_, _, name) = mbean;
        let Some(beans) = &mut self.beans else {
            return self.write(mbean, name, "gauge", samples);
        };
        // Metrics with such names are doubles in Kafka, and show a decimal point even when they are whole.
        let ends = ["rate", "Rate", "total", "avg", "max", "time", "Percent"];
        let is_real = ends.iter().any(|end| name.ends_with(end));
        for (keys, value) in samples {
            let value = without_negative_zero(value);
            let value = match is_real || value.fract() != 0.0 {
                true => AttributeValue::Real(value),
                false => AttributeValue::Whole(value),
            };
            beans.add_value(mbean, keys, value);
        }
    }

    /// Writes a gauge that has no further keys.
    pub fn value(&mut self, mbean: MBean<'_>, value: f64) {
        self.gauge(mbean, [(&[][..], value)]);
    }

    /// Writes a gauge whose value is a text. On the own page the text becomes a label, and the value is 1.
    pub fn text_value(&mut self, mbean: MBean<'_>, label: &str, text: &str) {
        match &mut self.beans {
            Some(beans) => beans.add_value(mbean, &[], AttributeValue::Text(text.to_owned())),
            None => self.gauge(mbean, [(&[(label, text)][..], 1.0)]),
        }
    }

    /// Writes the `Count` attribute of a meter or a histogram.
    pub fn counter<'a>(&mut self, mbean: MBean<'_>, samples: impl IntoIterator<Item = Sample<'a>>) {
        if let Some(beans) = &mut self.beans {
            for (keys, count) in samples {
                beans.add_meter(mbean, keys, count);
            }
            return;
        }
        let (_, _, name) = mbean;
        let suffix = match name.strip_suffix("PerSec") {
            Some(events) => format!("{events}_total"),
            None => format!("{name}_count"),
        };
        self.write(mbean, &suffix, "counter", samples);
    }

    pub fn histogram<'a>(
        &mut self,
        mbean: MBean<'_>,
        samples: impl IntoIterator<Item = (Keys<'a>, &'a Histogram)>,
    ) {
        let now = Instant::now();
        let summaries = samples
            .into_iter()
            .map(|(keys, times)| (keys, times.summary(now)));
        if let Some(beans) = &mut self.beans {
            for (keys, summary) in summaries {
                beans.add_histogram(mbean, keys, &summary);
            }
            return;
        }
        let (mut counts, mut times) = (Vec::new(), Vec::new());
        for (keys, summary) in summaries {
            counts.push((keys, summary.count as f64));
            for (quantile, value) in QUANTILES.iter().zip(summary.quantiles) {
                times.push(([keys, &[("quantile", quantile.label)]].concat(), value));
            }
        }
        self.counter(mbean, counts);
        self.gauge(mbean, times.iter().map(|(keys, value)| (&keys[..], *value)));
    }

    /// Writes a metric to kavka's own text. Its name is made of the MBean's domain and type, and `suffix`.
    fn write<'a>(
        &mut self,
        (domain, kind, name): MBean<'_>,
        suffix: &str,
        metric_type: &str,
        samples: impl IntoIterator<Item = Sample<'a>>,
    ) {
        let metric = format!("{domain}_{kind}_{suffix}")
            .replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
            .to_ascii_lowercase();
        let (text, mut sorted) = (&mut self.text, Vec::new());
        for (index, (keys, value)) in samples.into_iter().enumerate() {
            if index == 0 {
                push_head(
                    text,
                    &metric,
                    metric_type,
                    &format!("{domain}:type={kind},name={name}"),
                );
            }
            text.push_str(&metric);
            sorted.clear();
            sorted.extend_from_slice(keys);
            sorted.sort_unstable();
            push_labels(text, &sorted);
            // Writing to a String cannot fail.
            let _ = writeln!(text, " {}", without_negative_zero(value));
        }
    }

    /// For metrics that are no MBeans. The caller must write whole lines, under names of its own.
    pub fn text_mut(&mut self) -> &mut String {
        &mut self.text
    }

    pub fn into_text(self) -> String {
        self.text
    }
}

/// Writes `{key="value",...}`, or nothing if there are no keys.
fn push_labels(text: &mut String, keys: Keys<'_>) {
    if keys.is_empty() {
        return;
    }
    for (position, (key, value)) in keys.iter().enumerate() {
        text.push(if position == 0 { '{' } else { ',' });
        // The exporter keeps the quotes that Kafka has put around a value.
        match needs_quotes(value) {
            true => push_label(text, key, &quoted(value)),
            false => push_label(text, key, value),
        }
    }
    text.push('}');
}

/// The sum of no floats is -0, which would be shown with its sign. Adding 0 turns it into 0.
fn without_negative_zero(value: f64) -> f64 {
    value + 0.0
}
