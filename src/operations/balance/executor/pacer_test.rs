//! The pacer against a model: broker 3 takes the place of broker 2 in a partition that broker 0 leads.

use super::*;
use crate::layout::Replica;
use crate::test_support::{partition, roomy_brokers};
use kavka_concepts::node_report::{NodeReport, ProduceWaits};

const LOOK: Duration = Duration::from_millis(500);
const AT_REST_MICROS: u64 = 10_000;

/// Sizes are in MiB, and speeds in MiB a second.
#[derive(Clone, Copy)]
struct Model {
    size: u64,
    written: u64,
    /// Retention deletes as much as is written.
    has_constant_size: bool,
    /// The most that the machines can copy.
    capacity: u64,
    is_kavka: bool,
    /// The producers' wait in percent of that at rest, by the second and the speed of the move.
    wait_percent: fn(u64, u64) -> u64,
    /// Broker 1 leaves the ISR while the move is faster than this.
    isr_limit: u64,
}

const MODEL: Model = Model {
    size: 100_000,
    written: 1,
    has_constant_size: false,
    capacity: 500,
    is_kavka: true,
    wait_percent: |_, _| 100,
    isr_limit: u64::MAX,
};

#[derive(Debug, Default)]
struct Outcome {
    /// `None` if the move has not ended within an hour.
    seconds: Option<u64>,
    /// Each rate that was set, in MiB a second.
    rates: Vec<u64>,
    /// The seconds in which the producers waited more than twice as long as at rest, or the ISR was short.
    hurt_seconds: u64,
}

impl Model {
    fn run(self) -> Outcome {
        let (mut pacer, mut outcome) = (Pacer::default(), Outcome::default());
        let (mut size, mut copied, mut speed, mut hurt_looks) = (self.size * MIB, 0, 0, 0);
        for look in 0..7200 {
            let now = LOOK * look;
            let wait_percent = (self.wait_percent)(now.as_secs(), speed);
            hurt_looks += u64::from(wait_percent > 200 || speed > self.isr_limit);
            let layout = self.layout(size, copied, speed);
            let running = Vec::from_iter(layout.partitions.iter().filter(|_| look > 0));
            let reports = self.reports(wait_percent, look > 0 && speed < self.capacity);
            let rate = pacer.rate(now, &layout, &running, &reports) / MIB;
            if outcome.rates.last() != Some(&rate) {
                outcome.rates.push(rate);
            }
            // The two followers that are in sync are served first.
            speed = rate.saturating_sub(2 * self.written).min(self.capacity);
            copied += speed * MIB / 2;
            match self.has_constant_size {
                true => copied = copied.saturating_sub(self.written * MIB / 2),
                false => size += self.written * MIB / 2,
            }
            if copied >= size {
                outcome.seconds = Some(now.as_secs());
                break;
            }
        }
        outcome.hurt_seconds = hurt_looks / 2;
        outcome
    }

    fn layout(self, size: u64, copied: u64, speed: u64) -> Layout {
        let mut moving = partition("t", 0, size, &[0, 1, 2]);
        moving.isr.retain(|id| *id != 1 || speed <= self.isr_limit);
        moving.removing.extend(moving.replicas.pop());
        moving.adding.push(3);
        moving.replicas.push(Replica {
            broker: 3,
            bytes: copied,
            ..Replica::default()
        });
        Layout::new(roomy_brokers(4), vec![moving])
    }

    fn reports(self, wait_percent: u64, is_throttle_reached: bool) -> Reports {
        let report = NodeReport {
            produce_waits: ProduceWaits {
                recent_micros: (self.written > 0).then_some(AT_REST_MICROS * wait_percent / 100),
                at_rest_micros: Some(AT_REST_MICROS),
            },
            is_throttle_reached: Some(is_throttle_reached),
            ..NodeReport::default()
        };
        let ids = (0..4).filter(|_| self.is_kavka);
        ids.map(|id| (id, report.clone())).collect()
    }
}

#[test]
fn idle_cluster_soon_moves_at_full_speed_and_the_rate_stays_near_that() {
    for is_kavka in [true, false] {
        let outcome = Model {
            size: 10_000,
            written: 0,
            is_kavka,
            ..MODEL
        }
        .run();
        assert!(outcome.seconds.unwrap() <= 24, "{outcome:?}");
        assert_eq!(outcome.rates, [16, 64, 256, 1024]);
    }
}

