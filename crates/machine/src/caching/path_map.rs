//! A map from paths, in which those above and below a path are found without allocating for each.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::names::path::Path;

/// A map from paths to values.
#[derive(Debug)]
pub struct PathMap<V>(BTreeMap<Box<str>, V>);

impl<V> Default for PathMap<V> {
    fn default() -> Self {
        PathMap(BTreeMap::new())
    }
}

impl<V> PathMap<V> {
    /// The value of a path.
    pub fn get(&self, path: &Path) -> Option<&V> {
        self.0.get(path.as_str())
    }

    /// The value of a path, for changing it.
    pub fn get_mut(&mut self, path: &Path) -> Option<&mut V> {
        self.0.get_mut(path.as_str())
    }

    /// The value of a path, which `new` makes if there is none.
    pub fn get_or_insert_with(&mut self, path: &Path, new: impl FnOnce() -> V) -> &mut V {
        self.0.entry(path.as_str().into()).or_insert_with(new)
    }

    /// Removes the value of a path.
    pub fn remove(&mut self, path: &Path) -> Option<V> {
        self.0.remove(path.as_str())
    }

    /// The values of the path and of the directories above it, beginning at the root.
    pub fn at_and_above<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = &'a V> {
        let text = path.as_str();
        let slashes = text.bytes().enumerate().filter(|(_, byte)| *byte == b'/');
        let ends = slashes.map(|(at, _)| at.max(1)).chain((!path.is_root()).then_some(text.len()));
        ends.filter_map(|end| self.0.get(&text[..end]))
    }

    /// The values of the paths below this one, at any depth, beginning after one of them.
    pub fn below<'a>(
        &'a self,
        path: &Path,
        after: Option<&Path>,
    ) -> impl Iterator<Item = &'a V> + use<'a, V> {
        let prefix = format!("{}/", path.as_str().trim_end_matches('/'));
        let start = after.map_or(&*prefix, Path::as_str);
        let following = self.0.range::<str, _>((Bound::Excluded(start), Bound::Unbounded));
        following.take_while(move |(text, _)| text.starts_with(&prefix)).map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::path;

    #[test]
    fn finds_ancestors_and_descendants_but_no_names_that_only_begin_alike() {
        let mut map = PathMap::default();
        for text in ["/", "/a", "/a!", "/a/b", "/a/b/c", "/a0", "/ab"] {
            map.get_or_insert_with(&path(text), || text);
        }
        let above = |text| map.at_and_above(&path(text)).copied().collect::<Vec<_>>();
        assert_eq!(above("/"), ["/"]);
        assert_eq!(above("/a/b/x"), ["/", "/a", "/a/b"]);
        assert_eq!(above("/ab"), ["/", "/ab"]);
        assert_eq!(map.below(&path("/a"), None).copied().collect::<Vec<_>>(), ["/a/b", "/a/b/c"]);
        assert_eq!(map.below(&path("/"), None).count(), 6);
        assert_eq!(map.below(&path("/a"), Some(&path("/a/b"))).count(), 1);
    }
}
