//! The file `.kavka_scrub`, in which a log directory remembers how far the scrub's round has got.
//!
//! It is one line: the version, the topic, the partition, the segment's base offset, and a CRC-32C of what
//! precedes it. Without the file the scrub only repeats work, so it is never synced, and no error counts.

use super::LogDir;
use kavka_concepts::TopicPartition;

const FILE: &str = ".kavka_scrub";

/// The segment that is read next. A round goes in the order of this type.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ScrubPlace {
    pub partition: TopicPartition,
    pub base_offset: i64,
}

impl ScrubPlace {
    fn to_line(&self) -> String {
        let TopicPartition { topic, partition } = &self.partition;
        let text = format!("1 {topic} {partition} {}", self.base_offset);
        format!("{text} {}\n", crc32c::crc32c(text.as_bytes()))
    }
}

impl LogDir {
    pub(crate) fn read_scrub_place(&self) -> Option<ScrubPlace> {
        let line = String::from_utf8(self.disk.read(&self.path.join(FILE)).ok()?).ok()?;
        let mut words = line.split(' ').skip(1);
        let place = ScrubPlace {
            partition: TopicPartition::new(words.next()?, words.next()?.parse().ok()?),
            base_offset: words.next()?.parse().ok()?,
        };
        (place.to_line() == line).then_some(place)
    }

    /// `None` means that the round is over.
    pub(crate) fn store_scrub_place(&self, place: Option<&ScrubPlace>) {
        let path = self.path.join(FILE);
        let _ = match place {
            Some(place) => self.disk.replace(&path, place.to_line().as_bytes()),
            None => self.disk.remove_file(&path),
        };
    }
}
