//! Names of nodes in a cell (guarantee N-1).

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use thiserror::Error;

/// Maximum length of a component of a path in bytes.
pub const MAX_COMPONENT_BYTES: usize = 255;
/// Maximum number of components of a path.
pub const MAX_DEPTH: usize = 64;
/// Maximum length of a path in bytes.
pub const MAX_PATH_BYTES: usize = 4096;

/// [`Path::abridged`] does not change names up to this length.
const MAX_KEPT_NAME_BYTES: usize = 128;

/// The first component of names that include the name of their cell: `/ls/<cell>/...`.
const CELLS: &str = "ls";
/// The name that stands for the cell to which the client is connected.
const LOCAL_CELL: &str = "local";
/// How many characters of a wrong component an error shows.
const SHOWN_CHARACTERS: usize = 64;

/// The valid name of a node in a cell: `/`, or `/a/b/c`.
///
/// Cloning copies a pointer. Paths are ordered by parent, then by name, with the root first. So the children
/// of a directory are next to each other in an ordered map, in the order of their names.
#[derive(Clone)]
pub struct Path {
    text: Arc<str>,
    /// Start of the last component; 0 for the root, so that it is the child of no directory.
    name_at: u16,
}

/// Why a name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum InvalidPath {
    /// It does not begin with a slash.
    #[error("the name {text:?} does not start with '/'; write it in full, such as /a/b")]
    NotAbsolute {
        /// The name, shortened.
        text: String,
    },
    /// It ends with a slash.
    #[error("the name {text:?} ends with '/'; remove the last '/'")]
    TrailingSlash {
        /// The name, shortened.
        text: String,
    },
    /// It contains two slashes in a row.
    #[error("component {position} of the name {text:?} is empty; write one '/' between components")]
    EmptyComponent {
        /// The name, shortened.
        text: String,
        /// The number of the component, from 1.
        position: usize,
    },
    /// A component is `.` or `..`.
    #[error(
        "the component {component:?} is not allowed; names are never relative, so write the name in full"
    )]
    Dots {
        /// The component.
        component: String,
    },
    /// A component contains a character that names cannot have.
    #[error("the component {component:?} contains the control character {character:?}; remove it")]
    ForbiddenCharacter {
        /// The component, shortened.
        component: String,
        /// The character.
        character: char,
    },
    /// A component is too long.
    #[error("the component {component:?} has {bytes} bytes; at most {MAX_COMPONENT_BYTES} are allowed")]
    ComponentTooLong {
        /// The component, shortened.
        component: String,
        /// Its length.
        bytes: usize,
    },
    /// It has too many components.
    #[error("the name {text:?} has {depth} components; at most {MAX_DEPTH} are allowed")]
    TooDeep {
        /// The name, shortened.
        text: String,
        /// The number of components.
        depth: usize,
    },
    /// The name is too long.
    #[error("the name {text:?} has {bytes} bytes; at most {MAX_PATH_BYTES} are allowed")]
    TooLong {
        /// The name, shortened.
        text: String,
        /// Its length.
        bytes: usize,
    },
    /// The first component is `ls`, but a name within a cell is required.
    #[error(
        "names under /ls begin with a cell name, so {text:?} cannot be a node inside a cell; choose another first component"
    )]
    Reserved {
        /// The name, shortened.
        text: String,
    },
    /// The name is `/ls`, without a cell.
    #[error("the name {text:?} does not name a cell; write /ls/local/... or /ls/<cell>/...")]
    NoCell {
        /// The name, shortened.
        text: String,
    },
    /// The name belongs to another cell.
    #[error(
        "the name belongs to the cell {cell:?}, but this is the cell {this:?}; ask a replica of {cell:?}, or write /ls/local/..."
    )]
    OtherCell {
        /// The cell in the name, shortened.
        cell: String,
        /// The cell that received the request.
        this: String,
    },
}