#[test]
fn rate_of_a_broker_is_too_low_if_the_writes_or_a_stall_need_more() {
    let key = |id, name: &str| (Owner::Broker(id), name.to_owned());
    let keys = [key(0, LEADER_RATE), key(3, FOLLOWER_RATE)];
    let rates = Configs::from(keys.clone().map(|key| (key, Some((3 * MIB).to_string()))));
    // The leader sends each write three times. A move that gets nothing frees one side after the other.
    for (written, copied, seconds, sides) in [
        (0, 3, 60, 0),
        (2, 3, 60, 1),
        (3, 3, 9, 2),
        (0, 0, 30, 1),
        (0, 0, 60, 2),
    ] {
        let mut pacer = Pacer {
            rates_of_brokers: rates.clone(),
            ..Pacer::default()
        };
        let mut was_free = false;
        for second in 0..seconds {
            let layout = MODEL.layout((1000 + written * second) * MIB, copied * second * MIB, 0);
            let (running, now) = (Vec::from_iter(&layout.partitions), Duration::from_secs(second));
            let rate = pacer.rate(now, &layout, &running, &MODEL.reports(100, true));
            let is_free = !pacer.too_low.is_empty();
            assert!(is_free == was_free || rate == FIRST_RATE);
            was_free = is_free;
        }
        assert_eq!(
            Vec::from_iter(pacer.too_low),
            keys[..sides],
            "{written} {copied} {seconds}"
        );
    }
}

#[test]
fn rate_settles_below_what_hurts_producers() {
    let outcome = Model {
        wait_percent: |_, speed| 100 + speed / 2,
        ..MODEL
    }
    .run();
    assert_eq!((&outcome.rates[..], outcome.hurt_seconds), (&[16, 32, 64][..], 0));
}

#[test]
fn sudden_limit_is_probed_rarely() {
    let wait_percent = |_, speed| if speed > 100 { 250 } else { 100 };
    let outcome = Model {
        wait_percent,
        ..MODEL
    }
    .run();
    let seconds = outcome.seconds.unwrap();
    assert!(
        seconds < 1400 && outcome.hurt_seconds < seconds / 25,
        "{outcome:?}"
    );
    assert!((outcome.rates.len() as u64) < seconds / 20, "{outcome:?}");
}

#[test]
fn single_spikes_do_not_lower_the_rate() {
    let wait_percent = |second, _| if second > 60 && second % 20 < 4 { 180 } else { 100 };
    let outcome = Model {
        wait_percent,
        ..MODEL
    }
    .run();
    assert!(
        outcome.rates.is_sorted() && outcome.seconds.unwrap() < 230,
        "{outcome:?}"
    );
}

#[test]
fn waits_that_the_move_does_not_cause_slow_it_down_only_for_a_while() {
    let outcome = Model {
        wait_percent: |_, _| 400,
        ..MODEL
    }
    .run();
    assert_eq!(outcome.rates[..2], [16, 8]);
    assert!(outcome.seconds.unwrap() < 330, "{outcome:?}");
}

#[test]
fn isr_alone_guides_the_rate_without_reports() {
    let outcome = Model {
        is_kavka: false,
        isr_limit: 100,
        ..MODEL
    }
    .run();
    let seconds = outcome.seconds.unwrap();
    assert_eq!(outcome.rates[..5], [16, 32, 64, 128, 64]);
    assert!(
        seconds < 1500 && outcome.hurt_seconds < seconds / 25,
        "{outcome:?}"
    );
}

#[test]
fn move_of_a_busy_partition_ends_although_each_rate_hurts() {
    for (has_constant_size, is_kavka) in [(false, true), (true, true), (true, false)] {
        let model = Model {
            size: 2_000,
            written: 50,
            has_constant_size,
            is_kavka,
            // The waits keep growing, so that they are never tolerated.
            wait_percent: |second, _| 400 << (second / 4).min(38),
            ..MODEL
        };
        let outcome = model.run();
        assert!(outcome.seconds.unwrap() < 150, "{outcome:?}");
        assert!(outcome.rates.iter().all(|rate| *rate <= 256), "{outcome:?}");
    }
}

#[test]
fn moves_after_a_break_begin_at_the_first_rate() {
    let (mut pacer, layout, reports) = (
        Pacer::default(),
        MODEL.layout(MIB, 0, 0),
        MODEL.reports(100, true),
    );
    let mut rate_at =
        |second, running| pacer.rate(Duration::from_secs(second), &layout, running, &reports) / MIB;
    let running = [&layout.partitions[0]];
    let rates = [
        rate_at(0, &[][..]),
        rate_at(4, &running),
        rate_at(5, &[]),
        rate_at(600, &[]),
    ];
    assert_eq!(rates, [16, 32, 32, 16]);
}

#[test]
fn move_that_something_else_holds_up_does_not_raise_the_rate() {
    let outcome = Model { capacity: 0, ..MODEL }.run();
    assert_eq!((outcome.seconds, outcome.rates), (None, vec![16]));
}

#[test]
fn long_waits_before_the_moves_do_not_excuse_those_that_they_cause() {
    let (mut pacer, layout) = (Pacer::default(), MODEL.layout(MIB, 0, 0));
    let mut rate_at = |second, wait_percent, running| {
        let mut reports = MODEL.reports(wait_percent, true);
        for report in reports.values_mut() {
            report.produce_waits.at_rest_micros = Some(100 * AT_REST_MICROS);
        }
        pacer.rate(Duration::from_secs(second), &layout, running, &reports) / MIB
    };
    let running = [&layout.partitions[0]];
    assert_eq!([rate_at(0, 100, &[][..]), rate_at(4, 300, &running)], [16, 8]);
}
