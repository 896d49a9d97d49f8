//! Chooses and orders applications. A flag of the tool and a parameter of the console have one name. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kavka_cluster_client::activity::Direction::{Reads, Writes};
use kavka_concepts::activity::clients::{Application, TopicUse};
use kavka_config::topic_guards::spelling::{Names, check_entry};
use kavka_shell::units::parse_bytes;
use kavka_shell::{ToolError, ToolResult, misuse, time};

/// The name of each filter, the placeholder of its value, and its help.
pub const FILTERS: [(&str, &str, &str); 15] = [
    ("topic", "TOPIC", "Only those that write or read this topic."),
    ("writes", "TOPIC", "Only those that write to this topic."),
    ("reads", "TOPIC", "Only those that read this topic."),
    (
        "unfit",
        "TOPIC",
        "Only those that have written records to this topic that fit no schema.",
    ),
    ("group", "GROUP", "Only those that use this group."),
    (
        "user",
        "USER",
        "Only those of this user, such as alice or User:alice.",
    ),
    ("client-id", "ID", "Only those with this client id."),
    ("host", "ADDRESS", "Only those from this IP address."),
    (
        "library",
        "NAME",
        "Only those with this library, such as apache-kafka-java.",
    ),
    (
        "library-version",
        "VERSION",
        "Only those with this version of their library.",
    ),
    ("listener", "NAME", "Only those on this listener."),
    ("tls", "yes|no", "Only those with TLS, or without."),
    (
        "connected",
        "yes|no",
        "Only those that have a connection now, or have none.",
    ),
    (
        "min-rate",
        "BYTES",
        "Only those that write and read this much in a second, such as 1MB.",
    ),
    (
        "since",
        "TIME",
        "Only those that were seen since this time, or within a duration such as 12h.",
    ),
];

#[derive(Debug)]
pub struct ClientFilter {
    values: BTreeMap<&'static str, String>,
    bytes_per_second_min: u64,
    /// It is 0 if no time was given.
    pub since_ms: i64,
}

impl ClientFilter {
    pub fn read<'a>(value_of: impl Fn(&str) -> ToolResult<Option<&'a str>>, now_ms: i64) -> ToolResult<Self> {
        let mut filter = Self {
            values: BTreeMap::new(),
            bytes_per_second_min: 0,
            since_ms: 0,
        };
        for (name, ..) in FILTERS {
            let Some(text) = value_of(name)? else {
                continue;
            };
            let mut value = text.to_owned();
            match name {
                // An empty list would pass for the proof that nobody uses the topics.
                "topic" | "writes" | "reads" | "unfit" => {
                    if let Err(mistake) = check_entry(text, Names::Topics) {
                        misuse!("The value of {name} matches no topic. {mistake}.")
                    }
                }
                "user" => value = principal(text),
                "listener" => value.make_ascii_uppercase(),
                "tls" | "connected" if !["yes", "no"].contains(&text) => {
                    misuse!("The value of {name} must be yes or no.")
                }
                "since" => filter.since_ms = parse_since(text, now_ms)?,
                "min-rate" => match parse_bytes(text) {
                    Some(bytes) => filter.bytes_per_second_min = bytes,
                    None => misuse!("The value of {name} must be an amount such as 1MB."),
                },
                _ => {}
            }
            filter.values.insert(name, value);
        }
        Ok(filter)
    }

    /// Keeps the applications that pass, with the highest load first. A filter of topics also drops their
    /// other topics, so that the bytes are those of the chosen ones.
    pub fn apply(&self, applications: &mut Vec<Application>) {
        applications.retain_mut(|it| self.narrow_topics(&mut it.topics) && self.passes(it));
        sort(applications, "load");
    }

    /// Returns false if the application fails a filter of topics.
    fn narrow_topics(&self, topics: &mut Vec<TopicUse>) -> bool {
        let filters = [
            ("topic", &[Writes, Reads][..]),
            ("writes", &[Writes]),
            ("reads", &[Reads]),
            ("unfit", &[]),
        ];
        let given = filters
            .into_iter()
            .filter(|(name, _)| self.values.contains_key(name));
        let tests = Vec::from_iter(given.map(|(name, directions)| {
            move |it: &TopicUse| {
                let traffic = directions.iter().filter_map(|direction| direction.of(it));
                let unfit_ms = it
                    .unfit
                    .as_ref()
                    .filter(|_| name == "unfit")
                    .map(|unfit| unfit.last_ms);
                let mut times_ms = traffic.map(|it| it.last_ms).chain(unfit_ms);
                self.allows(name, &it.topic) && times_ms.any(|last_ms| last_ms >= self.since_ms)
            }
        }));
        topics.retain(|topic| tests.is_empty() || tests.iter().any(|test| test(topic)));
        tests.iter().all(|test| topics.iter().any(test))
    }

    fn passes(&self, application: &Application) -> bool {
        let (id, is_given) = (&application.id, |name: &str| self.values.contains_key(name));
        let texts = [
            ("user", id.user.as_str()),
            ("client-id", &id.client_id),
            ("host", &id.host),
            ("library", &id.library),
            ("library-version", &id.version),
            ("listener", &id.listener),
            ("tls", yes_or_no(id.uses_tls)),
            ("connected", yes_or_no(application.connections > 0)),
        ];
        // Whoever is about to close a port or to lock a user out must know if the nodes depend on it.
        let shows_nodes = ["listener", "tls", "user"].into_iter().any(is_given);
        texts.iter().all(|(name, text)| self.allows(name, text))
            && (!is_given("group") || application.groups.iter().any(|it| self.allows("group", it)))
            && (shows_nodes || !application.is_node)
            && application.requests.last_ms >= self.since_ms
            && bytes_per_second(application) >= self.bytes_per_second_min as f64
    }

    /// A value that ends in `*` is a prefix.
    fn allows(&self, name: &str, text: &str) -> bool {
        self.values
            .get(name)
            .is_none_or(|value| match value.strip_suffix('*') {
                Some(prefix) => text.starts_with(prefix),
                None => text == value,
            })
    }
}

