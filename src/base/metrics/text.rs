//! The pieces of Prometheus's text format. Pure.

use std::fmt::Write;

/// Writes the two lines that come before the samples of a metric.
pub fn push_head(text: &mut String, name: &str, metric_type: &str, help: &str) {
    let help = help.replace('\\', "\\\\").replace('\n', "\\n");
    text.extend([
        "# HELP ",
        name,
        " ",
        &help,
        "\n# TYPE ",
        name,
        " ",
        metric_type,
        "\n",
    ]);
}

/// Writes a whole metric that has one sample and no labels.
pub fn push_metric(text: &mut String, name: &str, help: &str, value: f64) {
    let metric_type = if name.ends_with("_total") {
        "counter"
    } else {
        "gauge"
    };
    push_head(text, name, metric_type, help);
    // Writing to a String cannot fail.
    let _ = writeln!(text, "{name} {value}");
}

/// Writes `name="value"`.
pub fn push_label(text: &mut String, name: &str, value: &str) {
    let legal = |letter: char| {
        if letter.is_ascii_alphanumeric() {
            letter
        } else {
            '_'
        }
    };
    text.extend(name.chars().map(legal));
    text.push('=');
    push_quoted(text, value);
}

pub(super) fn quoted(value: &str) -> String {
    let mut text = String::new();
    push_quoted(&mut text, value);
    text
}

fn push_quoted(text: &mut String, value: &str) {
    text.push('"');
    for letter in value.chars() {
        match letter {
            '\n' => text.push_str("\\n"),
            '"' | '\\' => text.extend(['\\', letter]),
            _ => text.push(letter),
        }
    }
    text.push('"');
}
