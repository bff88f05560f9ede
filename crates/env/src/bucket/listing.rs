//! The requests and responses of both versions of S3's listing. This module does no I/O.
//!
//! A listing must survive any key that someone else has written, and S3 puts keys into its XML that an XML parser
//! rejects. The few elements that matter are therefore found by a plain search, which is safe because text never
//! contains `<`.

use super::failure::Failure;
use super::{is_plain_name, percent_encode};
use crate::ObjectEntry;

/// Where a page starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cursor {
    /// Version 2: after this key, or at the start if it is empty.
    StartAfter(String),
    /// Version 2: after the page that had this token.
    Token(String),
    /// Version 1: after this key, or at the start if it is empty.
    Marker(String),
}

impl Cursor {
    /// Returns the query that asks for this page of the keys that begin with `prefix`.
    pub(super) fn query(&self, prefix: &str) -> String {
        let (version, name, value) = match self {
            Cursor::StartAfter(key) => ("&list-type=2", "start-after", key),
            Cursor::Token(token) => ("&list-type=2", "continuation-token", token),
            Cursor::Marker(key) => ("", "marker", key),
        };
        let position = if value.is_empty() { String::new() } else { format!("&{name}={}", percent_encode(value)) };
        format!("encoding-type=url{version}&prefix={}{position}", percent_encode(prefix))
    }
}

/// One response.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Page {
    /// The objects with their whole keys, in the order of the service.
    pub(super) objects: Vec<ObjectEntry>,
    /// `None` on the last page.
    pub(super) next: Option<Cursor>,
}

impl Page {
    /// Reads the response to the request for `cursor` and `prefix`. Fails rather than omit an object.
    pub(super) fn parse(document: &str, prefix: &str, cursor: &Cursor) -> Result<Page, Failure> {
        let malformed = |reason: &str| Failure::Malformed(reason.to_owned());
        let listing = element(document, "ListBucketResult");
        let listing = listing.ok_or_else(|| malformed("it is not a listing of objects"))?;
        // Not every service honors the request to encode the keys.
        let is_encoded = element(listing, "EncodingType").is_some_and(|name| name.trim() == "url");
        let to_key = |text: &str| if is_encoded { percent_decode(&unescape(text)) } else { unescape(text) };
        let to_object = |contents: &str| {
            let name = to_key(element(contents, "Key")?);
            let len = element(contents, "Size")?.trim().parse().ok()?;
            name.starts_with(prefix).then_some(ObjectEntry { name, len })
        };
        let objects: Option<Vec<_>> = elements(listing, "Contents").map(to_object).collect();
        let objects = objects.ok_or_else(|| malformed("a listed object has no size, or no key with the prefix"))?;

        let non_empty = |name: &str| element(listing, name).filter(|text| !text.is_empty());
        let marker = non_empty("NextMarker");
        let is_truncated = element(listing, "IsTruncated").map_or(marker.is_some(), |text| text.trim() != "false");
        let next = if let Some(token) = non_empty("NextContinuationToken") {
            Some(Cursor::Token(unescape(token)))
        } else if is_truncated {
            // An odd key may not survive the way back to the service, so the next page repeats it if possible.
            let keys = || objects.iter().rev().map(|object| object.name.clone());
            let key = keys().find(|key| is_plain_name(key)).or_else(|| keys().next()).or_else(|| marker.map(to_key));
            Some(Cursor::Marker(key.ok_or_else(|| malformed("a truncated listing does not say where it continues"))?))
        } else {
            None
        };
        if next.as_ref() == Some(cursor) {
            return Err(malformed("a truncated listing does not advance"));
        }
        Ok(Page { objects, next })
    }
}

/// Returns the content of the first element with this name.
pub(super) fn element<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    elements(document, name).next()
}

