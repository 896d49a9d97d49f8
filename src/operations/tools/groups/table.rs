//! Lays out the tables of the tools for groups. A row is the object that `--output json` prints. Pure.

use serde_json::{Value, json};

use kavka_cluster_client::Node;
use kavka_concepts::TopicPartition;
use kavka_shell::java_style::joined;
use kavka_shell::table::{cell_width, padded};

#[derive(Debug, Clone, Copy)]
pub(super) struct Column {
    title: &'static str,
    /// The key of the column's value in a row.
    key: &'static str,
    /// Shorter values are padded to this width.
    width: usize,
    grows: bool,
    show: fn(&Value) -> String,
}

pub(super) const GROUP: Column = growing("GROUP", "group", 15);
pub(super) const TOPIC: Column = growing("TOPIC", "topic", 15);
pub(super) const PARTITION: Column = fixed("PARTITION", "partition", 10);
pub(super) const CONSUMER_ID: Column = growing("CONSUMER-ID", "member_id", 15);
pub(super) const HOST: Column = growing("HOST", "host", 15);
pub(super) const CLIENT_ID: Column = growing("CLIENT-ID", "client_id", 15);
pub(super) const COORDINATOR: Column =
    growing("COORDINATOR (ID)", "coordinator", 25).shown_as(|node| coordinator_text(node, "  "));
pub(super) const MEMBER_COUNT: Column = fixed("#MEMBERS", "member_count", 0);
/// An empty last column. It ends each line with a space, as some tables of Kafka's tools do.
pub(super) const TRAILING_SPACE: Column = fixed("", "", 0).shown_as(or_blank);

/// A longer value pushes the rest of its line to the right.
pub(super) const fn fixed(title: &'static str, key: &'static str, width: usize) -> Column {
    Column {
        title,
        key,
        width,
        grows: false,
        show: or_dash,
    }
}

/// A longer value widens the whole column.
pub(super) const fn growing(title: &'static str, key: &'static str, width: usize) -> Column {
    Column {
        grows: true,
        ..fixed(title, key, width)
    }
}

impl Column {
    pub(super) const fn shown_as(self, show: fn(&Value) -> String) -> Self {
        Self { show, ..self }
    }
}

/// The titles and the rows, each with a line feed.
pub(super) fn table(columns: &[Column], rows: &[Value]) -> String {
    let cells_of = |row: &Value| columns.iter().map(|it| (it.show)(&row[it.key])).collect();
    let rows: Vec<Vec<String>> = rows.iter().map(cells_of).collect();
    let mut widths: Vec<usize> = columns.iter().map(|column| column.width).collect();
    for row in &rows {
        for (index, column) in columns.iter().enumerate() {
            if column.grows {
                widths[index] = widths[index].max(cell_width(&row[index]));
            }
        }
    }
    let titles: Vec<String> = columns.iter().map(|column| column.title.to_owned()).collect();
    let mut text = String::new();
    for row in std::iter::once(&titles).chain(&rows) {
        text += &joined(
            row.iter().zip(&widths).map(|(cell, width)| padded(cell, *width)),
            " ",
        );
        text.push('\n');
    }
    text
}

/// The greatest length of these texts, but at least `least`.
pub(super) fn widest<'a>(texts: impl IntoIterator<Item = &'a String>, least: usize) -> usize {
    texts
        .into_iter()
        .map(|text| cell_width(text))
        .fold(least, usize::max)
}

fn or_dash(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        value => or_blank(value),
    }
}

pub(super) fn or_blank(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        value => value.to_string(),
    }
}

pub(super) fn coordinator_json(node: &Node) -> Value {
    json!({"id": node.id, "host": node.address.host, "port": node.address.port})
}

pub(super) fn coordinator_text(node: &Value, gap: &str) -> String {
    format!(
        "{}:{}{gap}({})",
        or_blank(&node["host"]),
        node["port"],
        node["id"]
    )
}

/// The indexes of the partitions under the name of each topic.
pub(super) fn assignment_json<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> Value {
    let topics = kavka_cluster_client::by_topic(partitions.into_iter().map(|it| (it, it.partition)));
    Value::Object(
        topics
            .map(|(name, indexes)| (name.to_string(), indexes.into()))
            .collect(),
    )
}

/// As in `a:0,1;b:2`.
pub(super) fn assignment_text(assignment: &Value) -> String {
    let topics = assignment.as_object().into_iter().flatten();
    let text = |(name, indexes): (&String, &Value)| {
        format!("{name}:{}", joined(indexes.as_array().into_iter().flatten(), ","))
    };
    let mut texts: Vec<String> = topics.map(text).collect();
    texts.sort();
    texts.join(";")
}

#[cfg(test)]
mod table_test {
    use super::*;

    #[test]
    fn only_a_growing_column_makes_room_and_it_counts_as_java_does() {
        let columns = [growing("A", "a", 2), fixed("B", "b", 2), fixed("C", "c", 0)];
        let rows = [json!({"a": "ä😀x", "b": 1234, "c": true}), json!({"a": ""})];
        assert_eq!(table(&columns, &rows), "A    B  C\nä😀x 1234 true\n     -  -\n");
    }

    #[test]
    fn assignment_is_sorted_by_its_text() {
        let partitions =
            [("a", 2), ("a", 10), ("a-b", 0)].map(|(name, index)| TopicPartition::new(name, index));
        assert_eq!(assignment_text(&assignment_json(&partitions)), "a-b:0;a:2,10");
    }
}
