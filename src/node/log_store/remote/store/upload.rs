//! Writes a segment's log, its indexes and its manifest, in this order.
//!
//! Each chunk of the log is compressed and encrypted if the settings say so. Each call to the store goes
//! through `Objects::write`, which limits its time.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::format::chunks::{BLOCK_BYTES, ChunkWriter};
use super::format::cipher::Cipher;
use super::format::keys::{Object, ObjectKeys};
use super::format::manifest::Manifest;
use super::objects::Objects;
use super::{SegmentSource, blocking};
use crate::RemoteSegment;
use kavka_buckets::{StoreError, StoreResult, Upload};
use kavka_log::SegmentIndexes;
use kavka_record::BatchHeader;

pub(super) struct Uploader {
    objects: Arc<Objects>,
    /// When the rate limit allows the next write. All uploads share it.
    next_write: Mutex<Option<Instant>>,
}

/// One object on its way to the store.
struct Writing<'a> {
    uploader: &'a Uploader,
    keys: &'a ObjectKeys,
    upload: Box<dyn Upload>,
    bytes: u64,
}

impl Uploader {
    pub(super) fn new(objects: Arc<Objects>) -> Self {
        Self {
            objects,
            next_write: Mutex::new(None),
        }
    }

    /// Returns the segment's custom metadata (KIP-917), which can hold the key and the size of its objects.
    pub(super) async fn upload(
        &self,
        segment: &RemoteSegment,
        source: &mut dyn SegmentSource,
    ) -> StoreResult<Option<Bytes>> {
        let (settings, keys) = (&self.objects.settings, self.objects.keys_of(segment)?);
        let custom_metadata =
            |bytes| keys.custom_metadata(settings.custom_fields, bytes, settings.custom_bytes_max);
        // This is a trial, so that custom metadata that cannot fit fails before anything is stored.
        custom_metadata(0)?;
        let (cipher, key) = match settings.active_key_pair.clone() {
            Some(id) => {
                let objects = self.objects.clone();
                let (cipher, key) = blocking(move || objects.key_ring.new_cipher(&id)).await?;
                (Some(cipher), Some(key))
            }
            None => (None, None),
        };
        let first = source.next_piece().await?;
        // With `skips_compressed`, a segment whose first batch is compressed is not compressed again.
        let is_compressed =
            |piece: &Bytes| BatchHeader::parse(piece).is_ok_and(|header| header.is_compressed());
        let is_skipped = |piece: &Bytes| settings.skips_compressed && is_compressed(piece);
        let compresses = settings.compresses && first.as_ref().is_some_and(|piece| !is_skipped(piece));
        let writer = ChunkWriter::new(settings.chunk_bytes, segment.size_bytes, compresses, cipher)?;

        let mut log = self.create(&keys, Object::Log, segment.size_bytes).await?;
        let ChunkWriter {
            index: chunks,
            cipher,
            ..
        } = log.copy(first, source, writer).await?;
        let mut stored_bytes = log.finish().await?;

        let indexes = source.take_indexes();
        let (indexes, parts) = blocking(move || join_indexes(&indexes, cipher.as_ref())).await?;
        stored_bytes += self.put(&keys, Object::Indexes, indexes).await?;

        let manifest = Manifest { chunks, parts, key }.to_json(segment)?;
        // The local segment may be deleted after this copy, so a reader must be able to parse the manifest.
        Manifest::parse(manifest.as_bytes(), segment)?;
        stored_bytes += self.put(&keys, Object::Manifest, manifest.into()).await?;
        custom_metadata(stored_bytes)
    }

    async fn create<'a>(
        &'a self,
        keys: &'a ObjectKeys,
        object: Object,
        size: u64,
    ) -> StoreResult<Writing<'a>> {
        let key = keys.key(object);
        let upload = self
            .objects
            .write(keys, self.objects.bucket.create(&key, size))
            .await?;
        Ok(Writing {
            uploader: self,
            keys,
            upload,
            bytes: 0,
        })
    }

    async fn put(&self, keys: &ObjectKeys, object: Object, bytes: Bytes) -> StoreResult<u64> {
        let mut writing = self.create(keys, object, bytes.len() as u64).await?;
        writing.write(bytes).await?;
        writing.finish().await
    }

    async fn wait_for_rate(&self, bytes: usize) {
        let Some(rate) = self.objects.settings.upload_bytes_per_second else {
            return;
        };
        let due = {
            let (mut next_write, now) = (self.next_write.lock(), Instant::now());
            let due = next_write.map_or(now, |next| next.max(now));
            *next_write = Some(due + Duration::from_secs_f64(bytes as f64 / rate as f64));
            due
        };
        tokio::time::sleep_until(due).await;
    }
}

