//! Keeps a recorder running, and adds the faults that only a backup has.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use super::super::sites::{SECOND, SiteId, Sites, add_client_settings};
use super::HOME;
use super::store::Store;
use super::times::{PREFIX, Time};
use crate::cluster::bucket::{Mood, StoreFault};
use crate::cluster::setup::pick;
use crate::isolation::{note, now_ms};
use crate::kinds::{OVERTIME_MS, is_required, kinds, next_required, note_struck};
use kavka_backup::{Backup, Recording};
use kavka_cluster_client::{ClientSettings, Cluster, Properties};
use kavka_copying::completeness::OnLoss;
use kavka_copying::outcomes::{Message, Outcome};
use kavka_copying::selection::Selection;
use kavka_copying::{CopyError, CopyResult};
use kavka_io::sim_network::HostId;

/// A recorder that will be paused for longer than this is taken for dead, and gets a successor.
const GIVEN_UP_MS: i64 = 300;

kinds! {
    pub enum RecorderFault {
        Stop,
        /// The recorder is paused for so long that it gets a successor.
        LongPause,
    }
}

pub struct Recorders {
    pub store: Store,
    /// The share of the recorders that take a single backup.
    pub single_percent: Cell<u8>,
    /// When each restore into the source has ended, by the topic's name.
    pub restored_ms: RefCell<BTreeMap<String, i64>>,
    /// What the restores have printed on stderr when they succeeded with `--accept-loss`.
    pub accepted_losses: RefCell<Vec<Message>>,
    /// No recorder has started before this.
    pub began_ms: i64,
    pub has_own_faults: bool,
    pub are_wanted: Cell<bool>,
    interval: Duration,
    object_bytes: usize,
    stop: Notify,
    judged_count: Cell<usize>,
    /// The newest time when a single backup has succeeded, by its machine.
    single_successes: RefCell<BTreeMap<HostId, Arc<Time>>>,
}

impl Recorders {
    pub fn random() -> Self {
        let (keep_ms, single_percent) = match is_required(StoreFault::RefusedDeletion) {
            // Single backups delete most often.
            true => (Some(100), 100),
            false => (
                pick(&[None, Some(100), Some(500), Some(1500), Some(3000)]),
                pick(&[0, 0, 60, 100]),
            ),
        };
        Self {
            store: Store::new(keep_ms),
            single_percent: Cell::new(single_percent),
            restored_ms: RefCell::default(),
            accepted_losses: RefCell::default(),
            began_ms: 0,
            has_own_faults: fastrand::u8(..5) > 0,
            are_wanted: Cell::new(true),
            interval: SECOND * pick(&[2, 4, 8]),
            object_bytes: pick(&[100, 500, 3000]),
            stop: Notify::new(),
            judged_count: Cell::new(0),
            single_successes: RefCell::default(),
        }
    }
}

pub fn selection(topics: &str) -> Selection {
    Selection::new(&Properties([("topics".to_owned(), topics.to_owned())].into())).unwrap()
}

impl Sites {
    pub fn recorders(&self) -> &Recorders {
        self.recorders.as_ref().unwrap()
    }

    pub fn kept_times(&self) -> Vec<Arc<Time>> {
        self.recorders().store.0.lock().kept().to_vec()
    }

    /// `run` gets a client of `site`.
    pub fn start_on_backup(
        &mut self,
        host: HostId,
        site: SiteId,
        run: impl AsyncFnOnce(&Backup, Cluster) -> CopyResult + 'static,
    ) {
        let (bucket, mut properties) = (
            Arc::new(self.recorders().store.clone()),
            Properties(BTreeMap::new()),
        );
        add_client_settings(&mut properties, "", &self.worlds[site].setup);
        self.start_program(host, async move |clock, [print, print_remark]| {
            let (url, prefix) = (format!("simulated://{PREFIX}"), PREFIX.to_owned());
            let backup = Backup {
                url,
                bucket,
                prefix,
                clock,
                print,
                print_remark,
                second: SECOND,
                budgets: Default::default(),
            };
            run(&backup, Cluster::new(ClientSettings::new(&properties).unwrap())).await
        });
    }

    /// It does nothing if there are two.
    pub fn start_recorder(&mut self) {
        let (all, began_ms) = (self.recorders.clone().unwrap(), now_ms());
        let free = HOME
            .copier_hosts()
            .into_iter()
            .find(|it| !self.programs.contains_key(it));
        let Some(host) = free.filter(|_| all.are_wanted.get()) else {
            return;
        };
        let is_single = fastrand::u8(..100) < all.single_percent.get();
        let (bytes_per_second, keep_ms) = (
            self.judge.has_rate_limit.then_some(12_000),
            all.store.0.lock().keep_ms,
        );
        let accepted_gaps = self.accepted_gaps();
        note(format_args!("program {host} records, once: {is_single}"));
        self.start_on_backup(host, 0, async move |backup, source| {
            let recording = Recording {
                accepted_gaps,
                source,
                registry: None,
                selection: selection(".*"),
                is_single,
                interval: all.interval,
                keep: keep_ms.map(|ms| Duration::from_millis(ms as u64)),
                // The judge wants each time to expire, also after a power loss or an abandoned restore.
                forces_expiry: true,
                on_loss: OnLoss::Fail,
                max_age: SECOND * 600,
                bytes_per_second,
                metrics_listener: None,
                object_bytes: all.object_bytes,
                draft_bytes: 16 * all.object_bytes,
            };
            backup.run(&recording, Box::pin(all.stop.notified())).await?;
            let newest = all.store.0.lock().times.last().cloned().unwrap();
            let reached_ms = if is_single {
                newest.complete_ms
            } else {
                Some(newest.at_ms)
            };
            assert!(
                reached_ms >= Some(began_ms),
                "a recorder succeeds, but has left {newest}"
            );
            if is_single {
                all.single_successes.borrow_mut().insert(host, newest);
            }
            Ok(())
        });
    }

