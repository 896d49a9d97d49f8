//! Runs in which the source creates and deletes topics while it is mirrored.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use super::super::faults::{has_key, rewrite_response};
use super::super::process::WALL_CLOCK_START_MS;
use super::super::setup::pick;
use super::super::workloads::admin::Topic;
use super::super::workloads::client::pause;
use super::super::workloads::offsets::GROUP;
use super::super::workloads::producers::{COMPACTED, produce_request};
use super::super::workloads::transactions::{INPUT, Instance, STATE};
use super::applications::{CHANGING, NO_PRODUCER, PASSING_PREFIX, create, create_passing, delete};
use super::faults::{Fault, choose_kinds};
use super::judge::AHEAD_OF_OUTPUT;
use super::sites::{Sites, seconds_in_ms, two_brokers};
use super::{FORTH, strike_for};
use crate::isolation::{Isolated, note, now_ms};
use kavka_cluster_client::mirror_state::{Phase, State};
use kavka_concepts::ConfigResource;
use kavka_copying::outcomes::Outcome;
use kavka_protocol::messages::MetadataRequest;
use kavka_protocol::{ApiKey, ErrorCode};
use kavka_record::BatchBuilder;
use kavka_test_support::seeds::run_seeds;

impl Sites {
    pub fn create_passing(&mut self) -> Topic {
        self.complete(0, "a topic is created", async |mut admin| {
            create_passing(&mut admin).await
        })
    }

    /// A topic's age is told by its first timestamp, so this one is like an old topic that was hidden so far.
    pub fn create_seemingly_old(&mut self) -> Topic {
        let name = format!("{PASSING_PREFIX}old").leak();
        let topic = Topic { name, ..INPUT };
        self.complete(0, "a topic is created", async move |mut admin| {
            create(&mut admin, topic).await;
            let mut batch = BatchBuilder::new(Default::default());
            batch.append(WALL_CLOCK_START_MS, None, None, &[]);
            let mut request = produce_request(&topic.partition(0), None, &NO_PRODUCER, &[(None, None)]);
            request.topic_data[0].partition_data[0].records = Some(batch.build().unwrap());
            while !admin
                .send_to(pick(&admin.setup.brokers), 11, request.clone())
                .await
                .is_ok_and(|it| it.responses[0].partition_responses[0].error_code == 0)
            {
                pause(1..5).await;
            }
        });
        topic
    }

    pub fn delete_at_source(&mut self, topic: Topic) {
        self.complete(0, "a topic is deleted", async move |mut admin| {
            delete(&mut admin, topic).await
        });
    }

    /// Deletes the topics one by one. If it `replaces` them, it creates a new one for each.
    pub fn keep_deleting(&self, topics: Vec<Topic>, pause_ms: Range<u64>, replaces: bool) {
        self.applications
            .spawn(&self.worlds[0], async move |mut admin, go_on| {
                for topic in topics.into_iter().take_while(|_| go_on.get()) {
                    delete(&mut admin, topic).await;
                    if replaces {
                        create_passing(&mut admin).await;
                    }
                    pause(pause_ms.clone()).await;
                }
            });
    }

    /// The copier or the recorder gets no list of all topics until it has met the new one.
    pub fn recreate_unnoticed(&mut self, topic: Topic) {
        let hosts = self.links[0].copier_hosts();
        self.network
            .set_response_filter(Some(Box::new(move |client, request, response| {
                let lists_all = has_key(request, ApiKey::Metadata)
                    && String::from_utf8_lossy(&response).contains(STATE.name);
                (!hosts.contains(&client) || !lists_all).then_some(response)
            })));
        self.delete_at_source(topic);
        self.complete(0, "a topic is created", async move |mut admin| {
            create(&mut admin, topic).await
        });
        self.run_for(seconds_in_ms(5));
        self.network.set_response_filter(None);
    }

