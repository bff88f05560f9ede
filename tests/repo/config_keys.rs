//! Checks that no configuration key is accepted and then forgotten. The compiler cannot report that, because the fields
//! of the options are public.

use std::collections::BTreeSet;

use mqcontainer_config::keys::Section;

use super::source_rules::{Source, product_sources};

/// A field of a struct in `config/checked`.
struct Field<'a> {
    owner: &'a str,
    name: &'a str,
    type_name: &'a str,
}

fn is_name_char(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

fn first_word(text: &str) -> &str {
    text.split(|character| !is_name_char(character)).next().unwrap_or_default()
}

fn has_word(text: &str, word: &str) -> bool {
    text.contains(word) && text.split(|character| !is_name_char(character)).any(|other| other == word)
}

fn declared_fields(code: &str) -> Vec<Field<'_>> {
    let mut fields = Vec::new();
    for (owner, body) in code.split(" struct ").skip(1).filter_map(|after| after.split_once(" {\n")) {
        let lines = body.lines().take_while(|line| *line != "}").filter(|line| !line.contains("//"));
        for (before, type_name) in lines.filter_map(|line| line.split_once(": ")) {
            fields.extend(before.rsplit(' ').next().map(|name| Field { owner, name, type_name }));
        }
    }
    fields
}

/// A source file with the names of all fields that it accesses.
struct Reader<'a> {
    source: &'a Source,
    accessed: BTreeSet<&'a str>,
}

