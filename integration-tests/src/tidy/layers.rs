//! Dependencies point downwards: between crates as the diagram in ARCHITECTURE.md shows, and without a cycle between the
//! top-level modules of each of the broker's crates.

use super::RustFile;
use super::source::word_positions;
use super::workspace::Workspace;
use std::collections::{BTreeMap, BTreeSet};

/// These folders hold the three programs that talk to each other over the network only.
const SEPARATE: [&str; 3] = ["broker", "client", "controller"];

/// The row of each crate's folder in the diagram, counted from the top. It is the first block of code under "Crates".
pub fn rows(architecture: &str) -> BTreeMap<&str, usize> {
    let section = architecture.split_once("\n## Crates\n").map_or("", |(_, section)| section);
    let diagram = section.split("```").nth(1).unwrap_or_default();
    let rows = diagram.lines().enumerate();
    rows.flat_map(|(row, line)| line.split_whitespace().map(move |folder| (folder, row))).collect()
}

/// Dependencies between our crates that the diagram does not permit, those of tests included, and crates that are only in
/// the diagram or only in the workspace.
pub fn against_diagram(workspace: &Workspace, rows: &BTreeMap<&str, usize>) -> Vec<String> {
    let unknown = rows.keys().filter(|folder| !workspace.members().any(|member| member == **folder));
    let mut found: Vec<_> = unknown.map(|folder| format!("{folder} is in the diagram, but is no crate")).collect();
    for from in workspace.members() {
        let Some(row) = rows.get(from) else {
            found.push(format!("{from} is missing in the diagram"));
            continue;
        };
        for to in workspace.members_used_by(from) {
            if rows.get(to).is_some_and(|other| other <= row) {
                found.push(format!("{from} depends on {to}, which is not in a lower row"));
            }
            let (ours, theirs) = (top_folder(from), top_folder(to));
            if ours != theirs && SEPARATE.contains(&ours) && SEPARATE.contains(&theirs) {
                found.push(format!("{from} depends on {to}, but {ours} and {theirs} never use each other"));
            }
        }
    }
    found
}

fn top_folder(path: &str) -> &str {
    path.split('/').next().unwrap_or_default()
}

/// The import cycles between the top-level modules of the crate in this folder, ignoring tests. The crate's `lib.rs`
/// may only declare modules and re-export, because a type that is defined there could hide a cycle.
pub fn module_cycles(folder: &str, files: &[RustFile]) -> Vec<String> {
    let sources = format!("{folder}/src/");
    let files = files.iter().filter(|file| !file.is_test_file());
    let files: BTreeMap<&str, String> =
        files.filter_map(|file| Some((file.path.strip_prefix(&sources)?, production_code(file)))).collect();
    let Some(root) = files.get("lib.rs") else { return vec![format!("{sources}lib.rs does not exist")] };
    let definitions = ["fn", "struct", "enum", "trait", "type"];
    let defined = definitions.iter().filter(|keyword| !word_positions(root, keyword).is_empty());
    let mut found: Vec<_> = defined.map(|keyword| format!("{sources}lib.rs defines a {keyword}")).collect();
    let module_of = |path| top_folder(path).trim_end_matches(".rs");
    let modules: BTreeSet<&str> = files.keys().map(|path| module_of(path)).collect();
    let mut imports: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (path, code) in files.iter().filter(|(path, _)| **path != "lib.rs") {
        let depth = path.trim_end_matches("/mod.rs").split('/').count();
        let names = ["crate::".to_owned(), "super::".repeat(depth)].map(|prefix| names_behind(code, &prefix)).concat();
        let used = names.into_iter().filter_map(|name| modules.get(name).copied().or_else(|| exporter(root, name)));
        imports.entry(module_of(path)).or_default().extend(used.filter(|used| *used != module_of(path)));
    }
    for (module, used) in &imports {
        for other in used.iter().filter(|other| reaches(&imports, other, module)) {
            found.push(format!("{folder}: {module} imports {other}, which leads back to it"));
        }
    }
    found
}

fn production_code(file: &RustFile) -> String {
    file.source.code_lines(false).flat_map(|(_, line)| [line, "\n"]).collect()
}

