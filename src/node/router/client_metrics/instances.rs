//! The client instances that this broker knows, and which of their requests it accepts. Pure.
//!
//! An instance ends with the connection that made it, or when it has been silent for too long. No timer runs
//! for that: an instance that has ended counts as absent until a request or the metrics page removes it.
//!
//! A client learns from GetTelemetrySubscriptions which metrics to push, and how often (`Terms`). Each push
//! then replaces its series on the metrics page (KIP-714).

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use kavka_io::clock::MonotonicMs;
use uuid::Uuid;

use super::series::{ClientSeries, DropCounts, Points, SERIES_MAX};
use super::subscriptions::{Client, Settings, Subscriptions, Terms};
use kavka_protocol::ErrorCode;
use kavka_record::compression::Compression;

/// As in Kafka, an instance beyond this replaces the one that has been silent for longest.
pub(super) const INSTANCES_MAX: usize = 16_384;
/// An instance may be silent for three of its intervals, and at least for this long.
const SILENCE_MIN_MS: i64 = 60_000;
const SWEEP_INTERVAL_MS: i64 = 1_000;
/// Longer ago than any interval, and safe to subtract.
const NEVER_MS: MonotonicMs = MonotonicMs::at(i64::MIN / 2);

pub struct Caller<'a> {
    pub client: Client<'a>,
    /// Something that lives as long as the connection is open.
    pub connection: Weak<dyn Any + Send + Sync>,
}

#[derive(Debug, Clone, Copy)]
pub struct Push<'a> {
    pub subscription_id: i32,
    pub is_terminating: bool,
    pub compression_type: i8,
    pub payload: &'a [u8],
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counts {
    pub unknown_subscriptions: u64,
    pub throttled: u64,
    pub stored_pushes: u64,
    pub unreadable_pushes: u64,
    pub evicted: u64,
    pub dropped: DropCounts,
}

struct Instance {
    terms: Arc<Terms>,
    subscriptions_version: u64,
    principal: String,
    connection: Weak<dyn Any + Send + Sync>,
    /// Its key in `Instances::by_last_request`.
    last_request: u64,
    expires_ms: MonotonicMs,
    subscribed_ms: MonotonicMs,
    pushed_ms: MonotonicMs,
    /// The last push said that the client is shutting down.
    is_terminating: bool,
    /// The last push failed with an error that tells the client to subscribe again. That request is then
    /// accepted before the interval has passed.
    must_subscribe: bool,
    series: Option<Arc<ClientSeries>>,
}

impl Instance {
    /// `Instances::instance_of` sets `last_request` and `expires_ms`.
    fn new(caller: &Caller<'_>, subscriptions: &Subscriptions) -> Self {
        Self {
            terms: Arc::new(subscriptions.terms_for(&caller.client)),
            subscriptions_version: subscriptions.version,
            principal: caller.client.principal.clone(),
            connection: caller.connection.clone(),
            last_request: 0,
            expires_ms: NEVER_MS,
            subscribed_ms: NEVER_MS,
            pushed_ms: NEVER_MS,
            is_terminating: false,
            must_subscribe: false,
            series: None,
        }
    }

    fn has_ended(&self, now_ms: MonotonicMs) -> bool {
        now_ms >= self.expires_ms || self.connection.strong_count() == 0
    }

    fn series_count(&self) -> usize {
        self.series.as_ref().map_or(0, |series| series.count())
    }

    fn has_interval_passed(&self, since_ms: MonotonicMs, now_ms: MonotonicMs) -> bool {
        now_ms - since_ms >= i64::from(self.terms.interval_ms)
    }

