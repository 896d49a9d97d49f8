//! Checks the rules that ARCHITECTURE.md states and that the compiler does not know.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::path::{Path, PathBuf};

const ARCHITECTURE: &str = include_str!("../../../ARCHITECTURE.md");
const COLUMNS_MAX: usize = 110;
const FUNCTION_LINES_MAX: usize = 70;
const FILES_IN_FOLDER_MAX: usize = 25;

/// These must stay pure. Any other file is checked if its header calls it pure.
const PURE_CORES: &[&str] = &[
    "src/base/record/",
    "src/node/coordinators/coordinator/group/assignor/",
    "src/node/coordinators/coordinator/group/classic/",
    "src/node/coordinators/coordinator/group/membership/",
    "src/node/coordinators/coordinator/group/migration/",
    "src/node/coordinators/coordinator/group/offsets/",
    "src/node/coordinators/coordinator/group/shard/",
    "src/base/collections/",
];

const IMPURE_WORDS: &[&str] = &[
    "tokio::",
    "std::fs",
    "std::net",
    "time::Instant",
    "SystemTime",
    "std::thread",
    "fastrand::",
    "Mutex<",
    "RwLock<",
    "async fn",
];

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn rust_files(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            rust_files(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// Relative path and text of every source file, tests left out.
fn sources() -> Vec<(String, String)> {
    let mut paths = Vec::new();
    rust_files(&root().join("src"), &mut paths);
    paths.sort();
    paths
        .into_iter()
        .map(|path| {
            let name = path.strip_prefix(root()).unwrap().to_string_lossy().into_owned();
            (name, fs::read_to_string(&path).unwrap())
        })
        .filter(|(name, _)| !name.ends_with("_test.rs") && !name.ends_with("/test_support.rs"))
        .collect()
}

/// Returns the folders in the table of ARCHITECTURE.md, from the top layer to the bottom.
fn layers() -> Vec<&'static str> {
    let first_cells = ARCHITECTURE.lines().filter_map(|line| line.split('|').nth(1));
    Vec::from_iter(first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)))
}

/// Returns the folder of the crate with this short name.
fn layer_of(name: &str) -> Option<&'static str> {
    let mut layers = layers().into_iter();
    layers.find(|layer| Path::new(layer).ends_with(name))
}

/// A `mod.rs` or a task may say that other files are pure. A file claims it for itself with a capital letter.
fn calls_itself_pure(text: &str) -> bool {
    let mut header = text.lines().take_while(|line| line.starts_with("//!"));
    header.any(|line| line.contains("Pure"))
}

/// Text without line comments, so that prose may name anything.
fn code_of(text: &str) -> String {
    text.lines()
        .map(|line| line.split("//").next().unwrap_or(""))
        .collect::<Vec<_>>()
        .join("\n")
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '_')
}

fn fail_with(what: &str, offences: Vec<String>) {
    assert!(offences.is_empty(), "{what}:\n  {}", offences.join("\n  "));
}

#[test]
fn every_file_begins_with_its_purpose() {
    let offences = sources()
        .into_iter()
        .filter(|(_, text)| !text.starts_with("//!"))
        .map(|(name, _)| name)
        .collect();
    fail_with("files without a `//!` header that says what they own", offences);
}

/// A slow test that is renamed would return to the README's command unnoticed.
#[test]
fn slow_tests_exist() {
    let mut paths = Vec::new();
    rust_files(&root().join("src"), &mut paths);
    rust_files(&root().join("tests/it"), &mut paths);
    let code = String::from_iter(paths.iter().map(|path| fs::read_to_string(path).unwrap()));
    let names = BTreeSet::from_iter(words(&code));
    let list = fs::read_to_string(root().join("tests/slow-tests.txt")).unwrap();
    let is_unknown = |line: &&str| !line.split_terminator("::").all(|name| names.contains(name));
    let lines = list.lines().filter(|line| !line.starts_with('#'));
    let offences = lines.filter(is_unknown).map(str::to_owned).collect();
    fail_with("lines of tests/slow-tests.txt that name no test", offences);
}