impl Path {
    /// The root directory, `/`.
    pub fn root() -> Path {
        Path { text: Arc::from("/"), name_at: 0 }
    }

    /// Parses a name within a cell.
    pub fn parse(text: &str) -> Result<Path, InvalidPath> {
        if text == "/" {
            return Ok(Path::root());
        }
        let name_at = check_plain(text).map_or_else(|| check(text), Ok)?;
        Ok(Path { text: Arc::from(text), name_at })
    }

    /// Parses a name as a user writes it to the cell `cell`: `/a/b`, `/ls/local/a/b` or `/ls/<cell>/a/b`.
    pub fn parse_in_cell(text: &str, cell: &str) -> Result<Path, InvalidPath> {
        let Some(qualified) =
            text.strip_prefix("/ls").filter(|rest| rest.is_empty() || rest.starts_with('/'))
        else {
            return Path::parse(text);
        };
        let mut parts = qualified.splitn(3, '/').skip(1);
        let named = parts.next().unwrap_or_default();
        if named.is_empty() {
            return Err(InvalidPath::NoCell { text: shortened(text) });
        }
        if named != LOCAL_CELL && named != cell {
            return Err(InvalidPath::OtherCell { cell: shortened(named), this: cell.to_owned() });
        }
        // The rest after the name of the cell, with its leading slash; if it is empty, the name is the root.
        match &qualified[1 + named.len()..] {
            "" => Ok(Path::root()),
            rest => Path::parse(rest),
        }
    }

    /// The name of an [internal](Path::is_internal) file.
    pub(crate) fn internal(text: &str) -> Path {
        Path { text: Arc::from(text), name_at: name_start(text) }
    }

    /// Whether this names one of the cell's own records. They are files below `/ls`, which no client can create. They have no
    /// directory, cause no events, and count towards no quota.
    #[doc(hidden)]
    pub fn is_internal(&self) -> bool {
        self.text.starts_with("/ls/")
    }

    /// The same name in memory of its own.
    pub(crate) fn relocated(&self) -> Path {
        Path { text: Arc::from(self.as_str()), name_at: self.name_at }
    }

    /// The complete name.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether this is the root, `/`.
    pub fn is_root(&self) -> bool {
        self.name_at == 0
    }

    /// The last component; empty for the root.
    pub fn name(&self) -> &str {
        if self.is_root() { "" } else { &self.text[usize::from(self.name_at)..] }
    }

    /// The directory that contains this node; `None` for the root.
    pub fn parent(&self) -> Option<Path> {
        match self.name_at {
            0 => None,
            1 => Some(Path::root()),
            name_at => {
                let text = &self.text[..usize::from(name_at) - 1];
                Some(Path { text: Arc::from(text), name_at: name_start(text) })
            }
        }
    }

    /// The number of components; 0 for the root.
    pub fn depth(&self) -> usize {
        if self.is_root() { 0 } else { self.text.bytes().filter(|&byte| byte == b'/').count() }
    }

    /// A long name without its middle, for people to read. It is a valid name, but not that of a node.
    pub(crate) fn abridged(&self) -> Path {
        if self.text.len() <= MAX_KEPT_NAME_BYTES {
            return self.clone();
        }
        let shown = MAX_KEPT_NAME_BYTES / 2;
        let head = &self.text[..self.text.floor_char_boundary(shown)];
        let tail = &self.text[self.text.ceil_char_boundary(self.text.len() - shown)..];
        let text = format!("{head}…{tail}");
        Path { name_at: name_start(&text), text: Arc::from(text) }
    }

    /// The position of a child called `name` in the order of paths. The name is not checked, so use the
    /// result only as the bound of a range, never as a key. With an empty name, it comes before all children.
    pub(crate) fn child_bound(&self, name: &str) -> Path {
        let directory = if self.is_root() { "" } else { &*self.text };
        let text = format!("{directory}/{name}");
        // At most MAX_PATH_BYTES, which fits.
        Path { text: Arc::from(text), name_at: directory.len() as u16 + 1 }
    }

