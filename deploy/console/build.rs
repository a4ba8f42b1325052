//! Lists the files in `pages/`, so that they become part of the program.

use std::io;
use std::path::{Path, PathBuf};

fn main() -> io::Result<()> {
    let folder = |name: &str| PathBuf::from(std::env::var_os(name).expect("cargo sets it for build scripts"));
    let pages = folder("CARGO_MANIFEST_DIR").join("pages");
    println!("cargo::rerun-if-changed=pages");
    let mut names = Vec::new();
    list(&pages, "", &mut names)?;
    names.sort();
    let entry = |name: &String| {
        format!("({name:?}, include_bytes!(concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/pages\", {name:?}))),\n")
    };
    std::fs::write(folder("OUT_DIR").join("pages.rs"), format!("&[\n{}]", names.iter().map(entry).collect::<String>()))
}

/// Adds the path of each file as it is in a URL. Hidden files, such as those of editors, are left out.
fn list(folder: &Path, prefix: &str, names: &mut Vec<String>) -> io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') {
            continue;
        }
        match entry.file_type()?.is_dir() {
            true => list(&entry.path(), &format!("{prefix}/{name}"), names)?,
            false => names.push(format!("{prefix}/{name}")),
        }
    }
    Ok(())
}
