//! Takes the events of a node, or of a schema registry that runs alone, and sees that they are written.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::budget::{AuditBudget, Overdrawn};
use super::changes_file::ChangesFile;
use super::file::{AuditFile, FILES};
use super::keeper::Keeper;
use super::losses::Losses;
use super::recent::RecentEvents;
use super::{LEFT_OUT, SET_OFFSETS, eighths_for, formats, is_login};
use crate::bounds::{cut, cut_name, payer};
use kavka_concepts::activity::changes::{Change, ChangeOutcome, ChangesQuestion, NodeChanges};
use kavka_config::{ConfigError, KafkaConfig};
use kavka_io::clock::Clock;
use kavka_io::escapes::hide_secrets_in_value;
use kavka_telemetry::{info, log_output};

const BYTES_MAX: &str = "kavka.audit.max.bytes";
const USER_BYTES_MAX: &str = "kavka.audit.user.max.bytes.per.day";
const RECENT_LOGINS_BYTES_MAX: usize = 8 << 20;
pub const VALUES_MAX: usize = 200;
const VALUE_BYTES_MAX: usize = 1024;
const TICK: Duration = Duration::from_secs(10);
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

pub struct AuditSettings {
    node_id: i32,
    cluster_id: String,
    file: Option<String>,
    bytes_max: u64,
    user_bytes_per_day: u64,
    changes_bytes_max: usize,
    changes_file: Option<ChangesFile>,
}

impl AuditSettings {
    /// For a program that is no node. It has the caps that a node has by default.
    pub const ONLY_LOG: Self = Self {
        node_id: -1,
        cluster_id: String::new(),
        file: None,
        bytes_max: 1 << 30,
        user_bytes_per_day: 32 << 20,
        changes_bytes_max: 16 << 20,
        changes_file: None,
    };

    pub fn of(
        config: &KafkaConfig,
        cluster_id: &str,
        changes_file: ChangesFile,
    ) -> Result<Self, ConfigError> {
        let file = config.original("kavka.audit.file").map(str::trim);
        Ok(Self {
            node_id: config.node_id,
            cluster_id: cluster_id.to_owned(),
            file: file.filter(|path| !path.is_empty()).map(str::to_owned),
            bytes_max: config.get::<i64>(BYTES_MAX)?.unsigned_abs(),
            user_bytes_per_day: config.get::<i64>(USER_BYTES_MAX)?.unsigned_abs(),
            changes_bytes_max: config.kavka_activity_max_bytes.unsigned_abs() as usize,
            changes_file: Some(changes_file),
        })
    }
}

/// Collects the values of a deed, as far as an event holds them, and without the secrets of URLs. The rest
/// is never built, so the iterator must know its length.
pub fn bounded_values(values: &mut dyn Iterator<Item = (String, String)>) -> Vec<(String, String)> {
    let bound = |(key, value): (String, String)| {
        // A password that was cut would no longer be recognized, so it is hidden first.
        let value = hide_secrets_in_value(&value);
        (cut_name(&key).into(), cut(&value, VALUE_BYTES_MAX).into())
    };
    let mut kept = Vec::from_iter((&mut *values).take(VALUES_MAX).map(bound));
    if let left_out @ 1.. = values.size_hint().0 {
        kept.push((LEFT_OUT.to_owned(), left_out.to_string()));
    }
    kept.shrink_to_fit();
    kept
}

pub struct AuditTrail {
    settings: AuditSettings,
    clock: Arc<dyn Clock>,
    changes: Arc<Mutex<RecentEvents>>,
    keeper: Option<Keeper>,
    /// These are remembered only to sum them up.
    logins: Mutex<RecentEvents>,
    budget: Mutex<AuditBudget>,
    file: Option<AuditFile>,
    losses: Arc<Losses>,
}

impl AuditTrail {
    /// It fails only if a thread cannot start. `runtime` writes the sums of repeats.
    pub fn start(
        mut settings: AuditSettings,
        clock: Arc<dyn Clock>,
        runtime: &tokio::runtime::Handle,
    ) -> io::Result<Arc<Self>> {
        let (changes, mut keeper) = (Arc::<Mutex<RecentEvents>>::default(), None);
        if let Some(mut file) = settings.changes_file.take() {
            let complete_since_ms = file.complete_since_ms.unwrap_or(i64::MAX).min(clock.now_ms());
            let found = std::mem::take(&mut file.found);
            *changes.lock() = RecentEvents::restored(found, complete_since_ms, settings.changes_bytes_max);
            keeper = Some(Keeper::start(file, changes.clone(), clock.clone())?);
        }
        let losses = Losses::new(clock.clone());
        let start_file = |path| AuditFile::start(path, settings.bytes_max, losses.clone());
        let trail = Arc::new(Self {
            file: settings.file.clone().map(start_file).transpose()?,
            // At most one file fills in a day, so nobody can hurry the rotation to get rid of an event.
            budget: Mutex::new(AuditBudget::new(
                settings.user_bytes_per_day,
                settings.bytes_max / FILES,
            )),
            changes,
            keeper,
            logins: Mutex::default(),
            settings,
            clock,
            losses,
        });
        runtime.spawn(Self::tick(Arc::downgrade(&trail)));
        Ok(trail)
    }