/// Returns the folders of the crates that the manifest of `folder` names, also for its tests.
fn dependencies_of(folder: &str) -> Vec<&'static str> {
    let manifest = fs::read_to_string(root().join(format!("src/{folder}/Cargo.toml"))).unwrap_or_default();
    let names = manifest
        .lines()
        .filter_map(|line| line.strip_prefix("kavka-")?.split(['.', ' ']).next());
    Vec::from_iter(names.filter_map(|name| layer_of(&name.replace('-', "_"))))
}

/// The compiler lets a crate import only what its manifest names. This keeps the map true to the manifests.
#[test]
fn imports_point_down_only() {
    let layers = layers();
    let mut offences = Vec::new();
    for (name, _) in sources() {
        let folder = name["src/".len()..].strip_suffix("lib.rs");
        let Some(folder) = folder.filter(|it| !it.is_empty()) else {
            continue;
        };
        let own = layers.iter().position(|layer| *layer == folder);
        let above = &layers[..own.unwrap_or_else(|| panic!("ARCHITECTURE.md lacks {folder}"))];
        let upward = dependencies_of(folder)
            .into_iter()
            .filter(|it| above.contains(it));
        offences.extend(upward.map(|name| format!("{folder} depends on {name}")));
    }
    fail_with(
        "dependencies that point up: hand the value in, or move it down",
        offences,
    );
}

/// The tools work with any Kafka cluster, so they know a node only by its requests.
#[test]
fn tools_import_nothing_of_the_inside_of_a_node() {
    let mut tools = layers();
    tools.retain(|it| it.starts_with("operations/") || it.starts_with("schemas/"));
    assert!(tools.contains(&"operations/console/"));
    let mut offences = Vec::new();
    for tool in tools {
        let forbidden = dependencies_of(tool)
            .into_iter()
            .filter(|it| it.starts_with("node/"));
        offences.extend(forbidden.map(|name| format!("{tool} depends on {name}")));
    }
    fail_with(
        "tools that depend on the node: move the item to concepts/",
        offences,
    );
}

/// A comment defines a word of kavka's own by setting it in italics.
#[test]
fn each_word_is_defined_once_and_in_a_map() {
    let (mut places, mut offences) = (BTreeMap::new(), Vec::new());
    for (name, text) in sources() {
        for comment in text
            .lines()
            .map(str::trim_start)
            .filter(|line| line.starts_with("//"))
        {
            let prose = String::from_iter(comment.split('`').step_by(2));
            for (word, _) in prose.split(" *").skip(1).filter_map(|rest| rest.split_once('*')) {
                if !word.starts_with(char::is_alphabetic) {
                    continue;
                }
                if !comment.starts_with("//!") || !(name.ends_with("/mod.rs") || name.ends_with("/lib.rs")) {
                    offences.push(format!(
                        "{name}: {word} belongs in the header of a mod.rs or lib.rs"
                    ));
                }
                let singular = word.to_lowercase().trim_end_matches('s').to_owned();
                if let Some(first) = places.insert(singular, name.clone()) {
                    offences.push(format!("{name}: {word} is defined in {first} too"));
                }
            }
        }
    }
    assert!(places.contains_key("parked"));
    fail_with("words of our own", offences);
}

/// The compiler takes each public item for used, so it finds dead code only among the others. A method of a
/// type that is not public may be `pub`, because no other crate can reach it.
#[test]
fn public_items_are_used_by_another_crate() {
    let mut paths = Vec::new();
    for folder in ["src", "tests", "benches"] {
        rust_files(&root().join(folder), &mut paths);
    }
    let mut crates = BTreeMap::<&Path, String>::new();
    for path in &paths {
        let is_crate = |folder: &&Path| folder.join("Cargo.toml").exists() || folder.ends_with("codegen");
        let folder = path.ancestors().find(is_crate);
        *crates.entry(folder.unwrap()).or_default() += &code_of(&fs::read_to_string(path).unwrap());
    }
    let mut users = HashMap::<&str, usize>::new();
    for word in crates.values().flat_map(|code| BTreeSet::from_iter(words(code))) {
        *users.entry(word).or_default() += 1;
    }
    // The root has `embedded`, which is for programs. No crate depends on the simulation or a build script.
    let is_exempt = |folder: &Path| {
        !folder.starts_with(root().join("src")) || folder.ends_with("sim") || folder.ends_with("codegen")
    };
    let keywords = ["async", "const", "fn", "static", "unsafe"];
    let mut offences = Vec::new();
    for (folder, code) in crates.iter().filter(|(folder, _)| !is_exempt(folder)) {
        let after = |start| code.split(start).skip(1).filter_map(|rest| words(rest).next());
        let private_types = BTreeSet::from_iter(
            [") struct ", ") enum ", "\nstruct ", "\nenum "]
                .into_iter()
                .flat_map(after),
        );
        let mut is_reachable = true;
        for line in code.lines() {
            if line.starts_with("impl") || line == "}" {
                is_reachable = !words(line).any(|word| private_types.contains(word));
            }
            let item = line.trim_start().strip_prefix("pub ").unwrap_or_default();
            let name = words(item)
                .find(|word| !keywords.contains(word))
                .unwrap_or_default();
            let is_for_macros = || code.contains(&format!("$crate::{name}"));
            if is_reachable && words(item).next() != Some(name) && users[name] == 1 && !is_for_macros() {
                offences.push(format!("{}: pub {item}", folder.display()));
            }
        }
    }
    fail_with("functions and constants that should be `pub(crate)`", offences);
}

