//! Downloads and decodes a remote segment's manifest, its indexes, and blocks of its log of about a MiB.
//!
//! Claiming an entry of a pool gives a flight. The first to claim also gets the ticket, and ends it with the
//! loaded value and its size in memory. `Pool::keep` then protects the entry from eviction until it is used,
//! for at most `patience`.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join};

use super::pool::{Claim, Held, Key, Pool, Ticket};
use super::span::Block;
use super::{Reader, SegmentKey};
use crate::RemoteSegment;
use crate::store::format::chunks::ChunkIndex;
use crate::store::format::cipher::Cipher;
use crate::store::format::indexes::Indexes;
use crate::store::format::keys::Object;
use crate::store::format::manifest::{Manifest, Part};
use crate::store::{blocking, damaged, interrupted};
use kavka_buckets::{StoreError, StoreResult};
use kavka_log::checkpoint::parse_epochs;
use kavka_log::leader_epoch_cache::EpochEntry;
use kavka_log::producer_state::snapshot::decode_snapshot;

/// The size of a manifest is not known before it is got, so the limit is raised in steps, one request each.
const USUAL_MANIFEST_BYTES: usize = 16 << 10;
const LARGE_MANIFEST_BYTES: usize = 256 << 10;
const MANIFEST_BYTES_MAX: usize = 8 << 20;
/// The memory that is counted for a manifest's cipher.
const CIPHER_BYTES: usize = 1024;

/// A manifest, which says how the segment's other objects are laid out, with its key decrypted.
pub(super) struct Layout {
    chunks: ChunkIndex,
    parts: Parts,
}

/// What it takes to read the indexes object. Unlike a `Layout`, a copy of it holds no room of a pool.
#[derive(Clone)]
struct Parts {
    /// Where each part lies in the indexes object, in the order of `Part`.
    places: [Range<u64>; 5],
    cipher: Option<Arc<Cipher>>,
}

impl Parts {
    /// The stored bytes from the first of these parts to the last.
    fn range_of(&self, parts: &[Part]) -> Range<u64> {
        let places = || {
            parts
                .iter()
                .map(|part| &self.places[*part as usize])
                .filter(|place| !place.is_empty())
        };
        let start = places().map(|place| place.start).min().unwrap_or(0);
        let end = places().map(|place| place.end).max().unwrap_or(0);
        start..end
    }

    /// Decrypts the parts where they lie in `stored`, which begins at `start`, and returns them.
    fn open<'a, const N: usize>(
        &self,
        parts: [Part; N],
        stored: &'a mut [u8],
        start: u64,
    ) -> StoreResult<[&'a [u8]; N]> {
        let mut places = parts.map(|part| {
            let place = &self.places[part as usize];
            if place.is_empty() {
                0..0
            } else {
                (place.start - start) as usize..(place.end - start) as usize
            }
        });
        for place in places.iter_mut().filter(|place| place.start < place.end) {
            let bytes = stored
                .get_mut(place.clone())
                .ok_or_else(|| damaged("the indexes object is too short"))?;
            if let Some(cipher) = &self.cipher {
                // The decrypted bytes lie between the nonce and the tag.
                let from = place.start + aws_lc_rs::aead::NONCE_LEN;
                *place = from..from + cipher.open(bytes)?.len();
            }
        }
        let stored = &*stored;
        Ok(places.map(|place| stored.get(place).unwrap_or_default()))
    }
}

/// No checksum covers the epochs, so they must at least be in order and agree with the segment's last one.
fn checked_epochs(bytes: &[u8], segment: &RemoteSegment) -> Option<Vec<EpochEntry>> {
    let epochs = parse_epochs(str::from_utf8(bytes).ok()?).ok()?;
    let is_sorted = epochs.is_sorted_by(|a, b| a.epoch < b.epoch && a.start_offset <= b.start_offset);
    let last = epochs
        .iter()
        .rfind(|entry| entry.start_offset < segment.offsets.end);
    let last_epoch = last.map(|entry| entry.epoch);
    let last_offset = segment.offsets.end.saturating_sub(1);
    (is_sorted && last_epoch == segment.epoch_at(last_offset)).then_some(epochs)
}

/// Claims a segment's manifest or indexes. Their pools have one entry for each segment, at position 0.
async fn claim_one<V>(pool: &Arc<Pool<V>>, segment: &RemoteSegment, cost: usize) -> StoreResult<Claim<V>> {
    pool.claim(&[((SegmentKey::of(segment), 0), cost)])
        .await?
        .pop()
        .ok_or_else(interrupted)
}

