//! Log levels, and their changes while the node runs (Kafka's `LoggingController`).
//!
//! A logger is `root` or a module, such as `kavka.raft`. As in Kafka, a change lasts until the process ends.

pub mod log_limiter;

use std::collections::BTreeMap;
use std::sync::OnceLock;

use parking_lot::Mutex;
use tracing_subscriber::EnvFilter;

/// Its level applies to every logger that has none of its own.
pub const ROOT: &str = "root";

/// Modules that write log lines.
const MODULES: &[&str] = &[
    "api",
    "cli",
    "client",
    "config",
    "controller",
    "coordinator",
    "io",
    "log",
    "metadata",
    "network",
    "raft",
    "record",
    "replica",
    "server",
];

/// What a level may be set to (`LogLevelConfig.VALID_LOG_LEVELS`), sorted.
pub const LEVELS: [&str; 6] = ["DEBUG", "ERROR", "FATAL", "INFO", "TRACE", "WARN"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLevels {
    root: String,
    by_logger: BTreeMap<String, String>,
    /// Directives for other targets than loggers, such as one file. They are passed on to tracing.
    others: Vec<String>,
    /// The directives that were not understood.
    pub unknown: Vec<String>,
}

impl LogLevels {
    /// Parses directives such as `info,kavka::raft=debug`.
    pub fn parse(directives: &str) -> Self {
        let mut levels = Self {
            root: "INFO".to_owned(),
            by_logger: BTreeMap::new(),
            others: Vec::new(),
            unknown: Vec::new(),
        };
        // Files of environment variables often leave quotes and spaces around a value.
        let directives = directives
            .trim()
            .trim_matches(['"', '\''])
            .split(',')
            .map(str::trim);
        for directive in directives.filter(|directive| !directive.is_empty()) {
            let (target, level) = directive.rsplit_once('=').unwrap_or((ROOT, directive));
            let (target, logger) = (target.trim(), target.trim().replace("::", "."));
            match level_of(level.trim()) {
                Some(level) if is_logger(&logger) => levels.set(&logger, Some(&level.to_uppercase())),
                Some(level) => levels.others.push(format!("{target}={level}")),
                // A bare module name asks for all lines of that module.
                None if level.starts_with("kavka") => levels.others.push(directive.to_owned()),
                None => levels.unknown.push(directive.to_owned()),
            }
        }
        levels
    }

    pub fn filter(&self) -> EnvFilter {
        EnvFilter::new(self.directives())
    }

    /// Every logger with the level in force, `root` last.
    pub fn all(&self) -> Vec<(String, String)> {
        let of = |name: String| {
            let level = self.by_logger.get(&name).unwrap_or(&self.root).clone();
            (name, level)
        };
        let modules = MODULES.iter().map(|module| of(format!("kavka.{module}")));
        modules.chain([(ROOT.to_owned(), self.root.clone())]).collect()
    }

    /// With `None`, the logger follows the root again. The caller has validated both arguments.
    pub fn set(&mut self, logger: &str, level: Option<&str>) {
        match level {
            Some(level) if logger == ROOT => self.root = level.to_owned(),
            Some(level) => {
                self.by_logger.insert(logger.to_owned(), level.to_owned());
            }
            None => {
                self.by_logger.remove(logger);
            }
        }
    }

    fn directives(&self) -> String {
        let root = level_of(&self.root).unwrap_or("info").to_owned();
        let by_logger = self.by_logger.iter().map(|(logger, level)| {
            let level = level_of(level).unwrap_or("info");
            format!("{}={level}", logger.replace('.', "::"))
        });
        let directives: Vec<String> = std::iter::once(root)
            .chain(self.others.iter().cloned())
            .chain(by_logger)
            .collect();
        directives.join(",")
    }
}

pub fn is_logger(name: &str) -> bool {
    name == ROOT
        || name
            .strip_prefix("kavka.")
            .is_some_and(|module| MODULES.contains(&module))
}

/// Translates a level to tracing's name for it.
fn level_of(text: &str) -> Option<&'static str> {
    Some(match text.to_uppercase().as_str() {
        "OFF" | "0" => "off",
        "FATAL" | "ERROR" | "1" => "error",
        "WARN" | "WARNING" | "2" => "warn",
        "INFO" | "3" => "info",
        "DEBUG" | "4" => "debug",
        "TRACE" | "ALL" | "5" => "trace",
        _ => return None,
    })
}

type Reload = Box<dyn Fn(EnvFilter) + Send + Sync>;

struct Loggers {
    levels: Mutex<LogLevels>,
    reload: Reload,
}

static LOGGERS: OnceLock<Loggers> = OnceLock::new();

/// Records the initial levels, and the function that replaces the filter. Only the first call counts.
pub fn install(levels: LogLevels, reload: impl Fn(EnvFilter) + Send + Sync + 'static) {
    let loggers = Loggers {
        levels: Mutex::new(levels),
        reload: Box::new(reload),
    };
    let _ = LOGGERS.set(loggers);
}

pub fn levels() -> LogLevels {
    match LOGGERS.get() {
        Some(loggers) => loggers.levels.lock().clone(),
        None => LogLevels::parse(""),
    }
}

pub fn change(changes: &[(&str, Option<&str>)]) {
    let Some(loggers) = LOGGERS.get() else { return };
    let mut levels = loggers.levels.lock();
    for (logger, level) in changes {
        levels.set(logger, *level);
    }
    (loggers.reload)(levels.filter());
}

#[cfg(test)]
mod telemetry_test {
    use super::*;

    #[test]
    fn levels_of_the_start_are_shown_and_kept_under_changes() {
        let mut levels = LogLevels::parse("warn, kavka::raft=debug,hyper=off,[span]=info");
        let level_of = |levels: &LogLevels, name: &str| {
            let all = levels.all();
            all.into_iter().find(|(logger, _)| logger == name).unwrap().1
        };
        assert_eq!(level_of(&levels, "root"), "WARN");
        assert_eq!(level_of(&levels, "kavka.raft"), "DEBUG");
        assert_eq!(level_of(&levels, "kavka.log"), "WARN");
        levels.set("root", Some("FATAL"));
        levels.set("kavka.raft", None);
        levels.set("kavka.log", Some("TRACE"));
        assert_eq!(level_of(&levels, "kavka.raft"), "FATAL");
        assert_eq!(
            levels.directives(),
            "error,hyper=off,[span]=info,kavka::log=trace"
        );
        assert!(EnvFilter::try_new(levels.directives()).is_ok());
    }

    #[test]
    fn other_spellings_are_understood_and_an_unknown_level_silences_nothing() {
        for (text, directives, unknown) in [
            ("warning", "warn", 0),
            ("\"DEBUG \"", "debug", 0),
            ("ALL", "trace", 0),
            ("FATAL\r", "error", 0),
            ("verbose", "info", 1),
            ("kavka.raft = debug,kavka::log=loud", "info,kavka::raft=debug", 1),
            ("kavka::log", "info,kavka::log", 0),
        ] {
            let levels = LogLevels::parse(text);
            assert_eq!(
                (&*levels.directives(), levels.unknown.len()),
                (directives, unknown),
                "{text}"
            );
        }
    }

    #[test]
    fn loggers_are_the_modules_and_the_root() {
        assert!(is_logger("root") && is_logger("kavka.controller"));
        assert!(!is_logger("kavka.nope") && !is_logger("kafka.server") && !is_logger(""));
    }
}
