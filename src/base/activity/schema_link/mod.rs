//! What a broker and the client of a schema registry in its process tell each other, so that the broker can
//! check records. The broker asks whether a topic may have an id, and the client serves those questions.
//!
//! An id that fits is kept, and is used even while the registry is away. One that does not fit may be
//! registered at any moment. So that answer holds only for the batches that had asked before the registry
//! was, and these are told apart by their checksums.
//!
//! Each subject has a short queue of its own, and they take turns. A failed look-up is followed by a pause.
//! So made-up ids cannot flood the registry, and delay the new ids of other topics only by a turn.

mod known_ids;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use kavka_io::clock::Clock;
use kavka_record::RecordError;
use kavka_record::effort::Allowance;
use kavka_record::framing::{Part, SchemaId};
use known_ids::KnownIds;

const LOOK_UPS_MAX: usize = 8;
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);

/// The keys or the values of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CheckedSubject {
    pub topic: Arc<str>,
    pub part: Part,
    /// True if the subjects that are named after a record count too.
    pub has_record_names: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct IdQuestion<'a> {
    pub subject: &'a CheckedSubject,
    pub id: SchemaId,
    /// The checksum of the batch that waits for the answer. It is `None` if records are only counted.
    pub batch: Option<u32>,
}

pub trait PayloadCheck: Send + Sync {
    /// Returns the reason if the bytes after the id do not fit. It fails when the allowance is used up.
    fn check(&self, payload: &[u8], allowance: &Allowance) -> Result<Option<String>, RecordError>;
}

#[derive(Clone)]
pub enum IdAnswer {
    /// It has no check if the payloads of this schema cannot be read.
    Fits(Option<Arc<dyn PayloadCheck>>),
    Foreign,
}

/// The answer with the memory that it takes, or else why the registry has not answered.
pub type LookUpResult = Result<(IdAnswer, usize), String>;

pub struct SchemaLink {
    clock: Arc<dyn Clock>,
    known: Mutex<KnownIds>,
    asked: Notify,
    answered: Notify,
}

impl SchemaLink {
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self {
            clock,
            known: Mutex::default(),
            asked: Notify::new(),
            answered: Notify::new(),
        })
    }

    fn with_known<T>(&self, work: impl FnOnce(&mut KnownIds) -> T) -> T {
        let (result, has_questions) = {
            let mut known = self.known.lock();
            known.now_ms = self.clock.monotonic_ms();
            (work(&mut known), known.has_questions())
        };
        if has_questions {
            self.asked.notify_one();
        }
        result
    }

    /// A batch gets the answer `Foreign` only once.
    pub fn take_answer(&self, question: IdQuestion<'_>) -> Option<IdAnswer> {
        self.with_known(|known| known.take_answer(question))
    }

    /// Has the id looked up. It fails with the reason if the batch should not wait for that.
    pub fn ask(&self, question: IdQuestion<'_>) -> Result<(), String> {
        self.with_known(|known| known.ask(question))
    }

    /// Returns when the question has an answer, or the registry has failed or missed the deadline.
    pub async fn wait(&self, question: IdQuestion<'_>, deadline: Instant) {
        loop {
            // This comes before the look, so that an answer in between is not missed.
            let answered = pin!(self.answered.notified());
            if self.with_known(|known| known.is_settled(question)) {
                return;
            }
            if timeout_at(deadline, answered).await.is_err() {
                return self.with_known(|known| known.give_up(question));
            }
        }
    }

    /// Why a look-up has lately failed, if no later one for its subject has worked.
    pub fn outage(&self) -> Option<String> {
        self.with_known(|known| known.outage())
    }

    /// Answers the broker's questions for as long as it is polled.
    pub async fn serve(&self, look_up: impl AsyncFn(&CheckedSubject, SchemaId) -> LookUpResult) -> ! {
        let workers = (0..LOOK_UPS_MAX).map(|_| Box::pin(self.keep_looking_up(&look_up)));
        let (never, ..) = select_all(workers).await;
        never
    }

    async fn keep_looking_up(&self, look_up: &impl AsyncFn(&CheckedSubject, SchemaId) -> LookUpResult) -> ! {
        loop {
            let Some((subject, asked)) = self.with_known(KnownIds::begin_turn) else {
                self.asked.notified().await;
                continue;
            };
            let result = look_up(&subject, asked.id).await;
            let fits = matches!(result, Ok((IdAnswer::Fits(_), _)));
            self.with_known(|known| known.learn(&subject, asked, result));
            self.answered.notify_waiters();
            if !fits {
                sleep(PAUSE_AFTER_FAILURE).await;
            }
            self.with_known(|known| known.end_turn(subject));
        }
    }
}

#[cfg(test)]
mod schema_link_test;
