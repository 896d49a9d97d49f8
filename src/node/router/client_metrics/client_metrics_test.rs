//! The rules of subscriptions and pushes, and the lines that come of them.

use std::collections::HashSet;

use kavka_io::clock::MonotonicMs;
use uuid::Uuid;

use super::instances::INSTANCES_MAX;
use super::series::{CLIENT_SERIES_MAX, SERIES_MAX};
use super::subscriptions::Settings;
use super::*;

const BYTES_MAX: usize = 1_000;
const GAUGE: u8 = 5;
const SUM: u8 = 7;
const HISTOGRAM: u8 = 9;
const SUMMARY: u8 = 11;
/// The fields of a monotonic sum.
const DELTA: &[u8] = &[0x10, 1, 0x18, 1];
const CUMULATIVE: &[u8] = &[0x10, 2, 0x18, 1];

fn nested(number: u8, content: &[u8]) -> Vec<u8> {
    let (mut bytes, mut length) = (vec![(number << 3) | 2], content.len());
    while length > 0x7f {
        bytes.push(length as u8 | 0x80);
        length >>= 7;
    }
    bytes.push(length as u8);
    bytes.extend(content);
    bytes
}

fn fixed(number: u8, bits: u64) -> Vec<u8> {
    [&[(number << 3) | 1][..], &bits.to_le_bytes()[..]].concat()
}

fn point(value: f64, attributes: &[(&str, &str)]) -> Vec<u8> {
    let mut bytes = fixed(4, value.to_bits());
    for (key, text) in attributes {
        let pair = [nested(1, key.as_bytes()), nested(2, &nested(1, text.as_bytes()))];
        bytes.extend(nested(7, &pair.concat()));
    }
    bytes
}

fn metric(name: &str, shape: u8, fields: &[u8], point: &[u8]) -> Vec<u8> {
    let data = [nested(1, point), fields.to_vec()].concat();
    let metric = [nested(1, name.as_bytes()), nested(shape, &data)].concat();
    nested(1, &nested(2, &nested(2, &metric)))
}

fn gauge(name: &str, value: f64, attributes: &[(&str, &str)]) -> Vec<u8> {
    metric(name, GAUGE, &[], &point(value, attributes))
}

fn histogram(bounds: [f64; 2]) -> Vec<u8> {
    let counts = [1_u64, 2, 3].map(u64::to_le_bytes).concat();
    let bounds = bounds.map(f64::to_le_bytes).concat();
    let point = [
        fixed(4, 6),
        fixed(5, 9.5_f64.to_bits()),
        nested(6, &counts),
        nested(7, &bounds),
    ];
    metric("h", HISTOGRAM, &[0x10, 1], &point.concat())
}

#[derive(Default)]
struct Fixture {
    instances: Instances,
    connection: Arc<()>,
    now_ms: MonotonicMs,
}

impl Fixture {
    /// Every client is asked for `metrics` once a second.
    fn asking_for(metrics: &str) -> Self {
        let mut fixture = Self::default();
        fixture.configure(&[[metrics, "1000", ""]]);
        fixture
    }

    /// Each subscription is its `metrics`, `interval.ms` and `match`.
    fn configure(&mut self, subscriptions: &[[&str; 3]]) {
        let mut stored: Vec<(Arc<str>, Settings)> = Vec::new();
        for values in subscriptions {
            let keys = ["metrics", "interval.ms", "match"].map(str::to_owned);
            let settings = keys.into_iter().zip(values.map(str::to_owned)).collect();
            stored.push((stored.len().to_string().into(), Arc::new(settings)));
        }
        self.instances
            .follow(stored.iter().map(|(name, settings)| (name, settings)));
    }

