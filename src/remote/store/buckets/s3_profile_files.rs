//! Finds and reads the files of AWS profiles, `~/.aws/credentials` and `~/.aws/config`.

use std::path::{Path, PathBuf};

use super::clients::{CredentialsFile, Recipe};

/// kavka's image sets this to the home in Apache Kafka's, where credentials are mounted. Its own home is `/`.
const SECOND_HOME: &str = "KAVKA_SECOND_HOME";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Reading {
    /// As in Amazon's library for Java: `~/` is the home, a comment may follow a value, repeated sections are
    /// merged, and the last value of a key counts.
    Amazon,
    /// As in the release a76a609: only `HOME` names the home, and the first section's first value counts.
    Literal,
}

impl Reading {
    pub(super) fn file_at(self, recipe: &Recipe, path: &str) -> Option<CredentialsFile> {
        match path.strip_prefix("~/") {
            Some(path) if self == Self::Amazon => self.file_in_home(recipe, path),
            _ => CredentialsFile::read(Path::new(path)).ok(),
        }
    }

    pub(super) fn file_in_home(self, recipe: &Recipe, path: &str) -> Option<CredentialsFile> {
        let read = |home: &Path| CredentialsFile::read(&home.join(path)).ok();
        let named = recipe.variable("HOME").map(PathBuf::from);
        if self == Self::Literal {
            return read(&named?);
        }
        let of_jvm = || recipe.property("user.home").map(PathBuf::from);
        let home = named.or_else(of_jvm).or_else(std::env::home_dir);
        home.and_then(|home| read(&home))
            .or_else(|| read(Path::new(recipe.variable(SECOND_HOME)?)))
    }

    /// Returns the value of a key in the section `[heading]`.
    pub(super) fn value_in<'a>(self, text: &'a str, heading: &str, key: &str) -> Option<&'a str> {
        let (mut is_inside, mut found) = (false, None);
        for line in text.lines().map(str::trim) {
            if let Some(rest) = line.strip_prefix('[') {
                if is_inside && self == Self::Literal {
                    break;
                }
                let name = rest.split_once(']').map(|(name, _)| name.split_whitespace());
                is_inside = name.is_some_and(|words| words.eq(heading.split_whitespace()));
            } else if is_inside
                && let Some((name, value)) = line.split_once('=')
                && name.trim().eq_ignore_ascii_case(key)
            {
                if self == Self::Literal {
                    return Some(value);
                }
                let comments = [" #", " ;", "\t#", "\t;"]
                    .iter()
                    .filter_map(|start| value.find(start));
                found = value.get(..comments.min().unwrap_or(value.len()));
            }
        }
        found
    }
}