    /// Sends SIGTERM until they have ended. They get no successor.
    pub fn stop_recorders(&mut self) {
        self.recorders().are_wanted.set(false);
        self.run_until("the recorders have ended", |sites| {
            sites.recorders().stop.notify_waiters();
            HOME.copier_hosts().iter().all(|it| sites.has_ended(*it))
        });
    }

    /// This follows each millisecond.
    pub fn tend_backup(&mut self) {
        let all = self.recorders.clone().unwrap();
        let mut store = all.store.0.lock();
        store.apply_late_changes();
        let judged_count = all.judged_count.replace(store.times.len());
        let new = store.times[judged_count..].to_vec();
        for pair in store.times[judged_count.saturating_sub(1)..].windows(2) {
            self.check_no_group_dropped(&pair[0], &pair[1]);
        }
        drop(store);
        new.iter().for_each(|time| self.judge_time(time));
        for (host, time) in all.single_successes.take() {
            let has_groups = true;
            self.check_whole_time(&time, has_groups, &self.programs[&host].1.borrow());
        }
        if now_ms() % 50 == 0 {
            self.supervise_recorders();
            if all.has_own_faults && now_ms() < self.faults.end_ms && fastrand::u8(..12) == 0 {
                self.strike_backup();
            }
        }
    }

    fn supervise_recorders(&mut self) {
        for host in HOME.copier_hosts() {
            if self.has_ended(host)
                && let Some(result) = self.end_program(host).result
            {
                if let Err(CopyError::Fatal(reason)) = result {
                    assert!(
                        matches!(
                            reason.outcomes(),
                            [Outcome::OtherWriter { .. } | Outcome::CheckpointRefused { .. }]
                        ),
                        "a recorder gives up: {reason}"
                    );
                }
                self.faults.no_start_until_ms = self
                    .faults
                    .no_start_until_ms
                    .max(now_ms() + fastrand::i64(0..500));
            }
        }
        let is_away = |host| {
            self.programs
                .get(host)
                .is_none_or(|it| it.0.paused_until_ms > now_ms() + GIVEN_UP_MS)
        };
        if now_ms() >= self.faults.no_start_until_ms && HOME.copier_hosts().iter().all(is_away) {
            self.start_recorder();
        }
    }

    fn pause_for_long(&mut self, host: HostId) {
        if !self.has_ended(host) {
            let end_ms = self.disturb(fastrand::i64(1000..2500));
            note(format_args!("program {host} is paused until {end_ms} ms"));
            self.programs.get_mut(&host).unwrap().0.paused_until_ms = end_ms;
        }
    }

    /// A command is over so soon that a pause has to be aimed at it. Single backups delete most often.
    pub fn maybe_let_expiry_overtake(&mut self, host: HostId) {
        let all = self.recorders();
        let is_soon = all.single_percent.get() > 0 && matches!(all.store.0.lock().keep_ms, Some(..1000));
        if is_soon && all.are_wanted.get() && fastrand::bool() {
            let mood = Mood {
                latency_ms_max: 10,
                ..Mood::default()
            };
            all.store.0.lock().mood = (mood, now_ms() + 200);
            self.run_for(fastrand::i64(1..200));
            self.pause_for_long(host);
        }
    }

    /// Tries the faults of the store and of the recorders that the run requires until they have struck.
    pub fn inject_required_backup_faults(&mut self) {
        let deadline_ms = now_ms() + OVERTIME_MS;
        while now_ms() < deadline_ms {
            if let Some(fault) = next_required::<StoreFault>() {
                let end_ms = self.disturb(500);
                self.recorders().store.0.lock().mood = (fault.mood(), end_ms);
            } else if let Some(fault) = next_required() {
                self.strike_recorder(fault);
            } else {
                return;
            }
            self.run_for(100);
        }
    }

    fn strike_recorder(&mut self, fault: RecorderFault) {
        let host = pick(&HOME.copier_hosts());
        if !self.has_ended(host) {
            note_struck(fault);
        }
        match fault {
            RecorderFault::Stop => {
                note("the recorders are told to stop");
                self.recorders().stop.notify_waiters();
            }
            RecorderFault::LongPause => self.pause_for_long(host),
        }
    }

    fn strike_backup(&mut self) {
        let mut mood = Mood {
            latency_ms_max: pick(&[0, 10, 40]),
            ..Mood::default()
        };
        let end_ms = self.disturb(fastrand::i64(100..1500));
        match fastrand::u8(..9) {
            0 => self.strike_recorder(RecorderFault::Stop),
            1 | 2 => self.strike_recorder(RecorderFault::LongPause),
            // The requests that begin meanwhile may never be answered.
            3 => mood.stalls_until_ms = end_ms + pick(&[0, 0, 0, 1_000_000]),
            4 | 5 => mood.failure_percent = pick(&[10, 40, 200]),
            6 => mood.refuses_deletions = true,
            _ => mood.lie_percent = pick(&[10, 40]),
        }
        note(format_args!("the store has {mood:?} until {end_ms} ms"));
        self.recorders().store.0.lock().mood = (mood, end_ms);
    }
}
