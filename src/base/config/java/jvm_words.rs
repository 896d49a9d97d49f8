//! Splits the JVM's options into words, as each of their three readers does. Pure.

/// A shell splits the value of a variable at white space. Quotes within that value mean nothing to it.
pub(super) fn split_as_shell(text: &str) -> Vec<String> {
    text.split_ascii_whitespace().map(str::to_owned).collect()
}

/// Splits one of Java's own variables or a `-XX:VMOptionsFile`. Returns `None` if a quote is not closed.
pub(super) fn split_with_quotes(text: &str) -> Option<Vec<String>> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    for letter in text.chars() {
        match (quote, letter) {
            (Some(open), _) if letter == open => quote = None,
            (None, '"' | '\'') => quote = Some(letter),
            // The range holds tab, line feed, vertical tab, form feed and carriage return.
            (None, ' ' | '\t'..='\r') => finish(&mut word, &mut words),
            _ => word.push(letter),
        }
    }
    finish(&mut word, &mut words);
    quote.is_none().then_some(words)
}

/// Splits the content of an `@file`. A `#` begins a comment. Within quotes a backslash escapes, and the end
/// of the line closes an open quote.
pub(super) fn split_argument_file(text: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    // The length of `word` at its last closing quote. A comment that begins within a word cuts the word back
    // to that, and the word goes on in the next line: `"a"b#c` with `d` in the next line gives `ad`.
    let mut quoted_length = 0;
    let is_line_end = |letter: &char| matches!(letter, '\n' | '\r');
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (_, '\n' | '\r') | (None, ' ' | '\t' | '\u{c}') => {
                finish(&mut word, &mut words);
                (quote, quoted_length) = (None, 0);
            }
            (None, '#') => {
                word.truncate(quoted_length);
                // The line break and the white space behind the comment are skipped, so the word goes on.
                while letters.next_if(|letter| !is_line_end(letter)).is_some() {}
                while letters.next_if(char::is_ascii_whitespace).is_some() {}
            }
            (None, '"' | '\'') => quote = Some(letter),
            (Some(open), _) if letter == open => (quote, quoted_length) = (None, word.len()),
            (Some(_), '\\') => match letters.next() {
                // A backslash at the end of a line continues the word on the next.
                Some('\n' | '\r') => while letters.next_if(char::is_ascii_whitespace).is_some() {},
                Some('n') => word.push('\n'),
                Some('r') => word.push('\r'),
                Some('t') => word.push('\t'),
                Some('f') => word.push('\u{c}'),
                other => word.extend(other),
            },
            _ => word.push(letter),
        }
    }
    finish(&mut word, &mut words);
    words
}

fn finish(word: &mut String, words: &mut Vec<String>) {
    if !word.is_empty() {
        words.push(std::mem::take(word));
    }
}

#[cfg(test)]
#[path = "jvm_words_test.rs"]
mod jvm_words_test;