    /// The list of all topics has the passing ones, but every other request for them by name meets a broker
    /// that has not heard of them yet.
    pub fn answer_like_a_lagging_broker(&mut self) {
        let hosts = self.links[0].copier_hosts();
        let sources = self.worlds[0].setup.brokers.clone();
        self.network
            .set_response_filter(Some(Box::new(move |client, request, response| {
                let is_by_name = String::from_utf8_lossy(request).contains(PASSING_PREFIX);
                if !(hosts.contains(&client)
                    && has_key(request, ApiKey::Metadata)
                    && is_by_name
                    && fastrand::bool())
                {
                    return Some(response);
                }
                Some(rewrite_response::<MetadataRequest>(
                    request,
                    &response,
                    |response| {
                        let is_source = response.brokers.iter().any(|it| sources.contains(&it.node_id.0));
                        for topic in response.topics.iter_mut().filter(|_| is_source) {
                            if topic
                                .name
                                .as_ref()
                                .is_some_and(|it| it.starts_with(PASSING_PREFIX))
                            {
                                topic.error_code = ErrorCode::UnknownTopicOrPartition.code();
                            }
                        }
                    },
                ))
            })));
    }

    /// The copier or the recorder gets no answer to these requests if they name a passing topic.
    pub fn lose_answers(&mut self, keys: &'static [ApiKey]) {
        let hosts = self.links[0].copier_hosts();
        self.network
            .set_response_filter(Some(Box::new(move |client, request, response| {
                let is_lost = hosts.contains(&client)
                    && keys.iter().any(|key| has_key(request, *key))
                    && String::from_utf8_lossy(request).contains(PASSING_PREFIX);
                (!is_lost).then_some(response)
            })));
    }

    /// The copier sees the topic at the source only if it asks for it by name.
    fn leave_out_of_lists(&mut self, topic: Topic) {
        let sources = self.worlds[0].setup.brokers.clone();
        self.network
            .set_response_filter(Some(Box::new(move |client, request, response| {
                let is_list = has_key(request, ApiKey::Metadata)
                    && !String::from_utf8_lossy(request).contains(topic.name);
                if !is_list || !FORTH.copier_hosts().contains(&client) {
                    return Some(response);
                }
                Some(rewrite_response::<MetadataRequest>(request, &response, |list| {
                    if list.brokers.iter().any(|it| sources.contains(&it.node_id.0)) {
                        list.topics
                            .retain(|it| it.name.as_ref().is_none_or(|name| name.as_str() != topic.name));
                    }
                }))
            })));
    }

    /// Runs until the source has listed the topic to the copier, which cannot know of it otherwise.
    fn await_listing(&mut self, topic: Topic) {
        let is_listed = Arc::new(AtomicBool::new(false));
        let flag = is_listed.clone();
        self.network
            .set_response_filter(Some(Box::new(move |client, request, response| {
                if FORTH.copier_hosts().contains(&client)
                    && has_key(request, ApiKey::Metadata)
                    && String::from_utf8_lossy(&response).contains(topic.name)
                {
                    flag.store(true, Relaxed);
                }
                Some(response)
            })));
        self.run_until("the topic is listed to the copier", |_| is_listed.load(Relaxed));
        self.network.set_response_filter(None);
        // The list may be that of a witness, which the copier follows up with one that it keeps.
        self.run_for(seconds_in_ms(1));
    }

    fn state(&self) -> &State {
        &self.judge.sites[FORTH.to].state
    }

    /// True if a forced promotion would put all groups at the log's start.
    fn has_uncovered_topic(&self) -> bool {
        let mut copies = self.state().outputs.values().flat_map(|it| it.copies.values());
        copies.any(Option::is_none)
    }

    /// Nobody knows where a group writes, so a topic that was created just before its commit counts too.
    fn check_safe_position(&self) -> Option<()> {
        let id = self.state().topics.get(INPUT.name)?.id.as_ref()?;
        let stored = self.state().positions.get(&format!("{id}/{GROUP}"))?;
        let (position, _) = *stored.partitions.get(&0)?.safe.as_ref()?;
        let skips_records = position > self.judge.ledger(0, &INPUT.partition(0)).deleted_below;
        let at_ms = self.judge.reached_ms(0, GROUP, position)?;
        for name in self.partitions(0) {
            if skips_records
                && name.topic.starts_with(PASSING_PREFIX)
                && let Some(last) = self.judge.ledger(0, &name).last_before(at_ms)
            {
                assert!(
                    self.judge.ledger(1, &name).decided_to > last.offset() || self.has_uncovered_topic(),
                    "the safe position {position} {AHEAD_OF_OUTPUT} in {name}"
                );
            }
        }
        Some(())
    }

