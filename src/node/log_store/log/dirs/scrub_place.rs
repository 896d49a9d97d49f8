//! The file `.kavka_scrub`, in which a log directory remembers how far the scrub's round has got, and the
//! file `.kavka_damage`, in which it remembers the damaged segments.
//!
//! A line has the version, the topic, the partition, the segment's base offset, and a CRC-32C of what
//! precedes it. Without the files the scrub only takes longer, so they are never synced, and no error counts.

use super::LogDir;
use kavka_concepts::TopicPartition;
use kavka_io::private_files::{KNOWN_DAMAGE, SCRUB_PLACE};

/// A segment to read. A round goes in the order of this type.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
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

    fn from_line(line: &str) -> Option<Self> {
        let mut words = line.split(' ').skip(1);
        let place = Self {
            partition: TopicPartition::new(words.next()?, words.next()?.parse().ok()?),
            base_offset: words.next()?.parse().ok()?,
        };
        (place.to_line() == line).then_some(place)
    }
}

impl LogDir {
    pub(crate) fn read_scrub_place(&self) -> Option<ScrubPlace> {
        self.read_places(SCRUB_PLACE).pop()
    }

    /// `None` means that the round is over.
    pub(crate) fn store_scrub_place(&self, place: Option<&ScrubPlace>) {
        self.store_places(SCRUB_PLACE, place);
    }

    pub(crate) fn read_damaged_places(&self) -> Vec<ScrubPlace> {
        self.read_places(KNOWN_DAMAGE)
    }

    /// Returns false if that has failed.
    pub(crate) fn store_damaged_places(&self, places: &[ScrubPlace]) -> bool {
        self.store_places(KNOWN_DAMAGE, places)
    }

    fn read_places(&self, file: &str) -> Vec<ScrubPlace> {
        let bytes = self.disk.read(&self.path.join(file)).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        text.split_inclusive('\n')
            .filter_map(ScrubPlace::from_line)
            .collect()
    }

    fn store_places<'a>(&self, file: &str, places: impl IntoIterator<Item = &'a ScrubPlace>) -> bool {
        let path = self.path.join(file);
        let text = String::from_iter(places.into_iter().map(ScrubPlace::to_line));
        match text.is_empty() {
            true => self.disk.remove_file(&path).is_ok(),
            false => self.disk.replace(&path, text.as_bytes()).is_ok(),
        }
    }
}
