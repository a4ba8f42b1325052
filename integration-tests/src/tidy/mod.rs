//! The rules of CONTRIBUTING.md as code. `tests/tidy.rs` applies them to the repository.
//!
//! [`source`]: reads Rust files. [`rules`]: single files. [`layout`]: pure code and boundaries between crates.
//! [`dependencies`]: dependencies. [`limits`]: docs/limits.md. [`documents`]: paths in documents.
//! [`patches`]: planted bugs. [`workspace`]: reads manifests. [`layers`]: the direction of dependencies.
//!
//! No rule has a list of exceptions, and each has a test that makes it fail.

pub mod dependencies;
pub mod documents;
pub mod layers;
pub mod layout;
pub mod limits;
pub mod patches;
pub mod rules;
pub mod source;
pub mod workspace;

use std::path::{Path, PathBuf};

/// The top-level folders that hold the workspace's crates, in dependency order.
pub const CRATES: [&str; 7] = ["protocol", "log", "controller", "broker", "client", "deploy", "integration-tests"];

/// The root directory of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("this crate lies one level below the root").to_path_buf()
}

/// A Rust file.
#[derive(Debug, Clone)]
pub struct RustFile {
    /// Path from the root.
    pub path: String,
    /// Its contents.
    pub source: source::Source,
    /// Whether its parent declares it behind `#[cfg(test)]`.
    pub test_module: bool,
}

impl RustFile {
    /// A file for tests of the rules.
    pub fn new(path: &str, text: &str) -> Self {
        Self { path: path.to_owned(), source: source::Source::new(text), test_module: false }
    }

    /// Whether the whole file is test code, because of its folder, its name or its declaration.
    pub fn is_test_file(&self) -> bool {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        self.test_module || name == "tests.rs" || self.path.split('/').any(|part| part == "tests" || part == "benches")
    }

    /// The files of modules that this file declares behind `#[cfg(test)]`.
    fn test_modules(&self) -> Vec<String> {
        let (folder, name) = self.path.rsplit_once('/').unwrap_or(("", &self.path));
        let stem = name.trim_end_matches(".rs");
        let below = if ["mod", "lib", "main"].contains(&stem) { folder.to_owned() } else { format!("{folder}/{stem}") };
        let lines: Vec<&str> = self.source.code.lines().collect();
        let declared =
            lines.iter().enumerate().filter(|(at, _)| self.source.is_test_line(*at)).filter_map(|(_, line)| {
                let name = line.trim().strip_suffix(';')?.rsplit_once("mod ")?.1;
                Some([format!("{below}/{name}.rs"), format!("{below}/{name}/mod.rs")])
            });
        declared.flatten().collect()
    }

    /// The top-level folder that the file is in.
    pub fn crate_dir(&self) -> &str {
        self.path.split('/').next().unwrap_or_default()
    }
}

/// All Rust files, sorted by path.
///
/// # Errors
/// A file cannot be read.
pub fn rust_files(root: &Path) -> std::io::Result<Vec<RustFile>> {
    let mut found = Vec::new();
    for member in CRATES {
        collect(root, &root.join(member), &mut found)?;
    }
    found.sort_by(|a, b| a.path.cmp(&b.path));
    let test_modules: Vec<String> = found.iter().flat_map(RustFile::test_modules).collect();
    for file in &mut found {
        file.test_module = test_modules.contains(&file.path);
    }
    Ok(found)
}

fn collect(root: &Path, dir: &Path, found: &mut Vec<RustFile>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            if path.file_name().is_some_and(|name| name != "target") {
                collect(root, &path, found)?;
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path)?;
            let relative = path.strip_prefix(root).unwrap_or(&path).to_string_lossy().replace('\\', "/");
            found.push(RustFile::new(&relative, &text));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_declared_for_tests_are_found_where_the_compiler_looks() {
        let parent =
            RustFile::new("log/src/a.rs", "mod b;\n#[cfg(test)]\nmod golden;\n#[cfg(test)]\nmod tests { fn x() {} }\n");
        assert_eq!(parent.test_modules(), ["log/src/a/golden.rs", "log/src/a/golden/mod.rs"]);
        let root = RustFile::new("log/src/lib.rs", "#[cfg(test)]\npub(crate) mod testing;\n");
        assert_eq!(root.test_modules()[0], "log/src/testing.rs");
    }
}
