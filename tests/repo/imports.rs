//! Resolves the paths in source files to the modules that define their items, following `super::`, brace lists, renames
//! and re-exports.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed assumption should fail the test")]

use std::collections::BTreeMap;

/// The segments of a path.
pub(crate) type Path = Vec<String>;

/// The paths that one file mentions, as written.
#[derive(Default)]
pub(crate) struct Module {
    /// The target of each imported name.
    imports: BTreeMap<String, Path>,
    /// All paths that occur in imports or in the code.
    pub(crate) paths: Vec<Path>,
    /// Whether the file defines anything, rather than only declaring modules and re-exporting their items.
    pub(crate) has_definitions: bool,
}

/// Splits code into names, `::` and single characters. Comments and string literals are dropped.
fn tokens(code: &str) -> Vec<&str> {
    let is_name = |character: char| character.is_alphanumeric() || character == '_';
    let (mut tokens, mut rest) = (Vec::new(), code.trim_start());
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '/' if rest.starts_with("//") => rest.find('\n').unwrap_or(rest.len()),
            ':' if rest.starts_with("::") => 2,
            '\'' if rest.starts_with("'\"'") => 3,
            '"' => {
                // Starting with `true` skips the opening quote.
                let mut is_escaped = true;
                let is_end = |character| {
                    let is_end = character == '"' && !is_escaped;
                    is_escaped = character == '\\' && !is_escaped;
                    is_end
                };
                rest.find(is_end).expect("unterminated string literal") + 1
            }
            _ if is_name(first) => rest.find(|character| !is_name(character)).unwrap_or(rest.len()),
            _ => first.len_utf8(),
        };
        let (token, after) = rest.split_at(length);
        if !token.starts_with("//") && first != '"' {
            tokens.push(token);
        }
        rest = after.trim_start();
    }
    tokens
}

impl Module {
    fn parse(code: &str) -> Module {
        let mut module = Module::default();
        let mut tokens = tokens(code).into_iter().peekable();
        while let Some(token) = tokens.next() {
            module.has_definitions |=
                matches!(token, "fn" | "struct" | "enum" | "trait" | "impl" | "type" | "const" | "static");
            if token == "use" && tokens.peek() != Some(&"<") {
                module.parse_use(tokens.by_ref().take_while(|token| *token != ";"));
            } else if token == "in" && tokens.peek() == Some(&"crate") {
                // The scope of `pub(in crate::...)` is not a dependency.
                tokens.find(|token| *token == ")");
            } else if tokens.peek() == Some(&"::") {
                let mut path = vec![token.to_owned()];
                while tokens.next_if_eq(&"::").is_some() {
                    path.extend(tokens.next().map(str::to_owned));
                }
                module.paths.push(path);
            }
        }
        module
    }

    fn parse_use<'a>(&mut self, tree: impl Iterator<Item = &'a str>) {
        let (mut path, mut prefix_lengths, mut alias) = (Path::new(), Vec::new(), None);
        let mut tree = tree.chain([","]);
        while let Some(token) = tree.next() {
            match token {
                "::" => {}
                "as" => alias = tree.next(),
                "{" => prefix_lengths.push(path.len()),
                "," | "}" => {
                    if path.len() > prefix_lengths.last().copied().unwrap_or(0) {
                        let name = path.iter().rfind(|segment| *segment != "self").map(String::as_str);
                        self.imports.insert(alias.take().or(name).unwrap().to_owned(), path.clone());
                        self.paths.push(path.clone());
                    }
                    if token == "}" {
                        prefix_lengths.pop();
                    }
                    path.truncate(prefix_lengths.last().copied().unwrap_or(0));
                }
                segment => path.push(segment.to_owned()),
            }
        }
    }
}

/// The modules of a crate, by their path from the crate root.
pub(crate) struct Modules(pub(crate) BTreeMap<Path, Module>);

impl Modules {
    /// Parses files given as pairs of a path relative to `src/` and the file's code.
    pub(crate) fn parse<'a>(files: impl IntoIterator<Item = (&'a str, &'a str)>) -> Modules {
        let modules = files.into_iter().map(|(file, code)| {
            let segments = file.trim_end_matches(".rs").split('/').filter(|segment| !matches!(*segment, "mod" | "lib"));
            (segments.map(str::to_owned).collect(), Module::parse(code))
        });
        Modules(modules.collect())
    }

    /// Resolves `path`, as written in the module `from`, to a path from the crate root. Returns `None` if it starts at
    /// another crate or at a local item.
    pub(crate) fn resolve(&self, from: &[String], path: &[String]) -> Option<Path> {
        let mut resolved = from.to_vec();
        for (index, segment) in path.iter().enumerate() {
            match segment.as_str() {
                "crate" => resolved.clear(),
                "self" => {}
                "super" => drop(resolved.pop()),
                name => {
                    let child = [resolved.as_slice(), std::slice::from_ref(segment)].concat();
                    let import = self.0.get(&resolved).and_then(|module| module.imports.get(name));
                    resolved = match import {
                        _ if self.0.contains_key(&child) => child,
                        Some(target) if target[0] != name => self.resolve(&resolved, target)?,
                        _ if index == 0 => return None,
                        _ => child,
                    };
                }
            }
        }
        Some(resolved)
    }
}
