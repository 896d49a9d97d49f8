//! What a program has told, as the judges see it: by its outcomes and by the names in it, never by its words.

use kavka_concepts::TopicPartition;
use kavka_copying::CopyResult;
use kavka_copying::outcomes::{Level, Message, Outcome};

/// What a program has printed, and its result unless it still runs or was killed.
#[derive(Debug, Clone, Default)]
pub struct Output {
    pub lines: Vec<Message>,
    /// What it has printed to stderr.
    pub remarks: Vec<Message>,
    pub result: Option<CopyResult>,
}

pub fn outcomes(messages: &[Message]) -> impl Iterator<Item = &Outcome> {
    messages.iter().flat_map(Message::outcomes)
}

/// For an outcome that has passed through something that holds only text, such as the state or a backup.
pub fn quote(messages: &[Message], outcome: &Outcome) -> bool {
    let text = outcome.to_string();
    messages.iter().any(|it| it.contains(&text))
}

impl Output {
    pub fn is_success(&self) -> bool {
        self.result == Some(Ok(()))
    }

    pub fn has_failed(&self) -> bool {
        matches!(self.result, Some(Err(_)))
    }

    /// Both streams and the error.
    pub fn messages(&self) -> Vec<Message> {
        let error = self.result.clone().and_then(Result::err).map(Message::from);
        self.lines
            .iter()
            .chain(&self.remarks)
            .cloned()
            .chain(error)
            .collect()
    }

    pub fn tells(&self, is_wanted: impl Fn(&Outcome) -> bool) -> bool {
        outcomes(&self.messages()).any(is_wanted)
    }

    pub fn quotes(&self, outcome: &Outcome) -> bool {
        quote(&self.messages(), outcome)
    }

    /// `datum` is the name of a topic, the key of an object, or a text from the backup.
    pub fn names(&self, datum: &str) -> bool {
        self.messages().iter().any(|it| it.contains(datum))
    }

    pub fn ends_with(&self, is_wanted: impl Fn(&Outcome) -> bool) -> bool {
        matches!(&self.result, Some(Err(error)) if error.outcomes().iter().any(is_wanted))
    }

    pub fn asks_to_accept_loss(&self) -> bool {
        self.ends_with(Outcome::asks_to_accept_loss)
    }

    pub fn calls_promoted(&self, name: &str) -> bool {
        self.tells(|it| matches!(it, Outcome::Promoted { topic } if topic == name))
    }

    pub fn warns_of(&self, name: &str) -> bool {
        self.remarks.iter().any(|it| {
            matches!(it.level(), Some(Level::Warning | Level::AcceptedLoss))
                && it.lines().next().is_some_and(|first| first.contains(name))
        })
    }

    /// Puts what an earlier attempt has printed before this one's.
    pub fn after(self, earlier: Self) -> Self {
        Self {
            lines: [earlier.lines, self.lines].concat(),
            remarks: [earlier.remarks, self.remarks].concat(),
            result: self.result,
        }
    }
}

/// The reason for which the copy of `topic` has ended, from a stored text. The program may die before it
/// tells that, so this words each reason with the numbers in the text, and looks for it there.
pub fn reason_in(text: &str, topic: &str) -> Option<Outcome> {
    let numbers = text
        .split(|it: char| !it.is_ascii_digit())
        .filter_map(|it| it.parse().ok());
    let numbers = Vec::<i64>::from_iter(numbers.chain([-1]));
    let mut reasons = vec![
        Outcome::DeletedOrHidden,
        Outcome::WrittenSincePromotion {
            topic: topic.to_owned(),
        },
    ];
    for index in numbers.iter().filter_map(|it| i32::try_from(*it).ok()) {
        let name = || TopicPartition::new(topic, index);
        if !text.contains(&name().to_string()) {
            continue;
        }
        reasons.extend([
            Outcome::AllCopiedIsDeleted { name: name() },
            Outcome::MarkersMayBeDeleted { name: name() },
            Outcome::MarkerLostSinceReversal { name: name() },
            Outcome::AbortedByOtherCluster { name: name() },
            Outcome::OtherClusterLost { name: name() },
            Outcome::OtherRecordsHere { name: name() },
        ]);
        for &offset in &numbers {
            reasons.extend([false, true].map(|is_writable| Outcome::SourceLacksRecord {
                name: name(),
                offset,
                is_writable,
            }));
            for &other in &numbers {
                reasons.extend([
                    Outcome::SourceLostOffsets {
                        name: name(),
                        first: offset,
                        last: other,
                    },
                    Outcome::CompactedBeforeCopy {
                        name: name(),
                        offset,
                        retention_ms: other,
                    },
                    Outcome::EndsElsewhere {
                        name: name(),
                        end: offset,
                        recorded: other,
                    },
                ]);
            }
        }
    }
    reasons.into_iter().find(|it| text.contains(&it.to_string()))
}