    async fn tick(trail: Weak<Self>) {
        loop {
            sleep(TICK).await;
            let Some(trail) = trail.upgrade() else { return };
            trail.write_sums(trail.clock.now_ms());
            trail
                .budget
                .lock()
                .close_idle_accounts(trail.clock.monotonic_ms());
            trail.losses.update_warning();
        }
    }

    /// Adds the node and the time to the event. Its values must come from [`bounded_values`].
    pub fn record(&self, mut event: Change) {
        let (recent, bytes_max) = match is_login(&event) {
            true if self.file.is_none() => return,
            true => (&self.logins, RECENT_LOGINS_BYTES_MAX),
            false => (&*self.changes, self.settings.changes_bytes_max),
        };
        let names = [
            &mut event.actor.user,
            &mut event.actor.client_id,
            &mut event.deed.name,
        ];
        for name in names
            .into_iter()
            .chain(&mut event.deed.topic)
            .chain(&mut event.error)
        {
            *name = cut_name(name).to_string();
        }
        let now_ms = self.clock.now_ms();
        (event.node_id, event.first_ms, event.last_ms, event.times) =
            (self.settings.node_id, now_ms, now_ms, 1);
        let keeper = self.keeper.as_ref().filter(|_| !is_login(&event));
        let is_important = event.outcome == ChangeOutcome::Done && event.deed.action != SET_OFFSETS;
        let due = recent.lock().add(event, bytes_max);
        if let Some(keeper) = keeper.filter(|_| !due.is_empty()) {
            keeper.wake(is_important);
        }
        due.iter().for_each(|event| self.write(event));
    }

    fn write_sums(&self, due_by_ms: i64) {
        for recent in [&*self.changes, &self.logins] {
            let due = recent.lock().take_sums(due_by_ms);
            due.iter().for_each(|event| self.write(event));
        }
    }

    fn write(&self, event: &Change) {
        if let Err(reason) = self.try_to_write(event) {
            self.losses.add(event.times, reason);
        }
    }

    fn try_to_write(&self, event: &Change) -> Result<(), String> {
        let line = formats::log_line(event);
        let for_file = self
            .file
            .as_ref()
            .map(|file| (file, formats::ocsf_line(event, &self.settings.cluster_id)));
        let bytes = for_file.as_ref().map_or(line.len(), |(_, json)| json.len());
        let payer = payer(&event.actor.user, &event.actor.host);
        let spent = self
            .budget
            .lock()
            .spend(payer, bytes, eighths_for(event), self.clock.monotonic_ms());
        spent.map_err(|overdrawn| match overdrawn {
            Overdrawn::User => {
                format!("{payer:?} has caused more than {USER_BYTES_MAX} and {BYTES_MAX} allow")
            }
            Overdrawn::Node => {
                format!("all users together have caused more than {BYTES_MAX} allows in a day")
            }
        })?;
        let is_logged = log_output::takes_lines();
        if !is_login(event) {
            info!("{line}");
        }
        match for_file.map(|(file, json)| file.send(json, event.times)) {
            Some(false) => Err("the disk of kavka.audit.file is too slow".to_owned()),
            None if !is_logged => Err("stdout is full or is not read".to_owned()),
            _ => Ok(()),
        }
    }

    /// The caller removes what its user may not describe.
    pub fn answer(&self, question: &ChangesQuestion) -> NodeChanges {
        // Commits wait for this lock, so only pointers are copied under it.
        let (events, complete_since_ms) = {
            let recent = self.changes.lock();
            (Vec::from_iter(recent.events().cloned()), recent.complete_since_ms)
        };
        let wanted = events.into_iter().filter(|it| question.matches(it));
        NodeChanges {
            complete_since_ms,
            lost_events: self.losses.count(),
            changes: wanted.map(Arc::unwrap_or_clone).collect(),
        }
    }

    /// Writes all sums, and waits a moment for the file.
    pub async fn finish(&self) {
        self.write_sums(i64::MAX);
        wait_briefly(|| !self.file.as_ref().is_some_and(AuditFile::is_busy)).await;
    }

    /// Tells the next start that no change is missing. Requests and raft must have ended.
    pub async fn note_clean_stop(&self) {
        if let Some(keeper) = &self.keeper {
            keeper.close();
            wait_briefly(|| keeper.has_ended()).await;
        }
    }
}

/// A stalled disk must not hold up the stop.
async fn wait_briefly(is_done: impl Fn() -> bool) {
    let done = async {
        while !is_done() {
            sleep(Duration::from_millis(2)).await;
        }
    };
    let _ = timeout(FINISH_TIMEOUT, done).await;
}