/// Returns the content of each complete element with this name.
fn elements<'a>(document: &'a str, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let start_tag = format!("<{name}");
    let end_tag = format!("</{name}>");
    let mut rest = document;
    std::iter::from_fn(move || {
        loop {
            let (attributes, after_tag) = rest.split_once(&start_tag)?.1.split_once('>')?;
            rest = after_tag;
            if attributes.starts_with(|c: char| c != '/' && !c.is_whitespace()) {
                // Another name that begins like this one.
                continue;
            }
            if attributes.ends_with('/') {
                return Some("");
            }
            let (content, after_element) = rest.split_once(&end_tag)?;
            rest = after_element;
            return Some(content);
        }
    })
}

/// Replaces XML's character references, including those of characters that XML forbids.
fn unescape(text: &str) -> String {
    let character = |reference: &str| match reference {
        "amp" => Some('&'),
        "lt" => Some('<'),
        "gt" => Some('>'),
        "quot" => Some('"'),
        "apos" => Some('\''),
        _ => char::from_u32(match reference.strip_prefix("#x") {
            Some(digits) => u32::from_str_radix(digits, 16).ok()?,
            None => reference.strip_prefix('#')?.parse().ok()?,
        }),
    };
    let mut pieces = text.split('&');
    let mut unescaped = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let decoded = piece.split_once(';').and_then(|(reference, rest)| Some((character(reference)?, rest)));
        let (first, rest) = decoded.unwrap_or(('&', piece));
        unescaped.push(first);
        unescaped.push_str(rest);
    }
    unescaped
}

/// Decodes a key as a value of a form, because S3 writes a space as `+`.
fn percent_decode(text: &str) -> String {
    percent_encoding::percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Cursor = Cursor::Marker(String::new());

    fn parse(content: &str) -> Result<Page, Failure> {
        Page::parse(&format!("<ListBucketResult xmlns=\"x\">{content}</ListBucketResult>"), "p/", &FIRST)
    }

    fn object(key: &str) -> String {
        format!("<Contents xmlns=\"\"><KeyId>0</KeyId><Key>{key}</Key><Size>1</Size></Contents>")
    }

    #[test]
    fn keys_are_decoded_as_the_response_says() {
        let key_of = |content: String| parse(&content).unwrap().objects.remove(0).name;
        assert_eq!(key_of(object("p/%41+&lt;&#x0;&#27;&amp;lt;&b ")), "p/%41+<\0\x1b&lt;&b ");
        let encoded = object("p%2F%2541+%2B=&amp;%00%C3%A9%FF") + "<EncodingType>url</EncodingType>";
        assert_eq!(key_of(encoded), "p/%41 +=&\0é\u{fffd}");
    }

    #[test]
    fn a_truncated_page_has_a_successor() {
        const TRUNCATED: &str = "<IsTruncated>true</IsTruncated>";
        let marker = |key: &str| Some(Cursor::Marker(key.to_owned()));
        for (content, expected) in [
            (object("p/a") + "<IsTruncated>false</IsTruncated><NextMarker>p/a</NextMarker>", None),
            (object("p/a") + "<NextContinuationToken/>", None),
            ("<NextContinuationToken>t</NextContinuationToken>".to_owned(), Some(Cursor::Token("t".to_owned()))),
            (object("p/a") + TRUNCATED, marker("p/a")),
            (object("p/a") + &object("p/b&#1;") + TRUNCATED, marker("p/a")),
            (object("p/b//") + TRUNCATED, marker("p/b//")),
            ("<NextMarker>p/m</NextMarker>".to_owned(), marker("p/m")),
        ] {
            assert_eq!(parse(&content).unwrap().next, expected, "{content}");
        }
    }

    #[test]
    fn a_page_that_may_omit_objects_is_refused() {
        for content in [&object("other/a"), "<Contents><Key>p/a</Key></Contents>", "<IsTruncated>true</IsTruncated>"] {
            assert!(parse(content).is_err(), "{content}");
        }
        let cut_off = format!("<ListBucketResult>{}", object("p/a"));
        assert!(Page::parse(&cut_off, "p/", &FIRST).is_err());
        let repeated = format!("{cut_off}<IsTruncated>true</IsTruncated></ListBucketResult>");
        assert!(Page::parse(&repeated, "p/", &Cursor::Marker("p/a".to_owned())).is_err());
    }
}
