//! Finds the errors in an encoded response, each with what it concerns. Pure.

use uuid::Uuid;

use super::error_codes::{Part, Visitor, walk_response};
use crate::{ApiKey, ErrorCode};

/// A name in a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Named<'a> {
    Topic(&'a [u8]),
    TopicId(Uuid),
    Group(&'a [u8]),
    /// What FindCoordinator was asked for: a group or a transactional id.
    Key(&'a [u8]),
}

#[derive(Debug, Clone, Copy)]
pub struct Failure<'a> {
    pub error: ErrorCode,
    /// The nearest name around the error.
    pub named: Option<Named<'a>>,
    pub message: Option<&'a [u8]>,
}

/// `parts` begins with the size prefix.
pub fn visit_failures<'a>(
    key: ApiKey,
    version: i16,
    parts: impl Iterator<Item = Part<'a>>,
    found: impl FnMut(Failure<'a>),
) {
    let open = Vec::new();
    walk_response(key, version, parts, FailureFinder { open, found });
}

struct FailureFinder<'a, Found> {
    /// What was seen in each struct that is being read, with the innermost last.
    open: Vec<Failure<'a>>,
    found: Found,
}

impl<'a, Found: FnMut(Failure<'a>)> Visitor<'a> for FailureFinder<'a, Found> {
    fn error_code(&mut self, code: i16) {
        if let Some(seen) = self.open.last_mut().filter(|seen| !seen.error.is_error()) {
            seen.error = ErrorCode::from_code(code);
        }
    }

    fn text_or_id(&mut self, field: &str, bytes: &'a [u8]) {
        let Some(seen) = self.open.last_mut().filter(|_| !bytes.is_empty()) else {
            return;
        };
        match field {
            "Name" | "Topic" | "TopicName" => seen.named = Some(Named::Topic(bytes)),
            "TopicId" if !matches!(seen.named, Some(Named::Topic(_))) => {
                seen.named = Uuid::from_slice(bytes).ok().map(Named::TopicId);
            }
            "GroupId" => seen.named = Some(Named::Group(bytes)),
            "Key" => seen.named = Some(Named::Key(bytes)),
            _ if field.ends_with("ErrorMessage") => seen.message = seen.message.or(Some(bytes)),
            _ => {}
        }
    }

    fn begin_struct(&mut self) {
        self.open.push(Failure {
            error: ErrorCode::None,
            named: self.open.last().and_then(|outer| outer.named),
            message: None,
        });
    }

    fn end_struct(&mut self) {
        match (self.open.pop(), self.open.last_mut()) {
            (Some(seen), _) if seen.error.is_error() => (self.found)(seen),
            // The message about one record says more than that about its partition.
            (Some(seen), Some(outer)) => outer.message = outer.message.or(seen.message),
            _ => {}
        }
    }
}

#[cfg(test)]
mod failures_test {
    use proptest::prelude::*;

    use super::*;
    use crate::Encodable;
    use crate::messages::TopicName;
    use crate::messages::produce_response::*;

    fn failures(key: ApiKey, version: i16, frame: &[u8]) -> Vec<Failure<'_>> {
        let mut all = Vec::new();
        visit_failures(key, version, [(frame, frame.len())].into_iter(), |it| {
            all.push(it)
        });
        all
    }

    #[test]
    fn error_of_a_partition_has_its_topic_and_the_message_about_its_record() {
        let record =
            BatchIndexAndErrorMessage::default().with_batch_index_error_message(Some("no key".into()));
        let refused = PartitionProduceResponse::default()
            .with_error_code(ErrorCode::InvalidRecord.code())
            .with_record_errors(vec![record])
            .with_error_message(Some("some record is bad".into()));
        let topics = [("good", 1, Default::default()), ("bad", 2, refused)].map(|(name, id, partition)| {
            TopicProduceResponse::default()
                .with_name(TopicName(name.into()))
                .with_topic_id(Uuid::from_u128(id))
                .with_partition_responses(vec![Default::default(), partition])
        });
        let response = ProduceResponse::default().with_responses(topics.into());
        for (version, named) in [
            (9, Named::Topic(b"bad")),
            (13, Named::TopicId(Uuid::from_u128(2))),
        ] {
            let mut frame = bytes::BytesMut::zeroed(9);
            response.encode(&mut frame, version).unwrap();
            let [failure] = failures(ApiKey::Produce, version, &frame)[..] else {
                panic!()
            };
            assert_eq!(
                (failure.named, failure.message),
                (Some(named), Some(&b"no key"[..]))
            );
        }
    }

    proptest! {
        #[test]
        fn any_bytes_end_the_walk(key in 0_i16..95, version in 0_i16..20, bytes in any::<Vec<u8>>()) {
            if let Some(key) = ApiKey::from_code(key) {
                prop_assert!(failures(key, version, &bytes).len() <= bytes.len() / 2);
            }
        }
    }
}
