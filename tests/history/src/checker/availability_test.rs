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
fn waits_count_where_they_begin_and_last_to_the_end_if_nothing_answers() {
    let event = |ms, name: &str| at(ms, Body::Event(name.to_owned()));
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
