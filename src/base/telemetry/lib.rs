//! Log levels, and their changes while the node runs (Kafka's `LoggingController`).
//!
//! A logger is `root`, a module such as `kavka.raft`, or one of Kafka's, which stands for some modules. As in
//! Kafka, a change lasts until the process ends.
//!
//! A *complaint* is a warning that keeps coming, a recent error, or a line whose cause still stands.

pub mod complaints;
pub mod log_limiter;
pub mod log_output;
mod loggers;
pub mod logging;
mod macros;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use parking_lot::Mutex;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

pub use {macros::library_path, macros::library_path_length, tracing, tracing::Level};

/// Its level applies to every logger that has none of its own.
pub const ROOT: &str = "root";

/// These modules can write a line for each request. As with Kafka's default file, they go beyond this level
/// only if their own logger is set.
const INHERITED_LEVELS_MAX: [(&str, &str); 2] =
    [(loggers::AUTHORIZER, "INFO"), (loggers::REQUEST_LOG, "WARN")];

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

#[derive(Clone, Copy, PartialEq, Eq)]
enum HeededLoggers {
    All,
    OfKavka,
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
            // A directive without `=` is a level for the root, or else a bare module name.
            let (target, level) = directive.rsplit_once('=').unwrap_or((ROOT, directive));
            let target = target.trim();
            let logger = target.replace("::", ".");
            match tracing_name(level.trim()) {
                Some(level) if is_logger(&logger) => levels.set(&logger, Some(&level.to_uppercase())),
                Some(level) => levels.others.push(format!("{target}={level}")),
                // For a bare module name, `level` holds that name. It asks for all lines of the module.
                None if level.starts_with("kavka") => levels.others.push(directive.to_owned()),
                None => levels.unknown.push(directive.to_owned()),
            }
        }
        levels
    }

    /// Takes from `text` the levels of those loggers that exist and have no level yet.
    pub(crate) fn add_loggers(&mut self, text: &str) {
        for (logger, level) in Self::parse(text).by_logger {
            self.by_logger.entry(logger).or_insert(level);
        }
    }

    pub fn filter(&self) -> EnvFilter {
        EnvFilter::new(self.directives())
    }

    /// Every logger with the level in force, `root` last.
    /// A logger without a level of its own shows that of the first module that it governs.
    pub fn all(&self) -> Vec<(String, String)> {
        let levels = loggers::all().map(|(name, modules)| {
            let own = self.by_logger.get(&name).map(String::as_str);
            let level = own.unwrap_or_else(|| self.level_of_module(modules[0])).to_owned();
            (name, level)
        });
        levels.chain([(ROOT.to_owned(), self.root.clone())]).collect()
    }

    /// With `None`, the logger inherits its level again. The caller has validated both arguments.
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

    /// Gives the audit trail its present level as its own. It has no logger, so no request can silence it.
    fn pin_audit_level(&mut self) {
        const MODULE: &str = "kavka::activity";
        let is_named = |module| self.others.iter().any(|it| it.split('=').next() == Some(module));
        if !is_named(MODULE) {
            // The bare name of the program asks for all its lines.
            let level =
                tracing_name(self.level_of_module(MODULE)).filter(|_| !is_named(loggers::WHOLE_PROGRAM));
            self.others.push(format!("{MODULE}={}", level.unwrap_or("info")));
        }
    }

    fn level_of_module(&self, module: &str) -> &str {
        self.level_among(module, HeededLoggers::All)
    }

    /// Returns the level of the module's own loggers, of which the one that shows the most counts. If none is
    /// set, the module inherits from its parent, up to the root.
    fn level_among(&self, module: &str, heeded: HeededLoggers) -> &str {
        let own = loggers::all()
            .filter(|(name, _)| heeded == HeededLoggers::All || !loggers::is_of_kafka(name))
            .filter(|(_, modules)| modules.contains(&module))
            .filter_map(|(name, _)| self.by_logger.get(&name))
            .max_by_key(|level| verbosity(level));
        if let Some(level) = own {
            return level;
        }
        // Some modules have their own level in Kafka's default file, so they do not inherit from Kafka's
        // loggers. For example, `kafka=debug` does not reach the controller, but `kavka=debug` does.
        let heeded = match loggers::WITH_OWN_LEVEL.contains(&module) {
            true => HeededLoggers::OfKavka,
            false => heeded,
        };
        let inherited = match module.rsplit_once("::") {
            Some((parent, _)) => self.level_among(parent, heeded),
            None => self.root.as_str(),
        };
        match INHERITED_LEVELS_MAX
            .into_iter()
            .find(|(limited, _)| *limited == module)
        {
            Some((_, max)) if verbosity(inherited) > verbosity(max) => max,
            _ => inherited,
        }
    }

    /// The filter for tracing.
    fn directives(&self) -> String {
        let directive = |module: &str| {
            let level = tracing_name(self.level_of_module(module)).unwrap_or("info");
            format!("{module}={level}")
        };
        // Of two directives for one module, the later one counts.
        let mut directives = vec![tracing_name(&self.root).unwrap_or("info").to_owned()];
        directives.extend(INHERITED_LEVELS_MAX.map(|(module, _)| directive(module)));
        if self.by_logger.keys().any(|name| loggers::is_of_kafka(name)) {
            // Without a directive of their own, these modules would get that of a parent module, which one of
            // Kafka's loggers may have set.
            directives.extend(loggers::WITH_OWN_LEVEL.map(directive));
        }
        directives.extend(self.others.iter().cloned());
        directives.extend(self.modules_of_set_loggers().into_iter().map(directive));
        Vec::from_iter(directives.into_iter().flat_map(loggers::with_console)).join(",")
    }

    fn modules_of_set_loggers(&self) -> BTreeSet<&'static str> {
        loggers::all()
            .filter(|(name, _)| self.by_logger.contains_key(name))
            .flat_map(|(_, modules)| modules.iter().copied())
            .collect()
    }
}