impl<'a> Reader<'a> {
    fn new(source: &'a Source) -> Reader<'a> {
        let lines = source.code.lines().filter(|line| !line.trim_start().starts_with("//"));
        let accessed = lines.clone().flat_map(|line| line.split('.').skip(1)).filter_map(|after| {
            let name = first_word(after);
            (!after[name.len()..].starts_with('(')).then_some(name)
        });
        let patterns =
            lines.filter_map(|line| line.trim_start().strip_prefix("let ")?.split_once(" { ")?.1.split_once(" } = "));
        let destructured = patterns.flat_map(|(names, _)| names.split(", ").map(first_word));
        Reader { source, accessed: accessed.chain(destructured).collect() }
    }

    /// A field of the same name counts only if the file also refers to its struct: by its type, through the field that
    /// holds it, or by belonging to a module with either name.
    fn reads(&self, field: &Field, all_fields: &[Field]) -> bool {
        let is_in_module = |name: &str| self.source.path.iter().any(|part| part == name);
        let mut holders = all_fields.iter().filter(|holder| has_word(holder.type_name, field.owner));
        self.accessed.contains(field.name)
            && (self.source.path.iter().nth(1).is_some_and(|part| *part == *field.owner.to_lowercase())
                || holders.any(|holder| self.accessed.contains(holder.name) || is_in_module(holder.name))
                || has_word(&self.source.code, field.owner))
    }
}

/// Returns the names of the fields into which `parser` reads the key that follows `before_key`, either directly or
/// through a variable.
fn fields_for_key<'a>(parser: &'a str, before_key: &'a str) -> Vec<&'a str> {
    let field_in = |line: &'a str| line.rsplit_once(": ")?.0.rsplit(|character| !is_name_char(character)).next();
    for line in before_key.lines().rev() {
        if let Some(variable) = line.trim_start().strip_prefix("let ").map(first_word) {
            let uses = parser[before_key.len()..]
                .lines()
                .take_while(|line| *line != "    }")
                .filter(|line| has_word(line, variable));
            return uses.filter_map(field_in).chain([variable]).collect();
        }
        if let Some(field) = field_in(line) {
            return vec![field];
        }
    }
    Vec::new()
}

/// A key is marked `idle` if mqcontainer accepts it for compatibility with Java although it has no effect. Every other
/// key must be parsed into a field that the code outside `config` reads.
#[test]
fn every_config_key_is_read_or_marked_idle() {
    let all_sources = product_sources();
    let (config, others): (Vec<&Source>, Vec<&Source>) = all_sources
        .iter()
        .filter(|source| !source.is_test())
        .partition(|source| source.path.starts_with("crates/config/src"));
    let (parsers, other_config): (Vec<&Source>, Vec<&Source>) =
        config.into_iter().partition(|source| source.path.starts_with("crates/config/src/checked"));
    // Configuration tables such as `[container]` and `[namesrv]` share some key names with `[[broker]]`, so each table
    // is searched separately, in the `impl` block of its type.
    let is_process_parser = |source: &&&Source| source.path.ends_with("container.rs");
    let process_parser: String = parsers.iter().filter(is_process_parser).map(|source| source.code.as_str()).collect();
    let broker_parser: String =
        parsers.iter().filter(|source| !is_process_parser(source)).map(|source| source.code.as_str()).collect();
    let all_parsers = process_parser + &broker_parser;
    let impl_block = |name: &str| {
        let (_, rest) = all_parsers.split_once(&format!("\nimpl {name} {{")).unwrap_or_default();
        rest.split("\n}\n").next().map(|body| format!(" {name} {{{body}")).unwrap_or_default()
    };
    let parser_for = |section: Section| match section {
        Section::Broker => broker_parser.clone(),
        Section::Proxy => impl_block("Proxy") + &impl_block("BrokerAccess"),
        _ => impl_block(&format!("{section:?}")),
    };
    let fields = declared_fields(&all_parsers);
    let readers: Vec<Reader> = others.into_iter().map(Reader::new).collect();
    // A key also counts as used if the code that loads or updates the configuration refers to it by name.
    let is_used_by_config = |key: &str| {
        let mut candidates = other_config.iter().filter(|source| !source.path.starts_with("crates/config/src/keys"));
        candidates.any(|source| source.code.contains(&format!("\"{key}\"")))
    };
    let is_read = |parser: &str, key: &str| {
        // The name is an argument or a constant.
        let uses = [')', ';'].map(|end| parser.split_once(&format!("\"{key}\"{end}")));
        let Some((before_key, _)) = uses.into_iter().flatten().next() else { return false };
        let accessor = before_key.lines().nth_back(1).and_then(|line| line.split_once(" fn ")?.1.split_once("(&self)"));
        let is_called = |name: &str| {
            all_sources.iter().any(|source| !source.is_test() && source.code.contains(&format!(".{name}()")))
        };
        accessor.is_some_and(|(name, _)| is_called(name))
            || fields_for_key(parser, before_key).into_iter().any(|name| {
                // Several structs can have a field of this name. The key belongs to the one that the parser has named last.
                let candidates = fields.iter().filter(|field| field.name == name);
                let field = candidates.max_by_key(|field| before_key.rfind(&format!(" {} {{", field.owner)));
                field.is_some_and(|field| readers.iter().any(|reader| reader.reads(field, &fields)))
            })
    };
    let mut unread = Vec::new();
    for section in Section::ALL {
        let parser = parser_for(section);
        let keys = section
            .keys()
            .filter(|key| key.idle.is_none() && !is_read(&parser, key.name) && !is_used_by_config(key.name));
        unread.extend(keys.map(|key| format!("{} of {}", key.name, section.title())));
    }
    assert!(unread.is_empty(), "no code reads {unread:?}: implement each key, or mark it as idle with a reason");
}

#[test]
fn a_field_of_another_struct_does_not_count() {
    let fields =
        declared_fields("pub struct Pop {\n    pub enabled: bool,\n}\npub struct Broker {\n    pub pop: Pop,\n}\n");
    let is_read_by =
        |code: &str| Reader::new(&Source { path: "src/a.rs".into(), code: code.to_owned() }).reads(&fields[0], &fields);
    assert!(is_read_by("config.pop.enabled") && is_read_by("|options: &Pop| options.enabled"));
    for code in ["config.timers.enabled", "config.pop.enabled()", "config.pop.enabled_at", "// config.pop.enabled"] {
        assert!(!is_read_by(code), "{code}");
    }
}
