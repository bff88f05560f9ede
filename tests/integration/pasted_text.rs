//! Properties of the parsers for typed and pasted text.

use mqcontainer_config::pasted_text::plain_toml;
use mqcontainer_config::units::{TimeUnit, parse_bytes, parse_time};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn special_spaces_are_replaced_only_outside_strings(text in "[\"'\\\\#=\n aé\u{a0}\u{3000}]*") {
        let string = toml::Value::String(text);
        let file = format!("[[_t_]]_# it's\n_a_._'k\u{a0}'_=_[_{string}_,_{{_b_=_{string}_}}_]_\n");
        let parsed: toml::Table = plain_toml(&file.replace('_', "\u{a0}\u{200b}")).parse().unwrap();
        prop_assert_eq!(parsed, file.replace('_', " ").parse::<toml::Table>().unwrap());
    }

    #[test]
    fn fractions_are_exact_and_overflows_are_refused(bits: u64, shift in 0..64, hundredths in 0..100_i128) {
        let whole = i128::from(bits >> shift);
        let expected = i64::try_from(whole * 1_000 + hundredths * 10).ok();
        prop_assert_eq!(parse_bytes(&format!("{whole}.{hundredths:02}kB")), expected);
        prop_assert_eq!(parse_time(&format!("{whole}.{hundredths:02} seconds"), TimeUnit::Millis), expected);
    }
}
