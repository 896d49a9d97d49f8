//! Checks that the manual's links lead somewhere, that the pages and the tests which are named exist, that
//! the index is whole, and that each page stays short and tells no history.

use std::fs;
use std::path::{Path, PathBuf};

const PAGE_WORDS_MAX: usize = 3_000;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files_below(&path));
        } else {
            found.push(path);
        }
    }
    found
}

fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension().is_some_and(|extension| extension == wanted)
}

/// Other folders are left out, because builds and downloads put foreign pages there.
fn pages() -> Vec<PathBuf> {
    let top = fs::read_dir(root()).unwrap();
    let mut paths: Vec<PathBuf> = top.map(|entry| entry.unwrap().path()).collect();
    for folder in ["benches", "docs", "tests/golden"] {
        paths.extend(files_below(&root().join(folder)));
    }
    paths.extend(["compat-tests", "tests"].map(|folder| root().join(folder).join("README.md")));
    paths.retain(|path| has_extension(path, "md"));
    paths
}

/// The README and the pages in `docs`.
fn manual() -> Vec<PathBuf> {
    let mut manual = files_below(&root().join("docs"));
    manual.retain(|path| has_extension(path, "md"));
    assert!(!manual.is_empty(), "no page was found");
    manual.push(root().join("README.md"));
    manual
}

/// Returns the lines that are not in a fenced block of code.
fn prose_lines(text: &str) -> Vec<&str> {
    let mut is_code = false;
    let mut lines = Vec::new();
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            is_code = !is_code;
        } else if !is_code {
            lines.push(line);
        }
    }
    lines
}

/// Returns the targets of the links that name no other site.
fn relative_links(text: &str) -> Vec<String> {
    let prose = prose_lines(text).join("\n");
    let without_code: String = prose.split('`').step_by(2).collect();
    without_code
        .split("](")
        .skip(1)
        .filter_map(|rest| rest.split_once(')'))
        .map(|(target, _)| target.to_owned())
        .filter(|target| !target.contains("://"))
        .collect()
}

/// An anchor is a heading in lower case, without its punctuation and with hyphens for its spaces.
fn anchors(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for line in prose_lines(text) {
        if line.starts_with('#') {
            let mut anchor = line.trim_start_matches('#').trim().to_lowercase();
            anchor.retain(|letter| letter.is_alphanumeric() || " -_".contains(letter));
            found.push(anchor.replace(' ', "-"));
        }
    }
    found
}

fn leads_somewhere(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() {
        page.to_path_buf()
    } else {
        page.parent().unwrap().join(file)
    };
    if anchor.is_empty() {
        return target.exists();
    }
    fs::read_to_string(target).is_ok_and(|text| anchors(&text).iter().any(|found| found == anchor))
}

/// Returns each path from `prefix` on that the text names.
fn named_paths<'a>(text: &'a str, prefix: &str) -> Vec<&'a str> {
    let ends_path = |letter: char| !letter.is_ascii_alphanumeric() && !"/._-".contains(letter);
    let mut found = Vec::new();
    for (start, _) in text.match_indices(prefix) {
        let path = text[start..].split(ends_path).next().unwrap();
        found.push(path.trim_end_matches('.'));
    }
    found
}

#[test]
fn links_and_anchors_are_found_outside_of_code() {
    let text = "## Java's `a.b`\n[x](a.md#b) `[y](c)` [z](https://d)\n```sh\n# [e](f)\n```\n";
    assert_eq!(relative_links(text), ["a.md#b"]);
    assert_eq!(anchors(text), ["javas-ab"]);
    assert_eq!(named_paths("See docs/a/b.md.", "docs/"), ["docs/a/b.md"]);

    let readme = root().join("README.md");
    assert!(leads_somewhere(&readme, "#kavka"));
    assert!(!leads_somewhere(&readme, "#no-such-heading"));
    assert!(!leads_somewhere(&readme, "docs/no-such-page.md"));
}

