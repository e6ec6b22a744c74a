//! Text that fits into the columns of a terminal.

use unicode_width::UnicodeWidthChar;

/// How a line is emphasised on a terminal with colours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Emphasis {
    None,
    Heading,
    Problem,
}

/// A line of the output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) text: String,
    pub(super) emphasis: Emphasis,
}

impl Line {
    pub(super) fn plain(text: impl Into<String>) -> Self {
        Self { text: text.into(), emphasis: Emphasis::None }
    }

    pub(super) fn heading(text: impl Into<String>) -> Self {
        Self { text: text.into(), emphasis: Emphasis::Heading }
    }

    pub(super) fn problem(text: impl Into<String>) -> Self {
        Self { text: text.into(), emphasis: Emphasis::Problem }
    }
}

/// Cuts a text to this width. Names come from clients, so control characters, which could change the terminal,
/// are replaced.
pub(super) fn cut(text: &str, width: usize) -> String {
    let wide: usize = text.chars().map(columns).sum();
    let room = if wide > width { width.saturating_sub(1) } else { width };
    let mut cut = String::new();
    let mut used = 0;
    for char in text.chars() {
        if used + columns(char) > room {
            break;
        }
        used += columns(char);
        cut.push(if is_harmful(char) { '?' } else { char });
    }
    if wide > width && width > 0 {
        cut.push('…');
    }
    cut
}

/// Cuts a text to this width, or fills it with blanks.
pub(super) fn cell(text: &str, width: usize) -> String {
    let mut cell = cut(text, width);
    let used: usize = cell.chars().map(columns).sum();
    cell.extend(std::iter::repeat_n(' ', width.saturating_sub(used)));
    cell
}

fn columns(char: char) -> usize {
    if is_harmful(char) { 1 } else { char.width().unwrap_or(1) }
}

/// Control characters, and those that change the direction of the text.
fn is_harmful(char: char) -> bool {
    char.is_control()
        || matches!(char, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Breaks a text between words into lines of at most this width, all but the first of which are indented.
pub(super) fn wrap(text: &str, width: usize) -> Vec<String> {
    const INDENT: &str = "  ";
    let mut lines = vec![String::new()];
    for word in text.split_whitespace() {
        let line = lines.last_mut().expect("there is always one");
        let used: usize = line.chars().map(columns).sum();
        let needed = word.chars().map(columns).sum::<usize>() + 1;
        match used {
            0 => line.push_str(word),
            _ if used + needed <= width => line.extend([" ", word]),
            _ => lines.push(format!("{INDENT}{word}")),
        }
    }
    lines.iter().map(|line| cut(line, width)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_fit_their_columns() {
        assert_eq!([cut("abc", 3), cut("abcd", 3), cut("abc", 0)], ["abc", "ab…", ""]);
        assert_eq!([cell("abc", 5), cell("ab", 1)], ["abc  ", "…"]);
        assert_eq!([cut("漢字", 4), cut("漢字", 3)], ["漢字", "漢…"]);
    }

    #[test]
    fn names_cannot_control_the_terminal() {
        assert_eq!(cut("a\x1b[2J\n\u{202e}b", 20), "a?[2J??b");
    }

    #[test]
    fn long_texts_continue_on_the_next_line() {
        assert_eq!(wrap("one two three", 9), ["one two", "  three"]);
        assert_eq!(wrap("", 9), [""]);
        assert_eq!(wrap("incomprehensible", 9), ["incompre…"]);
    }
}
