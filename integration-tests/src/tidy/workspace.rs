//! Reads from the manifests and from `Cargo.lock` what each of our crates depends on.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use toml::Value;

/// Which features of a crate are switched on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Features {
    /// Those that a plain `cargo build` gives it.
    Default,
    /// All that it has.
    All,
}

/// The manifests of our crates, and the versions that are locked.
#[derive(Debug)]
pub struct Workspace {
    /// The root's table `workspace.dependencies`.
    declared: Value,
    /// The manifest of each crate, by its folder.
    manifests: BTreeMap<String, Value>,
    lock: Value,
}

impl Workspace {
    /// Reads the workspace in this folder.
    ///
    /// # Errors
    /// A file is missing, or is not TOML.
    pub fn read(root: &Path) -> std::io::Result<Self> {
        let read = |path: &str| -> std::io::Result<Value> {
            toml::from_str(&std::fs::read_to_string(root.join(path))?).map_err(std::io::Error::other)
        };
        let top = read("Cargo.toml")?;
        let mut manifests = BTreeMap::new();
        for member in strings(top["workspace"].get("members")) {
            manifests.insert(member.to_owned(), read(&format!("{member}/Cargo.toml"))?);
        }
        Ok(Self { declared: top["workspace"]["dependencies"].clone(), manifests, lock: read("Cargo.lock")? })
    }

    /// The folders of our crates.
    pub fn members(&self) -> impl Iterator<Item = &str> {
        self.manifests.keys().map(String::as_str)
    }

    /// The manifest of the crate in this folder.
    pub fn manifest(&self, member: &str) -> &Value {
        &self.manifests[member]
    }

    /// The folder of the crate that a file belongs to.
    pub fn member_of(&self, path: &str) -> Option<&str> {
        let has_it = |member: &&str| path.strip_prefix(*member).is_some_and(|rest| rest.starts_with('/'));
        self.members().filter(has_it).max_by_key(|member| member.len())
    }

    /// The folders of our other crates that this crate depends on, including dev and build dependencies.
    pub fn members_used_by(&self, member: &str) -> BTreeSet<&str> {
        let manifest = self.manifest(member);
        let targets = entries(manifest, "target").map(|(_, target)| target);
        let tables = targets.chain([manifest]).flat_map(|section| {
            ["dependencies", "dev-dependencies", "build-dependencies"].map(|table| entries(section, table))
        });
        let used = tables.flatten().filter_map(|(key, entry)| self.member_named(self.package(key, entry)));
        used.filter(|used| *used != member).collect()
    }

    /// The packages that the crate in this folder is linked with, directly or indirectly. For a package that is not ours,
    /// everything in `Cargo.lock` counts, even if only another crate switches it on.
    pub fn linked_with(&self, member: &str, features: Features) -> BTreeSet<String> {
        let wanted = match features {
            Features::Default => vec!["default"],
            Features::All => entries(self.manifest(member), "features").map(|(name, _)| name).collect(),
        };
        let mut found = BTreeSet::new();
        self.add_dependencies(member, wanted, &mut found);
        found
    }

    fn add_dependencies(&self, member: &str, wanted: Vec<&str>, found: &mut BTreeSet<String>) {
        let manifest = self.manifest(member);
        let enabled = enabled(manifest, wanted);
        for (key, entry) in entries(manifest, "dependencies") {
            let forwarded = enabled.iter().filter_map(|feature| feature.split_once('/'));
            let forwarded = forwarded.filter(|(to, _)| to.trim_end_matches('?') == key);
            let is_named = |feature: &&str| feature.trim_start_matches("dep:").split('/').next() == Some(key);
            if entry.get("optional").and_then(Value::as_bool) == Some(true) && !enabled.iter().any(is_named) {
                continue;
            }
            let package = self.package(key, entry);
            let Some(used) = self.member_named(package) else {
                self.add_locked(package, found);
                continue;
            };
            found.insert(package.to_owned());
            let asked = strings(entry.get("features")).chain(forwarded.map(|(_, feature)| feature));
            self.add_dependencies(used, asked.chain(["default"]).collect(), found);
        }
    }

