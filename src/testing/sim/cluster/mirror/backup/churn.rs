//! Runs in which the source creates and deletes topics while it is backed up.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::super::applications::{CHANGING, PASSING_PREFIX, TOPICS};
use super::super::cut_off::{NEW_CONFIG, change_config_behind_first_broker, strand_with_deposed_leader};
use super::super::faults::{Fault, choose_kinds};
use super::super::output::{Output, reason_in};
use super::super::rights::{LEAVER, revoke_leaver};
use super::super::sites::{Sites, seconds_in_ms, two_brokers};
use super::{COMPACTED, HOME, INPUT, Recorders, Wish, begin, begin_on, settle};
use crate::cluster::bucket::Mood;
use crate::cluster::faults::has_key;
use crate::isolation::{Isolated, note, now_ms};
use kavka_concepts::ConfigResource;
use kavka_copying::outcomes::{Outcome, WRITING_TO_THE_STORE};
use kavka_protocol::ApiKey;
use kavka_test_support::seeds::run_seeds;

fn tells_of_compaction(output: &Output) -> bool {
    TOPICS.iter().any(|it| {
        output.quotes(&Outcome::CompactedBeforeBackup {
            topic: it.name.to_owned(),
        })
    })
}

fn tells_of_loss(output: &Output) -> bool {
    let is_of_records = |text: &str, topic: &str| {
        matches!(
            reason_in(text, topic),
            Some(Outcome::SourceLostOffsets { .. } | Outcome::SourceLacksRecord { .. })
        )
    };
    output
        .messages()
        .iter()
        .any(|text| TOPICS.iter().any(|it| is_of_records(text, it.name)))
        || output.tells(|it| matches!(it, Outcome::CheckpointRefused { .. }))
        || [
            Outcome::ClusterLost,
            Outcome::StateLost,
            Outcome::UpstreamStateLost,
        ]
        .iter()
        .any(|it| output.quotes(it))
}

/// Runs until the backup has all that the source has now. Returns how long that has taken.
fn await_completion(sites: &mut Sites) -> i64 {
    let began_ms = now_ms();
    sites.run_until("the backup is complete", |sites| {
        sites
            .kept_times()
            .iter()
            .any(|it| it.complete_ms > Some(began_ms))
    });
    note(format_args!(
        "the backup is complete after {} ms",
        now_ms() - began_ms
    ));
    now_ms() - began_ms
}

fn continuous_recorders() -> Recorders {
    let recorders = Recorders::random();
    recorders.single_percent.set(0);
    recorders
}

/// Returns when a continuous backup has become complete.
fn begin_continuous(faults: Vec<Fault>) -> Sites {
    let mut sites = begin(1, faults, continuous_recorders());
    await_completion(&mut sites);
    sites
}

fn is_lacking(sites: &Sites, topic: &str) -> bool {
    let last = sites.kept_times().pop().unwrap();
    last.lacking_topics.iter().any(|it| it == topic)
}

/// The backup must keep becoming complete while there are no faults, and each time must be true under them.
#[test]
fn backup_becomes_complete_while_topics_are_created_and_deleted() {
    let simulation = Isolated::new(|seed| {
        let mut sites = begin(1, choose_kinds(), Recorders::random());
        let kept_count = [2, 10, 60][seed as usize % 3];
        sites
            .applications
            .start_passing_topics(&sites.worlds[0], kept_count);
        sites.run_for(200);
        await_completion(&mut sites);
        sites.faults.end_ms = now_ms() + 1000;
        sites.run_for(2000);
        settle(&mut sites, None);
    });
    run_seeds(3, |seed| simulation.expect_success(seed));
}

/// At any moment, some topic is deleted that the backup still takes for present.
#[test]
fn backup_becomes_complete_during_a_long_series_of_deletions() {
    let simulation = Isolated::new(|_| {
        let (mut sites, replaces) = (begin_continuous(Vec::new()), false);
        // The backup would also wait, and rightly, whenever it copies a compacted topic again.
        sites.complete(0, "compaction is off", async |mut admin| {
            let topic = ConfigResource::topic(COMPACTED.name);
            admin
                .alter_configs(&topic, &[("cleanup.policy", "delete")])
                .await
                .unwrap();
        });
        let topics = Vec::from_iter((0..120).map(|_| sites.create_passing()));
        await_completion(&mut sites);
        let slow = Mood {
            latency_ms_max: 40,
            ..Mood::default()
        };
        sites.recorders().store.0.lock().mood = (slow, i64::MAX);
        for share in topics.chunks(60) {
            sites.keep_deleting(share.to_vec(), 1..2, replaces);
        }
        sites.run_for(seconds_in_ms(3));
        assert!(
            await_completion(&mut sites) < seconds_in_ms(38),
            "the backup waits for the last deletion"
        );
    });
    run_seeds(1, |seed| simulation.expect_success(seed));
}

