//! Writes the page that the Prometheus JMX agent would serve, for which kavka stands in.
//!
//! The rules of the agent's file turn the attributes of MBeans into series. Their outcome is remembered,
//! because a broker with 10,000 partitions has over 100,000 attributes, and a pattern takes microseconds.

use std::collections::{HashMap, HashSet};
use std::fmt::Write;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use indexmap::IndexMap;

use super::object_name::ObjectName;
use super::options::AgentVersion;
use super::rule_pattern::GaveUp;
use super::rules::{Rules, Series, bean_text};
use kavka_metrics::text::{push_head, push_label, push_metric};
use kavka_metrics::{Attribute, AttributeValue, Beans};

/// The outcome is remembered for at most this many attributes. For the rest, the rules run on each page.
const REMEMBERED_MAX: usize = 1_000_000;
/// Since version 1.0 the agent drops these from the end of a name, and then gives a counter `_total`.
const RESERVED_ENDS: [&str; 4] = ["_total", "_created", "_bucket", "_info"];

/// What the series of one metric have in common.
#[derive(PartialEq, Eq, Hash)]
struct Family {
    name: String,
    metric_type: &'static str,
    help: String,
}

/// A series, ready to be written.
struct Line {
    family: Arc<Family>,
    labels: Box<str>,
    /// A rule may give a value in place of the attribute's.
    value: Option<f64>,
    factor: f64,
}

/// What the rules make of one attribute.
#[derive(Clone)]
struct AttributeOutcome {
    /// `None` if the attribute gives no series.
    line: Option<Arc<Line>>,
    /// A pattern needed too many steps on this attribute.
    has_given_up: bool,
}

struct Remembered {
    outcome: AttributeOutcome,
    /// If this is set, the outcome is right only as long as the attribute has this value.
    only_for: Option<Box<AttributeValue>>,
    /// The number of the last page that had the attribute.
    last_page: u64,
}

/// A line with its value on this page.
struct AttributeSample<'a> {
    line: Arc<Line>,
    value: f64,
    attribute: Attribute<'a>,
}

pub(super) struct Exposition {
    rules: Rules,
    version: AgentVersion,
    /// The key is a hash of the names of the MBean and the attribute, because the names themselves would take
    /// more memory than all the rest. The seed is secret, so that nobody can choose names that collide.
    remembered: HashMap<u64, Remembered>,
    hasher: RandomState,
    /// Lets all lines of one family share one `Arc`.
    families: HashSet<Arc<Family>>,
    pages: u64,
}

impl Exposition {
    pub(super) fn new(rules: Rules, version: AgentVersion) -> Self {
        Self {
            rules,
            version,
            remembered: HashMap::new(),
            hasher: RandomState::new(),
            families: HashSet::new(),
            pages: 0,
        }
    }

    pub(super) fn write(&mut self, beans: &Beans, text: &mut String) {
        self.pages += 1;
        let (mut samples, mut has_given_up) = (Vec::new(), false);
        for attribute in beans.attributes() {
            let outcome = self.recall_or_apply_rules(attribute);
            has_given_up |= outcome.has_given_up;
            if let Some(line) = outcome.line
                && let Some(value) = line.value.or(attribute.value.number())
            {
                let value = value * line.factor;
                samples.push(AttributeSample {
                    line,
                    value,
                    attribute,
                });
            }
        }
        // The samples of one metric must stand together. Neighbours of one family need only one look-up.
        let mut by_name = IndexMap::<&str, Vec<&AttributeSample<'_>>>::new();
        for run in samples.chunk_by(|one, next| Arc::ptr_eq(&one.line.family, &next.line.family)) {
            by_name.entry(&run[0].line.family.name).or_default().extend(run);
        }
        by_name
            .values()
            .for_each(|samples| self.write_metric(samples, text));
        // What this page has not used is forgotten.
        self.remembered.retain(|_, known| known.last_page == self.pages);
        self.families.retain(|family| Arc::strong_count(family) > 1);
        let help = "The attributes for which the outcome of the rules is remembered.";
        push_metric(
            text,
            "jmx_scrape_cached_beans",
            help,
            self.remembered.len() as f64,
        );
        let help = "1 if attributes are missing, because a pattern needed too many steps.";
        push_metric(text, "jmx_scrape_error", help, u8::from(has_given_up).into());
    }

