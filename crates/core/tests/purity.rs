//! What this crate must not depend on, and what no file of the repository may have in it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Everything that the core is built from. A new name here is a decision: none of them may open a socket, read a clock
/// that decides something, or draw a random number.
const BUILT_FROM: [&str; 10] = [
    "failover-core",
    // Writes a time as people read it.
    "jiff",
    "jiff-core",
    // The record and the journal are data, and these make its code.
    "serde",
    "serde_core",
    "serde_derive",
    "proc-macro2",
    "quote",
    "syn",
    "unicode-ident",
];

/// Lines of a file of `src` without its tests.
const LINES_MAX: usize = 500;

#[test]
fn the_core_is_built_from_no_runtime() {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "-p", "failover-core", "-e", "normal,build", "--prefix", "none"])
        .args(["--offline", "--locked", "-f", "{p}"])
        .current_dir(ROOT)
        .output()
        .expect("cargo runs this test");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8_lossy(&output.stdout);
    let names: BTreeSet<&str> =
        tree.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert!(names.contains("failover-core"), "{tree}");
    for name in names {
        assert!(BUILT_FROM.contains(&name), "the core depends on {name}:\n{tree}");
    }
}

#[test]
fn the_core_reads_no_clock_and_has_no_mutex() {
    for file in files().filter(|file| file.starts_with(Path::new(ROOT).join("crates/core/src"))) {
        let text = read(&file);
        let banned = [
            "TcpStream",
            "TcpListener",
            "UdpSocket",
            "std::fs",
            "std::thread",
            "std::sync::Mutex",
            "async fn",
        ];
        for word in banned.into_iter().chain(["Instant::now", "SystemTime::now", "HashMap"]) {
            assert!(!text.contains(word), "{} has {word}", file.display());
        }
    }
}

#[test]
fn no_file_has_leftover_markers_debug_macros_or_trailing_spaces() {
    let banned =
        [concat!("FIX", "ME"), concat!("TO", "DO"), concat!("XX", "X"), concat!("HA", "CK")];
    let macros = [concat!("dbg", "!("), concat!("todo", "!("), concat!("unimplemented", "!(")];
    for file in files() {
        for (number, line) in (1..).zip(read(&file).lines()) {
            let place = format!("{}:{number}", file.display());
            let words = line.split(|c: char| !c.is_alphanumeric());
            let left = words.filter(|word| banned.contains(word)).count();
            assert_eq!(left, 0, "{place}: {line}");
            assert!(!macros.iter().any(|name| line.contains(name)), "{place}: {line}");
            assert_eq!(line, line.trim_end(), "{place} ends with a space");
        }
    }
}

#[test]
fn files_stay_short() {
    for file in files() {
        let name = file.strip_prefix(ROOT).expect("it is below the root").display().to_string();
        if !name.contains("/src/") || name.ends_with("tests.rs") || name.contains("/tests/") {
            continue;
        }
        let text = read(&file);
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let lines = code.lines().count();
        assert!(
            lines <= LINES_MAX,
            "{name} has {lines} lines without tests, but may have {LINES_MAX}: divide it"
        );
    }
}

/// A search for a name must find one type.
#[test]
fn no_two_types_have_the_same_name() {
    let mut homes = BTreeMap::new();
    for file in files() {
        let path = file.strip_prefix(ROOT).expect("it is below the root").display().to_string();
        // A build without TLS has its own versions of some types.
        let is_exempt =
            ["tests", "crates/sim", "tls/without.rs"].iter().any(|part| path.contains(part));
        if is_exempt || !path.contains("/src/") {
            continue;
        }
        // The core and the front have each published a `Role`.
        for name in read(&file).lines().filter_map(declared_type).filter(|name| *name != "Role") {
            let home = homes.entry(name.to_owned()).or_insert(path.clone());
            assert_eq!(*home, path, "both have a type {name}: rename one");
        }
    }
    assert!(homes.len() > 500, "only {} types", homes.len());
}

/// The name of the type that begins on this line, at the top level of a file.
fn declared_type(line: &str) -> Option<&str> {
    let mut words = line.split(' ').skip_while(|word| word.starts_with("pub"));
    words.next().filter(|word| ["struct", "enum", "trait", "type"].contains(word))?;
    words.next()?.split(|c: char| !c.is_alphanumeric()).next()
}

/// Each part of a group's state is changed in one file. A field that other files can reach must therefore be a type
/// with private fields, not a plain value.
#[test]
fn all_state_of_a_group_is_in_types_with_private_fields() {
    let folder = Path::new(ROOT).join("crates/core/src");
    let sources: Vec<String> =
        files().filter(|file| file.starts_with(&folder)).map(|file| read(&file)).collect();
    let body_of = |name: &str| {
        let start = format!("struct {name} {{\n");
        sources.iter().find_map(|text| Some(text.split_once(&start)?.1.split_once("\n}")?.0))
    };
    // The fields that others can reach, by their types. The files of `group/` reach all of those that `group.rs` declares.
    let open_fields = |name: &str, body: &str| -> Vec<String> {
        let lines = body.lines().map(str::trim).filter(|line| !line.starts_with("//"));
        let open = lines.filter(|line| line.starts_with("pub") || matches!(name, "Group" | "Lead"));
        let types = open.filter_map(|line| line.trim_end_matches(',').split_once(": "));
        types.map(|(_, kind)| kind.to_owned()).collect()
    };
    let mut owners = vec!["Group".to_owned()];
    let mut judged = 0;
    while let Some(owner) = owners.pop() {
        judged += 1;
        if let Some(body) = body_of(&owner) {
            owners.extend(open_fields(&owner, body));
        } else {
            let closed = format!("struct {owner}(");
            let is_closed = |text: &String| {
                text.split_once(&closed).is_some_and(|(_, field)| !field.starts_with("pub"))
            };
            assert!(sources.iter().any(is_closed), "{owner} has no file that owns it");
        }
    }
    assert!(judged > 15, "only {judged} types");
}

