//! Fuzz target for SQL92 filters: `cargo +nightly fuzz run sql92`. Any text is either rejected with an error position
//! inside the text or can be evaluated. Leading whitespace does not change the result.
#![no_main]

use libfuzzer_sys::fuzz_target;
use mqcontainer_protocol::sql92::Filter;

fuzz_target!(|bytes: &[u8]| {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    // A NUL separates the expression from the message properties. The default is a=1 and b=text in the wire format.
    let (expression, properties) = text.split_once('\0').unwrap_or((text, "a\u{1}1\u{2}b\u{1}text\u{2}"));
    let length = expression.chars().count();
    match Filter::parse(expression) {
        Ok(filter) => {
            let spaced = Filter::parse(&format!(" {expression}"));
            assert_eq!(spaced.map(|spaced| spaced.evaluate(properties)), Ok(filter.evaluate(properties)));
        }
        Err(error) => assert!(error.place <= length, "{error}"),
    }
});