pub(super) const ORDERS: [&str; 6] = ["load", "in", "out", "requests", "connections", "last-seen"];

/// Sorts by one of `ORDERS`, with the largest first.
pub(super) fn sort(applications: &mut [Application], order: &str) {
    applications.sort_by_key(|it| {
        let amount = match order {
            "in" => Writes.sum(&it.topics).per_second,
            "out" => Reads.sum(&it.topics).per_second,
            "requests" => it.requests.per_second,
            "connections" => it.connections.into(),
            "last-seen" => it.requests.last_ms as f64,
            _ => bytes_per_second(it),
        };
        // The bits of numbers that are not negative are in the order of their values.
        Reverse([amount, it.requests.per_second].map(f64::to_bits))
    });
}

fn bytes_per_second(application: &Application) -> f64 {
    Writes.sum(&application.topics).per_second + Reads.sum(&application.topics).per_second
}

pub(super) fn yes_or_no(is_so: bool) -> &'static str {
    if is_so { "yes" } else { "no" }
}

/// A user's name may itself hold a colon, so only the type's own prefix tells a principal from a name.
pub fn principal(user: &str) -> String {
    format!("User:{}", user.strip_prefix("User:").unwrap_or(user))
}

/// The list takes a `*` at the end of a name for a prefix, but the brokers would take it literally.
pub fn principal_to_close(user: &str) -> ToolResult<String> {
    if user.ends_with('*') {
        misuse!("Connections are closed for one user at a time. Choose one in the list of clients.");
    }
    Ok(principal(user))
}

/// Reads a point in time, or a duration before `now_ms`.
pub fn parse_since(text: &str, now_ms: i64) -> ToolResult<i64> {
    match time::parse_or_ago_ms(text, now_ms) {
        // Nothing has happened since then, so every topic would look idle.
        Some(time_ms) if time_ms > now_ms => misuse!("{} lies in the future.", time::iso(time_ms)),
        Some(time_ms) => Ok(time_ms),
        None => Err(ToolError::Usage(format!(
            "\"{text}\" is neither a duration, such as 30m, 12h or 7d, nor a time. {}",
            time::ADVICE
        ))),
    }
}
