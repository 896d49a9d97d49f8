//! The flags that say where a reset goes.

use std::path::Path;

use clap::{Arg, ValueHint};
use jiff::civil::DateTime;
use jiff::tz::Offset;

use super::failure::{Failure, Outcome};
use super::plan::Target;
use super::plan_file::{self, PlanFileError};
use crate::config::value::duration_seconds;
use crate::tools::shell::Flags;
use crate::tools::shell::files::read_text;
use crate::tools::shell::flags::{switch, value};

/// The last two are the relative ones. `syntax.rs` declares `to-current`, and this file all others.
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

/// The targets of a share group, which cannot be moved by a distance.
pub(super) const ABSOLUTE_FLAGS: &[&str] = FLAGS.split_at(6).0;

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
            "Resets to a time such as 2026-01-31T08:00:00.000. Without a zone it is UTC.",
        ),
        value(
            "from-file",
            "FILE",
            "Resets to the offsets in a CSV file: [GROUP,]TOPIC,PARTITION,OFFSET.",
        )
        .value_hint(ValueHint::FilePath),
    ]
}

pub(super) fn relative_flags() -> [Arg; 2] {
    [
        value(
            "by-duration",
            "DURATION",
            "Resets to a time this long ago, such as PT30M or P2D.",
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

/// `only_group` is the group of the lines in a file that name none.
pub(super) fn target_of(flags: &Flags, only_group: Option<&str>) -> Outcome<Option<Target>> {
    let target = if let Some(text) = flags.texts("to-datetime").first() {
        // Negative times have other meanings in a request, and no record is older.
        Target::Time(parse_time_ms(text)?.max(0))
    } else if let Some(text) = flags.text_if_declared("by-duration").map_err(Failure::of_flag)? {
        let invalid = || Failure::Thrown("Text cannot be parsed to a Duration".to_owned());
        let duration_ms = (duration_seconds(text).ok_or_else(invalid)? * 1000.0) as i64;
        Target::Time(
            jiff::Timestamp::now()
                .as_millisecond()
                .saturating_sub(duration_ms)
                .max(0),
        )
    } else if let Some(path) = flags.texts("from-file").first() {
        read_file(path, only_group)?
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

fn read_file(path: &str, only_group: Option<&str>) -> Outcome<Target> {
    let text = read_text(path).map_err(|error| match Path::new(path).exists() {
        true => Failure::Thrown(error.to_string()),
        false => Failure::NoPlanFile(path.to_owned()),
    })?;
    plan_file::parse(&text, only_group)
        .map(Target::File)
        .map_err(|error| {
            let message = format!("{path} is no reset plan: {error}.");
            match error {
                PlanFileError::Negative(_) => Failure::Usage(message),
                _ => Failure::Thrown(message),
            }
        })
}

fn parse_time_ms(text: &str) -> Outcome<i64> {
    let invalid = |reason: &str| Failure::BadTime(reason.to_owned());
    let Some((_, time)) = text.trim_end_matches('T').split_once('T') else {
        return Err(invalid(
            "Error parsing timestamp. It does not contain a 'T' according to ISO8601 format",
        ));
    };
    let zone = if time.contains(['+', '-', 'Z']) { "" } else { "Z" };
    let text = format!("{text}{zone}");
    zoned_time_ms(&text).ok_or_else(|| invalid(&format!("Unparseable date: \"{text}\"")))
}

/// Reads a time such as `2026-01-31T08:00:00.000+01:00`. As in Java, the digits after the point count
/// milliseconds, so `.5` is 5 ms, and the zone `+0530` is `+05`.
fn zoned_time_ms(text: &str) -> Option<i64> {
    // Groups 1 to 7 run from the year to the milliseconds. 8 to 10 are the zone's sign, hours and minutes.
    let pattern = "^(N+)-(N+)-(N+)T(N+):(N+):(N+)[.](N+)(?:Z|([-+])(NN)(?::([0-5]N))?)".replace('N', "[0-9]");
    let parts = regex::Regex::new(&pattern).ok()?.captures(text)?;
    let number = |index| {
        parts
            .get(index)
            .map_or("0", |part| part.as_str())
            .parse::<i16>()
            .ok()
    };
    let small = |index| i8::try_from(number(index)?).ok();
    let nanoseconds = i32::from(number(7)?).checked_mul(1_000_000)?;
    let time = DateTime::new(
        number(1)?,
        small(2)?,
        small(3)?,
        small(4)?,
        small(5)?,
        small(6)?,
        nanoseconds,
    );
    let sign = if parts.get(8).is_some_and(|sign| sign.as_str() == "-") {
        -1
    } else {
        1
    };
    let minutes = i32::from(number(9).filter(|hours| *hours < 24)? * 60 + number(10)?);
    let zone = Offset::from_seconds(sign * minutes * 60).ok()?;
    Some(zone.to_timestamp(time.ok()?).ok()?.as_millisecond())
}

#[cfg(test)]
mod target_test {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn times_are_read_as_in_java() {
        for (text, expected) in [
            ("1970-01-02T00:00:00.001", Some(86_400_001)),
            ("1970-1-1T0:0:1.5Z", Some(1005)),
            ("1970-01-01T05:30:00.000+05:30", Some(0)),
            ("1970-01-01T05:00:00.000+0530", Some(0)),
            ("1970-01-01T00:00:00.000-01", Some(3_600_000)),
            ("1970-01-01T00:00:00", None),
            ("1970-02-30T00:00:00.000", None),
            ("1970-01-01T00:00:00.1000", None),
            ("1970-01-01", None),
        ] {
            assert_eq!(parse_time_ms(text).ok(), expected, "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_time_is_read_or_refused(
            text in "[0-9]{1,5}-1-1T[0-9]{1,3}:0:0[.][0-9]{1,6}[-+Z0-9:äT]{0,7}|.{0,9}",
        ) {
            prop_assert!(parse_time_ms(&text).is_err() || text.contains('.'));
        }
    }
}