    fn caller(&self, id: u128) -> Caller<'static> {
        let connection = Arc::downgrade(&self.connection);
        Caller {
            client: Client {
                instance_id: Uuid::from_u128(id),
                client_id: Some("orders-1"),
                software_name: "java",
                software_version: "4.4.0",
                source_address: "10.0.0.1".to_owned(),
                source_port: 4000,
                principal: "User:app".to_owned(),
            },
            connection,
        }
    }

    fn subscribe(&mut self, id: u128) -> Result<Arc<Terms>, ErrorCode> {
        let caller = self.caller(id);
        self.instances.subscribe(&caller, self.now_ms)
    }

    fn admit(&mut self, id: u128, push: Push<'_>) -> Result<(), ErrorCode> {
        let caller = self.caller(id);
        self.instances
            .admit(&caller, &push, BYTES_MAX, self.now_ms)
            .map(drop)
    }

    fn push(&mut self, id: u128, payload: &[u8]) -> Result<(), ErrorCode> {
        self.now_ms += 1_000;
        let (terms, caller) = (self.subscribe(id)?, self.caller(id));
        let points = Points::read(payload, |name| terms.requests(name));
        self.instances.store(&caller.client, points)
    }

    fn page(&mut self) -> String {
        let mut page = String::new();
        self.instances.remove_ended(self.now_ms);
        series::write_lines(&self.instances.pushed(), &mut page);
        page
    }

    /// The series of client 2, without the prefix and the labels that the broker adds.
    fn lines(&mut self) -> Vec<String> {
        const IDENTITY: &str = "client_instance_id=\"AAAAAAAAAAAAAAAAAAAAAg\",client_id=\"orders-1\",\
            client_software_name=\"java\",client_software_version=\"4.4.0\",\
            client_source_address=\"10.0.0.1\",principal=\"User:app\"";
        let page = self.page().replace(IDENTITY, "");
        let lines = page.lines().filter(|line| !line.starts_with('#'));
        lines
            .map(|line| line.strip_prefix("kafka_client_").unwrap().to_owned())
            .collect()
    }

    fn dropped(&self, reason: DropReason) -> u64 {
        self.instances.counts.dropped[reason as usize]
    }
}

fn empty_push(terms: &Terms) -> Push<'static> {
    Push {
        subscription_id: terms.subscription_id,
        is_terminating: false,
        compression_type: 0,
        payload: &[],
    }
}

#[test]
fn client_gets_the_metrics_and_the_shortest_interval_of_all_subscriptions_that_match_it_whole() {
    let mut fixture = Fixture::default();
    let unasked = fixture.subscribe(2).unwrap();
    assert_eq!((unasked.metrics.len(), unasked.interval_ms), (0, 300_000));
    fixture.configure(&[
        ["b,a", "5000", r"client_id=orders-\d+,client_source_port=4000"],
        ["a,c", "2000", "client_id=nobody, client_id = orders.*"],
        ["part", "100", "client_id=orders"],
        ["one-of-two", "100", "client_id=orders-1,client_software_name=go"],
        ["cannot-run", "100", "client_id=(?!x).*"],
    ]);
    let terms = fixture.subscribe(2).unwrap();
    assert_eq!(
        (terms.metrics.join(",").as_str(), terms.interval_ms),
        ("a,b,c", 2000)
    );
    assert_eq!(
        terms.subscription_id,
        (crc32c::crc32c(b"[a, b, c]2000") ^ 2) as i32
    );
    fixture.configure(&[["a", "3600000", ""], ["*", "3600000", ""]]);
    let terms = fixture.subscribe(2).unwrap();
    assert_eq!(
        (terms.metrics.join(",").as_str(), terms.interval_ms),
        ("*", 300_000)
    );
}

#[test]
fn only_the_first_and_the_last_push_may_come_early() {
    let mut fixture = Fixture::asking_for("*");
    let push = empty_push(&fixture.subscribe(2).unwrap());
    assert_eq!(fixture.subscribe(2), Err(ErrorCode::ThrottlingQuotaExceeded));
    assert_eq!(fixture.admit(2, push), Ok(()));
    fixture.now_ms += 999;
    assert_eq!(fixture.admit(2, push), Err(ErrorCode::ThrottlingQuotaExceeded));
    fixture.now_ms += 1;
    assert_eq!(fixture.admit(2, push), Ok(()));
    let last = Push {
        is_terminating: true,
        ..push
    };
    assert_eq!(fixture.admit(2, last), Ok(()));
    assert_eq!(fixture.admit(2, last), Err(ErrorCode::InvalidRequest));
    assert_eq!(fixture.instances.counts.throttled, 2);
}