#[test]
fn pure_files_name_no_outside_world() {
    let mut offences = Vec::new();
    for (name, text) in sources() {
        if !calls_itself_pure(&text) && !PURE_CORES.iter().any(|pure| name.starts_with(pure)) {
            continue;
        }
        let code = code_of(&text);
        for word in IMPURE_WORDS {
            if code.contains(word) {
                offences.push(format!(
                    "{name} names {word}: hand in the value (now, random bytes) instead"
                ));
            }
        }
    }
    fail_with("pure files that reach outside", offences);
}

/// A thread that the simulation does not run would make its seeds unrepeatable.
#[test]
fn nodes_start_blocking_work_through_one_door() {
    let not_simulated = [
        "src/operations/balance/",
        "src/cli/",
        "src/operations/console/",
        "src/base/client/names.rs",
        "src/base/client/sasl.rs",
        "src/embedded/",
        "src/base/io/",
        "src/base/metrics/",
        "src/node/router/network/",
        "src/base/security/",
        "src/testing/sim/",
        "src/base/telemetry/log_output.rs",
        "src/operations/tools/",
    ];
    let mut offences = Vec::new();
    for (name, text) in sources() {
        let code = code_of(text.split("#[cfg(test)]\nmod ").next().unwrap());
        for word in [
            "thread::Builder",
            "thread::spawn",
            "task::spawn_blocking",
            "task::block_in_place",
        ] {
            if code.contains(word) && !not_simulated.iter().any(|path| name.starts_with(path)) {
                offences.push(format!("{name} names {word}"));
            }
        }
    }
    fail_with("blocking work that bypasses io::threads", offences);
}

/// `scripts/test-platforms` finds a call that macOS lacks, but not a path. The image is always Linux.
#[test]
fn only_the_platform_folder_depends_on_linux() {
    let exempt = ["src/base/io/platform/", "src/cli/docker/", "src/testing/sim/"];
    let mut offences = Vec::new();
    for (name, text) in sources() {
        for word in ["\"/proc", "target_os", "target_env"] {
            if code_of(&text).contains(word) && !exempt.iter().any(|path| name.starts_with(path)) {
                offences.push(format!("{name} names {word}"));
            }
        }
    }
    fail_with("code for Linux that bypasses io::platform", offences);
}

#[test]
fn pure_list_names_files_that_exist() {
    let offences = PURE_CORES
        .iter()
        .filter(|pure| !root().join(pure).exists())
        .map(|pure| pure.to_string())
        .collect();
    fail_with("entries of PURE_CORES without a file", offences);
}

#[test]
fn comment_lines_fit_the_page() {
    let mut paths = Vec::new();
    rust_files(&root().join("src"), &mut paths);
    rust_files(&root().join("tests/it"), &mut paths);
    let mut offences = Vec::new();
    for path in paths {
        for (index, line) in fs::read_to_string(&path).unwrap().lines().enumerate() {
            if line.trim_start().starts_with("//") && line.chars().count() > COLUMNS_MAX {
                offences.push(format!("{}:{}", path.display(), index + 1));
            }
        }
    }
    fail_with("comment lines over 110 columns", offences);
}

