//! Lists and keywords as people type them. Configuration files, environment variables, options and definitions all use
//! these functions, so that they accept the same forms.

/// The semicolon and the comma, their full-width forms, and the comma of Chinese enumerations.
pub const LIST_SEPARATORS: [char; 5] = [';', ',', '；', '，', '、'];

/// Splits a list whose items cannot contain a separator, and trims them. Empty items are kept, for a caller to whom an
/// empty list would mean "all".
pub fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(LIST_SEPARATORS).map(str::trim)
}

/// Like [`split_list`], without the empty items.
pub fn list_items(text: &str) -> impl Iterator<Item = &str> {
    split_list(text).filter(|item| !item.is_empty())
}

/// Returns whether `text` is `word`, in any letter case and with any surrounding spaces.
#[must_use]
pub fn is_keyword(text: &str, word: &str) -> bool {
    text.trim().eq_ignore_ascii_case(word)
}

/// Returns the one of `words` that `text` spells.
#[must_use]
pub fn keyword<'a>(text: &str, words: &[&'a str]) -> Option<&'a str> {
    words.iter().copied().find(|word| is_keyword(text, word))
}

/// Parses the keywords `true` and `false`.
#[must_use]
pub fn boolean(text: &str) -> Option<bool> {
    keyword(text, &["true", "false"]).map(|word| word == "true")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_separator_splits_a_list() {
        let items = Vec::from_iter(list_items(" a;b, c；d，\u{3000}e、[::1]:9;"));
        assert_eq!(items, ["a", "b", "c", "d", "e", "[::1]:9"]);
        assert_eq!(Vec::from_iter(split_list("a；")), ["a", ""]);
    }

    #[test]
    fn a_keyword_is_returned_in_its_own_spelling() {
        assert_eq!([" slave ", "SLAVES", ""].map(|text| keyword(text, &["SLAVE"])), [Some("SLAVE"), None, None]);
        assert_eq!(["TRUE", "False ", "yes"].map(boolean), [Some(true), Some(false), None]);
    }
}
