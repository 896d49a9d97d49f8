use std::cell::{Cell, RefCell};

use super::*;
use kavka_io::clock::MonotonicMs;

struct TokioClock(Instant);

impl Clock for TokioClock {
    fn now_ms(&self) -> i64 {
        self.0.elapsed().as_millis() as i64
    }

    fn monotonic_ms(&self) -> MonotonicMs {
        MonotonicMs::at(self.now_ms())
    }
}

/// A registry that has the ids up to `highest`, and reads that when a look-up begins.
#[derive(Default)]
struct Registry {
    highest: Cell<u32>,
    delay_ms: Cell<u64>,
    is_down: Cell<bool>,
    asked: RefCell<Vec<u32>>,
}

fn run(test: impl AsyncFnOnce(&SchemaLink, &Registry)) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(async {
            let (link, registry) = (
                SchemaLink::new(Arc::new(TokioClock(Instant::now()))),
                Registry::default(),
            );
            let serving = link.serve(async |_, id| {
                let SchemaId::Number(id) = id else { panic!() };
                registry.asked.borrow_mut().push(id);
                let has_it = id <= registry.highest.get();
                sleep(Duration::from_millis(registry.delay_ms.get())).await;
                match registry.is_down.get() {
                    true => Err("It is down.".to_owned()),
                    false if has_it => Ok((IdAnswer::Fits(None), 0)),
                    false => Ok((IdAnswer::Foreign, 0)),
                }
            });
            tokio::select! {
                () = test(&link, &registry) => {}
                never = serving => never,
            }
        });
}

/// Does what a produce does, and returns whether the id fits.
async fn fits(link: &SchemaLink, topic: &str, id: u32, batch: Option<u32>) -> Result<bool, String> {
    let subject = &CheckedSubject {
        topic: topic.into(),
        part: Part::Value,
        has_record_names: false,
    };
    let (id, deadline) = (SchemaId::Number(id), Instant::now() + Duration::from_secs(1));
    let question = IdQuestion { subject, id, batch };
    loop {
        if let Some(answer) = link.take_answer(question) {
            return Ok(matches!(answer, IdAnswer::Fits(_)));
        }
        link.ask(question)?;
        link.wait(question, deadline).await;
    }
}

#[test]
fn id_that_was_just_refused_fits_once_it_is_registered() {
    run(async |link, registry| {
        assert_eq!(fits(link, "a", 1, Some(7)).await, Ok(false));
        registry.highest.set(1);
        assert_eq!(fits(link, "a", 1, Some(7)).await, Ok(true));
    });
}

#[test]
fn batch_is_not_refused_by_a_look_up_that_began_before_it_came() {
    run(async |link, registry| {
        registry.delay_ms.set(200);
        let late = async {
            sleep(Duration::from_millis(100)).await;
            registry.highest.set(1);
            fits(link, "a", 1, Some(8)).await
        };
        assert_eq!(
            tokio::join!(fits(link, "a", 1, Some(7)), late),
            (Ok(false), Ok(true))
        );
    });
}

#[test]
fn slow_registry_holds_up_one_request_and_its_answer_serves_the_retry() {
    run(async |link, registry| {
        registry.delay_ms.set(3000);
        let began = Instant::now();
        for _ in 0..5 {
            assert!(fits(link, "a", 1, Some(7)).await.is_err());
        }
        assert_eq!(began.elapsed(), Duration::from_secs(1));
        assert!(link.outage().is_some());
        sleep(Duration::from_secs(3)).await;
        assert_eq!(fits(link, "a", 1, Some(7)).await, Ok(false));
        assert_eq!(link.outage(), None);
    });
}

#[test]
fn known_id_outlives_an_outage_but_not_its_deletion() {
    run(async |link, registry| {
        registry.highest.set(1);
        assert_eq!(fits(link, "a", 1, Some(7)).await, Ok(true));
        registry.is_down.set(true);
        for _ in 0..200 {
            sleep(Duration::from_secs(60)).await;
            assert_eq!(fits(link, "a", 1, Some(7)).await, Ok(true));
        }
        assert_eq!(fits(link, "a", 2, Some(7)).await, Err("It is down.".to_owned()));
        registry.is_down.set(false);
        registry.highest.set(0);
        sleep(Duration::from_secs(300)).await;
        assert_eq!(fits(link, "a", 1, Some(7)).await, Ok(true));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(fits(link, "a", 1, Some(7)).await, Ok(false));
    });
}

#[test]
fn made_up_ids_neither_flood_the_registry_nor_delay_another_topic() {
    run(async |link, registry| {
        registry.highest.set(1);
        let flood = (0..100).map(|producer| async move {
            for id in 2 + producer * 1_000_000..u32::MAX {
                let _ = fits(link, "flooded", id, Some(id)).await;
                sleep(Duration::from_millis(1)).await;
            }
        });
        let other = async {
            sleep(Duration::from_secs(10)).await;
            let began = Instant::now();
            assert_eq!(fits(link, "other", 1, Some(7)).await, Ok(true));
            assert!(began.elapsed() < PAUSE_AFTER_FAILURE);
        };
        tokio::select! {
            _ = futures_util::future::join_all(flood) => panic!(),
            () = other => {}
        }
        assert!(registry.asked.borrow().len() <= 102);
    });
}

#[test]
fn counting_waits_for_made_up_ids_only_now_and_then() {
    run(async |link, registry| {
        registry.delay_ms.set(500);
        let began = Instant::now();
        assert_eq!(fits(link, "a", 1, None).await, Ok(false));
        for id in 2..100 {
            assert!(fits(link, "a", id, None).await.is_err());
            assert_eq!(fits(link, "a", 1, None).await, Ok(false));
        }
        assert_eq!(began.elapsed(), Duration::from_millis(500));
    });
}

#[test]
fn counting_sees_a_rare_writer_beside_a_busy_one() {
    run(async |link, _| {
        for second in 1..200 {
            assert_eq!(fits(link, "a", 1, None).await, Ok(false));
            if second % 40 == 0 {
                assert_eq!(fits(link, "a", 2, None).await, Ok(false));
            }
            sleep(Duration::from_secs(1)).await;
        }
    });
}