#[test]
fn bad_push_gets_its_error_and_two_of_them_allow_to_subscribe_at_once() {
    let push = empty_push(&Fixture::asking_for("*").subscribe(2).unwrap());
    for (bad, error, may_subscribe) in [
        (
            Push {
                subscription_id: 7,
                ..push
            },
            ErrorCode::UnknownSubscriptionId,
            true,
        ),
        (
            Push {
                compression_type: 5,
                ..push
            },
            ErrorCode::UnsupportedCompressionType,
            true,
        ),
        (
            Push {
                compression_type: -1,
                ..push
            },
            ErrorCode::UnsupportedCompressionType,
            true,
        ),
        (
            Push {
                payload: &[0; BYTES_MAX + 1],
                ..push
            },
            ErrorCode::TelemetryTooLarge,
            false,
        ),
    ] {
        let mut fixture = Fixture::asking_for("*");
        assert_eq!(fixture.admit(2, bad), Err(error));
        assert_eq!(fixture.subscribe(2).is_ok(), may_subscribe);
        assert!(fixture.subscribe(2).is_err());
    }
    for reserved in [0, 1] {
        assert_eq!(
            Fixture::default().admit(reserved, push),
            Err(ErrorCode::InvalidRequest)
        );
    }
    assert_eq!(
        Fixture::default().push(2, &[0x0a, 5, 1]),
        Err(ErrorCode::InvalidRecord)
    );
}

#[test]
fn changes_add_up_and_other_values_replace_the_last() {
    let mut fixture = Fixture::asking_for("*");
    let payload = [
        gauge("org.apache.kafka.queue.time", 1.5, &[("topic", "t")]),
        metric("sent.total", SUM, DELTA, &point(2.0, &[])),
        metric("read", SUM, CUMULATIVE, &fixed(6, 7)),
        metric("open", SUM, &[0x10, 1], &fixed(6, -1_i64 as u64)),
        histogram([0.5, 10.0]),
    ];
    fixture
        .push(2, &[payload.concat(), gauge("gone", 1.0, &[])].concat())
        .unwrap();
    fixture.push(2, &payload.concat()).unwrap();
    let expected = [
        r#"h_histogram_bucket{,le="0.5"} 2"#,
        r#"h_histogram_bucket{,le="10"} 6"#,
        r#"h_histogram_bucket{,le="+Inf"} 12"#,
        "h_histogram_sum{} 19",
        "h_histogram_count{} 12",
        "open{} -2",
        r#"queue_time{,topic="t"} 1.5"#,
        "read_total{} 7",
        "sent_total{} 4",
    ];
    assert_eq!(fixture.lines(), expected);
}

#[test]
fn text_of_a_client_stays_text() {
    let mut fixture = Fixture::asking_for("*");
    let labels = [
        ("client.id", "\"} 1\nup \\\r"),
        ("__name__", "up"),
        ("9", "x"),
        ("empty", ""),
    ];
    let payload = [
        gauge("a 1\n# TYPE", f64::NAN, &labels),
        gauge("b.c", f64::NEG_INFINITY, &[]),
        gauge("b-c", 2.0, &[("empty", "")]),
        gauge("d.total", 1e300, &[]),
    ];
    fixture.push(2, &payload.concat()).unwrap();
    let expected = [
        r#"a_1___TYPE{,exported_9="x",exported___name__="up",exported_client_id="\"} 1\nup \\ "} NaN"#,
        "b_c{} -Inf",
        "d_total_value{} 1e300",
    ];
    assert_eq!(fixture.lines(), expected);
    assert_eq!(fixture.dropped(DropReason::Duplicate), 1);

    let other = [
        gauge("b.c", 1.0, &[]),
        metric("d.total", SUM, DELTA, &point(1.0, &[])),
    ];
    fixture.push(3, &other.concat()).unwrap();
    let page = fixture.page();
    assert_eq!(page.matches("# TYPE kafka_client_b_c ").count(), 1);
    assert!(page.contains("# TYPE kafka_client_d_total counter\n"), "{page}");
}

#[test]
fn points_that_cannot_be_shown_are_counted() {
    let mut fixture = Fixture::asking_for("a,h");
    let payload = [
        gauge("b", 1.0, &[]),
        gauge(&"a".repeat(201), 1.0, &[]),
        gauge("a", 1.0, &[("key", &"x".repeat(1_022))]),
        gauge("a", 1.0, &[("key", "x"); 17]),
        metric("a", SUMMARY, &[], &[]),
        histogram([2.0, 1.0]),
    ];
    fixture.push(2, &payload.concat()).unwrap();
    assert_eq!(fixture.page(), "");
    assert_eq!(fixture.instances.counts.dropped, [1, 2, 3, 0, 0, 0]);
}