/// The compiler lets a child module write the private fields of its parent, so that is checked here. Public fields are data,
/// such as the draft of an entry.
#[test]
fn a_field_is_written_only_in_the_file_that_declares_it() {
    let folder = Path::new(ROOT).join("crates/core/src");
    let is_code = |file: &PathBuf| !file.ends_with("tests.rs") && !file.ends_with("sample.rs");
    let code = |file: PathBuf| {
        let text = read(&file);
        (file, text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().to_owned())
    };
    let sources: Vec<_> =
        files().filter(|file| file.starts_with(&folder)).filter(is_code).map(code).collect();
    let mut judged = 0;
    for (file, text) in &sources {
        let declared = declared_fields(text);
        for path in text.lines().flat_map(written_paths) {
            let field = path.rsplit('.').next().unwrap_or_default();
            let is_public =
                || sources.iter().any(|(_, text)| text.contains(&format!("pub {field}: ")));
            let is_own = declared.contains(field) || field.parse::<u8>().is_ok();
            assert!(is_own || is_public(), "{} writes {path}", file.display());
            judged += 1;
        }
    }
    assert!(judged > 200, "only {judged} writes");
}

/// The names of the fields of all structs in a file.
fn declared_fields(text: &str) -> BTreeSet<&str> {
    let bodies = text.split("struct ").skip(1).filter_map(|rest| rest.split("\n}").next());
    let lines = bodies.flat_map(str::lines).filter(|line| !line.contains("//"));
    lines.filter_map(|line| line.split_once(": ")?.0.split_whitespace().last()).collect()
}

/// The paths, such as `self.stage`, that a line assigns to or changes with a method of a collection or an option.
fn written_paths(line: &str) -> Vec<&str> {
    const CHANGES: [&str; 8] =
        ["push_back", "push", "insert", "remove", "retain", "take_if", "get_or_insert", "extend"];
    let line = line.split("//").next().unwrap_or_default();
    let paths = |text| {
        str::split(text, |c: char| !c.is_alphanumeric() && !"._".contains(c))
            .filter(|word| word.contains('.') && !word.starts_with('.'))
    };
    let signs = [" = ", " += ", " -= ", " |= ", " &= "];
    let assigned =
        signs.iter().filter_map(|sign| line.split_once(sign)?.0.rsplit(['>', '|']).next());
    let changed = paths(line).filter_map(|path| {
        let (place, method) = path.rsplit_once('.')?;
        // `Orders::push` is a method of the owner.
        (CHANGES.contains(&method) && place.contains('.') && !place.ends_with(".orders"))
            .then_some(place)
    });
    assigned.filter(|left| !left.contains("let ")).flat_map(paths).chain(changed).collect()
}

/// `knowledge` only reads, `plan` is the only way to act, and only `group.rs` decides which procedure runs. What two
/// procedures need belongs below them.
#[test]
fn each_layer_of_a_group_uses_only_those_below() {
    let layers = ["knowledge", "plan", "procedures", "group", "fleet"];
    for (at, layer) in layers.iter().enumerate() {
        let code = code_of(layer);
        for above in &layers[at + 1..] {
            assert!(!code.contains(&format!("crate::{above}")), "{layer} uses {above}");
        }
        let acts = code.contains("Action::Command") || code.contains("Action::Propose");
        assert_eq!(
            acts,
            matches!(*layer, "plan" | "fleet"),
            "whether {layer} commands or proposes"
        );
    }
    assert!(!code_of("procedures").contains("crate::procedures"), "a procedure uses another");
    for file in
        files().filter(|file| file.starts_with(Path::new(ROOT).join("crates/core/src/procedures")))
    {
        let is_top = file.parent().is_some_and(|folder| folder.ends_with("procedures"));
        let way_out = if is_top { "super::" } else { "super::super::" };
        assert!(!read(&file).contains(way_out), "{} uses another procedure", file.display());
    }
}

/// A module of the core with all its files, without comments.
fn code_of(module: &str) -> String {
    let folder = Path::new(ROOT).join("crates/core/src").join(module);
    let own = files().filter(|file| file.with_extension("").starts_with(&folder));
    let text: String = own.map(|file| read(&file)).collect();
    assert!(!text.is_empty(), "there is no {module}");
    text.lines().filter(|line| !line.trim_start().starts_with("//")).collect()
}

/// Every text that we write by hand.
fn files() -> impl Iterator<Item = PathBuf> {
    let mut found = Vec::new();
    for name in [
        "crates",
        "docs",
        "scripts",
        "etc",
        "README.md",
        "ARCHITECTURE.md",
        "CHANGELOG.md",
        "Makefile",
    ] {
        collect(&Path::new(ROOT).join(name), &mut found);
    }
    assert!(found.len() > 50, "only {found:?}");
    found.into_iter()
}

fn collect(path: &Path, found: &mut Vec<PathBuf>) {
    let is_ours = |path: &Path| {
        let kind = path.extension().unwrap_or_default();
        ["rs", "toml", "sh", "md"].iter().any(|ours| kind == *ours) || path.ends_with("Makefile")
    };
    if path.is_dir() {
        // What servers said is kept as they said it.
        if path.ends_with("fixtures") || path.ends_with("target") {
            return;
        }
        let entries = fs::read_dir(path).expect("a directory of the repository");
        let mut paths: Vec<_> = entries.map(|entry| entry.expect("readable").path()).collect();
        paths.sort();
        for path in paths {
            collect(&path, found);
        }
    } else if is_ours(path) {
        found.push(path.to_owned());
    }
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}
