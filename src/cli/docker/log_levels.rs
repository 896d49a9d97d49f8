//! Reads the levels from a mounted file of log4j. Its appenders mean nothing here: the log goes to stdout.
//!
//! kavka takes its levels from two environment variables. So the file's levels are turned into these, and the
//! process restarts itself with them.

use std::path::Path;

use yaml_rust2::{Yaml, YamlLoader};

use super::Settings;
use kavka_config::properties;
use kavka_telemetry::logging::{LOGGERS_VARIABLE, ROOT_LEVEL_VARIABLE};

/// The names in Apache Kafka 4 and in earlier releases.
pub(super) const FILES: [&str; 2] = ["log4j2.yaml", "log4j.properties"];

#[derive(Debug, Default)]
pub(super) struct Levels {
    root: Option<String>,
    /// Each is `logger=level`.
    loggers: Vec<String>,
}

pub(super) fn parse(path: &Path, text: &str) -> Option<Levels> {
    match path.extension().is_some_and(|extension| extension == "yaml") {
        true => of_yaml(text),
        false => of_properties(text),
    }
}

fn of_properties(text: &str) -> Option<Levels> {
    let mut levels = Levels::default();
    for (key, value) in properties::parse(text).ok()? {
        // The appenders follow the level.
        let level = value.split(',').next().unwrap_or_default().trim();
        match key.strip_prefix("log4j.logger.") {
            Some(logger) => levels.loggers.push(format!("{logger}={level}")),
            None if key == "log4j.rootLogger" => levels.root = Some(level.to_owned()),
            None => {}
        }
    }
    Some(levels)
}

fn of_yaml(text: &str) -> Option<Levels> {
    let documents = YamlLoader::load_from_str(text).ok()?;
    let all = member(member(documents.first()?, "Configuration")?, "Loggers")?;
    let loggers = match member(all, "Logger") {
        Some(Yaml::Array(loggers)) => loggers.iter().collect(),
        single => Vec::from_iter(single),
    };
    let word = |logger: &Yaml, name: &str| member(logger, name)?.as_str().map(str::to_owned);
    let entry = |logger: &Yaml| Some(format!("{}={}", word(logger, "name")?, word(logger, "level")?));
    Some(Levels {
        root: member(all, "Root").and_then(|root| word(root, "level")),
        loggers: loggers.into_iter().filter_map(entry).collect(),
    })
}

/// log4j ignores the case of these names.
fn member<'a>(map: &'a Yaml, name: &str) -> Option<&'a Yaml> {
    let is_named = |key: &Yaml| key.as_str().is_some_and(|key| key.eq_ignore_ascii_case(name));
    map.as_hash()?
        .iter()
        .find(|(key, _)| is_named(key))
        .map(|(_, value)| value)
}

impl Levels {
    /// Returns the variables to set. A level that the environment's `variables` name wins over the file's.
    pub(super) fn variables_over(self, variables: &Settings) -> Settings {
        let given = |name: &str| variables.get(name).map_or("", String::as_str);
        let mut exports = Settings::new();
        if given(ROOT_LEVEL_VARIABLE).is_empty()
            && let Some(root) = self.root
        {
            exports.insert(ROOT_LEVEL_VARIABLE.to_owned(), root);
        }
        let (of_file, of_variable) = (self.loggers.join(","), given(LOGGERS_VARIABLE));
        // The last entry for a logger wins, so the file's go in front. If they are there already, the process
        // has restarted itself with them, and must not do so again.
        if !of_variable.starts_with(&of_file) {
            let of_variable = of_variable.trim().trim_matches(['"', '\'']);
            exports.insert(LOGGERS_VARIABLE.to_owned(), format!("{of_file},{of_variable}"));
        }
        exports
    }
}

#[cfg(test)]
mod log_levels_test {
    use proptest::prelude::*;

    use super::super::settings;
    use super::*;

    #[test]
    fn both_kinds_of_file_give_levels_below_those_of_the_variables() {
        let yaml = "Configuration:\n  Loggers:\n    Root: {level: WARN}\n    logger:\n      - {name: kafka, level: OFF}";
        let old = "log4j.rootLogger=WARN, stdout\nlog4j.logger.kafka=OFF, file\nlog4j.appender.file=x";
        for (name, text) in FILES.into_iter().zip([yaml, old]) {
            let over = |given: &Settings| parse(Path::new(name), text).unwrap().variables_over(given);
            let exports = over(&Settings::new());
            assert_eq!(
                exports,
                settings(&[(ROOT_LEVEL_VARIABLE, "WARN"), (LOGGERS_VARIABLE, "kafka=OFF,")])
            );
            assert_eq!(over(&exports), Settings::new(), "a second restart would follow");
            let given = settings(&[(ROOT_LEVEL_VARIABLE, "INFO"), (LOGGERS_VARIABLE, "kafka=DEBUG")]);
            assert_eq!(
                over(&given),
                settings(&[(LOGGERS_VARIABLE, "kafka=OFF,kafka=DEBUG")])
            );
        }
    }

    proptest! {
        #[test]
        fn levels_of_any_text_are_exported_once(
            text in "(log4j.rootLogger=|log4j.logger.|Configuration: |Loggers: |[\\[{,\n\"]|\\PC){0,12}"
        ) {
            for name in FILES {
                let over = |given: &Settings| parse(Path::new(name), &text).map(|it| it.variables_over(given));
                let exports = over(&Settings::new()).unwrap_or_default();
                let again = over(&exports).unwrap_or_default();
                prop_assert!(again.iter().all(|(name, value)| exports.get(name) == Some(value)));
            }
        }
    }
}
