//! Holds the newest published image. Reading it costs one atomic load.
//!
//! The loader stores an image here before any publisher sees it.

use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};

use super::image::MetadataImage;

/// Clones share the same image.
#[derive(Debug, Clone)]
pub struct MetadataCache {
    current: Arc<ArcSwap<MetadataImage>>,
}

impl MetadataCache {
    pub fn new(image: MetadataImage) -> Self {
        Self {
            current: Arc::new(ArcSwap::from_pointee(image)),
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
}

impl Default for MetadataCache {
    fn default() -> Self {
        Self::new(MetadataImage::empty())
    }
}
