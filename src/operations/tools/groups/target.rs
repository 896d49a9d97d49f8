//! The flags that say where a reset goes.

use std::collections::HashSet;
use std::path::Path;

use clap::Arg;

use super::failure::{Failure, Outcome};
use super::plan::Target;
use super::plan_file::{self, PlanFileError};
use kavka_config::value::duration_seconds;
use kavka_shell::files::read_text;
use kavka_shell::flags::{file, switch, value};
use kavka_shell::java_style::joined;
use kavka_shell::{Call, Flags, duration, time};

/// All flags that name a target. The relative ones, `by-duration` and `shift-by`, must come last, because
/// `ABSOLUTE_FLAGS` cuts them off. `syntax.rs` declares `to-current`, and this file all others.
pub(super) const FLAGS: [&str; 8] = [
    "to-earliest",
    "to-latest",
    "to-offset",
    "to-datetime",
    "to-current",
    "from-file",
    "by-duration",
    "shift-by",
];

const NAMED_GROUPS_MAX: usize = 10;

/// All flags but the two relative ones. Only these are targets for a share group.
pub(super) const ABSOLUTE_FLAGS: &[&str] = FLAGS.split_at(FLAGS.len() - 2).0;

pub(super) fn absolute_flags() -> [Arg; 5] {
    [
        switch("to-earliest", "Resets to the start of the log."),
        switch("to-latest", "Resets to the end of the log."),
        value(
            "to-offset",
            "OFFSET",
            "Resets to this offset, or to the nearest one in the log.",
        ),
        value(
            "to-datetime",
            "TIME",
            "Resets to a time such as 2026-01-31T08:00:00+01:00. Without a zone it is UTC.",
        ),
        file(
            "from-file",
            "Resets to the offsets in a CSV file: [GROUP,]TOPIC,PARTITION,OFFSET.",
        ),
    ]
}

pub(super) fn relative_flags() -> [Arg; 2] {
    [
        value(
            "by-duration",
            "DURATION",
            "Resets to a time this long ago, such as 30m, 2d or PT30M.",
        ),
        value(
            "shift-by",
            "COUNT",
            "Moves the offsets by this many records, backwards if it is negative.",
        ),
    ]
}

/// Fails if `--to-offset` or `--shift-by` is no number. Kafka's tools check that before anything else.
pub(super) fn check_numbers(flags: &Flags) -> Outcome {
    numbered_target(flags).map(drop)
}

/// The target of `--to-offset` or `--shift-by`. The tool for share groups does not declare `--shift-by`.
fn numbered_target(flags: &Flags) -> Outcome<Option<Target>> {
    let invalid = |text| Failure::BadValue(format!("Cannot parse argument '{text}' of option to-offset"));
    let offset = flags.texts("to-offset").first();
    let offset = offset
        .map(|text| text.parse().map_err(|_| invalid(text)))
        .transpose()?;
    let distance = match flags.declares("shift-by") {
        true => flags.number("shift-by").map_err(Failure::of_flag)?,
        false => None,
    };
    Ok(offset.map(Target::Offset).or(distance.map(Target::Shift)))
}

/// Returns `None` if no flag names a target. Lines of `--from-file` without a group belong to `only_group`.
pub(super) fn target_of(call: &Call, only_group: Option<&str>) -> Outcome<Option<Target>> {
    let flags = &call.flags;
    let target = if let Some(text) = flags.texts("to-datetime").first() {
        let Some(time_ms) = time::parse_ms(text) else {
            call.out.note(time::ADVICE);
            return Err(Failure::BadTime(refusal_of_java(text)));
        };
        Target::Time(time_ms)
    } else if let Some(text) = flags.text_if_declared("by-duration").map_err(Failure::of_flag)? {
        // Kafka's tool also takes a negative duration, which leads into the future.
        let signed_ms = duration_seconds(text).map(|seconds| (seconds * 1000.0) as i64);
        let Some(duration_ms) = signed_ms.or_else(|| duration::parse_ms(text)) else {
            call.out.note(duration::ADVICE);
            return Err(Failure::Thrown("Text cannot be parsed to a Duration".to_owned()));
        };
        let now_ms = jiff::Timestamp::now().as_millisecond();
        Target::Time(now_ms.saturating_sub(duration_ms).max(0))
    } else if let Some(path) = flags.texts("from-file").first() {
        read_file(call, path, only_group)?
    } else if flags.has("to-earliest") {
        Target::Earliest
    } else if flags.has("to-latest") {
        Target::Latest
    } else if flags.has_if_declared("to-current") {
        Target::Current
    } else {
        return numbered_target(flags);
    };
    Ok(Some(target))
}

fn read_file(call: &Call, path: &str, only_group: Option<&str>) -> Outcome<Target> {
    let text = read_text(path).map_err(|error| match Path::new(path).exists() {
        true => Failure::Thrown(error.to_string()),
        false => Failure::NoPlanFile(path.to_owned()),
    })?;
    let mut warn = |warning: String| call.out.warn(&format!("In {path}, {warning}"));
    let plans = plan_file::parse(&text, only_group, &mut warn);
    plans.map(Target::File).map_err(|error| {
        let message = format!("{path} is no reset plan: {error}.");
        match error {
            PlanFileError::Negative(_) => Failure::Usage(message),
            _ => Failure::Thrown(message),
        }
    })
}

/// Names the groups in a file that are not among those to reset. `advice` says how to reset them too.
pub(super) fn warn_of_other_groups(call: &Call, target: &Target, chosen: &[String], advice: &str) {
    let Target::File(plans) = target else { return };
    let chosen: HashSet<&String> = chosen.iter().collect();
    let others = Vec::from_iter(plans.keys().filter(|name| !chosen.contains(name)));
    if others.is_empty() {
        return;
    }
    // Each name is quoted, so that a stray space at its start or end can be seen.
    let mut names = joined(
        others
            .iter()
            .take(NAMED_GROUPS_MAX)
            .map(|name| format!("{name:?}")),
        ", ",
    );
    if others.len() > NAMED_GROUPS_MAX {
        names = format!("{names} and {} more", others.len() - NAMED_GROUPS_MAX);
    }
    let text = format!("The file's offsets for these groups are not used: {names}. {advice}");
    // Whoever asks for all groups wants the whole file.
    match call.flags.has_if_declared("all-groups") {
        true => call.out.problem_on_stderr(&text),
        false => call.out.warn(&text),
    }
}

/// What Kafka's tools say of a text that is no time. They add a `Z` to a time without a zone, so
/// `2026-01-31Tnoon` is quoted as `2026-01-31TnoonZ`.
fn refusal_of_java(text: &str) -> String {
    match text.trim_end_matches('T').split_once('T') {
        None => "Error parsing timestamp. It does not contain a 'T' according to ISO8601 format".to_owned(),
        Some((_, time)) if time.contains(['+', '-', 'Z']) => format!("Unparseable date: \"{text}\""),
        Some(_) => format!("Unparseable date: \"{text}Z\""),
    }
}