    /// Refuses a client that asks again within an interval of its last subscription or push, unless
    /// `must_subscribe` is set. An early request that is accepted for that reason begins no new interval.
    fn subscribe(&mut self, now_ms: MonotonicMs) -> Result<Arc<Terms>, ErrorCode> {
        let last_accepted_ms = self.subscribed_ms.max(self.pushed_ms);
        if self.has_interval_passed(last_accepted_ms, now_ms) {
            self.subscribed_ms = now_ms;
        } else if !self.must_subscribe {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        self.must_subscribe = false;
        Ok(self.terms.clone())
    }

    /// The order of the checks is Kafka's, so a push that a later check refuses has used up its interval.
    fn admit(
        &mut self,
        push: &Push<'_>,
        bytes_max: usize,
        now_ms: MonotonicMs,
    ) -> Result<Compression, ErrorCode> {
        let follows_terminating_push = self.is_terminating;
        self.is_terminating = push.is_terminating;
        if follows_terminating_push {
            return Err(ErrorCode::InvalidRequest);
        }
        // The first push after a subscription may come at any time, because clients spread those out.
        let is_first = self.subscribed_ms > self.pushed_ms;
        if is_first || self.has_interval_passed(self.pushed_ms, now_ms) {
            self.pushed_ms = now_ms;
        } else if !push.is_terminating {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        if push.subscription_id != self.terms.subscription_id {
            return Err(ErrorCode::UnknownSubscriptionId);
        }
        let codec = Compression::from_id(push.compression_type as u8);
        let codec = codec.map_err(|_| ErrorCode::UnsupportedCompressionType)?;
        match push.payload.len() > bytes_max {
            true => Err(ErrorCode::TelemetryTooLarge),
            false => Ok(codec),
        }
    }
}

#[derive(Default)]
pub(super) struct Instances {
    subscriptions: Subscriptions,
    by_id: BTreeMap<Uuid, Instance>,
    by_last_request: BTreeMap<u64, Uuid>,
    /// Numbers the requests, so that `by_last_request` begins with the instance that is silent for longest.
    requests: u64,
    /// The sum over all instances. It never exceeds `SERIES_MAX`.
    series_count: usize,
    next_sweep_ms: MonotonicMs,
    pub counts: Counts,
}

impl Instances {
    /// Takes over the subscriptions of the latest metadata, each given with its name and its configs.
    pub(super) fn follow<'a>(&mut self, stored: impl Iterator<Item = (&'a Arc<str>, &'a Settings)>) {
        self.subscriptions.follow(stored);
    }

    pub(super) fn subscribe(
        &mut self,
        caller: &Caller<'_>,
        now_ms: MonotonicMs,
    ) -> Result<Arc<Terms>, ErrorCode> {
        self.check_owner(&caller.client, now_ms)?;
        let terms = self.instance_of(caller, now_ms).subscribe(now_ms);
        if terms.is_err() {
            self.counts.throttled += 1;
        }
        terms
    }

    /// Decides whether a push is accepted. If an accepted push has a payload, the caller decodes that with
    /// the returned codec and passes the result to [`Self::store`].
    pub(super) fn admit(
        &mut self,
        caller: &Caller<'_>,
        push: &Push<'_>,
        bytes_max: usize,
        now_ms: MonotonicMs,
    ) -> Result<(Arc<Terms>, Compression), ErrorCode> {
        // Kafka reserves the ids 0 and 1.
        if caller.client.instance_id.as_u128() <= 1 {
            return Err(ErrorCode::InvalidRequest);
        }
        self.check_owner(&caller.client, now_ms)?;
        let instance = self.instance_of(caller, now_ms);
        let admitted = instance.admit(push, bytes_max, now_ms);
        instance.must_subscribe = matches!(
            admitted,
            Err(ErrorCode::UnknownSubscriptionId | ErrorCode::UnsupportedCompressionType)
        );
        let terms = instance.terms.clone();
        match admitted {
            Err(ErrorCode::ThrottlingQuotaExceeded) => self.counts.throttled += 1,
            Err(ErrorCode::UnknownSubscriptionId) => self.counts.unknown_subscriptions += 1,
            _ => {}
        }
        Ok((terms, admitted?))
    }

    /// Replaces the client's series. `points` is `None` if its payload could not be read.
    pub(super) fn store(&mut self, client: &Client<'_>, points: Option<Points>) -> Result<(), ErrorCode> {
        let Some(points) = points else {
            self.counts.unreadable_pushes += 1;
            return Err(ErrorCode::InvalidRecord);
        };
        self.counts.stored_pushes += 1;
        // The instance may have ended while its push was read.
        if let Some(instance) = self.by_id.get_mut(&client.instance_id) {
            let of_others = self.series_count - instance.series_count();
            let room = SERIES_MAX - of_others;
            // A point may be a change since the last push, so the new series build on the ones before.
            let before = instance.series.as_deref();
            let series = ClientSeries::new(client, points, before, room, &mut self.counts.dropped);
            self.series_count = of_others + series.count();
            instance.series = Some(Arc::new(series));
        }
        Ok(())
    }

    pub(super) fn count(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn pushed(&self) -> Vec<Arc<ClientSeries>> {
        self.by_id
            .values()
            .filter_map(|instance| instance.series.clone())
            .collect()
    }

    pub(super) fn remove_ended(&mut self, now_ms: MonotonicMs) {
        self.next_sweep_ms = now_ms + SWEEP_INTERVAL_MS;
        let ended = self
            .by_id
            .iter()
            .filter(|(_, instance)| instance.has_ended(now_ms));
        let ended: Vec<Uuid> = ended.map(|(id, _)| *id).collect();
        for id in ended {
            self.remove(id);
        }
    }

    /// Refuses a client that uses the instance id of another principal. The ids stand on the metrics page, so
    /// knowing one must not be enough to speak for its client.
    fn check_owner(&self, client: &Client<'_>, now_ms: MonotonicMs) -> Result<(), ErrorCode> {
        match self.by_id.get(&client.instance_id) {
            Some(known) if !known.has_ended(now_ms) && known.principal != client.principal => {
                // The refused client may be the true owner, whose id was taken first. It retries after this
                // error, but would stop for good after INVALID_REQUEST.
                Err(ErrorCode::ThrottlingQuotaExceeded)
            }
            _ => Ok(()),
        }
    }

    fn remove(&mut self, id: Uuid) -> Option<Instance> {
        let instance = self.by_id.remove(&id)?;
        self.by_last_request.remove(&instance.last_request);
        self.series_count -= instance.series_count();
        Some(instance)
    }

    /// Takes the caller's instance out of the maps, or makes a new one. As in Kafka, an instance starts
    /// afresh when any subscription has changed.
    fn take_or_create(&mut self, caller: &Caller<'_>, now_ms: MonotonicMs) -> Instance {
        let known = self.remove(caller.client.instance_id);
        let Some(known) = known.filter(|known| !known.has_ended(now_ms)) else {
            return Instance::new(caller, &self.subscriptions);
        };
        if known.subscriptions_version == self.subscriptions.version {
            return known;
        }
        let mut renewed = Instance::new(caller, &self.subscriptions);
        // The series are kept only under the same terms. Under others the client may never push again, and
        // they would go stale.
        if renewed.terms == known.terms {
            renewed.series = known.series;
        }
        renewed
    }

    fn evict_one_if_full(&mut self) {
        if self.by_id.len() >= INSTANCES_MAX
            && let Some((_, longest_silent)) = self.by_last_request.pop_first()
        {
            self.remove(longest_silent);
            self.counts.evicted += 1;
        }
    }

    /// Finds or makes the caller's instance, and stores it as the one that was heard from last. To make room,
    /// it first removes the ended instances if a sweep is due, and evicts one if the maps are still full.
    fn instance_of(&mut self, caller: &Caller<'_>, now_ms: MonotonicMs) -> &mut Instance {
        if now_ms >= self.next_sweep_ms {
            self.remove_ended(now_ms);
        }
        let id = caller.client.instance_id;
        let mut instance = self.take_or_create(caller, now_ms);
        self.evict_one_if_full();
        self.requests += 1;
        instance.last_request = self.requests;
        instance.expires_ms = now_ms + SILENCE_MIN_MS.max(3 * i64::from(instance.terms.interval_ms));
        self.by_last_request.insert(self.requests, id);
        self.series_count += instance.series_count();
        self.by_id.entry(id).or_insert(instance)
    }
}
