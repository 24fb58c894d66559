//! Finds and parses the repository's Markdown pages. Also used by the build script.

use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

/// Directories of build output and installed packages.
const GENERATED: [&str; 3] = ["target", "node_modules", "site-packages"];

/// The parts of a page that tests check.
#[derive(Default)]
pub(crate) struct Page {
    pub(crate) path: PathBuf,
    /// Anchors of the headings, as GitHub derives them.
    pub(crate) anchors: Vec<String>,
    /// Destinations of links and images.
    pub(crate) links: Vec<String>,
    /// Inline code.
    pub(crate) spans: Vec<String>,
    pub(crate) blocks: Vec<Block>,
}

/// A fenced code block.
pub(crate) struct Block {
    pub(crate) language: String,
    /// The nearest heading above the block.
    pub(crate) heading: String,
    /// Line of the opening fence, from 1.
    pub(crate) line: usize,
    pub(crate) text: String,
}

/// Parses all pages below `root`.
pub(crate) fn pages(root: &Path) -> Vec<Page> {
    files(root, "md").into_iter().map(Page::read).collect()
}

/// Lists the source files with `extension` below `directory`, in order.
pub(crate) fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("the source tree is readable") {
        let entry = entry.expect("the source tree is readable");
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if name.starts_with('.') || GENERATED.contains(&name.as_str()) {
            continue;
        }

        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|actual| actual == extension) {
            found.push(path);
        }
    }
    found.sort();
    found
}

impl Page {
    pub(crate) fn read(path: PathBuf) -> Self {
        let source = fs::read_to_string(&path).expect("pages are UTF-8");
        let mut page = Self { path, ..Self::default() };

        // Text since the start of the last heading or code block.
        let mut text = String::new();
        let mut language = String::new();
        let mut heading = String::new();
        for (event, range) in Parser::new_ext(&source, Options::ENABLE_TABLES).into_offset_iter() {
            #[allow(clippy::wildcard_enum_match_arm, reason = "other markup is not checked")]
            match event {
                Event::Text(part) => text.push_str(&part),
                Event::Code(code) => {
                    text.push_str(&code);
                    page.spans.push(code.into_string());
                }
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.into_string());
                }
                Event::Start(Tag::Heading { .. }) => text.clear(),
                Event::End(TagEnd::Heading(_)) => {
                    page.anchors.push(anchor(&text));
                    heading.clone_from(&text);
                }
                Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) => {
                    language = info.chars().take_while(char::is_ascii_alphanumeric).collect();
                    text.clear();
                }
                Event::End(TagEnd::CodeBlock) => page.blocks.push(Block {
                    language: std::mem::take(&mut language),
                    heading: heading.clone(),
                    line: source[..range.start].matches('\n').count() + 1,
                    text: std::mem::take(&mut text),
                }),
                _ => {}
            }
        }
        page
    }

    pub(crate) fn blocks_in(&self, language: &str) -> impl Iterator<Item = &Block> {
        self.blocks.iter().filter(move |block| block.language == language)
    }
}

fn anchor(heading: &str) -> String {
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
    anchor
}
