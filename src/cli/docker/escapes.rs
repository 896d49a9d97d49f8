//! Values on their way through a properties file. The images of Apache Kafka write each variable into one.

use super::Settings;
use kavka_config::{properties, support};

/// Reads `key=text` as a part of a properties file. It returns `None` for a malformed `\uxxxx`.
///
/// In such a file a line end without a backslash ends the value. Here it does so only before a line that sets
/// another of Kafka's keys, so that a PEM text or a JAAS entry of several lines stays whole.
pub(super) fn read(key: &str, text: &str) -> Option<Settings> {
    // The file begins with `key=`.
    let mut file = properties::format_line(key, "");
    let mut lines = text
        .trim_end_matches(['\r', '\n'])
        .split_inclusive('\n')
        .peekable();
    while let Some(line) = lines.next() {
        let content = line.trim_end_matches(['\r', '\n']);
        let backslashes = content.len() - content.trim_end_matches('\\').len();
        let is_continued = backslashes % 2 == 1;
        // A JAAS entry never ends early, because the options of a login module may have the names of keys.
        let ends_value =
            !key.ends_with("sasl.jaas.config") && lines.peek().is_some_and(|next| sets_a_key(next));
        if is_continued || ends_value {
            file.push_str(line);
        } else {
            // An escaped line end becomes a part of the value.
            file.push_str(&line.replace('\r', "\\r").replace('\n', "\\n"));
        }
    }
    properties::parse(&file).ok()
}

fn sets_a_key(line: &str) -> bool {
    let key = line.split_once('=').map(|(key, _)| key.trim());
    key.is_some_and(|key| {
        support::base_key(key).is_some() || kavka_config::authorizer_config::KEYS.contains(&key)
    })
}

/// The text of a properties file. Users edit it with sed, so addresses stay free of backslashes. The line is
/// `listeners=SSL://:9093`, for example, and not `listeners=SSL\://\:9093`.
pub(super) fn file_of(settings: &Settings) -> String {
    let line = |(key, value): (&String, &String)| {
        // `format_line` escapes every `:` and `=`, but only the key needs that. So the two halves of the line
        // are formatted apart: the key without its `=`, and then `=value` with those escapes undone.
        let key_and_sign = properties::format_line(key, "");
        let key = key_and_sign.strip_suffix('=').unwrap_or(&key_and_sign);
        let sign_and_value = properties::format_line("", value)
            .replace("\\:", ":")
            .replace("\\=", "=");
        format!("{key}{sign_and_value}\n")
    };
    settings.iter().map(line).collect()
}

#[cfg(test)]
mod escapes_test {
    use proptest::prelude::*;

    use super::super::settings;
    use super::*;

    #[test]
    fn values_follow_the_rules_of_a_properties_file() {
        for (text, value) in [
            (r"RULE:^CN=(\\w+)$/$1/", r"RULE:^CN=(\w+)$/$1/"),
            (r"a\nb\u00e9\w", "a\nb\u{e9}w"),
            (
                "Module required \\\n   user=\"x\";\n",
                "Module required user=\"x\";",
            ),
            ("a \\\r\n b", "a b"),
            ("  secret \r\n", "secret "),
            ("=#a", "=#a"),
            ("", ""),
            ("BEGIN\r\n  AAA=\n\n#END", "BEGIN\r\n  AAA=\n\n#END"),
        ] {
            assert_eq!(read("k", text), Some(settings(&[("k", value)])), "{text}");
        }
        assert_eq!(read("k", r"C:\users"), None);
    }

    #[test]
    fn line_with_another_key_sets_it_unless_it_is_an_option_of_a_login() {
        let text = "1\nssl.client.auth=required";
        let both = settings(&[("k", "1"), ("ssl.client.auth", "required")]);
        assert_eq!(read("k", text), Some(both));
        let key = "listener.name.a.plain.sasl.jaas.config";
        assert_eq!(read(key, text), Some(settings(&[(key, text)])));
    }

    proptest! {
        #[test]
        fn any_text_sets_its_key_or_is_malformed(text in "(\\PC|[\\\\\r\nu= ]){0,30}") {
            match read("k", &text) {
                Some(read) => prop_assert!(read.contains_key("k")),
                None => prop_assert!(text.contains('u')),
            }
        }

        #[test]
        fn written_file_gives_the_same_settings(key in "[a-z:= .]{1,5}", value in "(\\PC|[\\\\\r\n:= #]){0,20}") {
            let written = settings(&[(&key, &value)]);
            prop_assert_eq!(properties::parse(&file_of(&written)), Ok(written));
        }
    }
}