#[test]
fn deletion_while_the_store_is_down_adds_no_load_on_the_source() {
    let simulation = Isolated::new(|_| {
        let (mut sites, count) = (begin_continuous(Vec::new()), Arc::new(AtomicUsize::new(0)));
        let down = Mood {
            failure_percent: 200,
            ..Mood::default()
        };
        sites.recorders().store.0.lock().mood = (down, i64::MAX);
        let counter = count.clone();
        sites
            .network
            .set_response_filter(Some(Box::new(move |client, request, response| {
                let is_counted = HOME.copier_hosts().contains(&client) && has_key(request, ApiKey::Metadata);
                counter.fetch_add(usize::from(is_counted), Ordering::Relaxed);
                Some(response)
            })));
        // Otherwise the next checkpoint would still take the deleted topic out of the ledger.
        sites.run_until("a write has failed", |sites| {
            sites.programs[&HOME.copier_hosts()[0]]
                .1
                .borrow()
                .tells(|it| matches!(it, Outcome::JobFails { job, .. } if job == WRITING_TO_THE_STORE))
        });
        sites.delete_at_source(CHANGING);
        sites.run_for(seconds_in_ms(20));
        count.store(0, Ordering::Relaxed);
        sites.run_for(seconds_in_ms(20));
        let count = count.load(Ordering::Relaxed);
        note(format_args!("the backup has sent {count} Metadata requests"));
        assert!(count < 35, "the backup keeps asking for metadata");
        sites.recorders().store.0.lock().mood.1 = sites.disturb(0);
        await_completion(&mut sites);
    });
    run_seeds(3, |seed| simulation.expect_success(seed));
}

