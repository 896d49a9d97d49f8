//! Takes the log levels from the pod's `log4j2.properties`, and again whenever the operator changes it.
//!
//! Its appenders mean nothing here: the log goes to stdout.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::docker::Settings;
use kavka_config::{ConfigError, properties};
use kavka_telemetry::{LogLevels, info, warn};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Applies the file before it returns. A file that cannot be read leaves the levels as they are.
pub(super) fn follow(path: PathBuf) -> io::Result<()> {
    let mut last = properties::read(&path);
    apply(&last);
    let thread = std::thread::Builder::new().name("kavka-levels".to_owned());
    let following = thread.spawn(move || {
        loop {
            std::thread::sleep(CHECK_INTERVAL);
            let file = properties::read(&path);
            if file != last {
                info!("{} has changed.", path.display());
                apply(&file);
                last = file;
            }
        }
    });
    following.map(drop)
}

fn apply(file: &Result<Settings, ConfigError>) {
    let (levels, ignored) = match file {
        Ok(file) => levels_of(file),
        Err(error) => return warn!("The log levels stay as they are: {error}"),
    };
    kavka_telemetry::replace(levels);
    if !ignored.is_empty() {
        warn!(
            "These entries of log4j2.properties are ignored, because kavka has no such logger or level: {}.",
            ignored.join(", ")
        );
    }
}

/// Also returns the entries that have no effect. A level is given as `logger.X.level=WARN`, or for short as
/// `logger.X=WARN, appender`, and `logger.X.name` says whose it is.
fn levels_of(file: &Settings) -> (LogLevels, Vec<String>) {
    let named = file.iter().filter_map(|(key, name)| {
        let prefix = key.strip_suffix(".name")?;
        prefix.starts_with("logger.").then_some((prefix, name.trim()))
    });
    let (mut directives, mut ignored) = (Vec::new(), Vec::new());
    for (prefix, logger) in named.chain([("rootLogger", kavka_telemetry::ROOT)]) {
        let Some(text) = file.get(&format!("{prefix}.level")).or(file.get(prefix)) else {
            continue;
        };
        let directive = format!("{logger}={}", text.split(',').next().unwrap_or_default().trim());
        match kavka_telemetry::is_logger(logger) {
            true => directives.push(directive),
            false => ignored.push(directive),
        }
    }
    let mut levels = LogLevels::parse(&directives.join(","));
    ignored.append(&mut levels.unknown);
    (levels, ignored)
}

#[cfg(test)]
mod log_levels_test {
    use super::*;

    #[test]
    fn long_and_short_entries_give_levels_and_the_others_are_named() {
        let file = "rootLogger = warn, console\nappender.console.name=STDOUT\n\
                    logger.a.name=org.apache.kafka.raft \nlogger.a.level=DEBUG\n\
                    logger.b.name=kavka.log\nlogger.b=TRACE, console\n\
                    logger.c.name=com.example\nlogger.c.level=INFO\n\
                    logger.d.name=kafka\nlogger.d.level=LOUD\nlogger.e.name=kafka.log";
        let (levels, ignored) = levels_of(&properties::parse(file).unwrap());
        assert_eq!(
            levels,
            LogLevels::parse("warn,org.apache.kafka.raft=debug,kavka::log=trace")
        );
        assert_eq!(ignored, ["com.example=INFO", "kafka=LOUD"]);
    }
}