    /// Whether `self` is a child of the directory `directory`.
    pub(crate) fn is_child_of(&self, directory: &Path) -> bool {
        let parent = self.parent_bytes();
        if directory.is_root() {
            return parent == b"/";
        }
        parent.len() == directory.text.len() + 1 && parent.starts_with(directory.text.as_bytes())
    }

    /// Whether `self` is below the directory `directory`, at any depth.
    pub(crate) fn is_below(&self, directory: &Path) -> bool {
        if directory.is_root() {
            return !self.is_root();
        }
        self.text.strip_prefix(&*directory.text).is_some_and(|rest| rest.starts_with('/'))
    }

    /// The name of the parent with a slash at the end; empty for the root.
    fn parent_bytes(&self) -> &[u8] {
        &self.text.as_bytes()[..usize::from(self.name_at)]
    }

    fn name_bytes(&self) -> &[u8] {
        &self.text.as_bytes()[usize::from(self.name_at)..]
    }
}

/// The result of [`check`] for a usual name, in one pass. Each replica checks each name of a log entry.
fn check_plain(text: &str) -> Option<u16> {
    // Such a short name can be neither too deep, nor have too long a component.
    if text.len() > 2 * MAX_DEPTH || !text.starts_with('/') || text.starts_with("/ls") {
        return None;
    }
    let mut name_at = 1;
    for (at, byte) in text.bytes().enumerate().skip(1) {
        match byte {
            b'0'..=b'~' | b' '..=b'-' => {}
            b'.' if at > name_at => {}
            b'/' if at > name_at => name_at = at + 1,
            _ => return None,
        }
    }
    (name_at < text.len()).then_some(name_at as u16)
}

/// Checks a name other than `/`, and returns the start of its last component.
fn check(text: &str) -> Result<u16, InvalidPath> {
    if !text.starts_with('/') {
        return Err(InvalidPath::NotAbsolute { text: shortened(text) });
    }
    if text.len() > MAX_PATH_BYTES {
        return Err(InvalidPath::TooLong { text: shortened(text), bytes: text.len() });
    }
    let mut depth = 0;
    for component in text[1..].split('/') {
        depth += 1;
        if component.is_empty() {
            return Err(empty_component(text, depth));
        }
        check_component(component)?;
    }
    if depth > MAX_DEPTH {
        return Err(InvalidPath::TooDeep { text: shortened(text), depth });
    }
    if text[1..].split('/').next() == Some(CELLS) {
        return Err(InvalidPath::Reserved { text: shortened(text) });
    }
    Ok(name_start(text))
}

fn empty_component(text: &str, position: usize) -> InvalidPath {
    let text_shown = shortened(text);
    if text.ends_with('/') && !text.contains("//") {
        InvalidPath::TrailingSlash { text: text_shown }
    } else {
        InvalidPath::EmptyComponent { text: text_shown, position }
    }
}

fn check_component(component: &str) -> Result<(), InvalidPath> {
    if component == "." || component == ".." {
        return Err(InvalidPath::Dots { component: component.to_owned() });
    }
    if component.len() > MAX_COMPONENT_BYTES {
        return Err(InvalidPath::ComponentTooLong {
            component: shortened(component),
            bytes: component.len(),
        });
    }
    match component.chars().find(|character| character.is_control()) {
        Some(character) => {
            Err(InvalidPath::ForbiddenCharacter { component: shortened(component), character })
        }
        None => Ok(()),
    }
}

/// The start of the last component of a valid name.
fn name_start(text: &str) -> u16 {
    // At most MAX_PATH_BYTES, which fits.
    text.rfind('/').map_or(0, |slash| slash as u16 + 1)
}