#[test]
fn architecture_is_one_page_whose_paths_exist() {
    assert!(ARCHITECTURE.lines().count() <= 80);
    assert!(
        ARCHITECTURE
            .lines()
            .all(|line| line.chars().count() <= COLUMNS_MAX)
    );
    let missing = ARCHITECTURE.split('`').filter(|path| {
        let (name, rest) = path.split_once('/').unwrap_or_default();
        let file = layer_of(name).map(|layer| root().join("src").join(layer).join(rest));
        !name.is_empty() && file.is_some_and(|file| !file.exists())
            || layers().contains(path) && !root().join("src").join(path).exists()
    });
    fail_with(
        "paths in ARCHITECTURE.md without a file",
        missing.map(str::to_owned).collect(),
    );
}

#[test]
fn files_stay_readable() {
    let offences = sources()
        .into_iter()
        .filter_map(|(name, text)| {
            let lines = text.lines().count();
            (lines > 1000).then(|| format!("{name}: {lines} lines; cut it by concept"))
        })
        .collect();
    fail_with("files over 1,000 lines", offences);
}

/// rustfmt ends a function with a brace at the indentation of its first line.
#[test]
fn functions_fit_the_page() {
    let mut offences = Vec::new();
    for (name, text) in sources() {
        let code = code_of(text.split("#[cfg(test)]\nmod ").next().unwrap());
        let lines = Vec::from_iter(code.lines());
        for (index, line) in lines.iter().enumerate() {
            if !line.split(' ').any(|word| word == "fn") {
                continue;
            }
            let end = format!("{}}}", &line[..line.len() - line.trim_start().len()]);
            let mut rest = lines[index..]
                .iter()
                .skip_while(|line| !line.ends_with(['{', '}', ';']));
            let has_body = rest.next().is_some_and(|line| line.ends_with('{'));
            let length = rest.take_while(|line| **line != end).count();
            if has_body && length > FUNCTION_LINES_MAX {
                offences.push(format!("{name}:{}: {length} lines", index + 1));
            }
        }
    }
    fail_with("functions whose bodies have over 70 lines", offences);
}

/// The generated messages are exempt, because they have Kafka's names. A `pub use` may keep an old name.
#[test]
fn types_are_imported_by_their_own_names() {
    let mut offences = Vec::new();
    for (name, text) in sources() {
        for statement in code_of(&text).split(';').map(str::trim) {
            let is_ours = ["use crate::", "use super::", "use kavka_"]
                .iter()
                .any(|start| statement.starts_with(start));
            let mut aliases = statement.split(" as ").skip(1);
            let renames_type = aliases.any(|alias| alias.starts_with(char::is_uppercase));
            if is_ours && renames_type && !statement.starts_with("use kavka_protocol::") {
                offences.push(format!("{name}: {statement}"));
            }
        }
    }
    fail_with("types with a second name: rename the definition", offences);
}

#[test]
fn folders_stay_small() {
    let mut counts = BTreeMap::<String, usize>::new();
    for (name, _) in sources() {
        let (folder, file) = name.rsplit_once('/').unwrap();
        *counts.entry(folder.to_owned()).or_default() += usize::from(!file.starts_with("test_"));
    }
    let offences = counts
        .into_iter()
        .filter(|(_, count)| *count > FILES_IN_FOLDER_MAX)
        .map(|(folder, count)| format!("{folder}: {count} files; cut it into folders that name their jobs"))
        .collect();
    fail_with("folders with over 25 files, tests apart", offences);
}

#[test]
fn no_leftovers() {
    let mut offences = Vec::new();
    for (name, text) in sources() {
        for word in ["FIXME", "XXX", "todo!(", "unimplemented!(", "not implemented"] {
            if text.contains(word) {
                offences.push(format!("{name}: {word}"));
            }
        }
        if name.starts_with("src/node/router/api/") && code_of(&text).contains(".unwrap()") {
            offences.push(format!("{name}: unwrap on what a client sends"));
        }
    }
    fail_with("leftovers", offences);
}

#[test]
fn no_place_of_ours_is_named() {
    let mut offences = Vec::new();
    for (name, text) in sources() {
        for word in ["/work/", "/root/", "/home/"] {
            if text.contains(word) {
                offences.push(format!("{name}: {word}"));
            }
        }
    }
    fail_with("machine paths", offences);
}