#[test]
fn series_are_bounded_and_their_room_returns() {
    let mut fixture = Fixture::asking_for("*");
    let gauges = (0..=CLIENT_SERIES_MAX).flat_map(|number| gauge(&number.to_string(), 1.0, &[]));
    let payload: Vec<u8> = gauges.collect();
    let clients = SERIES_MAX / CLIENT_SERIES_MAX + 1;
    for id in 0..clients {
        fixture.push(2 + id as u128, &payload).unwrap();
    }
    assert_eq!(fixture.lines().len(), SERIES_MAX);
    assert_eq!(fixture.dropped(DropReason::ClientFull), clients as u64);
    assert_eq!(fixture.dropped(DropReason::BrokerFull), CLIENT_SERIES_MAX as u64);
    fixture.connection = Arc::new(());
    fixture.push(2, &payload).unwrap();
    assert_eq!(fixture.lines().len(), CLIENT_SERIES_MAX);
}

#[test]
fn series_vanish_with_silence_and_with_their_subscription() {
    let mut fixture = Fixture::asking_for("*");
    fixture.push(2, &gauge("a", 1.0, &[])).unwrap();
    fixture.now_ms += 59_999;
    assert_eq!(fixture.lines(), ["a{} 1"]);
    fixture.now_ms += 1;
    assert_eq!((fixture.page().len(), fixture.instances.count()), (0, 0));

    fixture.push(2, &gauge("a", 1.0, &[])).unwrap();
    fixture.configure(&[["*", "1000", ""], ["b", "100", "client_id=other"]]);
    fixture.subscribe(2).unwrap();
    assert_eq!(fixture.lines(), ["a{} 1"]);
    fixture.configure(&[]);
    fixture.subscribe(2).unwrap();
    assert_eq!(fixture.page(), "");
}

#[test]
fn instance_that_was_silent_for_longest_makes_room() {
    let mut fixture = Fixture::default();
    for id in 0..INSTANCES_MAX as u128 {
        fixture.subscribe(2 + id).unwrap();
    }
    assert!(fixture.subscribe(2).is_err());
    fixture.subscribe(u128::MAX).unwrap();
    assert_eq!(
        (fixture.instances.count(), fixture.instances.counts.evicted),
        (INSTANCES_MAX, 1)
    );
    assert!(fixture.subscribe(2).is_err());
    assert!(fixture.subscribe(3).is_ok());
}

#[test]
fn damaged_payloads_are_refused_or_give_distinct_series() {
    let sum = metric("b", SUM, DELTA, &point(1.0, &[("k", "v"), ("l", "w")]));
    let whole = [gauge("a", 1.0, &[("k", "v")]), sum, histogram([1.0, 2.0])].concat();
    let (mut fixture, mut random) = (Fixture::asking_for("*"), fastrand::Rng::with_seed(714));
    for _ in 0..5_000 {
        let mut payload = whole.clone();
        for _ in 0..random.usize(1..4) {
            payload[random.usize(..whole.len())] = random.u8(..);
        }
        let _ = fixture.push(2, &payload);
        let lines = fixture.lines();
        let series: HashSet<&str> = lines
            .iter()
            .map(|line| line.rsplit_once(' ').unwrap().0)
            .collect();
        assert_eq!(series.len(), lines.len(), "{lines:?}");
    }
    let counts = fixture.instances.counts;
    assert!(
        counts.stored_pushes > 500 && counts.unreadable_pushes > 500,
        "{counts:?}"
    );
}

#[test]
fn another_principal_cannot_speak_for_an_instance() {
    let mut fixture = Fixture::asking_for("*");
    let subscription_id = fixture.subscribe(2).unwrap().subscription_id;
    let push = Push {
        subscription_id,
        is_terminating: true,
        compression_type: 0,
        payload: &[],
    };
    let mut other = fixture.caller(2);
    other.client.principal = "User:other".to_owned();
    let refused = Some(ErrorCode::ThrottlingQuotaExceeded);
    assert_eq!(
        fixture
            .instances
            .admit(&other, &push, BYTES_MAX, MonotonicMs::at(0))
            .err(),
        refused
    );
    assert_eq!(
        fixture.instances.subscribe(&other, MonotonicMs::at(0)).err(),
        refused
    );
    assert_eq!(fixture.admit(2, push), Ok(()));
}

#[test]
fn long_lines_count_several_times() {
    let mut fixture = Fixture::asking_for("*");
    fixture
        .push(2, &gauge("g", 1.0, &[("k", &"\"".repeat(1_000))]))
        .unwrap();
    assert_eq!(fixture.instances.pushed()[0].count(), 5);
}