#[test]
fn lagging_broker_makes_no_new_topic_seem_old() {
    let simulation = Isolated::new(|_| {
        let mut sites = begin_continuous(Vec::new());
        sites.answer_like_a_lagging_broker();
        sites.create_passing();
        sites.run_for(seconds_in_ms(35));
        sites.network.set_response_filter(None);
        await_completion(&mut sites);
        for time in &sites.recorders().store.0.lock().times {
            let seems_old = time
                .old_first_copies
                .iter()
                .any(|it| it.starts_with(PASSING_PREFIX));
            assert!(!seems_old, "a new topic counts as old in {time}");
        }
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn topic_that_is_hidden_before_its_backup_begins_is_named() {
    let simulation = Isolated::new(|_| {
        let mut sites = begin_continuous(vec![Fault::Denial]);
        // Without its configs, the backup of the new topic cannot begin.
        sites.lose_answers(&[ApiKey::DescribeConfigs]);
        let topic = sites.create_passing();
        sites.run_for(seconds_in_ms(fastrand::i64(30..50)));
        sites.hide(HOME, topic.name);
        sites.run_for(seconds_in_ms(5));
        sites.network.set_response_filter(None);
        for run in ["first", "second"] {
            sites.run_for(seconds_in_ms(70));
            assert!(
                is_lacking(&sites, topic.name),
                "the {run} run has forgotten a hidden topic"
            );
            sites.end_program(HOME.copier_hosts()[0]);
        }
        sites.heal();
        await_completion(&mut sites);
        assert!(!is_lacking(&sites, topic.name), "the topic is still left out");
    });
    run_seeds(1, |seed| simulation.expect_success(seed));
}

#[test]
fn topic_that_is_hidden_while_it_is_restored_is_named() {
    let simulation = Isolated::new(|_| {
        let mut sites = begin_continuous(vec![Fault::Denial]);
        // The next recorder lets no time expire, so the restore finds its own.
        sites.recorders().store.0.lock().keep_ms = None;
        sites.end_program(HOME.copier_hosts()[0]);
        await_completion(&mut sites);
        let time = sites.kept_times().pop().unwrap();
        let wish = Wish::new(time, 0, "late-", |name| name == INPUT.name);
        sites.abandon_restore(&wish);
        sites.run_until("the backup has noticed the restore", |sites| {
            let output = sites.programs[&HOME.copier_hosts()[0]].1.borrow();
            output.tells(|it| matches!(it, Outcome::AwaitsRestores { .. }))
        });
        let topic = &wish.names[INPUT.name];
        sites.hide(HOME, topic);
        sites.run_for(seconds_in_ms(40));
        assert!(is_lacking(&sites, topic), "the hidden topic is forgotten");
    });
    run_seeds(1, |seed| simulation.expect_success(seed));
}

/// To a recorder that has just started, any topic may be an old one that the user has newly chosen.
#[test]
fn topic_that_a_new_recorder_cannot_read_is_named() {
    let simulation = Isolated::new(|_| {
        let mut sites = begin_continuous(Vec::new());
        sites.lose_answers(&[ApiKey::DescribeConfigs, ApiKey::ListOffsets]);
        let topic = sites.create_passing();
        sites.end_program(HOME.copier_hosts()[0]);
        sites.run_for(seconds_in_ms(3));
        let count = |sites: &Sites| sites.recorders().store.0.lock().times.len();
        let earlier = count(&sites);
        sites.run_until("a checkpoint is written", |sites| count(sites) > earlier);
        assert!(is_lacking(&sites, topic.name), "the topic is not named");
        sites.network.set_response_filter(None);
        await_completion(&mut sites);
        assert!(!is_lacking(&sites, topic.name), "the topic is still left out");
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn old_topic_that_appears_without_its_configs_is_named() {
    let simulation = Isolated::new(|_| {
        let mut sites = begin_continuous(Vec::new());
        sites.lose_answers(&[ApiKey::DescribeConfigs]);
        let topic = sites.create_seemingly_old();
        sites.run_until("the topic is named", |sites| is_lacking(sites, topic.name));
        sites.network.set_response_filter(None);
        await_completion(&mut sites);
        assert!(!is_lacking(&sites, topic.name), "the topic is still left out");
    });
    run_seeds(1, |seed| simulation.expect_success(seed));
}

/// A broker that is cut off while the other is down lists only itself, and hears of no new topic.
#[test]
fn topic_that_a_cut_off_broker_lacks_is_not_taken_for_deleted() {
    let simulation = Isolated::new(|_| {
        let mut sites = begin_on(
            Sites::start_with(1, Vec::new(), two_brokers),
            continuous_recorders(),
        );
        await_completion(&mut sites);
        let (setup, recorder) = (&sites.worlds[0].setup, HOME.copier_hosts()[0]);
        let (first, second, controller) = (setup.brokers[0], setup.brokers[1], setup.voters[0]);
        sites.disturb(seconds_in_ms(1000));
        sites.worlds[0].kill(second);
        sites.run_for(2000);
        let links = [controller, second, recorder].map(|it| (first, it));
        sites.network.cut(&links);
        sites.worlds[0].restart_after(second, 10);
        sites.run_for(2000);
        let topic = sites.create_passing();
        let has_topic = |sites: &Sites| sites.kept_times().pop().unwrap().topics.contains_key(topic.name);
        sites.run_until("the backup has the topic", has_topic);
        // A new recorder stays with the first bootstrap server that answers.
        sites.end_program(recorder);
        sites.network.mend(&[(first, recorder)]);
        sites.run_for(seconds_in_ms(60));
        assert!(has_topic(&sites), "the backup has dropped a topic that exists");
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn backup_that_begins_at_a_cut_off_broker_stores_no_old_config() {
    let simulation = Isolated::new(|_| {
        let recorders = Recorders::random();
        recorders.are_wanted.set(false);
        let mut sites = begin_on(Sites::start_with(1, Vec::new(), two_brokers), recorders);
        sites.stop_applications();
        change_config_behind_first_broker(&mut sites);
        sites.recorders().are_wanted.set(true);
        await_completion(&mut sites);
        let time = sites.kept_times().pop().unwrap();
        assert_eq!(time.topics[INPUT.name].configs[NEW_CONFIG.0], NEW_CONFIG.1);
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

/// Parts the recorder from the healthy broker, from before `event` until some time after it. No checkpoint
/// that is complete beyond `changed_ms`, which `event` returns, may have the old config or the old ACL. Any
/// other must warn if it has the old ACL, once the requests to the healthy broker have timed out.
fn expect_changes_after_outage(sites: &mut Sites, event: impl FnOnce(&mut Sites) -> i64) {
    let link = [(HOME.copier_hosts()[0], sites.worlds[0].setup.brokers[1])];
    sites.network.cut(&link);
    let changed_ms = event(sites);
    sites.recorders().are_wanted.set(true);
    let check = |sites: &Sites| {
        for time in sites.kept_times() {
            if time.complete_ms > Some(changed_ms) {
                assert_eq!(time.topics[INPUT.name].configs[NEW_CONFIG.0], NEW_CONFIG.1);
                assert!(
                    time.acls.contains(INPUT.name) && !time.acls.contains(LEAVER),
                    "the ACLs are old"
                );
            } else if time.at_ms > changed_ms + seconds_in_ms(15) && time.acls.contains(LEAVER) {
                assert!(time.warns_of_old_acls, "nothing says that the ACLs may be old");
            }
        }
    };
    sites.run_for(seconds_in_ms(fastrand::i64(10..60)));
    check(sites);
    sites.network.mend(&link);
    await_completion(sites);
    check(sites);
}

fn begin_with_leaver(recorders: Recorders) -> Sites {
    let mut sites = Sites::start_with(1, vec![Fault::Denial], two_brokers);
    sites.admit_leaver(0);
    let mut sites = begin_on(sites, recorders);
    sites.stop_applications();
    sites
}

fn change_config_and_acl(sites: &mut Sites) -> i64 {
    change_config_behind_first_broker(sites);
    sites.complete(0, "the ACL is deleted", revoke_leaver);
    now_ms()
}

#[test]
fn backup_that_at_first_reaches_only_a_cut_off_broker_stores_nothing_old() {
    let simulation = Isolated::new(|_| {
        let recorders = Recorders::random();
        recorders.are_wanted.set(false);
        expect_changes_after_outage(&mut begin_with_leaver(recorders), change_config_and_acl);
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn backup_that_for_a_while_reaches_only_a_cut_off_broker_stores_nothing_old() {
    let simulation = Isolated::new(|_| {
        let mut sites = begin_with_leaver(continuous_recorders());
        await_completion(&mut sites);
        expect_changes_after_outage(&mut sites, change_config_and_acl);
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn backup_that_restarts_at_a_cut_off_broker_undoes_no_change() {
    let simulation = Isolated::new(|_| {
        let mut sites = begin_with_leaver(continuous_recorders());
        change_config_and_acl(&mut sites);
        let changed_ms = now_ms() + seconds_in_ms(40);
        sites.run_for(seconds_in_ms(40));
        await_completion(&mut sites);
        expect_changes_after_outage(&mut sites, |sites| {
            sites.end_program(HOME.copier_hosts()[0]);
            changed_ms
        });
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn backup_that_has_long_followed_a_deposed_leader_misses_no_tombstone() {
    let simulation = Isolated::new(|_| {
        let mut sites = begin_on(
            Sites::start_with(1, Vec::new(), two_brokers),
            continuous_recorders(),
        );
        await_completion(&mut sites);
        let link = strand_with_deposed_leader(&mut sites, HOME.copier_hosts()[0]);
        sites.network.mend(&[link]);
        await_completion(&mut sites);
        let output = sites.end_program(HOME.copier_hosts()[0]);
        assert!(tells_of_compaction(&output), "{output:?}");
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn backup_that_begins_at_a_deposed_leader_misses_no_tombstone() {
    let simulation = Isolated::new(|seed| {
        let (recorders, host) = (continuous_recorders(), HOME.copier_hosts()[0]);
        recorders.are_wanted.set(false);
        let mut sites = begin_on(Sites::start_with(1, Vec::new(), two_brokers), recorders);
        let link = strand_with_deposed_leader(&mut sites, host);
        sites.recorders().are_wanted.set(true);
        sites.run_until("the topic is stored", |sites| {
            let last = sites.kept_times().pop();
            last.is_some_and(|it| {
                it.topics
                    .get(COMPACTED.name)
                    .is_some_and(|it| it.logs[0].offsets.end > 0)
            })
        });
        sites.run_for(1000);
        if seed % 2 == 1 {
            sites.end_program(host);
        }
        sites.network.mend(&[link]);
        await_completion(&mut sites);
        let output = sites.end_program(host);
        assert!(tells_of_compaction(&output), "{output:?}");
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn recreated_topic_is_not_said_to_have_lost_records() {
    let simulation = Isolated::new(|_| {
        let mut sites = begin_continuous(Vec::new());
        sites.recreate_unnoticed(CHANGING);
        await_completion(&mut sites);
        let output = sites.end_program(HOME.copier_hosts()[0]);
        let topic = CHANGING.name.to_owned();
        assert!(
            output.quotes(&Outcome::Deleted { topic }) && !tells_of_loss(&output),
            "{output:?}"
        );
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn time_says_so_if_groups_may_have_been_hidden_from_its_reading() {
    let simulation = Isolated::new(|_| {
        let mut sites = begin_continuous(vec![Fault::Denial]);
        let warns = |sites: &mut Sites| {
            // The change of the ACLs must reach all brokers.
            sites.run_for(seconds_in_ms(1));
            await_completion(sites);
            sites.kept_times().pop().unwrap().warns_of_hidden_groups
        };
        sites.restrict_list_of_groups(HOME);
        assert!(warns(&mut sites));
        sites.heal();
        assert!(!warns(&mut sites));
    });
    run_seeds(1, |seed| simulation.expect_success(seed));
}
