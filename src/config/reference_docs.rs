//! docs/reference/configuration.md and docs/reference/ignored-keys.md, written from the table of keys.

use std::collections::BTreeSet;
use std::fmt::Write;

use super::keys::{Default, Key, Section};

const INTRODUCTION: &str = "\
# Configuration

`mqcontainer` reads `container.toml` (or the file behind `-c`). `mqcontainer check` validates it and shows what would
run. A Java properties file behind `-c` is a container's, a broker's, a NameServer's or a Controller's, as its keys say.
This page is written by `mqcontainer check --keys`; a test keeps it equal to the table the program uses.

- Keys have Java's names, defaults and units. Our own are in snake_case and stand in tables below: OWN_TABLES.
- Sizes and times are numbers as in Java, or texts with a unit: `\"1GiB\"`, `\"64KiB\"`, `\"72h\"`, `\"200ms\"`, `\"3d\"`.
- A broker's values come from, weakest first: the default, `[defaults]`, the file behind `include`, its `[[broker]]` table.
- `${brokerName}`, `${brokerId}` and `${brokerClusterName}` are filled in.
- A store belongs to its broker, whatever role and id that has: `storePathRootDir` stays when they change. The folder `owner` in it says whose it is,
  and no other broker opens it. To give a broker or cluster another name, stop it, delete `owner` and start it under the new name.
- Files named by `include` and `brokerConfigPaths` are sought beside the file that names them; other relative paths start
  at the working directory.
- An unknown key is an error in `container.toml` and, because Java ignores it, a warning in a properties file. A key that Java knows and
  this program does not implement is a warning ([which](ignored-keys.md)).
- Files may have a byte order mark, be in UTF-16 and have any line ends.
- *Live* keys can be changed while the process runs, with `mqadmin updateBrokerConfig`. The change is written into the `.conf`
  file the broker came from; a key given in `container.toml`, or a broker without a `.conf`, keeps the change until
  the process ends.
";

const REFUSED_SECTION: &str = "
## Refused

These are errors unless they have the one value, because ignoring them would lose, hide or expose messages.

| key | in | only value | why |
|---|---|---|---|
";

const IGNORED_INTRODUCTION: &str = "\
# Keys without effect

Files of Java brokers have these keys. They are accepted with a warning and do nothing. This page is written by
`mqcontainer check --ignored-keys`; a test keeps it equal to what the program accepts.
";

const NO_EFFECT_SECTION: &str = "
## Known to Java, not needed here or not yet

| key | why |
|---|---|
";

const OBSOLETE_SECTION: &str = "
## Known from other files

Many published `.conf` files have them, but Java 5 does not read them either.

| key | remark |
|---|---|
";

const UNIMPLEMENTED_SECTION: &str = "
## Known to Java, not implemented

The other names of Java 5.5.0.
";

/// docs/reference/configuration.md.
#[must_use]
pub fn document() -> String {
    let keys = Section::ALL.into_iter().flat_map(Section::keys);
    let tables: BTreeSet<String> = keys.filter_map(|key| Some(format!("`{}`", key.name.split_once('.')?.0))).collect();
    let tables: Vec<String> = tables.into_iter().collect();
    let mut out = INTRODUCTION.replace("OWN_TABLES", &tables.join(", "));
    for section in Section::ALL {
        push(&mut out, format_args!("\n## {}\n", heading(section)));
        out.push_str("\n| key | value | default | live | meaning |\n|---|---|---|---|---|\n");
        for key in section.keys().filter(|key| key.idle.is_none()) {
            push_row(&mut out, key);
        }
    }
    out.push_str(REFUSED_SECTION);
    for section in Section::ALL {
        for refused in section.refused() {
            let allowed = code_span(refused.allowed);
            push(
                &mut out,
                format_args!("| `{}` | `{}` | {allowed} | {} |\n", refused.name, section.title(), refused.why),
            );
        }
    }
    out
}

/// docs/reference/ignored-keys.md.
#[must_use]
pub fn ignored_keys() -> String {
    let mut out = IGNORED_INTRODUCTION.to_owned() + NO_EFFECT_SECTION;
    for key in Section::ALL.into_iter().flat_map(Section::keys) {
        if let Some(reason) = key.idle {
            push(&mut out, format_args!("| `{}` | {reason} |\n", key.name));
        }
    }
    out.push_str(OBSOLETE_SECTION);
    for (name, remark) in Section::ALL.into_iter().flat_map(Section::obsolete_keys) {
        push(&mut out, format_args!("| `{name}` | {remark} |\n"));
    }
    out.push_str(UNIMPLEMENTED_SECTION);
    for section in [Section::Container, Section::Namesrv, Section::Broker, Section::Proxy, Section::Controller] {
        push(&mut out, format_args!("\n### {}\n\n", heading(section)));
        push_names(&mut out, section);
    }
    out
}

fn heading(section: Section) -> &'static str {
    match section {
        Section::Container => "`[container]`",
        Section::Http => "`[http]`",
        Section::Proxy => "`[proxy]` and `rmq-proxy.json`",
        Section::Namesrv => "`[namesrv]`",
        Section::Controller => "`[controller]`",
        Section::Broker => "`[[broker]]`, `[defaults]` and `.conf` files",
    }
}

fn push_row(out: &mut String, key: &Key) {
    let default = match key.default {
        Default::Value(text) => code_span(text),
        Default::Computed(description) => description.to_owned(),
        Default::Required => "must be given".to_owned(),
    };
    let mut kind = key.kind.describe().replace('|', "\\|");
    if key.clamped {
        kind.push_str("; beyond that the nearest");
    }
    let live = if key.reloadable { "yes" } else { "" };
    push(out, format_args!("| `{}` | {kind} | {default} | {live} | {} |\n", key.name, key.doc));
}

fn code_span(text: &str) -> String {
    if text.is_empty() { "empty".to_owned() } else { format!("`{text}`") }
}

/// Sorted, a few lines instead of a few hundred.
fn push_names(out: &mut String, section: Section) {
    const WIDTH: usize = 118;
    let mut names: Vec<&str> = section.known_to_java().collect();
    names.sort();
    names.dedup();
    let mut column = 0;
    for name in names {
        if column > 0 && column + name.len() + 1 > WIDTH {
            out.push('\n');
            column = 0;
        } else if column > 0 {
            out.push(' ');
            column += 1;
        }
        out.push_str(name);
        column += name.len();
    }
    out.push('\n');
}

fn push(out: &mut String, text: std::fmt::Arguments<'_>) {
    let result = out.write_fmt(text);
    debug_assert!(result.is_ok(), "writing into a String does not fail");
}
