//! Extracts every Rust block of the manual into a module of this crate.

use std::error::Error;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

#[allow(dead_code, reason = "the tests use the rest")]
mod markdown;

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new("../..");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    println!("cargo::rerun-if-changed=../../docs");

    let mut modules = String::new();
    for page in markdown::pages(root) {
        println!("cargo::rerun-if-changed={}", page.path.display());
        let path = page.path.strip_prefix(root)?.to_string_lossy().to_lowercase();
        let prefix = path.replace(|c: char| !c.is_ascii_alphanumeric(), "_");

        for (index, block) in page.blocks_in("rust").enumerate() {
            // The padding makes the compiler report the page's line numbers.
            let file = out.join(format!("{prefix}_{index}.rs"));
            fs::write(&file, "\n".repeat(block.line) + &block.text)?;
            writeln!(modules, "#[path = {file:?}] mod {prefix}_{index};")?;
        }
    }

    Ok(fs::write(out.join("blocks.rs"), modules)?)
}
