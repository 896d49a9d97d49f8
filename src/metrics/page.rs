//! The text that Prometheus reads. Names and labels are those that the JMX exporter's example rules for Kafka
//! derive from Kafka's MBeans:
//!
//! | MBean | on the page |
//! | --- | --- |
//! | gauge `kafka.log:type=Log,name=Size` | `kafka_log_log_size` |
//! | meter `kafka.server:type=X,name=BytesInPerSec` | `kafka_server_x_bytesin_total` |
//! | histogram `kafka.network:type=X,name=TimeMs` | `kafka_network_x_timems{quantile}` and `..._count` |

use std::fmt::Write;

/// A page that collectors are writing to. Each metric must be written by one call, with all its samples.
#[derive(Debug, Default)]
pub struct Page {
    text: String,
}

/// The domain, type and name of an MBean.
pub type MBean<'a> = (&'a str, &'a str, &'a str);

/// The further keys of an MBean, and its value.
pub type Sample<'a> = (&'a [(&'a str, &'a str)], f64);

impl Page {
    /// Writes a gauge. A metric without samples is left out.
    pub fn gauge<'a>(&mut self, mbean: MBean<'_>, samples: impl IntoIterator<Item = Sample<'a>>) {
        self.write(mbean, mbean.2, "gauge", samples);
    }

    /// Writes the `Count` attribute of a meter or a histogram.
    pub fn counter<'a>(&mut self, mbean: MBean<'_>, samples: impl IntoIterator<Item = Sample<'a>>) {
        let name = match mbean.2.strip_suffix("PerSec") {
            Some(events) => format!("{events}_total"),
            None => format!("{}_count", mbean.2),
        };
        self.write(mbean, &name, "counter", samples);
    }

    fn write<'a>(
        &mut self,
        (domain, kind, name): MBean<'_>,
        suffix: &str,
        metric_type: &str,
        samples: impl IntoIterator<Item = Sample<'a>>,
    ) {
        let metric = sanitized(&format!("{domain}_{kind}_{suffix}")).to_ascii_lowercase();
        // Writing to a String cannot fail.
        for (index, (labels, value)) in samples.into_iter().enumerate() {
            if index == 0 {
                let _ = writeln!(self.text, "# HELP {metric} {domain}:type={kind},name={name}");
                let _ = writeln!(self.text, "# TYPE {metric} {metric_type}");
            }
            // The sum of no floats is -0, and adding 0 turns that into 0.
            let value = value + 0.0;
            let labels: Vec<String> = labels.iter().map(|(key, value)| label(key, value)).collect();
            let _ = match labels.is_empty() {
                true => writeln!(self.text, "{metric} {value}"),
                false => writeln!(self.text, "{metric}{{{}}} {value}", labels.join(",")),
            };
        }
    }

    /// For metrics that are no MBeans. The caller must write whole lines, under names of its own.
    pub(crate) fn text_mut(&mut self) -> &mut String {
        &mut self.text
    }

    pub fn into_text(self) -> String {
        self.text
    }
}

fn sanitized(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

/// Kafka quotes a value in an MBean's name if it has special characters, and the exporter keeps the quotes.
fn label(key: &str, value: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-%. \t".contains(c);
    match value.chars().all(is_plain) {
        true => format!("{}={}", sanitized(key), quoted(value)),
        false => format!("{}={}", sanitized(key), quoted(&quoted(value))),
    }
}

fn quoted(value: &str) -> String {
    let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{}\"", escaped.replace('\n', "\\n"))
}