/// The segment that follows `prefix` in each path that begins with it. A list in braces yields one name for each entry.
fn names_behind<'a>(code: &'a str, prefix: &str) -> Vec<&'a str> {
    let mut names = Vec::new();
    for (at, _) in code.match_indices(prefix) {
        let (rest, mut depth) = (&code[at + prefix.len()..], 0);
        if !rest.starts_with('{') {
            names.push(first_name(rest));
            continue;
        }
        for (at, character) in rest.char_indices() {
            depth += i32::from(character == '{') - i32::from(character == '}');
            if depth == 0 {
                break;
            }
            if depth == 1 && matches!(character, '{' | ',') {
                names.push(first_name(&rest[at + 1..]));
            }
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

fn first_name(code: &str) -> &str {
    code.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

/// The module from which the root of a crate re-exports a name.
fn exporter<'a>(root: &'a str, name: &str) -> Option<&'a str> {
    let mut paths = root.split(';').filter_map(|statement| Some(statement.split_once("use ")?.1));
    let path = paths.find(|path| !word_positions(path, name).is_empty())?;
    Some(first_name(path.trim_start_matches("self::").trim_start_matches("crate::")))
}

fn reaches(imports: &BTreeMap<&str, BTreeSet<&str>>, from: &str, to: &str) -> bool {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(module) = next.pop() {
        if seen.insert(module) {
            next.extend(imports.get(module).into_iter().flatten().copied());
        }
    }
    seen.contains(to)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::workspace::tests::workspace;

    #[test]
    fn only_dependencies_on_lower_rows_are_permitted() {
        let workspace = workspace(&[
            ("broker", "[dependencies]\nlog.workspace = true"),
            ("client", "[dev-dependencies]\nlog.workspace = true"),
            ("log", ""),
        ]);
        let check = |diagram: &str| against_diagram(&workspace, &rows(&format!("\n## Crates\n```\n{diagram}\n```")));
        assert_eq!(check("client broker\nlog"), [""; 0]);
        assert_eq!(check("client\nbroker log"), ["broker depends on log, which is not in a lower row"]);
        assert_eq!(check("broker\nlog\nclient"), ["client depends on log, which is not in a lower row"]);
        assert_eq!(check("broker\nlog"), ["client is missing in the diagram"]);
        assert_eq!(check("client broker gone\nlog"), ["gone is in the diagram, but is no crate"]);
    }

    #[test]
    fn the_client_may_not_use_a_lower_layer_of_the_broker() {
        let workspace = workspace(&[("client", "[dependencies]\nengine.workspace = true"), ("broker/engine", "")]);
        assert_eq!(
            against_diagram(&workspace, &[("client", 0), ("broker/engine", 1)].into()),
            ["client depends on broker/engine, but client and broker never use each other"]
        );
    }

    /// What is found in a crate in which `a` imports `b`, and `b` has this file.
    fn cycles_with(path: &str, code: &str) -> Vec<String> {
        let files = [
            ("lib.rs", "mod a;\nmod b;\nmod c;\npub use a::{A, Other};\n"),
            ("a.rs", "use crate::b::B;\n"),
            ("c.rs", "use crate::a;\n"),
            (path, code),
        ];
        module_cycles("x", &files.map(|(path, code)| RustFile::new(&format!("x/src/{path}"), code)))
    }

    #[test]
    fn a_cycle_is_found_however_its_imports_are_written() {
        for (path, code) in [
            ("b.rs", "use crate::a::A;"),
            ("b.rs", "use super::a::A;"),
            ("b/mod.rs", "use super::{\n    b::{One, Two},\n    a,\n};"),
            ("b/inner.rs", "fn f() { super::super::a::f() }"),
            ("b.rs", "use crate::Other;"),
        ] {
            let expected = ["x: a imports b, which leads back to it", "x: b imports a, which leads back to it"];
            assert_eq!(cycles_with(path, code), expected, "{code}");
        }
        assert_eq!(cycles_with("b.rs", "use crate::c;").len(), 3, "a cycle through a third module");
    }

    #[test]
    fn comments_tests_and_names_inside_a_module_make_no_cycle() {
        for (path, code) in [
            ("b.rs", "/// See [`crate::a`].\nstruct B;"),
            ("b.rs", "#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}\n"),
            ("b/inner.rs", "use super::a;"),
        ] {
            assert_eq!(cycles_with(path, code), [""; 0], "{code}");
        }
    }

    #[test]
    fn the_root_of_a_crate_may_define_nothing() {
        let files = [RustFile::new("x/src/lib.rs", "mod a;\npub struct Context;\n")];
        assert_eq!(module_cycles("x", &files), ["x/src/lib.rs defines a struct"]);
    }
}
