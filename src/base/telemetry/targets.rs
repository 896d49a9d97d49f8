//! Lets a directive name a module without its folder, as `kavka::api::produce` for `api/records/produce.rs`.
//!
//! A directive is one entry of a log filter, such as `kavka::raft=debug`. Programs and the `KAVKA_LOG` values
//! of operators know the modules by the paths without the folders.

/// The folders that a directive may leave out, by their layers. A layer is a top-level module.
const FOLDERS: &[(&str, &[&str])] = &[
    (
        "api",
        &[
            "cluster",
            "configs",
            "groups",
            "pipeline",
            "quorum",
            "records",
            "security",
            "topics",
            "transactions",
        ],
    ),
    ("config", &["java"]),
    (
        "controller",
        &[
            "nodes",
            "partitions",
            "runtime",
            "security",
            "settings",
            "topic_admin",
        ],
    ),
    ("metadata", &["lifecycle"]),
    ("raft", &["files", "machine", "network", "runtime"]),
    (
        "replica",
        &["hosting", "isr", "leaderless", "log_dirs", "sessions", "waiting"],
    ),
];

/// Released versions logged the console under this path.
const OLD_CONSOLE: &str = "kavka::cli::tools::console";

/// Returns a copy of the directive for each folder of its layer, and then the directive itself. A copy with a
/// folder that does not hold the module matches nothing, and so does no harm.
pub(super) fn in_all_folders(directive: &str) -> Vec<String> {
    let mut directives = Vec::new();
    if let Some((layer, rest)) = directive
        .strip_prefix("kavka::")
        .and_then(|path| path.split_once("::"))
        && let Some((_, folders)) = FOLDERS.iter().find(|(name, _)| *name == layer)
    {
        directives.extend(
            folders
                .iter()
                .map(|folder| format!("kavka::{layer}::{folder}::{rest}")),
        );
    }
    directives.push(directive.to_owned());
    directives
}

/// Returns the directive. If the directive selects `OLD_CONSOLE`, a copy for `kavka::console` comes first.
pub(super) fn with_console(directive: String) -> impl Iterator<Item = String> {
    let (path, level) = directive.split_at(directive.find('=').unwrap_or(directive.len()));
    // `rest` is the part of the path below the console. The parents of the old path select all of it.
    let rest = match path {
        "kavka::cli" | "kavka::cli::tools" => Some(""),
        _ => path.strip_prefix(OLD_CONSOLE),
    };
    let copy = rest.map(|rest| format!("kavka::console{rest}{level}"));
    copy.into_iter().chain([directive])
}

#[cfg(test)]
mod targets_test {

    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;
    use crate::LogLevels;

    fn shows_debug(directives: &str, target: &str) -> bool {
        let filter: Targets = LogLevels::parse(directives).directives().parse().unwrap();
        filter.would_enable(target, &Level::DEBUG)
    }

    #[test]
    fn directive_without_the_folder_selects_its_module_and_no_other() {
        let (produce, fetch) = ("kavka::api::records::produce", "kavka::api::records::fetch");
        for directives in [
            "kavka::api::produce=debug",
            "kavka::api::produce",
            "debug,kavka::api::fetch=warn",
        ] {
            assert!(shows_debug(directives, produce), "{directives}");
            assert!(!shows_debug(directives, fetch), "{directives}");
        }
        let reconcile = "kavka::replica::hosting::reconcile";
        assert!(shows_debug(
            "kafka=warn,kavka::replica::reconcile=debug",
            reconcile
        ));
    }

    #[test]
    fn console_is_selected_by_its_old_path() {
        for old in ["kavka::cli", OLD_CONSOLE, "kavka::cli::tools::console::gate"] {
            assert!(
                shows_debug(&format!("{old}=debug"), "kavka::console::gate::entrance"),
                "{old}"
            );
        }
        assert!(!shows_debug("kavka::cli::docker=debug", "kavka::console"));
    }

    #[test]
    fn every_module_in_the_folders_is_selected_by_both_of_its_paths() {
        let source = kavka_test_support::repository().join("src");
        for (layer, folders) in FOLDERS {
            for folder in *folders {
                for entry in std::fs::read_dir(source.join(layer).join(folder)).unwrap() {
                    let path = entry.unwrap().path();
                    let module = path.file_stem().unwrap().to_str().unwrap();
                    let target = format!("kavka::{layer}::{folder}::{module}");
                    assert!(
                        shows_debug(&format!("kavka::{layer}::{module}=debug"), &target),
                        "{target}"
                    );
                    assert!(shows_debug(&format!("{target}=debug"), &target), "{target}");
                }
            }
        }
    }
}
