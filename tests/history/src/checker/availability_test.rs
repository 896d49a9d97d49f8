use super::*;
use crate::history::{Operation, Outcome};

fn at(ms: u64, body: Body) -> Operation {
    Operation {
        client: 0,
        invoked: ms * NANOSECONDS_PER_MS,
        completed: None,
        outcome: Outcome::Ok,
        body,
    }
}

fn event(ms: u64, name: &str) -> Operation {
    at(ms, Body::Event(name.to_owned()))
}

fn send(partition: u16, ms: u64, acknowledged_ms: Option<u64>) -> Operation {
    let send = Send {
        key: Key { topic: 0, partition },
        value: ms,
        invoked: ms * NANOSECONDS_PER_MS,
        acknowledged: acknowledged_ms.map(|ms| ms * NANOSECONDS_PER_MS),
        offset: None,
    };
    at(ms, Body::Send(send))
}

#[test]
fn waits_count_in_full_and_last_to_the_end_if_nothing_answers() {
    let operations = vec![
        event(0, "first"),
        send(0, 10, Some(130)),
        send(1, 50, Some(60)),
        event(100, "second"),
        send(1, 200, None),
        event(1000, "end"),
    ];
    let periods = periods(&History { operations });
    let figures = |period: &Period| {
        (
            period.records,
            period.longest_silence_ms,
            period.longest_partition_wait_ms,
        )
    };
    assert_eq!(
        periods.iter().map(figures).collect::<Vec<_>>(),
        [(1, 70, 120), (1, 870, 800)]
    );
    assert_eq!(figures(&total(&periods)), (2, 870, 800));
}

#[test]
fn silence_after_a_kill_does_not_count_for_the_step_before() {
    let operations = vec![
        event(0, "calm"),
        send(0, 80, Some(90)),
        event(100, "kill"),
        send(0, 110, Some(900)),
        event(1000, "end"),
    ];
    let periods = periods(&History { operations });
    assert_eq!(
        [periods[0].longest_silence_ms, periods[1].longest_silence_ms],
        [90, 810]
    );
}