#[test]
fn every_relative_link_leads_to_a_file_and_a_heading() {
    let mut checked = 0;
    let mut broken = Vec::new();
    for page in pages() {
        for link in relative_links(&fs::read_to_string(&page).unwrap()) {
            checked += 1;
            if !leads_somewhere(&page, &link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(checked > 100, "only {checked} links were found");
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn every_page_that_the_code_names_exists() {
    let mut checked = 0;
    let mut missing = Vec::new();
    for file in files_below(&root().join("src")) {
        let bytes = fs::read(&file).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        for path in named_paths(&text, "docs/") {
            checked += 1;
            if path.ends_with(".md") && !root().join(path).is_file() {
                missing.push(format!("{}: {path}", file.display()));
            }
        }
    }
    assert!(checked > 0, "the code names no page");
    assert!(missing.is_empty(), "missing pages:\n{}", missing.join("\n"));
}

#[test]
fn every_source_file_in_the_recipes_exists() {
    let text = fs::read_to_string(root().join("CONTRIBUTING.md")).unwrap();
    let paths = named_paths(&text, "src/");
    assert!(!paths.is_empty());
    for path in paths {
        assert!(path.contains("FOLDER") || root().join(path).exists(), "{path}");
    }
}

#[test]
fn each_page_of_the_manual_stays_short() {
    let mut too_long = Vec::new();
    for page in manual() {
        let words = fs::read_to_string(&page).unwrap().split_whitespace().count();
        if words > PAGE_WORDS_MAX {
            too_long.push(format!("{}: {words}", page.display()));
        }
    }
    assert!(
        too_long.is_empty(),
        "cut or split these pages to {PAGE_WORDS_MAX} words:\n{}",
        too_long.join("\n")
    );
}

/// So each page is two links from the README.
#[test]
fn the_index_links_to_each_page() {
    let index = root().join("docs/README.md");
    let links = relative_links(&fs::read_to_string(&index).unwrap());
    let mut missing = manual();
    missing.retain(|page| page.starts_with(root().join("docs")) && *page != index);
    missing.retain(|page| !links.iter().any(|link| root().join("docs").join(link) == *page));
    assert!(missing.is_empty(), "the index lacks {missing:#?}");
}

/// A promise is followed by a comment with the path of its test, and a text by which to find the test there.
#[test]
fn every_test_that_a_promise_names_exists() {
    let mut checked = 0;
    let mut missing = Vec::new();
    for page in manual().into_iter().chain([root().join("CHANGELOG.md")]) {
        for rest in fs::read_to_string(&page).unwrap().split("<!-- test: ").skip(1) {
            let (comment, _) = rest.split_once(" -->").unwrap();
            let (file, name) = comment.split_once(' ').unwrap();
            checked += 1;
            if !fs::read_to_string(root().join(file)).is_ok_and(|text| text.contains(name)) {
                missing.push(format!("{}: {comment}", page.display()));
            }
        }
    }
    assert!(checked > 100, "only {checked} tests were named");
    assert!(missing.is_empty(), "missing tests:\n{}", missing.join("\n"));
}

#[test]
fn only_the_changelog_names_earlier_releases() {
    let changelog = fs::read_to_string(root().join("CHANGELOG.md")).unwrap();
    let headings = changelog.lines().filter_map(|line| line.strip_prefix("## "));
    let earlier = Vec::from_iter(headings.skip(1));
    assert!(earlier.contains(&"0.3.0"), "{earlier:?}");
    let mut found = Vec::new();
    for page in manual() {
        let text = fs::read_to_string(&page).unwrap();
        let numbers = text.split(|letter: char| !letter.is_ascii_digit() && letter != '.');
        if numbers
            .into_iter()
            .any(|number| earlier.contains(&number.trim_end_matches('.')))
        {
            found.push(page);
        }
    }
    assert!(
        found.is_empty(),
        "these pages name an earlier release: {found:#?}"
    );
}
