use super::*;

fn pairs(text: &str) -> Vec<(String, String)> {
    parse(text).unwrap().into_iter().collect()
}

fn one(key: &str, value: &str) -> Vec<(String, String)> {
    vec![(key.to_owned(), value.to_owned())]
}

#[test]
fn separators_of_all_kinds_split_key_and_value() {
    for text in [
        "a=b", "a:b", "a b", "a = b", "a : b", "  a\tb", "a  =  b", "a=b\r\n", "\ta=b\n",
    ] {
        assert_eq!(pairs(text), one("a", "b"), "{text:?}");
    }
    assert_eq!(pairs("a==b"), one("a", "=b"));
    assert_eq!(pairs("a"), one("a", ""));
    assert_eq!(pairs("a\\ b\\=c = d"), one("a b=c", "d"));
    assert_eq!(
        pairs("listeners=PLAINTEXT://:9092"),
        one("listeners", "PLAINTEXT://:9092")
    );
}

#[test]
fn comments_and_blank_lines_skipped() {
    assert_eq!(
        pairs("# x=1\n! y=2\n\n   \n  # z\na=b # not a comment"),
        one("a", "b # not a comment")
    );
}

#[test]
fn continued_lines_joined_without_leading_space() {
    assert_eq!(pairs("a=b,\\\n   c,\\\r\n\td"), one("a", "b,c,d"));
    assert_eq!(
        pairs("a=b\\\n# c"),
        one("a", "b# c"),
        "a continuation is no comment"
    );
    assert_eq!(
        pairs("a=b\\\\\nc=d").len(),
        2,
        "an escaped backslash continues nothing"
    );
    assert_eq!(pairs("a=b\\"), one("a", "b"));
}

#[test]
fn escapes_decoded() {
    assert_eq!(pairs("a=\\t\\n\\u0041\\q\\\\"), one("a", "\t\nAq\\"));
    assert_eq!(pairs("a=\\uD83D\\uDE00"), one("a", "\u{1F600}"));
    assert_eq!(pairs("a=žluť"), one("a", "žluť"));
    assert_eq!(
        parse("\nb=\\u00g1").unwrap_err(),
        (2, "Malformed \\uxxxx encoding.".to_owned())
    );
}

#[test]
fn key_given_twice_last_one_wins() {
    assert_eq!(pairs("a=1\na=2"), one("a", "2"));
}

#[test]
fn formatted_line_parses_back() {
    for (key, value) in [("a b", " c=d:e"), ("x", "tab\tand\\ slash"), ("y", "")] {
        assert_eq!(pairs(&format_line(key, value)), one(key, value));
    }
}

#[test]
fn byte_order_mark_is_skipped_and_utf16_is_read() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for text in ["\u{feff}a=1\r\n", "\u{feff}# comment\na=1", "a=1"] {
        std::fs::write(&file, text).unwrap();
        assert_eq!(read(file.path()).unwrap(), parse("a=1").unwrap());
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            std::fs::write(&file, text.encode_utf16().flat_map(order).collect::<Vec<u8>>()).unwrap();
            assert_eq!(read(file.path()).unwrap(), parse("a=1").unwrap());
        }
    }
}

#[test]
fn what_is_not_utf8_is_latin1_unless_it_is_binary_or_broken_utf16() {
    let path = Path::new("client.properties");
    // Windows-1252 would make the euro sign of 0x80.
    assert_eq!(parse_file(path, b"a=\xe9\x80").unwrap()["a"], "é\u{80}");
    for (bytes, cause) in [(&b"\0\0\0\x01"[..], "binary"), (b"\xff\xfea\0=", "not UTF-16LE")] {
        let error = parse_file(path, bytes).unwrap_err().to_string();
        assert!(
            error.contains("client.properties") && error.contains(cause),
            "{error}"
        );
    }
}
