//! The task of one share partition. It loads the window, writes its changes and lets its locks expire.
//!
//! The keeper alone talks to the share coordinator about its partition, one request at a time. The next
//! keeper of the same share partition reads only after this one's last write, so that no delivery count is
//! forgotten.

use std::sync::Arc;
use std::time::Duration;

use kavka_io::clock::MonotonicMs;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::dead_letters;
use super::log_reader::error_code;
use super::rewind::StateReader;
use super::service::SharePartitionService;
use super::share_partition::{Outcome, SharePartition, State};
use super::window::{Window, Write};
use kavka_coordinator::share::{StateUpdate, merge_batches};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_replica::{OffsetSpec, PartitionListener};
use kavka_telemetry::{debug, log_limiter::LogLimiter, warn};

const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// Lets one warning through in ten seconds.
static REFUSALS: LogLimiter = LogLimiter::new(1, 10_000);

pub(super) fn start(
    service: Arc<SharePartitionService>,
    shared: Arc<SharePartition>,
    predecessor: Option<Arc<SharePartition>>,
) {
    shared.partition.add_listener(shared.clone());
    let executor = service.parts.executor.clone();
    let keeper = Keeper {
        service,
        shared,
        state_epoch: 0,
    };
    executor.spawn(keeper.run(predecessor));
}

/// Turns an error of the share coordinator into the one that a client gets.
fn for_client(error: ApiError) -> ApiError {
    let code = match error.code {
        ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch => ErrorCode::NotLeaderOrFollower,
        code @ (ErrorCode::GroupIdNotFound | ErrorCode::UnknownTopicOrPartition) => code,
        code if code.is_retriable() => ErrorCode::CoordinatorNotAvailable,
        _ => ErrorCode::UnknownServerError,
    };
    ApiError::new(code, error.message_or_default())
}

fn is_transient(error: &ApiError) -> bool {
    matches!(
        error.code,
        ErrorCode::CoordinatorNotAvailable | ErrorCode::OffsetNotAvailable
    )
}

enum Step {
    Write {
        write: Write,
        /// The acknowledgements that wait for the write's outcome.
        unconfirmed: Vec<oneshot::Sender<Outcome>>,
        /// The share partition is closed, so the keeper ends after this write.
        is_last: bool,
    },
    /// Reads the stored state, to see that the group has not been reset or deleted.
    Verify,
    Sleep(Duration),
    End,
}

struct Keeper {
    service: Arc<SharePartitionService>,
    shared: Arc<SharePartition>,
    state_epoch: i32,
}

impl Keeper {
    async fn run(mut self, predecessor: Option<Arc<SharePartition>>) {
        // A new group may start at the log's end. That is noted first, so that records that are produced
        // while the coordinator is slow to answer are not skipped.
        let latest = self.find_offset(OffsetSpec::Latest).await.ok().flatten();
        if let Some(predecessor) = predecessor {
            predecessor.close(ErrorCode::NotLeaderOrFollower);
            let _ = predecessor
                .has_ended
                .subscribe()
                .wait_for(|has_ended| *has_ended)
                .await;
        }
        let ended = match self.load(latest).await {
            Ok(()) => self.serve().await,
            failed => failed,
        };
        if let Err(error) = ended {
            let (group, partition) = (
                &*self.shared.key.group_id,
                self.shared.partition.topic_partition(),
            );
            // Clients get this code without the cause, so the broker's log must name it.
            if error.code == ErrorCode::UnknownServerError && REFUSALS.admits_now() {
                warn!(group, %partition, %error, "the share coordinator refuses a share partition");
            } else {
                debug!(group, %partition, %error, "a share partition is given up");
            }
            self.shared.close(error.code);
        }
    }

