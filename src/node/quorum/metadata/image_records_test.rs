use super::image_to_records;
use crate::MetadataImage;

#[test]
fn empty_image_has_no_records() {
    assert_eq!(image_to_records(&MetadataImage::empty()).count(), 0);
}