    fn add_locked(&self, package: &str, found: &mut BTreeSet<String>) {
        // The lock file covers all targets, and `js-sys` is built only for WebAssembly.
        if package == "js-sys" || !found.insert(package.to_owned()) {
            return;
        }
        let versions = self.lock.get("package").and_then(Value::as_array).into_iter().flatten();
        for locked in versions.filter(|locked| locked["name"].as_str() == Some(package)) {
            for dependency in strings(locked.get("dependencies")) {
                // A version may follow the name.
                self.add_locked(dependency.split(' ').next().unwrap_or_default(), found);
            }
        }
    }

    /// The name of the package behind an entry in a table of dependencies.
    fn package<'a>(&'a self, key: &'a str, entry: &'a Value) -> &'a str {
        let entry = if entry.get("workspace").is_some() { &self.declared[key] } else { entry };
        entry.get("package").and_then(Value::as_str).unwrap_or(key)
    }

    fn member_named(&self, package: &str) -> Option<&str> {
        self.members().find(|member| self.manifest(member)["package"]["name"].as_str() == Some(package))
    }
}

/// These features of a crate, and everything that they switch on.
fn enabled<'a>(manifest: &'a Value, mut wanted: Vec<&'a str>) -> BTreeSet<&'a str> {
    let mut enabled = BTreeSet::new();
    while let Some(feature) = wanted.pop() {
        if enabled.insert(feature) {
            wanted.extend(strings(manifest.get("features").and_then(|features| features.get(feature))));
        }
    }
    enabled
}

fn entries<'a>(value: &'a Value, table: &str) -> impl Iterator<Item = (&'a str, &'a Value)> + use<'a> {
    value.get(table).and_then(Value::as_table).into_iter().flatten().map(|(key, entry)| (key.as_str(), entry))
}

fn strings(array: Option<&Value>) -> impl Iterator<Item = &str> {
    array.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Crates with these folders and manifests. Each is known by the last part of its folder. `tonic` needs `tokio`.
    pub(in crate::tidy) fn workspace(crates: &[(&str, &str)]) -> Workspace {
        let parse = |text: &str| toml::from_str::<Value>(text).expect("the test has written TOML");
        let (mut declared, mut manifests) = ("tonic = \"1\"\n".to_owned(), BTreeMap::new());
        for (folder, text) in crates {
            let key = folder.rsplit('/').next().unwrap_or_default();
            declared.push_str(&format!("{key} = {{ package = \"seawall-{key}\" }}\n"));
            manifests.insert((*folder).to_owned(), parse(&format!("[package]\nname = \"seawall-{key}\"\n{text}")));
        }
        let lock = parse("[[package]]\nname = \"tonic\"\ndependencies = [\"tokio 1.0.0\"]");
        Workspace { declared: parse(&declared), manifests, lock }
    }

    #[test]
    fn an_optional_dependency_counts_where_a_feature_switches_it_on() {
        let workspace = workspace(&[
            (
                "protocol",
                "[features]\nrpc = [\"dep:tonic\"]\n[dependencies]\ntonic = { workspace = true, optional = true }",
            ),
            ("log", "[dependencies]\nprotocol.workspace = true\n[dev-dependencies]\ntonic.workspace = true"),
            ("broker", "[dependencies]\nprotocol = { workspace = true, features = [\"rpc\"] }"),
            ("client", "[features]\ncli = [\"protocol/rpc\"]\n[dependencies]\nprotocol.workspace = true"),
        ]);
        let has_tokio = |features| {
            ["protocol", "log", "broker", "client"]
                .map(|member| workspace.linked_with(member, features).contains("tokio"))
        };
        assert_eq!(has_tokio(Features::Default), [false, false, true, false]);
        assert_eq!(has_tokio(Features::All), [true, false, true, true]);
    }

    #[test]
    fn a_file_belongs_to_the_innermost_crate() {
        let workspace = workspace(&[("broker", ""), ("broker/engine", "")]);
        let members =
            ["broker/src/lib.rs", "broker/engine/src/lib.rs", "brokers/x.rs"].map(|path| workspace.member_of(path));
        assert_eq!(members, [Some("broker"), Some("broker/engine"), None]);
    }
}
