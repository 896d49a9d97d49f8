//! The client instances that this broker knows, and which of their requests it accepts. Pure.
//!
//! An instance ends with the connection that made it, or when it has been silent for too long. No timer runs
//! for that: an instance that has ended counts as absent, and later requests and pages remove it.
//!
//! A client *subscribes* (GetTelemetrySubscriptions) to learn its *terms*: which metrics to push, and how
//! often. Each push then replaces its *series*, which are its lines on the metrics page (KIP-714).

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use uuid::Uuid;

use super::series::{ClientSeries, DropCounts, Points, SERIES_MAX};
use super::subscriptions::{Client, Settings, Subscriptions, Terms};
use crate::protocol::ErrorCode;
use crate::record::Compression;

/// As in Kafka, an instance beyond this replaces the one that has been silent for longest.
pub(super) const INSTANCES_MAX: usize = 16_384;
/// An instance may be silent for three of its intervals, and at least for this long.
const SILENCE_MIN_MS: i64 = 60_000;
const SWEEP_INTERVAL_MS: i64 = 1_000;
/// Longer ago than any interval, and safe to subtract.
const NEVER_MS: i64 = i64::MIN / 2;

pub(crate) struct Caller<'a> {
    pub client: Client<'a>,
    /// Something that lives as long as the connection is open.
    pub connection: Weak<dyn Any + Send + Sync>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Push<'a> {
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
    expires_ms: i64,
    subscribed_ms: i64,
    pushed_ms: i64,
    is_terminating: bool,
    /// The last error told the client to ask for its subscription again, so it need not wait for that.
    must_subscribe: bool,
    series: Option<Arc<ClientSeries>>,
}

impl Instance {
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

    fn has_ended(&self, now_ms: i64) -> bool {
        now_ms >= self.expires_ms || self.connection.strong_count() == 0
    }

    fn series_count(&self) -> usize {
        self.series.as_ref().map_or(0, |series| series.count())
    }

    /// Refuses a client that asks again within an interval of its last subscription or push.
    fn subscribe(&mut self, now_ms: i64) -> Result<Arc<Terms>, ErrorCode> {
        if now_ms - self.subscribed_ms.max(self.pushed_ms) >= i64::from(self.terms.interval_ms) {
            self.subscribed_ms = now_ms;
        } else if !self.must_subscribe {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        self.must_subscribe = false;
        Ok(self.terms.clone())
    }

    /// The order of the checks is Kafka's, so a push that a later check refuses has used up its interval.
    fn admit(&mut self, push: &Push<'_>, bytes_max: usize, now_ms: i64) -> Result<Compression, ErrorCode> {
        // The push that follows a terminating one is refused. Each push leaves its own flag for the next.
        if std::mem::replace(&mut self.is_terminating, push.is_terminating) {
            return Err(ErrorCode::InvalidRequest);
        }
        // Clients spread their first pushes, so that one may come at any time.
        let is_first = self.subscribed_ms > self.pushed_ms;
        if is_first || now_ms - self.pushed_ms >= i64::from(self.terms.interval_ms) {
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
    series_count: usize,
    next_sweep_ms: i64,
    pub counts: Counts,
}

impl Instances {
    /// Takes over the subscriptions of the latest metadata, each given with its name and its configs.
    pub(super) fn follow<'a>(&mut self, stored: impl Iterator<Item = (&'a Arc<str>, &'a Settings)>) {
        self.subscriptions.follow(stored);
    }

    pub(super) fn subscribe(&mut self, caller: &Caller<'_>, now_ms: i64) -> Result<Arc<Terms>, ErrorCode> {
        self.check_owner(&caller.client, now_ms)?;
        let terms = self.instance_of(caller, now_ms).subscribe(now_ms);
        self.counts.throttled += u64::from(terms.is_err());
        terms
    }

    /// Decides whether a push is accepted. If it has a payload, [`Self::store`] must follow.
    pub(super) fn admit(
        &mut self,
        caller: &Caller<'_>,
        push: &Push<'_>,
        bytes_max: usize,
        now_ms: i64,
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
            let (before, room) = (instance.series.as_deref(), SERIES_MAX - of_others);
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

    pub(super) fn remove_ended(&mut self, now_ms: i64) {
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

    /// The ids stand on the metrics page, so knowing one must not be enough to speak for its client.
    fn check_owner(&self, client: &Client<'_>, now_ms: i64) -> Result<(), ErrorCode> {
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

    /// Finds or makes the caller's instance. As in Kafka, it starts afresh when any subscription has changed.
    fn instance_of(&mut self, caller: &Caller<'_>, now_ms: i64) -> &mut Instance {
        if now_ms >= self.next_sweep_ms {
            self.remove_ended(now_ms);
        }
        let id = caller.client.instance_id;
        let mut instance = match self.remove(id).filter(|known| !known.has_ended(now_ms)) {
            Some(known) if known.subscriptions_version == self.subscriptions.version => known,
            Some(known) => {
                let mut renewed = Instance::new(caller, &self.subscriptions);
                // Under other terms the client may never push again, and its series would go stale.
                if renewed.terms == known.terms {
                    renewed.series = known.series;
                }
                renewed
            }
            None => Instance::new(caller, &self.subscriptions),
        };
        if self.by_id.len() >= INSTANCES_MAX
            && let Some((_, silent)) = self.by_last_request.pop_first()
        {
            self.remove(silent);
            self.counts.evicted += 1;
        }
        self.requests += 1;
        instance.last_request = self.requests;
        instance.expires_ms = now_ms + SILENCE_MIN_MS.max(3 * i64::from(instance.terms.interval_ms));
        self.by_last_request.insert(self.requests, id);
        self.series_count += instance.series_count();
        self.by_id.entry(id).or_insert(instance)
    }
}