    /// Runs until positions that are read from now on are safe.
    pub fn await_safe_positions(&mut self, seconds_max: i64) {
        let began_ms = now_ms();
        self.run_until("new positions are safe", |sites| {
            sites.check_safe_position();
            assert!(
                now_ms() < began_ms + seconds_in_ms(seconds_max),
                "the safe positions stand still"
            );
            let mut mirrors = sites.state().mirrors.values();
            mirrors.any(|it| it.safe_ms > Some(WALL_CLOCK_START_MS + began_ms))
        });
        note(format_args!(
            "new positions are safe after {} ms",
            now_ms() - began_ms
        ));
    }
}

fn begin(count: usize, faults: Vec<Fault>) -> (Sites, Vec<Topic>) {
    begin_on(Sites::start(2, faults), count)
}

/// Returns when so many passing topics are copied, and the first positions are safe.
pub fn begin_on(mut sites: Sites, count: usize) -> (Sites, Vec<Topic>) {
    sites.judge.has_rate_limit = false;
    // A topic that stops for a late gap would hold back the safe positions for good.
    sites.complete(0, "tombstones are kept", async |mut admin| {
        let topic = ConfigResource::topic(COMPACTED.name);
        admin
            .alter_configs(&topic, &[("delete.retention.ms", "600000")])
            .await
            .unwrap();
    });
    let topics = Vec::from_iter((0..count).map(|_| sites.create_passing()));
    sites.start_applications(0);
    sites.links.push(FORTH);
    sites.await_safe_positions(100);
    (sites, topics)
}

#[test]
fn safe_positions_advance_while_copied_topics_are_deleted() {
    let simulation = Isolated::new(|_| {
        let ((mut sites, topics), replaces) = (begin(20, Vec::new()), true);
        sites.keep_deleting(topics, 100..200, replaces);
        sites.run_for(seconds_in_ms(5));
        sites.await_safe_positions(55);
    });
    run_seeds(1, |seed| simulation.expect_success(seed));
}