/// Returns the first name of each path in the import tree at the start of `text`. `pipeline` and `super` are
/// passed over, because the files of the machinery all have different names.
fn first_names(text: &str) -> Vec<&str> {
    let text = text.trim_start();
    let Some(group) = text.strip_prefix('{') else {
        let is_in_name = |letter: char| letter.is_alphanumeric() || "_*".contains(letter);
        let (name, rest) = text.split_at(text.find(|letter| !is_in_name(letter)).unwrap_or(text.len()));
        return match (name, rest.strip_prefix("::")) {
            ("pipeline" | "super", Some(rest)) => first_names(rest),
            _ => vec![name],
        };
    };
    let (mut names, mut depth) = (first_names(group), 0);
    for (index, letter) in group.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => names.extend(first_names(&group[index + 1..])),
            _ => {}
        }
    }
    names
}

/// Returns each file of `api/` and `api/pipeline/` with the modules of `api/` that it imports. A name that
/// `api/lib.rs` re-exports stands for the module that it comes from.
fn imports_of_the_machinery() -> BTreeMap<String, BTreeSet<String>> {
    let map = code_of(&fs::read_to_string(root().join("src/node/router/api/lib.rs")).unwrap());
    let mut origins = BTreeMap::new();
    for export in map.split(" use ").skip(1) {
        let (module, rest) = export.split_once("::").unwrap();
        origins.extend(first_names(rest).into_iter().map(|name| (name, module)));
    }
    let mut imports = BTreeMap::new();
    for (name, text) in sources() {
        let (folder, file) = name.rsplit_once('/').unwrap();
        if !["src/node/router/api", "src/node/router/api/pipeline"].contains(&folder)
            || ["lib.rs", "mod.rs"].contains(&file)
        {
            continue;
        }
        let code = code_of(text.split("#[cfg(test)]\nmod ").next().unwrap()).replace("crate::", "super::");
        let names = code.split("super::").skip(1).flat_map(first_names);
        let modules = names.map(|name| origins.get(name).unwrap_or(&name).to_string());
        imports.insert(file.trim_end_matches(".rs").to_owned(), modules.collect());
    }
    imports
}

#[test]
fn api_machinery_imports_in_no_circle() {
    let mut left = imports_of_the_machinery();
    assert!(left["router"].contains("table") && left["throttling"].contains("context"));
    // Only a circle remains if the files are taken away that import none of the rest, or that none imports.
    while let Some(file) = left.keys().find(|file| {
        !left[*file].iter().any(|import| left.contains_key(import))
            || !left.values().any(|imports| imports.contains(*file))
    }) {
        left.remove(&file.clone());
    }
    fail_with(
        "files of api/ that import each other in a circle",
        left.into_keys().collect(),
    );
}

#[test]
fn only_the_table_imports_handlers() {
    let is_handlers =
        |module: &str| !module.is_empty() && root().join("src/node/router/api").join(module).is_dir();
    let mut offences = Vec::new();
    for (file, imports) in imports_of_the_machinery() {
        for import in imports
            .iter()
            .filter(|import| *import == "*" || is_handlers(import))
        {
            if file != "table" {
                offences.push(format!("{file}.rs imports {import}"));
            }
        }
    }
    fail_with("machinery of api/ that imports handlers", offences);
}

/// Each row of the router table has its file, which says first what it serves: `//! Name (key n), versions
/// a-b`.
#[test]
fn api_files_open_with_key_and_versions() {
    let sources = sources();
    let mut offences = Vec::new();
    for row in kavka_api::table::TABLE {
        let versions = match row.min_version == row.max_version {
            true => format!("version {}", row.min_version),
            false => format!("versions {}-{}", row.min_version, row.max_version),
        };
        let wanted = format!("//! {} (key {}), {versions}", row.key.name(), row.key.code());
        let file = snake_case(row.key.name());
        let is_handler =
            |name: &str| name.starts_with("src/node/router/api/") && name.ends_with(&format!("/{file}.rs"));
        let found = sources.iter().find(|(name, _)| is_handler(name));
        if !found.is_some_and(|(_, text)| text.starts_with(&wanted)) {
            offences.push(format!(
                "no {file}.rs in src/node/router/api/ begins with `{wanted}`"
            ));
        }
    }
    fail_with("api files against the router table", offences);
}

fn snake_case(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !text.is_empty() {
            text.push('_');
        }
        text.push(letter.to_ascii_lowercase());
    }
    text
}