    /// `latest` is the end of the log when the keeper began, if that could be found.
    async fn load(&mut self, latest: Option<i64>) -> Outcome {
        loop {
            if self.shared.leader_offsets().is_err() || !self.shared.is_open() {
                return Err(ErrorCode::NotLeaderOrFollower.into());
            }
            match self.read_window(latest).await {
                Ok(window) => {
                    self.service
                        .meters
                        .load_time
                        .record(self.shared.created.elapsed());
                    let mut state = self.shared.state.lock();
                    state.window = Some(window);
                    state.wake_all();
                    return Ok(());
                }
                Err(error) if is_transient(&error) => self.pause_after(&error).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// The persister has already tried for longer than a fail-over takes. Members see only empty fetches, so
    /// the log must name the cause.
    async fn pause_after(&self, error: &ApiError) {
        if error.code == ErrorCode::CoordinatorNotAvailable && REFUSALS.admits_now() {
            let (group, partition) = (
                &*self.shared.key.group_id,
                self.shared.partition.topic_partition(),
            );
            warn!(group, %partition, "a share group waits, because __share_group_state is not available");
        }
        sleep(RETRY_BACKOFF).await;
    }

    async fn read_window(&mut self, latest: Option<i64>) -> Result<Window, ApiError> {
        let reader = StateReader {
            service: &self.service,
            source: &self.shared,
        };
        // This also moves the stored state back if the log has lost records.
        let stored = reader.read().await.map_err(for_client)?;
        self.state_epoch = stored.state_epoch;
        let settings = self.service.settings_of(&self.shared.key.group_id);
        if stored.start_offset >= 0 {
            // Merging them with nothing sorts the batches, joins them, and drops what lies below the start.
            let batches = merge_batches(&[], &stored.batches, stored.start_offset);
            return Ok(Window::load(stored.start_offset, &batches, &settings.rules));
        }
        // Without a stored start the group is new to this partition, and `share.auto.offset.reset` decides.
        // A clock that is ahead must not make the group skip records. While expiry is paused, it has no time.
        let clock = &self.service.parts.clock;
        let now_ms = Some(clock.expiry_ms()).filter(|ms| *ms > 0);
        let reset_to = settings.auto_offset_reset(now_ms.unwrap_or_else(|| clock.agreed_ms()));
        let mut window = Window::starting_at(self.choose_start(reset_to, latest).await?);
        // The start is stored before any fetch is answered, or the next leader would choose a later one.
        if let Some(write) = window.begin_write() {
            self.write(write).await?;
            let is_confirmed = true;
            window.end_write(is_confirmed);
        }
        Ok(window)
    }

    /// If no record is as new as `by_duration` asks, the next one will be. So the group then starts at the
    /// log's end too.
    async fn choose_start(&self, reset_to: OffsetSpec, latest: Option<i64>) -> Result<i64, ErrorCode> {
        let found = match reset_to {
            OffsetSpec::Latest => None,
            spec => self.find_offset(spec).await?,
        };
        if let Some(offset) = found.or(latest) {
            return Ok(offset);
        }
        let latest = self.find_offset(OffsetSpec::Latest).await?;
        latest.ok_or(ErrorCode::OffsetNotAvailable)
    }

    async fn find_offset(&self, spec: OffsetSpec) -> Result<Option<i64>, ErrorCode> {
        let (name, epoch) = (self.shared.partition.topic_partition(), self.shared.leader_epoch);
        let replicas = &self.service.parts.replicas;
        let found = replicas.find_offset_as_leader(name, spec, Some(epoch));
        let found = found.await.map_err(|error| error_code(&error))?;
        Ok(found.map(|found| found.offset))
    }

    async fn write(&self, write: Write) -> Outcome {
        let update = StateUpdate {
            state_epoch: self.state_epoch,
            leader_epoch: self.shared.leader_epoch,
            start_offset: write.start_offset,
            delivery_complete_count: write.delivery_complete_count,
            batches: write.batches,
        };
        let written = self.service.parts.persister.write_state(&self.shared.key, update);
        written.await.map_err(for_client)
    }

    /// If `must_verify` is set, reads the stored state, and fails if it no longer matches the window because
    /// the group was reset or deleted. The coordinator would not always fence a stale write, because the
    /// state epochs of a new group with the same name begin again.
    async fn verify(&self) -> Outcome {
        let is_due = std::mem::take(&mut self.shared.state.lock().must_verify);
        if !is_due {
            return Ok(());
        }
        let persister = &self.service.parts.persister;
        let read = persister
            .read_state(&self.shared.key, self.shared.leader_epoch)
            .await;
        let state = &mut *self.shared.state.lock();
        // After a failed read the check is still due.
        state.must_verify |= read.is_err();
        let stored = read.map_err(for_client)?;
        let is_reflected = |window: &Window| window.is_reflected_in(stored.start_offset, &stored.batches);
        match stored.state_epoch == self.state_epoch && state.window.as_ref().is_none_or(is_reflected) {
            true => Ok(()),
            false => Err(ErrorCode::NotLeaderOrFollower.into()),
        }
    }

    async fn serve(&self) -> Outcome {
        loop {
            let step = self.tend_and_choose_step();
            // This comes before the write, so that a crash leaves no record given up without a log line.
            self.log_given_up();
            match step {
                Step::Write {
                    write,
                    unconfirmed,
                    is_last,
                } => {
                    let outcome = self.write_and_confirm(write, unconfirmed).await;
                    if is_last {
                        return outcome;
                    }
                    match outcome {
                        Err(error) if is_transient(&error) => self.pause_after(&error).await,
                        outcome => outcome?,
                    }
                }
                Step::Verify => match self.verify().await {
                    Err(error) if is_transient(&error) => self.pause_after(&error).await,
                    outcome => outcome?,
                },
                Step::Sleep(duration) => {
                    if timeout(duration, self.shared.wake_keeper.notified())
                        .await
                        .is_err()
                    {
                        // This call closes the share partition if its leader epoch is over. Nothing else
                        // tells an idle one of that.
                        let _ = self.shared.leader_offsets();
                    }
                }
                Step::End => return Ok(()),
            }
        }
    }

    /// Makes the write, and tells its outcome to the window and then to the acknowledgements that wait.
    async fn write_and_confirm(&self, write: Write, unconfirmed: Vec<oneshot::Sender<Outcome>>) -> Outcome {
        let outcome = match self.verify().await {
            Ok(()) => self.write(write).await,
            failed => failed,
        };
        self.end_write(&outcome);
        for acknowledgement in unconfirmed {
            let _ = acknowledgement.send(outcome.clone());
        }
        outcome
    }

    fn log_given_up(&self) {
        let given_up = self
            .shared
            .state
            .lock()
            .window
            .as_mut()
            .map(Window::take_given_up);
        for records in given_up.iter().flatten() {
            let now_ms = self.service.parts.clock.monotonic_ms();
            self.service.give_up_log.write(&self.shared, records, now_ms);
            self.service
                .note_given_up(&self.shared.key, self.state_epoch, records);
        }
    }

    /// Ends the overdue locks, starts the writer of dead letters if one is needed, and chooses the next step,
    /// all under one lock.
    fn tend_and_choose_step(&self) -> Step {
        let now_ms = self.service.parts.clock.monotonic_ms();
        let state = &mut *self.shared.state.lock();
        self.expire_locks(state, now_ms);
        let Some(window) = &mut state.window else {
            return Step::End;
        };
        let is_closed = state.closed.is_some();
        if !state.is_writing_letters && !is_closed && window.dead_letters().next().is_some() {
            state.is_writing_letters = true;
            tokio::spawn(dead_letters::write_all(self.service.clone(), self.shared.clone()));
        }
        if let Some(write) = window.begin_write() {
            // An acknowledgement shows that the group still has a member. Without one, the group may have
            // been reset or deleted, so that is checked first.
            state.must_verify |= state.unconfirmed.is_empty();
            return Step::Write {
                write,
                unconfirmed: std::mem::take(&mut state.unconfirmed),
                is_last: is_closed,
            };
        }
        // A retired share partition, whose group has no session left, first finishes its dead letters.
        if is_closed || (state.is_retired && !state.is_writing_letters) {
            return Step::End;
        }
        if state.must_verify {
            return Step::Verify;
        }
        let until_check_ms = state.lock_check_ms.saturating_sub(now_ms).max(0);
        Step::Sleep(Duration::from_millis(until_check_ms as u64))
    }

    /// Ends the overdue locks, and sets the time at which the keeper looks for them again.
    fn expire_locks(&self, state: &mut State, now_ms: MonotonicMs) {
        // Records that were never sent are taken back first, so that their expiry counts no delivery.
        state.take_back(|unsent| unsent.lock_deadline_ms <= now_ms);
        let Some(window) = &mut state.window else { return };
        let next_expiry_ms = |window: &Window| window.next_expiry_ms().unwrap_or(MonotonicMs::MAX);
        state.lock_check_ms = state.lock_check_ms.min(next_expiry_ms(window));
        if now_ms < state.lock_check_ms {
            return;
        }
        let rules = self.service.settings_of(&self.shared.key.group_id).rules;
        let expired = usize::try_from(window.expire(now_ms, &rules)).unwrap_or(0);
        self.shared.expired_locks.add(expired);
        // A retired share partition lives on only for its dead letters. If they cannot be written, it must
        // still notice when the group is deleted, so it looks at each lock check.
        state.must_verify |= state.is_retired && state.is_writing_letters;
        // The check is at most one lock duration away. A lock that is taken from now on ends no earlier, so
        // the fetch that takes it need not wake this task.
        state.lock_check_ms = next_expiry_ms(window).min(now_ms + i64::from(rules.lock_duration_ms));
    }

    fn end_write(&self, outcome: &Outcome) {
        // A client that hears of a refusal must find the share partition closed.
        if let Err(error) = outcome
            && !is_transient(error)
        {
            self.shared.close(error.code);
        }
        if let Some(window) = &mut self.shared.state.lock().window {
            window.end_write(outcome.is_ok());
        }
        self.shared.wake_if_available(&self.service);
    }
}

/// This also runs if the task panics or its runtime ends.
impl Drop for Keeper {
    fn drop(&mut self) {
        let shared = &self.shared;
        shared.close(ErrorCode::NotLeaderOrFollower);
        shared.state.lock().unconfirmed.clear();
        let listener: Arc<dyn PartitionListener> = shared.clone();
        shared.partition.remove_listener(&listener);
        self.service.forget(shared);
        shared.has_ended.send_replace(true);
    }
}
