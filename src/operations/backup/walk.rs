//! Goes through the pieces of one topic in the order of their offsets, and checks that they leave no hole.
//!
//! A week has ten thousand objects for each topic. So they are read in waves: as many at once as would
//! make one large object.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesOrdered;

use super::budgets::Share;
use super::format::{Manifest, PIECES_IN_A_LIST, Piece, Span, damaged, joined};
use super::{Backup, runs};
use kavka_concepts::TopicPartition;
use kavka_copying::batches::Copies;
use kavka_copying::outcomes::{Message, Outcome};
use kavka_copying::{CopyError, CopyResult};

const WAVE_BYTES: usize = 8 << 20;
/// An object and each of its spans count as so many bytes more, which also bounds their number in a wave.
const OBJECT_OVERHEAD: usize = 32 << 10;
const SPAN_OVERHEAD: usize = 256;

pub(crate) struct Walk<'a> {
    backup: &'a Backup,
    manifest: &'a Manifest,
    is_read: &'a dyn Fn(&Piece) -> bool,
    /// In the order of their offsets.
    ahead: VecDeque<Entry>,
}

/// Each has the spans that are needed of it.
enum Entry {
    Records(Piece, Vec<Span>),
    List(Piece, Vec<Span>),
    Damage(Message, Vec<Span>),
    /// The walk ends here, but only after all that lies before.
    Failure(CopyError),
}

/// What objects in a row give to the partitions that need them, or why one object cannot.
pub(crate) struct Step<'a> {
    pub spans: Vec<Span>,
    pub copies: Result<Vec<Copies>, Message>,
    /// Other walks, and the next step of this one, may wait until it is dropped.
    _share: Share<'a>,
}

impl Entry {
    /// That of a list is an estimate for all objects below it.
    fn overhead(&self) -> usize {
        let (Self::Records(piece, _) | Self::List(piece, _)) = self else {
            return OBJECT_OVERHEAD;
        };
        let objects = PIECES_IN_A_LIST.saturating_pow(piece.level.into());
        objects.saturating_mul(OBJECT_OVERHEAD + SPAN_OVERHEAD * piece.spans.len())
    }
}

/// Each of `copies` begins where its partition ends in `all`.
fn concatenate(all: &mut BTreeMap<usize, (Span, Copies)>, spans: &[Span], copies: Vec<Copies>) {
    for (span, more) in spans.iter().zip(copies) {
        if let Some((sum, copies)) = all.get_mut(&span.partition) {
            (sum.end, sum.bytes, copies.offsets.end) = (span.end, sum.bytes + span.bytes, span.end);
            copies.bytes.extend_from_slice(&more.bytes);
        } else {
            all.insert(span.partition, (*span, more));
        }
    }
}

impl<'a> Walk<'a> {
    /// `from` has an offset for each partition, which is not below its log start. `is_read` sees each piece
    /// that is needed once, and says whether to read it.
    pub fn new(
        backup: &'a Backup,
        manifest: &'a Manifest,
        from: Vec<i64>,
        is_read: &'a dyn Fn(&Piece) -> bool,
    ) -> Self {
        let mut walk = Self {
            backup,
            manifest,
            is_read,
            ahead: VecDeque::new(),
        };
        let needed = from
            .into_iter()
            .zip(&manifest.partitions)
            .map(|(start, it)| start..it.end);
        walk.ahead = walk
            .entries(&manifest.pieces, needed.enumerate().collect())
            .into();
        walk
    }

    /// `pieces` must have the `needed` offsets of each partition.
    fn entries(&self, pieces: &[Piece], mut needed: BTreeMap<usize, Range<i64>>) -> Vec<Entry> {
        let mut entries = Vec::new();
        for piece in pieces {
            let mut spans = Vec::new();
            for span in &piece.spans {
                let Some(rest) = needed.get_mut(&span.partition).filter(|it| it.start < span.end) else {
                    continue;
                };
                if rest.start < span.start {
                    entries.push(self.hole(span.partition, rest.start..span.start));
                    return entries;
                }
                spans.push(Span {
                    start: std::mem::replace(&mut rest.start, span.end),
                    ..*span
                });
            }
            if !spans.is_empty() && (self.is_read)(piece) {
                entries.push(match piece.level {
                    0 => Entry::Records(piece.clone(), spans),
                    _ => Entry::List(piece.clone(), spans),
                });
            }
        }
        let lacking = needed.into_iter().find(|(_, rest)| !rest.is_empty());
        entries.extend(lacking.map(|(partition, rest)| self.hole(partition, rest)));
        entries
    }

    fn hole(&self, partition: usize, Range { start, end }: Range<i64>) -> Entry {
        let (topic, last) = (&self.manifest.topic, end - 1);
        let text = format!("no object has the offsets {start} to {last} of {topic}-{partition}");
        Entry::Failure(kavka_buckets::StoreError::Damaged(text).into())
    }

