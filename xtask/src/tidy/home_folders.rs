//! Finds absolute paths into a user's home folder, because they work only on their author's machine.

use super::TextFile;

/// The top-level folders in which Linux and macOS keep the home folders.
const PARENTS: [&str; 2] = ["home", "Users"];

pub(super) fn problems(file: &TextFile) -> Vec<String> {
    let prefixes = PARENTS.map(|parent| format!("/{parent}/"));
    let advice = "a path into a home folder: make it relative, or get it from the environment";
    (1..)
        .zip(file.text.lines())
        .filter(|(_, line)| prefixes.iter().any(|prefix| has_absolute_path(line, prefix)))
        .map(|(number, _)| format!("{}:{number}: {advice}", file.path))
        .collect()
}

/// Whether a path in `line` begins with `prefix`. After a name or a dot, the prefix only continues a path or a URL.
fn has_absolute_path(line: &str, prefix: &str) -> bool {
    let ends_a_name = |letter: char| letter.is_alphanumeric() || letter == '.';
    line.match_indices(prefix).any(|(start, _)| !line[..start].ends_with(ends_a_name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: String) -> Vec<String> {
        problems(&TextFile { path: "README.md".to_owned(), text })
    }

    #[test]
    fn a_path_into_a_home_folder_is_found_with_its_line() {
        for parent in PARENTS {
            for before in ["", "cd ", "data = \"", "file://"] {
                let problems = found(format!("see\n{before}/{parent}/alice/bramah\n"));
                assert_eq!(problems.len(), 1, "{before}/{parent}");
                assert!(problems[0].starts_with("README.md:2: "), "{problems:?}");
            }
        }
    }

    #[test]
    fn urls_and_portable_paths_are_accepted() {
        for text in ["https://shop.example/home/news", "./home/index.js", "~/.local", "/var/lib/bramah"] {
            assert_eq!(found(text.to_owned()), [""; 0], "{text}");
        }
    }
}