    fn recall_or_apply_rules(&mut self, attribute: Attribute<'_>) -> AttributeOutcome {
        let key = self.hasher.hash_one((attribute.object_name, attribute.name));
        if let Some(known) = self.remembered.get_mut(&key)
            && known
                .only_for
                .as_deref()
                .is_none_or(|value| value == attribute.value)
        {
            known.last_page = self.pages;
            return known.outcome.clone();
        }
        let verdict = self.rules.judge(attribute);
        let has_given_up = matches!(verdict, Err(GaveUp));
        let verdict = verdict.unwrap_or_default();
        let line = verdict.series.map(|series| Arc::new(self.prepare(series)));
        let outcome = AttributeOutcome { line, has_given_up };
        if self.remembered.len() < REMEMBERED_MAX {
            let known = Remembered {
                outcome: outcome.clone(),
                only_for: verdict
                    .depends_on_value
                    .then(|| Box::new(attribute.value.clone())),
                last_page: self.pages,
            };
            self.remembered.insert(key, known);
        }
        outcome
    }

    fn prepare(&mut self, series: Series) -> Line {
        let mut name = series.name.as_str();
        while self.version == AgentVersion::SinceOne
            && let Some(stem) = RESERVED_ENDS.iter().find_map(|end| name.strip_suffix(end))
            && !stem.is_empty()
        {
            name = stem;
        }
        let family = Arc::new(Family {
            name: name.to_owned(),
            metric_type: series.metric_type,
            help: series.help,
        });
        let family = self.families.get(&family).cloned().unwrap_or(family);
        self.families.insert(family.clone());
        let mut labels = String::new();
        for (name, value) in &series.labels {
            if !labels.is_empty() {
                labels.push(',');
            }
            push_label(&mut labels, name, value);
        }
        Line {
            family,
            labels: labels.into(),
            value: series.value,
            factor: series.factor,
        }
    }

    /// Of samples with the same labels, an agent before version 1.0 keeps the first. A newer one tells them
    /// apart by the label `_objectname`.
    fn write_metric(&self, samples: &[&AttributeSample<'_>], text: &mut String) {
        let Some(first) = samples.first() else {
            return;
        };
        let (family, is_new_agent) = (&first.line.family, self.version == AgentVersion::SinceOne);
        let is_mixed = samples
            .iter()
            .any(|sample| sample.line.family.metric_type != family.metric_type);
        let metric_type = if is_new_agent && is_mixed {
            "untyped"
        } else {
            family.metric_type
        };
        let end = if is_new_agent && metric_type == "counter" {
            "_total"
        } else {
            ""
        };
        let name = format!("{}{end}", family.name);
        push_head(text, &name, metric_type, &family.help);
        let mut seen = HashSet::with_capacity(samples.len());
        let mut are_first_with_labels = Vec::with_capacity(samples.len());
        for sample in samples {
            are_first_with_labels.push(seen.insert(&*sample.line.labels));
        }
        let has_repeated_labels = seen.len() < samples.len();
        let adds_object_name = is_new_agent && has_repeated_labels;
        for (sample, is_first_with_labels) in samples.iter().zip(are_first_with_labels) {
            if adds_object_name || is_first_with_labels {
                write_sample(&name, sample, adds_object_name, text);
            }
        }
    }
}

fn write_sample(name: &str, sample: &AttributeSample<'_>, adds_object_name: bool, text: &mut String) {
    let AttributeSample {
        line,
        value,
        attribute,
    } = sample;
    text.push_str(name);
    if adds_object_name && let Some(bean) = ObjectName::parse(attribute.object_name) {
        text.push('{');
        push_label(text, "_objectname", &(bean_text(&bean) + attribute.name));
        text.extend([if line.labels.is_empty() { "" } else { "," }, &line.labels, "}"]);
    } else if !line.labels.is_empty() {
        text.extend(["{", &line.labels, "}"]);
    }
    // Writing to a String cannot fail.
    let _ = writeln!(text, " {value}");
}