pub fn is_logger(name: &str) -> bool {
    name == ROOT || loggers::all().any(|(logger, _)| logger == name)
}

/// The logger to offer in place of one that does not exist: the same name in another case, or else the
/// closest package above it, or else the root.
pub fn nearest_logger<'a>(name: &str, known: &[&'a str]) -> &'a str {
    let mut packages = std::iter::successors(Some(name), |name| Some(name.rsplit_once('.')?.0));
    let find = |package: &str| {
        known
            .iter()
            .copied()
            .find(|logger| logger.eq_ignore_ascii_case(package))
    };
    packages.find_map(find).unwrap_or(ROOT)
}

fn verbosity(level: &str) -> Option<LevelFilter> {
    tracing_name(level)?.parse().ok()
}

/// Translates a level to tracing's name for it.
fn tracing_name(text: &str) -> Option<&'static str> {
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
    levels.pin_audit_level();
    for (logger, level) in changes {
        levels.set(logger, *level);
    }
    (loggers.reload)(levels.filter());
}

/// Replaces all levels, as log4j does when its file has changed.
pub fn replace(new: LogLevels) {
    let Some(loggers) = LOGGERS.get() else { return };
    let mut levels = loggers.levels.lock();
    *levels = new;
    (loggers.reload)(levels.filter());
}

#[cfg(test)]
mod telemetry_test {
    use super::*;

    /// Leaves out the two directives that are always there.
    fn chosen_directives(levels: &LogLevels) -> String {
        let directives = levels.directives();
        let mut directives: Vec<&str> = directives.split(',').collect();
        directives.drain(1..3);
        directives.join(",")
    }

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
            chosen_directives(&levels),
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
                (&*chosen_directives(&levels), levels.unknown.len()),
                (directives, unknown),
                "{text}"
            );
        }
    }

    #[test]
    fn kafkas_loggers_govern_their_modules() {
        for (text, module, level) in [
            ("kafka.controller=debug", "kavka::controller", "DEBUG"),
            ("kafka=debug,org.apache.kafka=info", "kavka::raft", "DEBUG"),
            ("kafka=debug,kavka.log=warn", "kavka::log::cleaner", "WARN"),
            (
                "kavka.log=debug,kafka.log.LogCleaner=error",
                "kavka::log::cleaner",
                "ERROR",
            ),
            ("trace", loggers::AUTHORIZER, "INFO"),
            ("kavka.api=warn", loggers::AUTHORIZER, "WARN"),
            ("kafka=debug", loggers::REQUEST_LOG, "WARN"),
            ("off,kafka.request.logger=debug", loggers::REQUEST_LOG, "DEBUG"),
        ] {
            assert_eq!(LogLevels::parse(text).level_of_module(module), level, "{text}");
        }
    }

    #[test]
    fn loggers_with_a_level_in_kafkas_file_follow_only_the_root_and_kavkas_loggers() {
        let kafkas =
            "kafka=off,org.apache.kafka=off,kafka.server=off,kafka.server.KafkaApis=off,kafka.log=off";
        for (own, level) in [("info", "info"), ("error", "error"), ("kavka=warn", "warn")] {
            let directives = LogLevels::parse(&format!("{own},{kafkas}")).directives();
            for module in loggers::WITH_OWN_LEVEL {
                let is_capped = module == loggers::REQUEST_LOG && level == "info";
                let level = if is_capped { "warn" } else { level };
                assert!(directives.contains(&format!("{module}={level}")), "{directives}");
                assert!(!directives.contains(&format!("{module}=off")), "{directives}");
            }
        }
    }

    #[test]
    fn loggers_are_the_modules_and_the_root() {
        assert!(is_logger("root") && is_logger("kavka.controller"));
        assert!(!is_logger("kavka.nope") && !is_logger("kafka.nope") && !is_logger(""));
    }
}
