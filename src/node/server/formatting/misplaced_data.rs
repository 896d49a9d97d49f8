//! Explains why a log directory may look empty although the node has data.

use std::path::{Path, PathBuf};

use super::FormatError;
use kavka_concepts::meta_properties::META_PROPERTIES_NAME;

/// Fails if the data of one of these unformatted directories seems to lie elsewhere.
pub fn check(unformatted: &[PathBuf]) -> Result<(), FormatError> {
    for dir in unformatted {
        let name = dir.to_string_lossy();
        // `components` drops a trailing slash, with which `read_link` would follow a link, not read it.
        for path in dir.components().as_path().ancestors() {
            if let Ok(target) = path.read_link()
                && !path.exists()
            {
                let (link, target) = (path.display(), target.display());
                refuse!(
                    "Cannot use log directory {name}: {link} is a link to {target}, which does not exist."
                );
            }
        }
        // Apache Kafka reads its configuration as Latin-1, so for `/dé` it may have used `/dÃ©`.
        let latin1: String = name.bytes().map(char::from).collect();
        // In the C locale, Java turns each character outside ASCII into a question mark, as in `/d??`.
        for other in [&latin1, &latin1.replace(|c: char| !c.is_ascii(), "?")] {
            if *other != name && Path::new(other).join(META_PROPERTIES_NAME).exists() {
                refuse!(
                    "Log directory {name} is not formatted, but {other} is. Apache Kafka reads its \
                     configuration as Latin-1 and kept its data there. Make the first a link to the second."
                );
            }
        }
    }
    Ok(())
}