impl Writing<'_> {
    async fn write(&mut self, bytes: Bytes) -> StoreResult<()> {
        self.uploader.wait_for_rate(bytes.len()).await;
        self.bytes += bytes.len() as u64;
        self.uploader
            .objects
            .write(self.keys, self.upload.write(bytes))
            .await
    }

    async fn finish(self) -> StoreResult<u64> {
        self.uploader
            .objects
            .write(self.keys, self.upload.finish())
            .await?;
        Ok(self.bytes)
    }

    /// Uploads the segment's file, of which `next` is the first piece and `source` has the rest. Returns the
    /// writer, which then knows the stored chunks. If the object is neither compressed nor encrypted, the
    /// pieces go to the store as they are, without a copy.
    async fn copy(
        &mut self,
        mut next: Option<Bytes>,
        source: &mut dyn SegmentSource,
        mut writer: ChunkWriter,
    ) -> StoreResult<ChunkWriter> {
        let file_bytes = writer.index.file_bytes;
        let (mut read, mut gathered) = (0, Vec::new());
        while let Some(piece) = next {
            read += piece.len() as u64;
            // A source that is too long fails below, like one that is too short.
            if read > file_bytes {
                break;
            }
            // The name is from a reader's view. It is true if the chunks are compressed or encrypted.
            if writer.index.needs_decoding() {
                let is_last = read == file_bytes;
                (writer, gathered) = self.write_encoded(piece, is_last, writer, gathered).await?;
            } else {
                self.write(piece).await?;
            }
            next = source.next_piece().await?;
        }
        match read == file_bytes {
            true => Ok(writer),
            false => Err(StoreError::Source(format!(
                "the segment has not the announced {file_bytes} bytes"
            ))),
        }
    }

    /// Adds `piece` to `gathered`, which is encoded and written whenever it is full, and at the file's end.
    /// `writer` and `gathered` move to a blocking thread for that, so they are taken and returned.
    async fn write_encoded(
        &mut self,
        mut piece: Bytes,
        is_last: bool,
        mut writer: ChunkWriter,
        mut gathered: Vec<u8>,
    ) -> StoreResult<(ChunkWriter, Vec<u8>)> {
        let chunk_bytes = writer.index.chunk_bytes;
        let chunks_at_once = (BLOCK_BYTES / chunk_bytes).max(1);
        let full_bytes = (chunks_at_once * chunk_bytes).min(writer.index.file_bytes) as usize;
        while !piece.is_empty() {
            let room = full_bytes - gathered.len();
            gathered.reserve_exact(room);
            gathered.extend_from_slice(&piece.split_to(room.min(piece.len())));
            if gathered.len() == full_bytes || (is_last && piece.is_empty()) {
                let stored;
                (stored, writer, gathered) =
                    blocking(move || Ok((writer.encode(&gathered)?, writer, gathered))).await?;
                gathered.clear();
                self.write(stored).await?;
            }
        }
        Ok((writer, gathered))
    }
}

/// Returns the indexes object, and where each part lies in it. Each part is encrypted as one chunk, and an
/// empty part stays empty.
fn join_indexes(
    indexes: &SegmentIndexes,
    cipher: Option<&Cipher>,
) -> StoreResult<(Bytes, [std::ops::Range<u64>; 5])> {
    let SegmentIndexes {
        offsets,
        times,
        producer_snapshot,
        leader_epochs,
        transactions,
    } = indexes;
    let (mut joined, mut places) = (Vec::new(), [const { 0..0 }; 5]);
    let parts = [offsets, times, producer_snapshot, leader_epochs, transactions];
    for (place, part) in places.iter_mut().zip(parts) {
        let start = joined.len() as u64;
        match cipher {
            Some(cipher) if !part.is_empty() => cipher.seal(part, &mut joined)?,
            _ => joined.extend_from_slice(part),
        }
        *place = start..joined.len() as u64;
    }
    Ok((joined.into(), places))
}