#[test]
fn topic_that_is_deleted_while_a_broker_is_unreachable_holds_up_nothing_afterwards() {
    let simulation = Isolated::new(|_| {
        let (mut sites, topics) = begin_on(Sites::start_with(2, Vec::new(), two_brokers), 1);
        let broker = sites.worlds[0].setup.brokers[1];
        let links = FORTH.copier_hosts().map(|it| (it, broker));
        sites.disturb(seconds_in_ms(70));
        sites.network.cut(&links);
        sites.delete_at_source(topics[0]);
        sites.run_for(seconds_in_ms(70));
        sites.network.mend(&links);
        sites.await_safe_positions(55);
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

/// At any moment, some topic is deleted whose copy has not caught up, and is not yet stopped.
#[test]
fn committed_offsets_follow_while_half_copied_topics_are_deleted() {
    let simulation = Isolated::new(|_| {
        let ((mut sites, _), mut offsets) = (begin(0, Vec::new()), Vec::new());
        for _ in 0..10 {
            let topic = sites.create_passing();
            sites.run_until("a copy is begun", |sites| sites.is_copying(1, topic.name));
            sites.delete_at_source(topic);
            let key = format!(
                "{}/{GROUP}",
                sites.state().topics[INPUT.name].id.as_ref().unwrap()
            );
            offsets.push(
                sites
                    .state()
                    .positions
                    .get(&key)
                    .and_then(|it| it.partitions[&0].offset),
            );
        }
        assert_ne!(offsets[4], offsets[9], "the committed offsets stand still");
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn safe_positions_wait_for_new_topics_under_faults() {
    let simulation = Isolated::new(|_| {
        let ((mut sites, topics), replaces) = (begin(12, choose_kinds()), true);
        sites.keep_deleting(topics, 1..400, replaces);
        for _ in 0..80 {
            strike_for(&mut sites, 50);
            sites.check_safe_position();
        }
        sites.heal();
        sites.stop_applications();
        sites.run_until("the deleted topics are stopped", |sites| {
            let mut names = sites.state().topics.keys();
            names.all(|it| sites.topic_id(0, it).is_some() || !sites.is_copying(1, it))
        });
        sites.await_whole_copy(FORTH);
        sites.check_safe_position();
    });
    run_seeds(1, |seed| simulation.expect_success(seed));
}

/// Returns a topic that the source has listed to the copier. Its copy has nearly never begun.
fn create_between_looks(sites: &mut Sites) -> Topic {
    // Once the copier has begun a topic, it looks for the next only ten seconds later.
    let first = sites.create_passing();
    sites.run_until("a copy is begun", |sites| sites.is_copying(1, first.name));
    let (end_ms, topic) = (now_ms() + seconds_in_ms(9), sites.create_passing());
    sites.await_listing(topic);
    sites.run_for((end_ms - now_ms()).max(0));
    topic
}

#[test]
fn topic_that_is_deleted_before_its_copy_begins_holds_up_nothing() {
    let simulation = Isolated::new(|_| {
        let (mut sites, _) = begin(0, Vec::new());
        let topic = create_between_looks(&mut sites);
        sites.delete_at_source(topic);
        sites.await_safe_positions(40);
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn topic_that_is_hidden_before_its_copy_begins_is_not_taken_for_deleted() {
    let simulation = Isolated::new(|_| {
        let (mut sites, _) = begin(0, vec![Fault::Denial]);
        let topic = create_between_looks(&mut sites);
        sites.hide(FORTH, topic.name);
        for second in 0..80 {
            if second == 40 {
                sites.end_program(FORTH.copier_hosts()[0]);
            }
            sites.run_for(seconds_in_ms(1));
            sites.check_safe_position();
        }
        sites.heal();
        sites.run_until("the topic is copied", |sites| {
            sites.is_copying(1, topic.name) && !sites.has_uncovered_topic()
        });
        sites.await_safe_positions(55);
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn old_topic_that_appears_while_positions_wait_stays_uncovered() {
    let simulation = Isolated::new(|_| {
        let (mut sites, _) = begin(0, Vec::new());
        // Without its configs, the copy of the new topic cannot begin.
        sites.lose_answers(&[ApiKey::DescribeConfigs]);
        let end = sites.worlds[0].spawn(async |mut client| {
            let mut instance = Instance::start(&mut client, "slow").await?;
            instance.produce(&INPUT.partition(0), (None, None)).await?;
            pause(1800..1801).await;
            instance.end(true).await
        });
        sites.run_for(seconds_in_ms(7));
        sites.create_seemingly_old();
        sites.run_until("the topic is noticed", Sites::has_uncovered_topic);
        sites.run_until("the transaction has ended", |_| end.borrow().is_some());
        for _ in 0..seconds_in_ms(20) {
            sites.run_for(1);
            assert!(sites.has_uncovered_topic(), "the topic is forgotten");
        }
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

fn await_known_by_name(sites: &mut Sites, topic: Topic) {
    sites.run_until("the topic is known by name", |sites| {
        let mut outputs = sites.state().outputs.values();
        outputs.any(|it| it.expected.contains(topic.name))
    });
}

#[test]
fn hidden_topic_is_not_forgotten_if_only_a_failed_barrier_has_seen_it() {
    let simulation = Isolated::new(|_| {
        let (mut sites, _) = begin(0, vec![Fault::Denial]);
        // Neither can the new topic's end be read, nor can its copy begin.
        sites.lose_answers(&[ApiKey::ListOffsets, ApiKey::DescribeConfigs]);
        let topic = sites.create_passing();
        sites.run_for(seconds_in_ms(40));
        sites.hide(FORTH, topic.name);
        // The requests that are under way must fail before one gets the denial.
        sites.lose_answers(&[ApiKey::Metadata, ApiKey::ListOffsets, ApiKey::DescribeConfigs]);
        sites.run_for(seconds_in_ms(40));
        sites.network.set_response_filter(None);
        await_known_by_name(&mut sites, topic);
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

/// No group commits, so the copier reads no barrier.
#[test]
fn topic_that_is_listed_only_while_the_destination_is_unreachable_is_not_forgotten() {
    let simulation = Isolated::new(|_| {
        let (mut sites, _) = begin(0, vec![Fault::Denial]);
        sites.stop_applications();
        sites.run_for(seconds_in_ms(30));
        let brokers = sites.worlds[1].setup.brokers.iter();
        let links = Vec::from_iter(brokers.flat_map(|broker| FORTH.copier_hosts().map(|it| (it, *broker))));
        sites.disturb(seconds_in_ms(300));
        sites.network.cut(&links);
        let topic = sites.create_passing();
        sites.await_listing(topic);
        sites.hide(FORTH, topic.name);
        // The looks that are under way fail.
        sites.run_for(seconds_in_ms(130));
        sites.network.mend(&links);
        await_known_by_name(&mut sites, topic);
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

/// The copier gets such answers if a permission returns between two of its requests.
#[test]
fn unlisted_topic_that_is_shown_by_name_is_not_taken_for_deleted() {
    let simulation = Isolated::new(|_| {
        let (mut sites, _) = begin(0, Vec::new());
        let topic = create_between_looks(&mut sites);
        sites.leave_out_of_lists(topic);
        for _ in 0..30 {
            sites.run_for(seconds_in_ms(1));
            sites.check_safe_position();
        }
        sites.network.set_response_filter(None);
        sites.await_safe_positions(55);
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

/// The copier gets such lists from a broker that was cut off before the topic was created.
#[test]
fn copied_topic_is_not_stopped_while_a_broker_shows_it() {
    let simulation = Isolated::new(|_| {
        let (mut sites, topics) = begin(1, Vec::new());
        let is_stopped = |sites: &Sites| sites.state().topics[topics[0].name].phase != Phase::Copying;
        sites.disturb(seconds_in_ms(60));
        sites.leave_out_of_lists(topics[0]);
        for _ in 0..60 {
            sites.run_for(seconds_in_ms(1));
            assert!(!is_stopped(&sites), "a topic that exists was stopped");
        }
        sites.network.set_response_filter(None);
        sites.delete_at_source(topics[0]);
        sites.run_until("the deleted topic is stopped", is_stopped);
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn topic_that_is_deleted_during_a_check_is_no_problem() {
    let simulation = Isolated::new(|_| {
        let mut sites = Sites::start(2, Vec::new());
        let topics = Vec::from_iter((0..20).map(|_| sites.create_passing()));
        let end = sites.worlds[0].spawn(async move |mut admin| {
            for topic in topics {
                delete(&mut admin, topic).await;
            }
        });
        while end.borrow().is_none() {
            let output = sites.command(FORTH, "check", async |mirror| mirror.check().await);
            assert!(output.is_success(), "{output:?}");
        }
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn topic_that_is_hidden_when_its_copy_is_deleted_stays_uncovered() {
    let simulation = Isolated::new(|_| {
        let (mut sites, topics) = begin(1, vec![Fault::Denial]);
        let topic = topics[0];
        sites.hide(FORTH, topic.name);
        sites.run_until("the topic is stopped", |sites| {
            sites.judge.is_stopped(1, topic.name)
        });
        sites.complete(1, "a copy is deleted", async move |mut admin| {
            delete(&mut admin, topic).await
        });
        sites.run_for(seconds_in_ms(60));
        assert!(sites.has_uncovered_topic(), "the hidden topic is forgotten");
    });
    run_seeds(1, |seed| simulation.expect_success(seed));
}

/// The copier dies between the creation of a copy and its confirmation. `change` runs before the next starts.
fn interrupt_creation(sites: &mut Sites, change: fn(&mut Sites, Topic)) -> Topic {
    let topic = sites.create_passing();
    sites.run_until("a copy is created", |sites| {
        sites.topic_id(1, topic.name).is_some()
    });
    sites.end_program(FORTH.copier_hosts()[0]);
    sites.faults.no_start_until_ms = i64::MAX;
    change(sites, topic);
    sites.faults.no_start_until_ms = sites.disturb(50);
    assert_eq!(sites.state().topics[topic.name].id, None);
    topic
}

#[test]
fn claim_on_a_deleted_topic_is_given_up() {
    let simulation = Isolated::new(|_| {
        let (mut sites, _) = begin(0, Vec::new());
        let topic = interrupt_creation(&mut sites, Sites::delete_at_source);
        sites.await_safe_positions(40);
        sites.run_until("the claim is gone", |sites| {
            !sites.state().topics.contains_key(topic.name)
        });
    });
    run_seeds(1, |seed| simulation.expect_success(seed));
}

#[test]
fn claim_on_a_hidden_topic_is_named_as_what_the_positions_wait_for() {
    let simulation = Isolated::new(|_| {
        let (mut sites, _) = begin(0, vec![Fault::Denial]);
        let topic = interrupt_creation(&mut sites, |sites, topic| sites.hide(FORTH, topic.name));
        let wait = Outcome::PositionsWait {
            name: topic.partition(0),
        }
        .to_string();
        sites.run_until("the wait is reported", |sites| {
            let mut failures = sites.state().reports.values().flat_map(|it| it.failures.values());
            failures.any(|it| it.contains(&wait))
        });
        sites.heal();
        sites.await_safe_positions(55);
    });
    run_seeds(1, |seed| simulation.expect_success(seed));
}

/// To the next copier, a claim whose copy was deleted looks like one whose copy was never created.
#[test]
fn hidden_topic_that_has_a_claim_but_no_copy_is_reported() {
    let simulation = Isolated::new(|_| {
        let (mut sites, _) = begin(0, vec![Fault::Denial]);
        let topic = interrupt_creation(&mut sites, |sites, topic| {
            sites.hide(FORTH, topic.name);
            sites.complete(1, "a copy is deleted", async move |mut admin| {
                delete(&mut admin, topic).await
            });
        });
        await_known_by_name(&mut sites, topic);
        sites.run_until("the topic is reported", |sites| {
            let mut reports = sites.state().reports.values();
            reports.any(|it| it.left_out.contains_key(topic.name))
        });
        sites.heal();
        sites.run_until("the topic is copied", |sites| {
            sites.is_copying(1, topic.name) && !sites.has_uncovered_topic()
        });
        sites.await_safe_positions(55);
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn forced_promotion_names_a_topic_that_is_only_claimed() {
    let simulation = Isolated::new(|_| {
        let (mut sites, _) = begin(0, Vec::new());
        let topic = interrupt_creation(&mut sites, |_, _| {});
        sites.faults.no_start_until_ms = i64::MAX;
        let is_forced = true;
        let output = sites.attempt_promotion(FORTH, ".*", is_forced);
        assert!(output.names(topic.name), "{output:?}");
    });
    run_seeds(1, |seed| simulation.expect_success(seed));
}

#[test]
fn topic_of_a_drill_that_is_deleted_during_a_promotion_is_not_called_promoted() {
    let simulation = Isolated::new(|_| {
        let ((mut sites, topics), is_forced) = (begin(1, Vec::new()), true);
        let topic = topics[0];
        assert!(sites.attempt_promotion(FORTH, topic.name, is_forced).is_success());
        // The next promotion has chosen its topics by then, and waits two seconds more for the copier.
        sites.worlds[1].spawn(async move |mut admin| {
            let delay_ms = seconds_in_ms(1) as u64;
            pause(delay_ms..delay_ms + 1).await;
            delete(&mut admin, topic).await
        });
        let output = sites.attempt_promotion(FORTH, ".*", is_forced);
        assert!(output.calls_promoted(INPUT.name), "{output:?}");
        assert!(!output.calls_promoted(topic.name), "{output:?}");
    });
    run_seeds(1, |seed| simulation.expect_success(seed));
}

#[test]
fn lagging_broker_makes_no_new_topic_seem_old() {
    let simulation = Isolated::new(|_| {
        let (mut sites, _) = begin(0, Vec::new());
        sites.answer_like_a_lagging_broker();
        let topic = sites.create_passing();
        for _ in 0..25 {
            sites.run_for(seconds_in_ms(1));
            assert!(!sites.has_uncovered_topic(), "a new topic counts as old");
        }
        sites.network.set_response_filter(None);
        sites.await_safe_positions(55);
        assert!(sites.is_copying(1, topic.name));
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn recreated_topic_is_not_said_to_have_lost_records() {
    let simulation = Isolated::new(|_| {
        let (mut sites, _) = begin(0, Vec::new());
        sites.recreate_unnoticed(CHANGING);
        sites.run_until("the topic is stopped", |sites| {
            sites.judge.is_stopped(1, CHANGING.name)
        });
        let phase = sites.judge.phase(1, CHANGING.name);
        assert!(
            matches!(
                phase,
                Some(Phase::Stopped {
                    is_source_gone: true,
                    ..
                })
            ),
            "{phase:?}"
        );
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}
