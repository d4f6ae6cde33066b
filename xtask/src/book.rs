//! `cargo xtask docs`: builds the manual with mdBook, in `target/book`.
//!
//! Pages link to files outside `docs/`, which mdBook would leave out. So it is given a copy of
//! every file that links lead to from the summary, with the links rewritten. An outside Markdown
//! file becomes a page at the end of the book, and source code becomes a text file.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

use launch::workspace::{root, step, target_folder};

use crate::tidy::links::{SUMMARY, join, targets};

pub fn run() -> Result<(), String> {
    Command::new("mdbook").arg("--version").output().map_err(|error| {
        format!("could not run mdbook: {error}; install it with `cargo install mdbook --locked`")
    })?;
    let staging = tempfile::tempdir().map_err(|error| error.to_string())?;
    stage(&root(), staging.path()).map_err(|error| format!("could not copy the pages: {error}"))?;
    let book = target_folder().join("book");
    step(Command::new("mdbook").arg("build").arg(staging.path()).arg("--dest-dir").arg(&book))?;
    println!("{}", book.join("index.html").display());
    Ok(())
}

/// Every file that links lead to from the summary, by its path, with its contents in the book.
pub fn linked_files(root: &Path) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut pending = vec![SUMMARY.to_owned()];
    let mut files = BTreeMap::new();
    while let Some(path) = pending.pop() {
        if files.contains_key(&path) {
            continue;
        }
        let mut bytes = fs::read(root.join(&path))
            .map_err(|error| io::Error::other(format!("{path}: {error}")))?;
        if path.ends_with(".md") {
            let text = rewrite_links(&path, &String::from_utf8_lossy(&bytes), &mut pending);
            bytes = text.into_bytes();
        }
        files.insert(path, bytes);
    }
    Ok(files)
}

/// Writes mdBook's input to `staging`.
fn stage(root: &Path, staging: &Path) -> io::Result<()> {
    let files = linked_files(root)?;
    for (path, bytes) in &files {
        let copy = staging.join("src").join(path_in_book(path));
        fs::create_dir_all(copy.parent().expect("a file in a directory"))?;
        fs::write(copy, bytes)?;
    }
    let summary_path = staging.join("src/SUMMARY.md");
    let mut summary = fs::read_to_string(&summary_path)?;
    summary.push_str("- [Files of the repository]()\n");
    for path in files.keys().filter(|path| path.ends_with(".md") && !path.starts_with("docs/")) {
        summary.push_str(&format!("  - [{path}]({})\n", path_in_book(path)));
    }
    fs::write(summary_path, summary)?;
    fs::write(staging.join("book.toml"), include_str!("../book.toml"))
}

/// Returns the text of `page` with links that work in the book. Adds their files to `linked`.
fn rewrite_links(page: &str, text: &str, linked: &mut Vec<String>) -> String {
    let links = targets(text);
    let folder = page.rsplit_once('/').map_or("", |(folder, _)| folder);
    let to_top = "../".repeat(path_in_book(page).matches('/').count());
    let mut pieces = Vec::new();
    for piece in text.split("](") {
        let (path, rest) = piece.split_at(piece.find(['#', ')', ' ']).unwrap_or(0));
        if !path.is_empty()
            && links.iter().any(|(_, target)| target.split('#').next() == Some(path))
            && let Some(file) = join(folder, path)
        {
            // mdBook renders the summary under another name.
            let copy = if file == SUMMARY { "toc.html".to_owned() } else { path_in_book(&file) };
            pieces.push(format!("{to_top}{copy}{rest}"));
            linked.push(file);
        } else {
            pieces.push(piece.to_owned());
        }
    }
    pieces.join("](")
}

/// Where the book has a file of the repository.
fn path_in_book(path: &str) -> String {
    if let Some(inside) = path.strip_prefix("docs/") {
        inside.to_owned()
    } else if [".md", ".png", ".svg"].into_iter().any(|ending| path.ends_with(ending)) {
        format!("repository/{path}")
    } else {
        // A browser would download a source file instead of showing it.
        format!("repository/{path}.txt")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn book_links_lead_to_copies_of_outside_files() {
        let mut linked = Vec::new();
        let text = "[a](../../A.md#b) [c](../../c.rs) [d](d.md) [e](#e) `[f](f.md)`";
        assert_eq!(
            rewrite_links("docs/using/page.md", text, &mut linked),
            "[a](../repository/A.md#b) [c](../repository/c.rs.txt) [d](../using/d.md) [e](#e) \
             `[f](f.md)`"
        );
        assert_eq!(linked, ["A.md", "c.rs", "docs/using/d.md"]);
    }

    #[test]
    fn book_can_copy_every_file_that_the_manual_links_to() {
        let staging = tempfile::tempdir().expect("a temporary folder");
        stage(&root(), staging.path()).expect("each link leads to a file, and not to a folder");
        let summary = fs::read_to_string(staging.path().join("src/SUMMARY.md")).expect("written");
        assert!(summary.contains("(repository/CHANGELOG.md)"), "{summary}");
    }
}
