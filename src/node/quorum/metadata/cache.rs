//! Holds the newest published image. Reading it costs one atomic load.
//!
//! The loader stores an image here before any publisher sees it.

use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption, Guard};

use super::image::MetadataImage;

/// Clones share the same image.
#[derive(Debug, Clone)]
pub struct MetadataCache {
    current: Arc<ArcSwap<MetadataImage>>,
    /// A copy of an image with the leaders that other brokers have named since. See `hearsay`.
    hearsay: Arc<ArcSwapOption<MetadataImage>>,
}

impl MetadataCache {
    pub fn new(image: MetadataImage) -> Self {
        Self {
            current: Arc::new(ArcSwap::from_pointee(image)),
            hearsay: Arc::default(),
        }
    }

    /// Borrows the image for a short time.
    pub fn load(&self) -> Guard<Arc<MetadataImage>> {
        self.current.load()
    }

    /// Returns an image that may be kept, for example across an await.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.current.load_full()
    }

    pub fn store(&self, image: Arc<MetadataImage>) {
        self.current.store(image);
    }

    /// The image by which clients are told of brokers and leaders. Nothing else may be decided by it.
    pub fn for_clients(&self) -> Arc<MetadataImage> {
        self.current_hearsay().unwrap_or_else(|| self.image())
    }

    pub fn has_hearsay(&self) -> bool {
        self.current_hearsay().is_some()
    }

    fn current_hearsay(&self) -> Option<Arc<MetadataImage>> {
        let hearsay = self.hearsay.load_full();
        hearsay.filter(|hearsay| hearsay.offset() == self.load().offset())
    }

    pub(crate) fn store_hearsay(&self, image: Option<Arc<MetadataImage>>) {
        self.hearsay.store(image);
    }
}

impl Default for MetadataCache {
    fn default() -> Self {
        Self::new(MetadataImage::empty())
    }
}
