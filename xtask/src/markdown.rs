//! Finds the links and the anchors of a page in Markdown.

/// The table of contents of the manual.
pub(crate) const SUMMARY: &str = "docs/SUMMARY.md";

/// A link to a file of the repository.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) line: usize,
    /// From the root.
    pub(crate) file: String,
    /// May be empty.
    pub(crate) anchor: String,
}

/// The numbered lines outside of fenced blocks.
fn prose(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_fenced = false;
    (1..).zip(page.lines()).filter(move |(_, line)| {
        is_fenced ^= line.trim_start().starts_with("```");
        !is_fenced
    })
}

/// The links of the page at this path.
pub(crate) fn links(path: &str, page: &str) -> Vec<Link> {
    let mut links = Vec::new();
    for (line, text) in prose(page) {
        let targets = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for target in targets.filter(|target| !target.contains([':', ' '])) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            links.push(Link { line, file: resolved(path, file), anchor: anchor.to_owned() });
        }
    }
    links
}

fn resolved(page: &str, relative: &str) -> String {
    let mut parts = Vec::from_iter(page.split('/'));
    parts.pop_if(|_| !relative.is_empty());
    for part in relative.split('/').filter(|part| !["", "."].contains(part)) {
        if part != ".." || parts.pop().is_none() {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// The anchors of the headings, as mdBook and the usual viewers of repositories make them.
pub(crate) fn anchors(page: &str) -> Vec<String> {
    let headings =
        prose(page).filter_map(|(_, line)| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '));
    let anchor = |heading: &str| {
        heading
            .to_lowercase()
            .replace(' ', "-")
            .replace(|it: char| !it.is_alphanumeric() && !"-_".contains(it), "")
    };
    headings.map(anchor).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_and_headings_count_only_outside_of_code() {
        let page =
            "# etcd's `Auth`, again\n[a](../b/c.md#d) [e](#f) [g](https://h)\n```sh\n# no [i](j)\n```\n";
        let link = |file: &str, anchor: &str| Link { line: 2, file: file.into(), anchor: anchor.into() };
        assert_eq!(links("docs/x.md", page), [link("b/c.md", "d"), link("docs/x.md", "f")]);
        assert_eq!(anchors(page), ["etcds-auth-again"]);
    }
}
