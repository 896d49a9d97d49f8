//! Lists the regular files below a folder. It holds one open folder for each level, and the longest key
//! bounds the levels.

use std::fs::File;
use std::io::{self, ErrorKind};

use rustix::fs::{Dir, FileType};

use super::folders::{Folders, open_folder, type_of};
use super::writing::is_unfinished;
use crate::is_plain_key;

const PAGE_KEYS: usize = 1000;

/// The folders that are being read, the innermost last, each with the beginning of its keys.
pub(super) struct Listing(Vec<(String, Dir)>);

/// What has been deleted is not listed. Any other error ends the listing, which must not seem complete.
fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl Listing {
    pub(super) fn begin(root: &File, folder: &str) -> io::Result<Self> {
        let opened = Folders::open(root, folder).and_then(|folders| Ok(Dir::read_from(folders.innermost())?));
        let first = unless_gone(opened)?.map(|entries| (folder.to_owned(), entries));
        Ok(Self(Vec::from_iter(first)))
    }

    /// The page is empty only at the end.
    pub(super) fn next_page(&mut self) -> io::Result<Vec<String>> {
        let mut keys = Vec::new();
        while keys.len() < PAGE_KEYS
            && let Some((folder, entries)) = self.0.last_mut()
        {
            let Some(entry) = entries.next().transpose()? else {
                self.0.pop();
                continue;
            };
            let name = entry.file_name().to_str().unwrap_or_default();
            let key = format!("{folder}{name}");
            // The top of a volume has `lost+found`, which only root may read.
            if !is_plain_key(&key) || is_unfinished(name) || key == "lost+found" {
                continue;
            }
            let file_type = match entry.file_type() {
                FileType::Unknown => unless_gone(type_of(entries.fd()?, name))?,
                known => Some(known),
            };
            if file_type == Some(FileType::RegularFile) {
                keys.push(key);
            } else if file_type == Some(FileType::Directory)
                && let Some(inner) = unless_gone(open_folder(entries.fd()?, name))?
            {
                self.0.push((key + "/", Dir::new(inner)?));
            }
        }
        Ok(keys)
    }
}
