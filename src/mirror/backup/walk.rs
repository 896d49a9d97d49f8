//! Goes through the pieces of one topic in the order of their offsets, and checks that they leave no hole.

use super::format::{Manifest, PIECES_IN_A_LIST, Piece, Span, damaged, joined};
use super::{Backup, runs};
use crate::batches::Copies;
use crate::{MirrorError, MirrorResult};

pub struct Walk<'a> {
    backup: &'a Backup,
    manifest: &'a Manifest,
    /// The next piece is the last.
    ahead: Vec<Piece>,
    /// For each partition, the offset up to which pieces were passed.
    reached: Vec<i64>,
}

/// What one object gives to the partitions that need it, or why it cannot.
pub(crate) struct Step {
    pub spans: Vec<Span>,
    pub copies: Result<Vec<Copies>, String>,
}

impl<'a> Walk<'a> {
    /// `from` has an offset for each partition, which is not below its log start.
    pub fn new(backup: &'a Backup, manifest: &'a Manifest, from: Vec<i64>) -> Self {
        Self {
            backup,
            manifest,
            ahead: manifest.pieces.iter().rev().cloned().collect(),
            reached: from,
        }
    }

    /// `is_read` sees each piece that is needed, and says whether to read it.
    pub(crate) async fn next(
        &mut self,
        is_read: &mut dyn FnMut(&Piece) -> bool,
    ) -> MirrorResult<Option<Step>> {
        while let Some(piece) = self.ahead.pop() {
            let mut spans = Vec::from_iter(piece.beyond(&self.reached));
            for span in &mut spans {
                self.check_reached(span.partition, span.start)?;
                span.start = self.reached[span.partition];
            }
            let read = match piece.level {
                _ if spans.is_empty() || !is_read(&piece) => None,
                0 => Some(self.read_records(&piece, &spans).await),
                _ => match self.open_list(&piece).await {
                    Ok(()) => continue,
                    Err(error) => Some(Err(error)),
                },
            };
            spans
                .iter()
                .for_each(|span| self.reached[span.partition] = span.end);
            let copies = match read {
                None => continue,
                Some(Err(error)) if error.is_loss() => Err(self.describe(&error, &spans)),
                Some(copies) => Ok(copies?),
            };
            return Ok(Some(Step { spans, copies }));
        }
        let mut partitions = self.manifest.partitions.iter().enumerate();
        partitions
            .try_for_each(|(index, it)| self.check_reached(index, it.end))
            .map(|()| None)
    }

    fn check_reached(&self, partition: usize, offset: i64) -> MirrorResult {
        let (reached, topic) = (self.reached[partition], &self.manifest.topic);
        if reached >= offset {
            return Ok(());
        }
        let text = format!(
            "no object has the offsets {reached} to {} of {topic}-{partition}",
            offset - 1
        );
        Err(kavka_buckets::StoreError::Damaged(text).into())
    }

    async fn read_records(&self, piece: &Piece, spans: &[Span]) -> MirrorResult<Vec<Copies>> {
        runs::copies_of(self.backup.read(&piece.object).await?, spans)
            .map_err(|error| damaged(&piece.object.key, error))
    }

    async fn open_list(&mut self, list: &Piece) -> MirrorResult {
        let pieces: Vec<Piece> = self.backup.read_document(&list.object).await?;
        let fits = |piece: &Piece| piece.level < list.level && self.manifest.may_have(piece);
        if pieces.len() > PIECES_IN_A_LIST
            || !pieces.iter().all(fits)
            || joined(pieces.iter().flat_map(|it| &it.spans)) != list.spans
        {
            return Err(damaged(&list.object.key, "it does not agree with its spans"));
        }
        self.ahead.extend(pieces.into_iter().rev());
        Ok(())
    }

    fn describe(&self, error: &MirrorError, spans: &[Span]) -> String {
        let ranges = spans.iter().map(|it| {
            format!(
                "{} to {} of {}-{}",
                it.start,
                it.end - 1,
                self.manifest.topic,
                it.partition
            )
        });
        format!(
            "{error}. It held the offsets {}.",
            Vec::from_iter(ranges).join(", ")
        )
    }
}
