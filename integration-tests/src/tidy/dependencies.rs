//! Rules for dependencies: licences, versions with security fixes, what a crate must not be linked with, and no unused
//! ones. They work without a network, so the security fixes are listed here as minimum versions.

use super::workspace::{Features, Workspace};
use std::collections::BTreeMap;

/// Allowed licences, as SPDX ids. With `OR`, one of the alternatives must be allowed.
pub const LICENCES: [&str; 9] = [
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "MIT",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "ISC",
    "Unicode-3.0",
    "Unlicense",
    "Zlib",
];

/// Minimum versions because of security fixes, with the reason.
pub const MIN_VERSIONS: [(&str, [u64; 3], &str); 6] = [
    ("h2", [0, 4, 16], "endless empty DATA frames"),
    ("rustls-webpki", [0, 103, 13], "certificate checks"),
    ("lz4_flex", [0, 12, 1], "leaks old buffer contents"),
    ("bytes", [1, 11, 1], "overflow in reserve"),
    ("tonic", [0, 12, 3], "an accept error ended the server"),
    ("openraft", [0, 9, 25], "commit without a quorum"),
];

/// Dependencies that no source file names, with the reason.
pub const UNNAMED: [(&str, &str); 5] = [
    ("openraft-rt", "pins the exact version openraft was tested with"),
    ("openraft-rt-tokio", "pins the exact version openraft was tested with"),
    ("openraft-macros", "pins the exact version openraft was tested with"),
    ("tonic-prost", "named by generated code"),
    ("prost-types", "named by generated code"),
];

/// Packages that some of our crates must not be linked with, directly or indirectly. Their tests may use them.
#[derive(Debug)]
pub struct Ban {
    /// The folders of these crates.
    pub crates: &'static [&'static str],
    /// The features of these crates under which the ban must hold.
    pub features: Features,
    /// The banned packages.
    pub packages: &'static [&'static str],
    /// The reason.
    pub why: &'static str,
}

/// The bans: rules about dependencies that the diagram in ARCHITECTURE.md cannot express.
pub const BANS: [Ban; 6] = [
    Ban {
        crates: &[
            "protocol/access",
            "broker/replica",
            "broker/groups",
            "log",
            "protocol",
            "protocol/kafka",
            "broker/transactions",
        ],
        features: Features::Default,
        packages: &["tokio", "tonic", "hyper", "rand", "openraft", "sled"],
        why: "simulations run it without a runtime, a network or randomness",
    },
    Ban { crates: &["client"], features: Features::All, packages: &["seawall-log"], why: "it stores nothing" },
    Ban {
        crates: &["broker", "client"],
        features: Features::All,
        packages: &["openraft"],
        why: "only controllers run Raft",
    },
    Ban { crates: &["controller"], features: Features::All, packages: &["sled"], why: "only brokers keep checkpoints" },
    Ban {
        crates: &["deploy/program/commands", "deploy/program"],
        features: Features::All,
        packages: &["proptest", "seawall-planted"],
        why: "the program contains no code of tests",
    },
    Ban {
        crates: &["integration-tests/simulator"],
        features: Features::Default,
        packages: &["seawall-client-cli", "seawall-console", "seawall-backup-store"],
        why: "it has to be quick to build with optimisations",
    },
];

/// The packages that crates are linked with although they are banned.
pub fn banned(workspace: &Workspace, ban: &Ban) -> Vec<String> {
    let mut found = Vec::new();
    for member in ban.crates {
        let linked = workspace.linked_with(member, ban.features);
        for package in ban.packages.iter().filter(|package| linked.contains(**package)) {
            found.push(format!("{member} must not depend on {package}: {}", ban.why));
        }
    }
    found
}

/// Whether [`LICENCES`] satisfy an SPDX expression.
pub fn licence_allowed(expression: &str) -> bool {
    let expression = expression.replace(" / ", " OR ").replace('/', " OR ");
    let tokens: Vec<String> = expression
        .replace('(', " ( ")
        .replace(')', " ) ")
        .replace(" WITH ", "\u{1}")
        .split_whitespace()
        .map(|token| token.replace('\u{1}', " WITH "))
        .collect();
    let mut at = 0;
    let allowed = any_of(&tokens, &mut at);
    allowed && at == tokens.len()
}

fn any_of(tokens: &[String], at: &mut usize) -> bool {
    let mut allowed = all_of(tokens, at);
    while tokens.get(*at).is_some_and(|token| token == "OR") {
        *at += 1;
        allowed |= all_of(tokens, at);
    }
    allowed
}

fn all_of(tokens: &[String], at: &mut usize) -> bool {
    let mut allowed = term(tokens, at);
    while tokens.get(*at).is_some_and(|token| token == "AND") {
        *at += 1;
        allowed &= term(tokens, at);
    }
    allowed
}

