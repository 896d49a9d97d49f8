use std::time::Duration;

use super::*;

#[test]
fn gauges_have_the_names_that_the_jmx_exporter_gives_them() {
    let mut registry = Registry::default();
    registry.add(|page| {
        let labels = [("logDirectory", "/a")];
        let name = ("kafka.log", "LogCleanerManager", "uncleanable-partitions-count");
        page.gauge(name, [(&labels[..], 2.0), (&[][..], 0.5)]);
        page.gauge(("kafka.log", "LogManager", "Nothing"), []);
    });
    assert_eq!(
        registry.page(),
        "# HELP kafka_log_logcleanermanager_uncleanable_partitions_count \
         kafka.log:type=LogCleanerManager,name=uncleanable-partitions-count\n\
         # TYPE kafka_log_logcleanermanager_uncleanable_partitions_count gauge\n\
         kafka_log_logcleanermanager_uncleanable_partitions_count{logDirectory=\"\\\"/a\\\"\"} 2\n\
         kafka_log_logcleanermanager_uncleanable_partitions_count 0.5\n"
    );
}

fn attribute(beans: &Beans, name: &str) -> f64 {
    let found = beans.attributes().find(|attribute| attribute.name == name);
    found.unwrap().value.number().unwrap()
}

#[test]
fn rates_of_a_meter_follow_its_count_from_page_to_page() {
    let began = Instant::now();
    let page_at = |history, seconds, count: f64| {
        let mut registry = Registry::default();
        registry.add(move |page| page.counter(("a", "B", "BytesPerSec"), [(&[][..], count)]));
        registry.beans(history, began + Duration::from_secs(seconds)).1
    };
    let first = page_at(MeterHistory::new(began), 60, 600.0);
    assert_eq!(attribute(&first, "OneMinuteRate"), 10.0);
    let second = page_at(first.into_history(), 120, 600.0);
    assert_eq!(attribute(&second, "MeanRate"), 5.0);
    assert!((attribute(&second, "OneMinuteRate") - 3.679).abs() < 0.001);
    assert!((attribute(&second, "FiveMinuteRate") - 8.187).abs() < 0.001);
}

#[test]
fn histogram_has_the_attributes_of_kafkas_and_keys_keep_their_order() {
    let mut registry = Registry::default();
    registry.add(|page| {
        let times = Histogram::default();
        [2, 4, 6]
            .into_iter()
            .for_each(|micros| times.record(Duration::from_micros(micros)));
        let keys = [("z", "a*\"b"), ("none", ""), ("a", "1")];
        page.histogram(("a", "B", "TimeMs"), [(&keys[..], &times)]);
    });
    let (_, beans) = registry.beans(MeterHistory::new(Instant::now()), Instant::now());
    let name = beans.attributes().next().unwrap().object_name;
    assert_eq!(name, r#"a:type=B,name=TimeMs,z="a\*\"b",a=1"#);
    let names = [
        "Count",
        "Min",
        "Max",
        "Mean",
        "StdDev",
        "50thPercentile",
        "999thPercentile",
    ];
    for (name, expected) in names
        .into_iter()
        .zip([3.0, 0.002, 0.006, 0.004, 0.002, 0.004, 0.006])
    {
        assert!((attribute(&beans, name) - expected).abs() < 1e-9, "{name}");
    }
}

#[test]
fn counters_special_characters_and_empty_sums_are_written_as_the_exporter_writes_them() {
    let mut page = Page::default();
    page.counter(("a", "B", "BytesInPerSec"), [(&[("topic", "t-1.x")][..], 7.0)]);
    page.counter(("a", "B", "TimeMs"), [(&[("clientId", "\"\\\n")][..], -0.0)]);
    let text = page.into_text();
    assert!(text.contains("# TYPE a_b_bytesin_total counter\na_b_bytesin_total{topic=\"t-1.x\"} 7\n"));
    assert!(
        text.contains(r#"a_b_timems_count{clientId="\"\\\"\\\\\\n\""} 0"#),
        "{text}"
    );
}
