//! Writes and reads the CSV files of resets, whose lines are `[GROUP,]TOPIC,PARTITION,OFFSET`. Pure.
//!
//! A spreadsheet may have added titles and empty cells to a file, and changed its separator.

use std::collections::{BTreeMap, HashMap};

use super::plan::Offsets;
use kavka_concepts::TopicPartition;
use kavka_shell::table::java_length;

/// Kafka's tools quote each name that is longer than this.
const UNQUOTED_LENGTH_MAX: usize = 24;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum PlanFileError {
    #[error("it has no offsets")]
    Empty,
    #[error(
        "line {0} is not of the form GROUP,TOPIC,PARTITION,OFFSET; with one group, GROUP may be left out"
    )]
    Malformed(usize),
    #[error("line {0} has a negative offset")]
    Negative(usize),
    #[error("the last column has the title {0:?}, but it must hold offsets and have a title such as OFFSET")]
    OtherColumn(String),
}

/// What one line of a file says.
struct PlanLine<'a> {
    group: &'a str,
    partition: TopicPartition,
    offset: i64,
}

pub(super) fn line(group: Option<&str>, partition: &TopicPartition, offset: i64) -> String {
    let group = group.map(|group| quoted(group) + ",").unwrap_or_default();
    format!(
        "{group}{},{},{offset}\n",
        quoted(&partition.topic),
        partition.partition
    )
}

fn quoted(text: &str) -> String {
    // Kafka's tools quote a text with any character up to the comma in ASCII, such as a space or a quote.
    match java_length(text) > UNQUOTED_LENGTH_MAX || text.contains(|letter| letter <= ',') {
        true => format!("\"{}\"", text.replace('"', "\"\"")),
        false => text.to_owned(),
    }
}

/// True for a name such as `=1+1`, `007` or `2026-01`. Quotes around it do not keep it text.
pub(super) fn is_changed_by_spreadsheets(name: &str) -> bool {
    let is_numeric = |letter: char| letter.is_ascii_digit() || "+-./:eE".contains(letter);
    name.trim_start().starts_with(['=', '+', '-', '@'])
        || (name.starts_with(|letter: char| letter.is_ascii_digit()) && name.chars().all(is_numeric))
}

/// Lines without a group belong to `only_group`. The last line for a partition counts, and `warn` hears if it
/// replaces another offset.
pub(super) fn parse(
    text: &str,
    only_group: Option<&str>,
    warn: &mut dyn FnMut(String),
) -> Result<BTreeMap<String, Offsets>, PlanFileError> {
    // Each of several joined files may have brought its byte-order mark.
    let text = &text.replace("\n\u{feff}", "\n");
    let mut reader = csv::ReaderBuilder::new();
    reader
        .has_headers(false)
        .flexible(true)
        .delimiter(separator(text));
    let mut plans = BTreeMap::<String, Offsets>::new();
    // For each group and partition, the index of its entry in the group's plan.
    let mut positions = HashMap::<(String, TopicPartition), usize>::new();
    for record in reader.from_reader(text.as_bytes()).records().flatten() {
        let Some(PlanLine {
            group,
            partition,
            offset,
        }) = parse_line(text, &record, only_group)?
        else {
            continue;
        };
        let plan = plans.entry(group.to_owned()).or_default();
        let key = (group.to_owned(), partition.clone());
        let Some(&position) = positions.get(&key) else {
            positions.insert(key, plan.len());
            plan.push((partition, offset));
            continue;
        };
        let (_, earlier) = &mut plan[position];
        if *earlier != offset {
            warn(format!(
                "the offset {earlier} of {partition} is not used, because a later line has {offset}."
            ));
            *earlier = offset;
        }
    }
    if plans.is_empty() {
        return Err(PlanFileError::Empty);
    }
    Ok(plans)
}

/// Returns `None` for an empty line, and for a spreadsheet's `sep=;` and its titles. `text` is the whole
/// file, in which the number of a faulty line is counted.
fn parse_line<'a>(
    text: &str,
    record: &'a csv::StringRecord,
    only_group: Option<&'a str>,
) -> Result<Option<PlanLine<'a>>, PlanFileError> {
    let number = || line_number(text, record);
    let mut cells: Vec<&'a str> = record.iter().collect();
    while cells.last().is_some_and(|cell| cell.trim().is_empty()) {
        cells.pop();
    }
    let (group, topic, index, offset) = match (&cells[..], only_group) {
        ([], _) => return Ok(None),
        ([only], _) if only.starts_with("sep=") => return Ok(None),
        ([.., title, last], _) if title.trim().eq_ignore_ascii_case("partition") => {
            if !last.to_ascii_lowercase().contains("offset") {
                return Err(PlanFileError::OtherColumn(last.trim().to_owned()));
            }
            return Ok(None);
        }
        (&[topic, index, offset], Some(group)) | (&[group, topic, index, offset], _) => {
            (group, topic, index, offset)
        }
        _ => return Err(PlanFileError::Malformed(number())),
    };
    let (Ok(index), Ok(offset)) = (index.trim().parse(), offset.trim().parse::<i64>()) else {
        return Err(PlanFileError::Malformed(number()));
    };
    if offset < 0 {
        return Err(PlanFileError::Negative(number()));
    }
    let partition = TopicPartition::new(topic.trim(), index);
    Ok(Some(PlanLine {
        group,
        partition,
        offset,
    }))
}

