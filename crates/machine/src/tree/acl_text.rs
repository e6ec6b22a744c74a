//! Parses an ACL file: one principal on each line, in the encoding of any editor.

use std::borrow::Cow;
use std::fmt;

use crate::names::principal::ACL_DIRECTORY;

/// Some editors write this in front of a text.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// The line ends of all systems.
const LINE_ENDS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];

/// A line that begins with this stands for the principals of another ACL. No principal's name can begin like that.
const INCLUDE: &str = "#include";

/// What a line of an ACL file stands for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(clippy::exhaustive_enums, reason = "internal; a tool must handle each kind of line")]
pub enum AclLine {
    /// A principal, or `*`.
    Name(String),
    /// The principals of the ACL with this name. Unless the cell has groups, the line is a comment.
    Include(String),
}

impl AclLine {
    /// Parses one of the [`text_lines`]. `None` for a comment.
    pub fn parse(line: &str) -> Option<AclLine> {
        let Some(rest) = line.strip_prefix(INCLUDE).filter(|rest| rest.starts_with(char::is_whitespace))
        else {
            return (!line.starts_with('#')).then(|| AclLine::Name(without_comment(line).to_owned()));
        };
        let acl = without_comment(rest);
        let acl = acl.strip_prefix(ACL_DIRECTORY).and_then(|rest| rest.strip_prefix('/')).unwrap_or(acl);
        (!acl.is_empty()).then(|| AclLine::Include(acl.to_owned()))
    }

    /// The lines of a file, without its comments.
    pub fn all_in(contents: &[u8]) -> impl Iterator<Item = AclLine> + use<> {
        text_lines(contents).into_iter().filter_map(|line| AclLine::parse(&line))
    }
}

impl fmt::Display for AclLine {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AclLine::Name(name) => formatter.write_str(name),
            AclLine::Include(acl) => write!(formatter, "{INCLUDE} {acl}"),
        }
    }
}

/// Whether a file lists any principal at all.
pub(crate) fn lists_anybody(contents: &[u8]) -> bool {
    let mut found = false;
    for_each_name(contents, |_| found = true);
    found
}

/// Calls `take` for each name in a file. The file may be in UTF-8 or UTF-16, with any line ends. Text after `
/// #` is a comment; since a name may contain ` #`, too, such a line lists the name with and without it.
pub(crate) fn for_each_name(contents: &[u8], mut take: impl FnMut(&str)) {
    let text = text(contents);
    let mut take = |name: &str| {
        // Undecodable text cannot be a name.
        if !name.contains(char::REPLACEMENT_CHARACTER) {
            take(name);
        }
    };
    for line in text.split(LINE_ENDS) {
        let line = bare(line);
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        take(line);
        let name = without_comment(line);
        if name != line {
            take(name);
        }
    }
}

fn without_comment(line: &str) -> &str {
    let is_comment = |&(at, char): &(usize, char)| char == '#' && line[..at].ends_with(char::is_whitespace);
    bare(line.char_indices().find(is_comment).map_or(line, |(at, _)| &line[..at]))
}

/// Splits text from any editor into lines, trims surrounding whitespace, and skips empty lines.
pub fn text_lines(contents: &[u8]) -> Vec<String> {
    let text = text(contents);
    text.split(LINE_ENDS).map(bare).filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

fn bare(line: &str) -> &str {
    line.trim_matches(|char: char| char.is_whitespace() || char == BYTE_ORDER_MARK)
}

fn text(contents: &[u8]) -> Cow<'_, str> {
    // No name contains a 0, and one of the two bytes of the first letter is 0 in UTF-16 texts of most
    // languages.
    let decode = match contents {
        [0xff, 0xfe, ..] | [1..=255, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..=255, ..] => u16::from_be_bytes,
        _ => return String::from_utf8_lossy(contents),
    };
    let units = contents.chunks_exact(2).map(|pair| decode([pair[0], pair[1]]));
    char::decode_utf16(units).map(|char| char.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bramah_fuzz::{fuzz, within_bytes};

    use super::*;
    use crate::names::principal::Principal;

    fn names(contents: &[u8]) -> Vec<String> {
        let mut names = Vec::new();
        for_each_name(contents, |name| names.push(name.to_owned()));
        names
    }

    #[test]
    fn a_file_is_read_however_it_was_written() {
        for plain in [
            "alice\nbob",
            "alice\r\nbob\r\n",
            " alice \n\n\tbob",
            "# the team\nalice\nbob",
            "alice\rbob",
            "alice\u{2028}\u{a0}bob",
        ] {
            let marked = format!("{BYTE_ORDER_MARK}{plain}");
            let units = |text: &str| text.encode_utf16().collect::<Vec<_>>();
            let little = |text: &str| units(text).into_iter().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
            let big = |text: &str| units(text).into_iter().flat_map(u16::to_be_bytes).collect::<Vec<_>>();
            for contents in [
                plain.as_bytes().to_vec(),
                marked.clone().into_bytes(),
                little(&marked),
                big(&marked),
                little(plain),
                big(plain),
            ] {
                assert_eq!(names(&contents), ["alice", "bob"], "{contents:?}");
            }
        }
        let joined = format!("alice\n{BYTE_ORDER_MARK}bob");
        assert_eq!(names(joined.as_bytes()), ["alice", "bob"], "two files in one");
    }

    #[test]
    fn comments_are_left_out() {
        assert_eq!(
            names(b"alice # boss\nbob#2\n* # all"),
            ["alice # boss", "alice", "bob#2", "* # all", "*"]
        );
        assert_eq!(
            names("jos\u{e9}\t# caf\u{e9} # 2".as_bytes()),
            ["jos\u{e9}\t# caf\u{e9} # 2", "jos\u{e9}"]
        );
        assert_eq!(names(b"andr\xe9\nann # and Andr\xe9"), ["ann"], "neither UTF-8 nor UTF-16");
    }

    #[test]
    fn only_a_whole_word_at_the_start_includes() {
        let text = "#include ops\r\n  #include\t/acl/read:my files # why\n# include a\n#includes b\n#include\n#include # c\nann #include d";
        let lines = Vec::from_iter(AclLine::all_in(text.as_bytes()).map(|line| line.to_string()));
        assert_eq!(lines, ["#include ops", "#include read:my files", "ann"]);
    }

    /// Whatever the bytes: the names in them that can be somebody's are read again as they are.
    #[test]
    fn any_bytes_are_read() {
        let possible = |contents: &[u8]| -> BTreeSet<String> {
            let names = within_bytes(16 * 1024 + 64 * contents.len(), || names(contents));
            names.into_iter().filter(|name| Principal::named(name).is_ok()).collect()
        };
        for none in [&b""[..], b"\n\r\n", b"#", b"\xff\xfe", b"\xff", b"\0", b"\0\0\0\0", b"\xc3\nx\xff"] {
            assert!(possible(none).is_empty(), "{none:?}");
        }
        fuzz!("acl", |bytes| {
            let listed = possible(bytes);
            let again = Vec::from_iter(listed.iter().cloned()).join("\n");
            assert_eq!(possible(again.as_bytes()), listed);
        });
    }
}
