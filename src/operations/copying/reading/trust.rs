//! Tells a running copier or backup whether it may believe what one broker says.
//!
//! Configs, ACLs and positions have no version, so nothing in them shows that their broker is cut off. So
//! configs and ACLs replace known ones, and positions are published, only if they were read within one
//! agreement. During it the client asks only listed brokers, and none of those was fenced when it began.
//!
//! An agreement outlasts a failed confirmation, so that an unreachable broker holds up no revocation. But the
//! client's broker may have been cut off since, so the next success begins a new agreement.
//!
//! Without an agreement, a process reports a failing job, and copies only records. A mirror's new topics wait
//! for their ACLs, `reverse` takes no topic back, and a first backup has no ACLs. A partition that seems to
//! have lost records waits instead of stopping its topic, because its leader may be deposed.
//!
//! While an agreement is in doubt, configs and ACLs are still copied, although their broker may be cut off.
//! The copier reports that, and a restore warns that its ACLs may be older. The doubt begins only when the
//! requests to the silent broker have timed out.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::confirmation::confirmed_metadata;
use super::witnesses::{BrokerList, list_of};
use crate::destination::FAIL_OVER_SECONDS;
use crate::reading::cluster_id;
use crate::selection::Selection;
use crate::{At, CopyError, CopyResult, refuse};
use kavka_cluster_client::{Cluster, Metadata};

/// After a disagreement the client is at another broker, so the next attempt may succeed at once.
const FIRST_ATTEMPTS: usize = 3;
/// A silent broker delays the start only so long, because the others have records to copy.
const START_SECONDS: u32 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Agreement(u64);

pub struct Trust<'a> {
    cluster: Cluster,
    cluster_id: String,
    selection: &'a Selection,
    second: Duration,
    last_agreement: Cell<Agreement>,
    /// The brokers of the last agreement, while that lasts.
    brokers: RefCell<Option<BrokerList>>,
    /// The error of the last confirmation, if that has failed.
    doubt: RefCell<Option<CopyError>>,
}

impl<'a> Trust<'a> {
    pub fn new(cluster: Cluster, cluster_id: String, selection: &'a Selection, second: Duration) -> Self {
        Self {
            cluster,
            cluster_id,
            selection,
            second,
            last_agreement: Cell::new(Agreement(0)),
            brokers: RefCell::default(),
            doubt: RefCell::default(),
        }
    }

    /// A caller takes the agreement before it reads, and gives it to [`Self::check`] afterwards.
    pub fn agreement(&self) -> Option<Agreement> {
        let mut brokers = self.brokers.borrow_mut();
        brokers.take_if(|it| *it != list_of(&self.cluster.last_listed_nodes()));
        brokers.is_some().then(|| self.last_agreement.get())
    }

    /// Fails unless this agreement still lasts.
    pub fn check(&self, agreement: Option<Agreement>) -> CopyResult {
        match &*self.doubt.borrow() {
            _ if agreement.is_some() && agreement == self.agreement() => Ok(()),
            Some(cause) => refuse!("It waits until all of the source's brokers answer and agree. {cause}"),
            None => refuse!("The source's brokers are still being compared."),
        }
    }

    /// True if this agreement is not known to have ended, and is not in doubt. It is cheap enough for
    /// each fetch.
    pub fn is_beyond_doubt(&self, agreement: Option<Agreement>) -> bool {
        agreement == Some(self.last_agreement.get())
            && self.brokers.borrow().is_some()
            && self.doubt.borrow().is_none()
    }

    /// Another cluster may take over the very same addresses, which ends no agreement.
    pub async fn check_cluster_id(&self) -> CopyResult {
        let (id, own) = (cluster_id(&self.cluster).await.at_source()?, &self.cluster_id);
        if id != *own {
            refuse!(
                "The cluster {id} now answers in place of the source {own}. Correct the addresses, and restart this process."
            );
        }
        Ok(())
    }

    pub async fn confirm(&self) -> CopyResult<Metadata> {
        let attempt = async {
            let metadata = confirmed_metadata(&self.cluster, self.selection)
                .await
                .at_source()?;
            if !self.is_beyond_doubt(self.agreement()) {
                self.check_cluster_id().await?;
            }
            // Another job's confirmation may have begun an agreement during that request.
            if !self.is_beyond_doubt(self.agreement()) {
                self.brokers.replace(Some(list_of(&metadata.brokers)));
                self.last_agreement
                    .update(|Agreement(number)| Agreement(number + 1));
            }
            Ok(metadata)
        };
        let answer = Box::pin(attempt).await;
        self.doubt.replace(answer.as_ref().err().cloned());
        answer
    }

    /// If this fails, [`Self::check`] names the cause to the jobs.
    pub async fn try_first_agreement(&self) {
        let attempts = async {
            for _ in 0..FIRST_ATTEMPTS {
                if self.confirm().await.is_ok() {
                    break;
                }
            }
        };
        let _ = timeout(self.second * START_SECONDS, attempts).await;
    }

    /// This is a job of its own, because a confirmation waits long for a silent broker.
    pub async fn keep_renewing(&self) -> ! {
        loop {
            let has_failed = !self.is_beyond_doubt(self.agreement()) && self.confirm().await.is_err();
            sleep(if has_failed { self.second } else { self.second / 10 }).await;
        }
    }

    /// It waits as long as a dead broker may stay listed.
    pub async fn await_agreement(&self) -> Option<Agreement> {
        let began = Instant::now();
        while self.agreement().is_none() && began.elapsed() < self.second * FAIL_OVER_SECONDS {
            sleep(self.second / 10).await;
        }
        self.agreement()
    }
}