/// Finds out whether commas, semicolons or tabs separate the cells. A group's name may hold any of them, so
/// the one before the last number of the file is taken.
fn separator(text: &str) -> u8 {
    let before_number = text
        .rfind(|letter: char| letter.is_ascii_digit())
        .and_then(|end| text.get(..end));
    let mut bytes = before_number.unwrap_or_default().bytes();
    bytes.rfind(|byte| b",;\t".contains(byte)).unwrap_or(b',')
}

/// Counts from 1. The position that `csv` gives for a record lies before any empty lines that precede it, so
/// the line feeds in that gap are counted too.
fn line_number(text: &str, record: &csv::StringRecord) -> usize {
    let start = record.position().and_then(|it| usize::try_from(it.byte()).ok());
    let (before, rest) = text.split_at_checked(start.unwrap_or(0)).unwrap_or_default();
    let gap = rest.bytes().take_while(u8::is_ascii_whitespace);
    1 + before.bytes().chain(gap).filter(|byte| *byte == b'\n').count()
}

#[cfg(test)]
mod plan_file_test {
    use proptest::prelude::*;

    use super::*;

    fn parse(text: &str, only_group: Option<&str>) -> Result<BTreeMap<String, Offsets>, PlanFileError> {
        super::parse(text, only_group, &mut |_| {})
    }

    #[test]
    fn only_names_that_a_spreadsheet_changes_are_found() {
        assert_eq!(
            ["=1+1", "@a", "-a", "007", "1e5"].map(is_changed_by_spreadsheets),
            [true; 5]
        );
        assert_eq!(["a=1", "e", "2nd"].map(is_changed_by_spreadsheets), [false; 3]);
    }

    #[test]
    fn files_are_read_as_spreadsheets_save_them() {
        let offsets = vec![(TopicPartition::new("t", 1), 7), (TopicPartition::new("t", 0), 5)];
        for text in [
            "t,1,7\nt,0,5",
            "topic,partition,offset\ng,t,1,7\n\u{feff}topic,partition,offset\n\u{feff}\"g\",t,0,5",
            "t,1,2\r\n\r\nt, 0, 5\r\nt,1,7\r\n\r\n",
            "sep=;\nTopic;Partition;Offset\nt;1;7;\n\"t\";\"0\";\"5\";\n;;;\n",
            "GROUP\tTOPIC\tPARTITION\tNEW-OFFSET\rg\tt\t1\t7\rg\tt\t0\t5\r",
        ] {
            assert_eq!(
                parse(text, Some("g")),
                Ok([("g".to_owned(), offsets.clone())].into()),
                "{text}"
            );
        }
    }

    #[test]
    fn a_fault_is_named_with_its_line() {
        assert_eq!(parse("t,0,1\n", None), Err(PlanFileError::Malformed(1)));
        assert_eq!(
            parse("t,0,1\r\n\r\nt,1,1.2E+11", Some("g")),
            Err(PlanFileError::Malformed(3))
        );
        assert_eq!(parse("t,0,1\nt,1,-1", Some("g")), Err(PlanFileError::Negative(2)));
        let lags = parse("TOPIC,PARTITION,LAG\nt,0,1", Some("g"));
        assert_eq!(lags, Err(PlanFileError::OtherColumn("LAG".to_owned())));
        assert_eq!(parse("\n", Some("g")), Err(PlanFileError::Empty));
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in "[t01ä,;\t\"\r\n -]{0,30}") {
            let plans = parse(&text, Some("g")).unwrap_or_default();
            prop_assert!(plans.values().flatten().all(|(_, offset)| *offset >= 0));
        }

        #[test]
        fn an_export_is_read_back(
            group in "[a-zä,;\t\"\n ]{1,30}",
            topic in "[a-z.-]{1,30}",
            offset in 0..i64::MAX,
        ) {
            let partition = TopicPartition::new(topic, 3);
            let plans = parse(&line(Some(&group), &partition, offset), None);
            prop_assert_eq!(plans, Ok([(group, vec![(partition, offset)])].into()));
        }
    }
}
