//! Collects new files, and writes all of them or none. Only their owner can read them, from the first byte
//! on. Nothing that exists is opened, not even through a symbolic link.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use kavka_shell::{ToolError, ToolResult, fail};

enum NewEntry {
    Folder,
    File { text: String, mode: u32 },
}

pub(super) struct NewFiles {
    pub(super) root: PathBuf,
    entries: Vec<(PathBuf, NewEntry)>,
}

impl NewFiles {
    pub(super) fn below(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            entries: Vec::new(),
        }
    }

    pub(super) fn add_folder(&mut self, name: &str) {
        self.entries.push((self.root.join(name), NewEntry::Folder));
    }

    /// A text that begins with `#!` becomes a program.
    pub(super) fn add(&mut self, name: String, text: impl Into<String>) {
        let text = text.into();
        let mode = if text.starts_with("#!") { 0o700 } else { 0o600 };
        self.entries
            .push((self.root.join(name), NewEntry::File { text, mode }));
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.root.join(name).symlink_metadata().is_ok()
    }

    /// Returns `STEM-N` with a number above all that exist, so that the highest is always the newest.
    pub(super) fn next_name(&self, stem: &str) -> ToolResult<String> {
        let last = self.last_number(stem)?.unwrap_or(0);
        Ok(format!("{stem}-{}", last.saturating_add(1)))
    }

    /// The highest N for which `STEM-N` exists.
    pub(super) fn last_number(&self, stem: &str) -> ToolResult<Option<u32>> {
        let numbers = fs::read_dir(&self.root)?.filter_map(|entry| {
            let name = entry.ok()?.file_name().into_string().ok()?;
            name.strip_prefix(stem)?.strip_prefix('-')?.parse::<u32>().ok()
        });
        Ok(numbers.max())
    }

    pub(super) fn shown(&self, name: &str) -> String {
        self.root.join(name).display().to_string()
    }

    pub(super) fn write(&self) -> ToolResult {
        if let Err(error) = DirBuilder::new().recursive(true).mode(0o700).create(&self.root) {
            fail!("Cannot make {}: {error}", self.root.display());
        }
        let mut made = Vec::new();
        for (path, entry) in &self.entries {
            if let Err(error) = make(path, entry, &mut made) {
                for path in made.iter().rev() {
                    let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
                }
                fail!("Cannot make {}: {error}. Nothing was changed.", path.display());
            }
        }
        Ok(())
    }
}

fn make<'a>(path: &'a Path, entry: &NewEntry, made: &mut Vec<&'a Path>) -> io::Result<()> {
    match entry {
        NewEntry::Folder => DirBuilder::new()
            .mode(0o700)
            .create(path)
            .map(|()| made.push(path)),
        NewEntry::File { text, mode } => {
            let mut file = File::options()
                .write(true)
                .create_new(true)
                .mode(*mode)
                .open(path)?;
            made.push(path);
            file.write_all(text.as_bytes())?;
            file.sync_all()
        }
    }
}

pub(super) fn read(path: &Path) -> ToolResult<String> {
    kavka_config::text::read(path)
        .map_err(|error| ToolError::Failed(format!("Cannot read {}: {error}", path.display())))
}