pub(crate) fn shortened(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARACTERS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

impl PartialEq for Path {
    fn eq(&self, other: &Path) -> bool {
        self.text == other.text
    }
}

impl Eq for Path {}

impl Hash for Path {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl Ord for Path {
    fn cmp(&self, other: &Path) -> Ordering {
        // With parents of one length, which siblings have, a single comparison gives the same order.
        if self.name_at == other.name_at {
            return self.text.cmp(&other.text);
        }
        self.parent_bytes().cmp(other.parent_bytes()).then_with(|| self.name_bytes().cmp(other.name_bytes()))
    }
}

impl PartialOrd for Path {
    fn partial_cmp(&self, other: &Path) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Path {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl fmt::Debug for Path {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.text, formatter)
    }
}

impl std::str::FromStr for Path {
    type Err = InvalidPath;

    fn from_str(text: &str) -> Result<Path, InvalidPath> {
        Path::parse(text)
    }
}

impl Serialize for Path {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

impl<'de> Deserialize<'de> for Path {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Path, D::Error> {
        deserializer.deserialize_str(PathVisitor)
    }
}

struct PathVisitor;

impl Visitor<'_> for PathVisitor {
    type Value = Path;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the name of a node, such as /a/b")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Path, E> {
        match Path::parse(text) {
            Err(InvalidPath::Reserved { .. }) if text != "/ls" => Ok(Path::internal(text)),
            parsed => parsed.map_err(E::custom),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> Path {
        Path::parse(text).unwrap()
    }

    #[test]
    fn the_short_check_accepts_only_what_the_full_one_does() {
        let parts = ["", "/", ".", "a", "ls", "\u{7f}", "\n", &"/a".repeat(MAX_DEPTH)];
        for number in 0..1 << 15 {
            let text: String = (0..5).map(|place| parts[number >> (3 * place) & 7]).collect();
            assert!(check_plain(&text).is_none_or(|name_at| check(&text) == Ok(name_at)), "{text:?}");
        }
        assert_eq!(check_plain("/apps/web-1.conf"), Some(6));
    }

    /// Guarantee N-1: the limits themselves are allowed.
    #[test]
    fn accepts_names_up_to_every_limit() {
        for text in ["/", "/a", "/a/b/c", "/ä/ß/漢字", "/...", "/.a/a.", "/a b", "/lsx", "/a/ls"] {
            assert_eq!(path(text).as_str(), text);
        }
        path(&format!("/{}", "x".repeat(MAX_COMPONENT_BYTES)));
        path(&"/x".repeat(MAX_DEPTH));
        let longest = format!("/{}", "x".repeat(255)).repeat(16);
        assert_eq!(longest.len(), MAX_PATH_BYTES);
        path(&longest);
    }

    /// Guarantee N-1: a bad name is refused with the reason and the offending component.
    #[test]
    fn refuses_bad_names_with_reason_and_component() {
        let refused = |text: &str| Path::parse(text).unwrap_err();
        assert_eq!(refused(""), InvalidPath::NotAbsolute { text: String::new() });
        assert_eq!(refused("a/b"), InvalidPath::NotAbsolute { text: "a/b".into() });
        assert_eq!(refused("/a/"), InvalidPath::TrailingSlash { text: "/a/".into() });
        assert_eq!(refused("//"), InvalidPath::EmptyComponent { text: "//".into(), position: 1 });
        assert_eq!(refused("/a//b"), InvalidPath::EmptyComponent { text: "/a//b".into(), position: 2 });
        assert_eq!(refused("/a/./b"), InvalidPath::Dots { component: ".".into() });
        assert_eq!(refused("/.."), InvalidPath::Dots { component: "..".into() });
        for character in ['\0', '\n', '\u{7f}', '\u{85}'] {
            let component = format!("x{character}y");
            assert_eq!(
                refused(&format!("/a/{component}/b")),
                InvalidPath::ForbiddenCharacter { component, character }
            );
        }
        assert!(matches!(
            refused(&format!("/{}", "x".repeat(256))),
            InvalidPath::ComponentTooLong { bytes: 256, .. }
        ));
        assert!(matches!(refused(&"/x".repeat(65)), InvalidPath::TooDeep { depth: 65, .. }));
        let too_long = format!("{}/y", format!("/{}", "x".repeat(255)).repeat(16));
        assert!(matches!(refused(&too_long), InvalidPath::TooLong { bytes: 4098, .. }));
        assert!(refused("/a/./b").to_string().contains("\".\""));
    }

    /// Guarantee N-1: `local` and the cell's own name mean this cell, any other is an error that says so.
    #[test]
    fn resolves_names_that_say_their_cell() {
        let here = |text: &str| Path::parse_in_cell(text, "berlin");
        assert_eq!(here("/a/b").unwrap(), path("/a/b"));
        assert_eq!(here("/ls/local/a/b").unwrap(), path("/a/b"));
        assert_eq!(here("/ls/berlin/a/b").unwrap(), path("/a/b"));
        assert_eq!(here("/ls/berlin").unwrap(), Path::root());
        assert_eq!(here("/ls/local/").unwrap(), Path::root());
        assert_eq!(here("/").unwrap(), Path::root());
        assert_eq!(here("/lsx").unwrap(), path("/lsx"));
        assert_eq!(
            here("/ls/paris/a"),
            Err(InvalidPath::OtherCell { cell: "paris".into(), this: "berlin".into() })
        );
        assert!(matches!(here("/ls"), Err(InvalidPath::NoCell { .. })));
        assert!(matches!(here("/ls/"), Err(InvalidPath::NoCell { .. })));
        assert!(matches!(here("/ls//a"), Err(InvalidPath::NoCell { .. })));
        assert!(matches!(here("/ls/local/ls/a"), Err(InvalidPath::Reserved { .. })));
        assert!(matches!(here("/ls/local/a/"), Err(InvalidPath::TrailingSlash { .. })));
        assert!(matches!(Path::parse("/ls/local/a"), Err(InvalidPath::Reserved { .. })));
        assert!(matches!(Path::parse("/ls"), Err(InvalidPath::Reserved { .. })));
    }

    /// Guarantee N-7: children stand together, in name order, whatever sorts between the texts.
    #[test]
    fn sorts_children_of_a_directory_together() {
        let mut paths: Vec<Path> =
            ["/b", "/a/b", "/", "/a/a/z", "/a", "/a/c", "/a.b", "/a/b/c", "/a/a", "/a!", "/a!/q"]
                .map(path)
                .into();
        paths.sort();
        let sorted: Vec<&str> = paths.iter().map(Path::as_str).collect();
        assert_eq!(
            sorted,
            ["/", "/a", "/a!", "/a.b", "/b", "/a!/q", "/a/a", "/a/b", "/a/c", "/a/a/z", "/a/b/c"]
        );
        for directory in &paths {
            let children: Vec<&Path> =
                paths.iter().filter(|other| other.parent().as_ref() == Some(directory)).collect();
            for child in &paths {
                assert_eq!(child.is_child_of(directory), children.contains(&child), "{child} in {directory}");
                assert_eq!(
                    *child >= directory.child_bound("") && child.is_child_of(directory),
                    children.contains(&child)
                );
            }
        }
    }

    #[test]
    fn takes_names_apart() {
        let deep = path("/a/b/c");
        assert_eq!((deep.name(), deep.depth()), ("c", 3));
        assert_eq!(deep.parent(), Some(path("/a/b")));
        assert_eq!(path("/a").parent(), Some(Path::root()));
        assert_eq!((Path::root().name(), Path::root().depth(), Path::root().parent()), ("", 0, None));
    }

    #[test]
    fn checks_names_that_arrive_encoded() {
        let encoded = postcard::to_stdvec(&path("/a/b")).unwrap();
        assert_eq!(postcard::from_bytes::<Path>(&encoded).unwrap(), path("/a/b"));
        let bad = postcard::to_stdvec("/a/../b").unwrap();
        assert!(postcard::from_bytes::<Path>(&bad).is_err());
    }
}