fn term(tokens: &[String], at: &mut usize) -> bool {
    let Some(token) = tokens.get(*at) else { return false };
    *at += 1;
    if token == "(" {
        let allowed = any_of(tokens, at);
        *at += 1;
        return allowed;
    }
    LICENCES.contains(&token.as_str())
}

/// The packages in the output of `cargo metadata` whose licence is not allowed.
pub fn forbidden_licences(metadata: &serde_json::Value) -> Vec<String> {
    let packages = metadata["packages"].as_array().cloned().unwrap_or_default();
    let text = |package: &serde_json::Value, field: &str| package[field].as_str().unwrap_or("none").to_owned();
    packages
        .iter()
        .filter(|package| !licence_allowed(&text(package, "license")))
        .map(|package| format!("{}: licence {}", text(package, "name"), text(package, "license")))
        .collect()
}

/// Packages of `Cargo.lock` that are too old or not from crates.io.
pub fn outdated_packages(lock: &toml::Value) -> Vec<String> {
    let mut found = Vec::new();
    for package in lock["package"].as_array().into_iter().flatten() {
        let name = package["name"].as_str().unwrap_or_default();
        let version = package["version"].as_str().unwrap_or_default();
        if let Some(source) = package.get("source").and_then(toml::Value::as_str)
            && source != "registry+https://github.com/rust-lang/crates.io-index"
        {
            found.push(format!("{name}: comes from {source}"));
        }
        for (floored, floor, why) in &MIN_VERSIONS {
            if name == *floored && parse(version) < *floor {
                found.push(format!("{name} {version}: below {floor:?} ({why})"));
            }
        }
    }
    found
}

fn parse(version: &str) -> [u64; 3] {
    let mut parts =
        version.split(['-', '+']).next().unwrap_or_default().split('.').map(|part| part.parse().unwrap_or(0));
    [parts.next().unwrap_or(0), parts.next().unwrap_or(0), parts.next().unwrap_or(0)]
}

/// Dependencies in a manifest that the crate's `code` never names. `code` has no comments.
pub fn unused(crate_dir: &str, manifest: &toml::Value, code: &str) -> Vec<String> {
    let mut found = Vec::new();
    for table in ["dependencies", "dev-dependencies", "build-dependencies"] {
        let Some(dependencies) = manifest.get(table).and_then(toml::Value::as_table) else { continue };
        for name in dependencies.keys() {
            let word = name.replace('-', "_");
            let excused = UNNAMED.iter().any(|(unnamed, _)| unnamed == name);
            if !excused && super::source::word_positions(code, &word).is_empty() {
                found.push(format!("{crate_dir}: {table}.{name} is never named"));
            }
        }
    }
    found
}

/// The versions of each package in `Cargo.lock`.
pub fn versions(lock: &toml::Value) -> BTreeMap<String, Vec<String>> {
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in lock["package"].as_array().into_iter().flatten() {
        let text = |field: &str| package[field].as_str().unwrap_or_default().to_owned();
        found.entry(text("name")).or_default().push(text("version"));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn licence_expressions_are_understood() {
        for good in ["MIT", "MIT/Apache-2.0", "Apache-2.0 / MIT", "MIT OR GPL-3.0", "(MIT OR GPL-3.0) AND Unicode-3.0"]
        {
            assert!(licence_allowed(good), "{good}");
        }
        for bad in ["GPL-3.0", "MIT AND GPL-3.0", "none", "", "(MIT OR Apache-2.0) AND MPL-2.0"] {
            assert!(!licence_allowed(bad), "{bad}");
        }
        assert!(licence_allowed("Apache-2.0 WITH LLVM-exception OR GPL-2.0"));
    }

    #[test]
    fn packages_that_are_too_old_or_from_git_are_found() {
        let lock: toml::Value = toml::from_str(
            "[[package]]\nname = \"h2\"\nversion = \"0.4.2\"\n[[package]]\nname = \"bytes\"\nversion = \"1.12.0\"\nsource = \"git+https://x\"\n",
        )
        .expect("the text above is toml");
        assert_eq!(outdated_packages(&lock).len(), 2);
    }

    #[test]
    fn a_banned_package_is_found_behind_other_crates() {
        let workspace = crate::tidy::workspace::tests::workspace(&[
            ("groups", ""),
            ("log", "[dependencies]\nprotocol.workspace = true"),
            ("protocol", "[dependencies]\ntonic.workspace = true"),
        ]);
        let ban =
            Ban { crates: &["groups", "log"], features: Features::Default, packages: &["tokio"], why: "it is pure" };
        assert_eq!(banned(&workspace, &ban), ["log must not depend on tokio: it is pure"]);
    }

    #[test]
    fn unused_dependencies_are_found() {
        let manifest: toml::Value =
            toml::from_str("[dependencies]\nfutures-util = \"1\"\nserde = \"1\"\n").expect("toml");
        assert_eq!(unused("x", &manifest, "use futures_util::x;"), vec!["x: dependencies.serde is never named"]);
    }
}