    pub(crate) async fn next(&mut self) -> CopyResult<Option<Step<'a>>> {
        Box::pin(self.open_lists()).await;
        if let Some(step) = Box::pin(self.read_wave()).await {
            return Ok(Some(step));
        }
        match self.ahead.pop_front() {
            None => Ok(None),
            Some(Entry::Failure(error)) => Err(error),
            Some(Entry::Damage(text, spans)) => Ok(Some(Step {
                spans,
                copies: Err(text),
                _share: None,
            })),
            Some(Entry::Records(..) | Entry::List(..)) => unreachable!("the first entry has been read"),
        }
    }

    /// Replaces each list that the next wave could reach by its pieces.
    async fn open_lists(&mut self) {
        loop {
            let (mut lists, mut bytes) = (Vec::new(), 0_usize);
            for (index, entry) in self.ahead.iter().enumerate() {
                if bytes >= WAVE_BYTES || matches!(entry, Entry::Failure(_)) {
                    break;
                } else if let Entry::List(list, spans) = entry {
                    lists.push((index, list, spans));
                    bytes += list.object.bytes;
                }
                bytes = bytes.saturating_add(entry.overhead());
            }
            if lists.is_empty() {
                return;
            }
            let reads = lists
                .into_iter()
                .map(async |(index, list, spans)| (index, self.open_list(list, spans).await));
            let opened = join_all(reads).await;
            for (index, entries) in opened.into_iter().rev() {
                let rest = self.ahead.split_off(index).into_iter().skip(1);
                self.ahead.extend(entries.into_iter().chain(rest));
            }
        }
    }

    async fn open_list(&self, list: &Piece, spans: &[Span]) -> Vec<Entry> {
        let fits = |piece: &Piece| piece.level < list.level && self.manifest.may_have(piece);
        let error = match self.backup.read_document::<Vec<Piece>>(&list.object).await {
            Ok(pieces)
                if pieces.len() <= PIECES_IN_A_LIST
                    && pieces.iter().all(fits)
                    && joined(pieces.iter().flat_map(|it| &it.spans)) == list.spans =>
            {
                return self.entries(
                    &pieces,
                    spans.iter().map(|it| (it.partition, it.start..it.end)).collect(),
                );
            }
            Ok(_) => damaged(&list.object.key, "it does not agree with its spans"),
            Err(error) => error,
        };
        vec![self.unreadable(error, spans)]
    }

    /// Returns the records up to the first object that cannot be read, if there are any.
    async fn read_wave(&mut self) -> Option<Step<'a>> {
        let (backup, mut reads, mut bytes) = (self.backup, FuturesOrdered::new(), 0);
        for entry in &self.ahead {
            let Entry::Records(piece, spans) = entry else {
                break;
            };
            let size = piece.object.bytes + entry.overhead();
            if bytes > 0 && bytes + size > WAVE_BYTES {
                break;
            }
            bytes += size;
            reads.push_back(async move { (backup.read(&piece.object).await, &piece.object.key, spans) });
        }
        let _share = backup.budgets.record_bytes.take(bytes).await;
        let (mut all, mut taken, mut faults) = (BTreeMap::new(), 0, Vec::new());
        let mut reads = reads.enumerate();
        // It goes on after damage, so that a row of lost objects takes only one wave.
        while let Some((index, (read, key, spans))) = reads.next().await {
            match read.and_then(|it| runs::copies_of(it, spans).map_err(|error| damaged(key, error))) {
                Ok(copies) if faults.is_empty() => {
                    concatenate(&mut all, spans, copies);
                    taken += 1;
                }
                Ok(_) => {}
                Err(error) => faults.push((index, self.unreadable(error, spans))),
            }
            if matches!(faults.last(), Some((_, Entry::Failure(_)))) {
                break;
            }
        }
        drop(reads);
        for (index, fault) in faults {
            self.ahead[index] = fault;
        }
        self.ahead.drain(..taken);
        let (spans, copies) = all.into_values().unzip();
        (taken > 0).then_some(Step {
            spans,
            copies: Ok(copies),
            _share,
        })
    }

    fn unreadable(&self, error: CopyError, spans: &[Span]) -> Entry {
        match error.is_loss() {
            true => Entry::Damage(self.describe(&error, spans), spans.to_vec()),
            false => Entry::Failure(error),
        }
    }

    fn describe(&self, error: &CopyError, spans: &[Span]) -> Message {
        let name = |span: &Span| TopicPartition::new(self.manifest.topic.as_str(), span.partition as i32);
        let spans = spans.iter().map(|it| (name(it), it.start..it.end)).collect();
        Message::from(error.to_string()).and(". ", Outcome::DamagedOffsets { spans })
    }
}
