//! Tells a running copier or backup whether it may believe what one broker says.
//!
//! Configs, ACLs and positions have no version, so nothing in them shows that their broker is cut off. So
//! configs and ACLs replace known ones, and positions are published, only if they were read within one *term*.
//! A term begins with a confirmation, and ends when the client hears of another list of brokers. Meanwhile the
//! client asks only listed brokers, and none of those was fenced at the confirmation.
//!
//! A term outlasts a failed confirmation, so that an unreachable broker holds up no revocation. But it is then
//! *in doubt*, because the client's broker may have been cut off since. So the next success begins a new term.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::confirmation::confirmed_metadata;
use super::witnesses::{BrokerList, list_of};
use crate::clusters::cluster_id;
use crate::destination::FAIL_OVER_SECONDS;
use crate::error::{At, refuse};
use crate::{MirrorError, MirrorResult, Selection};
use kavka_cluster_client::{Cluster, Metadata};

/// After a disagreement the client is at another broker, so the next attempt may succeed at once.
const FIRST_ATTEMPTS: usize = 3;
/// A silent broker delays the start only so long, because the others have records to copy.
const START_SECONDS: u32 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Term(u64);

pub(crate) struct Trust<'a> {
    cluster: Cluster,
    cluster_id: String,
    selection: &'a Selection,
    second: Duration,
    last_term: Cell<Term>,
    /// The brokers of the last term, while that lasts.
    brokers: RefCell<Option<BrokerList>>,
    /// The error of the last confirmation, if that has failed.
    doubt: RefCell<Option<MirrorError>>,
}

impl<'a> Trust<'a> {
    pub fn new(cluster: Cluster, cluster_id: String, selection: &'a Selection, second: Duration) -> Self {
        Self {
            cluster,
            cluster_id,
            selection,
            second,
            last_term: Cell::new(Term(0)),
            brokers: RefCell::default(),
            doubt: RefCell::default(),
        }
    }

    /// A caller takes the term before it reads, and gives it to [`Self::check`] afterwards.
    pub fn term(&self) -> Option<Term> {
        let mut brokers = self.brokers.borrow_mut();
        brokers.take_if(|it| *it != list_of(&self.cluster.last_listed_nodes()));
        brokers.is_some().then(|| self.last_term.get())
    }

    /// Fails unless this term still lasts.
    pub fn check(&self, term: Option<Term>) -> MirrorResult {
        match &*self.doubt.borrow() {
            _ if term.is_some() && term == self.term() => Ok(()),
            Some(cause) => refuse!("It waits until all of the source's brokers answer and agree. {cause}"),
            None => refuse!("The source's brokers are still being compared."),
        }
    }

    /// True if this term is not known to have ended, and is not in doubt. It is cheap enough for each fetch.
    pub fn is_beyond_doubt(&self, term: Option<Term>) -> bool {
        term == Some(self.last_term.get()) && self.brokers.borrow().is_some() && self.doubt.borrow().is_none()
    }

    /// Another cluster may take over the very same addresses, which ends no term.
    pub async fn check_cluster_id(&self) -> MirrorResult {
        let (id, own) = (cluster_id(&self.cluster).await.at_source()?, &self.cluster_id);
        if id != *own {
            refuse!(
                "The cluster {id} now answers in place of the source {own}. Correct the addresses, and restart this process."
            );
        }
        Ok(())
    }

    pub async fn confirm(&self) -> MirrorResult<Metadata> {
        let attempt = async {
            let metadata = confirmed_metadata(&self.cluster, self.selection)
                .await
                .at_source()?;
            if !self.is_beyond_doubt(self.term()) {
                self.check_cluster_id().await?;
            }
            // Another job's confirmation may have begun a term during that request.
            if !self.is_beyond_doubt(self.term()) {
                self.brokers.replace(Some(list_of(&metadata.brokers)));
                self.last_term.update(|Term(number)| Term(number + 1));
            }
            Ok(metadata)
        };
        let answer = Box::pin(attempt).await;
        self.doubt.replace(answer.as_ref().err().cloned());
        answer
    }

    /// If this fails, [`Self::check`] names the cause to the jobs.
    pub async fn try_first_term(&self) {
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
    pub async fn keep_renewing(&self) -> Infallible {
        loop {
            let has_failed = !self.is_beyond_doubt(self.term()) && self.confirm().await.is_err();
            sleep(if has_failed { self.second } else { self.second / 10 }).await;
        }
    }

    /// It waits as long as a dead broker may stay listed.
    pub async fn await_term(&self) -> Option<Term> {
        let began = Instant::now();
        while self.term().is_none() && began.elapsed() < self.second * FAIL_OVER_SECONDS {
            sleep(self.second / 10).await;
        }
        self.term()
    }
}