/// The key of each block that holds these bytes of the segment, with the memory that loading it takes.
fn block_costs(
    segment: &RemoteSegment,
    layout: &Layout,
    bytes: Range<u64>,
) -> impl Iterator<Item = (Key, usize)> {
    let key = SegmentKey::of(segment);
    layout
        .chunks
        .blocks(bytes)
        .map(move |block| ((key, block.start), layout.chunks.cost(&block)))
}

impl Reader {
    pub(super) fn layout<'a>(
        self: &'a Arc<Self>,
        segment: &'a Arc<RemoteSegment>,
    ) -> BoxFuture<'a, StoreResult<Arc<Held<Layout>>>> {
        Box::pin(async move {
            let Claim { flight, ticket } = claim_one(&self.layouts, segment, USUAL_MANIFEST_BYTES).await?;
            if let Some(mut ticket) = ticket {
                let (reader, segment) = (self.clone(), segment.clone());
                self.runtime.spawn(async move {
                    let result = reader.download_layout(segment, &mut ticket).await;
                    ticket.end(result);
                });
            }
            flight.wait().await
        })
    }

    async fn download_layout(
        &self,
        segment: Arc<RemoteSegment>,
        ticket: &mut Ticket<Layout>,
    ) -> StoreResult<(Layout, usize)> {
        let mut bytes = self
            .objects
            .get_whole(&segment, Object::Manifest, USUAL_MANIFEST_BYTES)
            .await;
        // An object above the limit is reported as damaged, so it is asked for again with more room.
        for bytes_max in [LARGE_MANIFEST_BYTES, MANIFEST_BYTES_MAX] {
            if matches!(bytes, Err(StoreError::Damaged(_))) {
                ticket.exchange_room(bytes_max).await?;
                bytes = self
                    .objects
                    .get_whole(&segment, Object::Manifest, bytes_max)
                    .await;
            }
        }
        let (bytes, objects) = (bytes?, self.objects.clone());
        blocking(move || {
            let Manifest { chunks, parts, key } = Manifest::parse(&bytes, &segment)?;
            let cipher = key
                .map(|key| objects.key_ring.cipher_of(&key))
                .transpose()?
                .map(Arc::new);
            let memory = size_of_val(&*chunks.ends) + cipher.as_ref().map_or(0, |_| CIPHER_BYTES);
            let parts = Parts {
                places: parts,
                cipher,
            };
            Ok((Layout { chunks, parts }, memory))
        })
        .await
    }

    async fn parts(self: &Arc<Self>, segment: &Arc<RemoteSegment>) -> StoreResult<Parts> {
        Ok(self.layout(segment).await?.parts.clone())
    }

    pub(super) async fn load_indexes(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        patience: Duration,
    ) -> StoreResult<()> {
        // With Kafka's default interval, the offset and time indexes take 20 bytes for each 4 KiB, or a 200th
        // of the segment. A 160th plus 32 KiB leaves a margin for the object's other parts.
        let guess = (segment.size_bytes / 160 + (32 << 10)).min(self.indexes.limit as u64 / 4) as usize;
        let Claim { flight, ticket } = claim_one(&self.indexes, segment, guess).await?;
        if let Some(mut ticket) = ticket {
            let result = self.download_indexes(segment, guess, &mut ticket).await;
            ticket.end(result);
        }
        // The entry is held so that it cannot be evicted before `keep` protects it.
        let _held = flight.wait().await?;
        self.indexes.keep(&(SegmentKey::of(segment), 0), patience);
        Ok(())
    }

    /// Asks for the whole indexes object while the manifest loads. An object larger than `guess` is reported
    /// as damaged, and then only the range of the wanted parts is asked for.
    async fn download_indexes(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        guess: usize,
        ticket: &mut Ticket<Indexes>,
    ) -> StoreResult<(Indexes, usize)> {
        const WANTED: [Part; 3] = [Part::Offsets, Part::Times, Part::Transactions];
        let (parts, whole) = join(
            self.parts(segment),
            self.objects.get_whole(segment, Object::Indexes, guess),
        )
        .await;
        let parts = parts?;
        let (stored, start) = match whole {
            Err(StoreError::Damaged(_)) => {
                let range = parts.range_of(&WANTED);
                ticket.exchange_room((range.end - range.start) as usize).await?;
                let start = range.start;
                let stored = self.objects.get_range(segment, Object::Indexes, range).await?;
                (stored, start)
            }
            whole => (whole?, 0),
        };
        let (key, segment) = (SegmentKey::of(segment), segment.clone());
        let parsed = blocking(move || {
            let mut stored = Vec::from(stored);
            let [offsets, times, aborted] = parts.open(WANTED, &mut stored, start)?;
            Indexes::parse(&segment, offsets, times, aborted)
        })
        .await;
        self.discard_layout_if_damaged(key, &parsed);
        let indexes = parsed?;
        let memory = indexes.memory_bytes();
        Ok((indexes, memory))
    }

    /// A wrong manifest makes sound objects look damaged, so the next reader must download the manifest anew.
    fn discard_layout_if_damaged<T>(&self, segment: SegmentKey, result: &StoreResult<T>) {
        if matches!(result, Err(StoreError::Damaged(_))) {
            self.layouts.discard((segment, 0), None);
        }
    }

    /// The leader epochs and the encoded producer snapshot at the segment's end. A follower needs them once,
    /// so they are not cached.
    pub(crate) async fn state_at_end(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
    ) -> StoreResult<(Vec<EpochEntry>, Vec<u8>)> {
        const WANTED: [Part; 2] = [Part::LeaderEpochs, Part::ProducerSnapshot];
        let parts = self.parts(segment).await?;
        let range = parts.range_of(&WANTED);
        let stored = self
            .objects
            .get_range(segment, Object::Indexes, range.clone())
            .await;
        let (key, segment) = (SegmentKey::of(segment), segment.clone());
        let state = blocking(move || {
            let mut stored = Vec::from(stored?);
            let [epochs, snapshot] = parts.open(WANTED, &mut stored, range.start)?;
            let epochs = checked_epochs(epochs, &segment)
                .ok_or_else(|| damaged("the leader epochs of the segment are invalid"))?;
            decode_snapshot(snapshot)
                .map_err(|_| damaged("the producer snapshot of the segment is invalid"))?;
            Ok((epochs, snapshot.to_vec()))
        })
        .await;
        self.discard_layout_if_damaged(key, &state);
        state
    }

    pub(super) async fn load_blocks(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        bytes: Range<u64>,
        patience: Duration,
    ) -> StoreResult<()> {
        let layout = self.layout(segment).await?;
        let wanted: Vec<_> = block_costs(segment, &layout, bytes.clone()).collect();
        let mut flights = Vec::new();
        for Claim { flight, ticket } in self.blocks.claim(&wanted).await? {
            if let Some(ticket) = ticket {
                self.spawn_download(segment, &layout, ticket);
            }
            flights.push(flight);
        }
        // A flight holds its block, so none is evicted before the last has come.
        for (flight, block) in flights.iter().zip(layout.chunks.blocks(bytes)) {
            // A cached block that ends elsewhere was cut by another manifest than `layout`.
            if flight.wait().await?.end() != block.end {
                self.blocks.discard((SegmentKey::of(segment), block.start), None);
                return Err(damaged("the manifest has changed"));
            }
        }
        for (key, _) in &wanted {
            self.blocks.keep(key, patience);
        }
        Ok(())
    }

    /// Starts to download as many of these blocks as there is spare room for, and does not wait for them.
    pub(super) fn load_ahead(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        layout: &Arc<Held<Layout>>,
        bytes: Range<u64>,
    ) {
        for ticket in self.blocks.claim_ahead(block_costs(segment, layout, bytes)) {
            self.spawn_download(segment, layout, ticket);
        }
    }

    fn spawn_download(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        layout: &Arc<Held<Layout>>,
        mut ticket: Ticket<Block>,
    ) {
        let (reader, segment, layout) = (self.clone(), segment.clone(), layout.clone());
        self.runtime.spawn(async move {
            let start = ticket.position();
            let bytes = reader.download_block(&segment, layout, start).await;
            reader.discard_layout_if_damaged(SegmentKey::of(&segment), &bytes);
            ticket.end(bytes.map(|bytes| {
                let memory = bytes.len();
                (Block { start, bytes }, memory)
            }));
        });
    }

    async fn download_block(
        &self,
        segment: &RemoteSegment,
        layout: Arc<Held<Layout>>,
        start: u64,
    ) -> StoreResult<Bytes> {
        let block = layout
            .chunks
            .blocks(start..start + 1)
            .next()
            .ok_or_else(interrupted)?;
        let stored = self
            .objects
            .get_range(segment, Object::Log, layout.chunks.stored_range(&block))
            .await?;
        if !layout.chunks.needs_decoding() {
            return Ok(stored);
        }
        blocking(move || {
            layout
                .chunks
                .decode(&block, stored, layout.parts.cipher.as_deref())
        })
        .await
    }
}
