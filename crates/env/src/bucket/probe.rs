//! The test of a bucket that `check` and `doctor` make.

use std::io::{self, ErrorKind};

use bytes::Bytes;

use super::{Bucket, BucketOptions};
use crate::{Entropy, ObjectEntry, ObjectStore};

const DIR: &str = "probe";
const CONTENT: &[u8] = b"mqcontainer wrote this object to test the bucket. You can delete it.\n";

/// Writes, reads, lists and deletes a small object in `<prefix>/probe/`. The error names the step that failed.
pub fn probe_bucket(options: &BucketOptions, entropy: &dyn Entropy) -> io::Result<()> {
    // `write_timeout` is meant for large uploads, and an operator is waiting.
    let options = BucketOptions { write_timeout: options.read_timeout, ..options.clone() };
    let objects = Bucket::connect(&options)?.objects("");
    let name = format!("{DIR}/{:016x}", entropy.next_u64());
    let describe = |step: &str, error: io::Error| {
        io::Error::new(error.kind(), format!("cannot {step} a test object in {}: {error}", options.url()))
    };
    objects.put(&name, Bytes::from_static(CONTENT)).map_err(|error| describe("write", error))?;
    let found = check_content(&*objects, &name).map_err(|error| describe("read", error));
    let found = found.and_then(|()| check_listing(&*objects, &name).map_err(|error| describe("list", error)));
    let deleted = objects.delete(&name).map_err(|error| describe("delete", error));
    found.and(deleted)?;
    // Amazon S3 responds with 403 instead of 404 to a key that may not list the bucket.
    match objects.get(&name, 0..1) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(describe("confirm the deletion of", error)),
        Ok(_) => Err(describe("delete", io::Error::other("it is still readable"))),
    }
}

fn check_content(objects: &dyn ObjectStore, name: &str) -> io::Result<()> {
    // A range that is not the whole object, because the archive reads parts.
    match objects.get(name, 1..CONTENT.len() as u64)? == CONTENT[1..] {
        true => Ok(()),
        false => Err(io::Error::other("its content has changed")),
    }
}

fn check_listing(objects: &dyn ObjectStore, name: &str) -> io::Result<()> {
    match objects.list(DIR)?.contains(&ObjectEntry { name: name.to_owned(), len: CONTENT.len() as u64 }) {
        true => Ok(()),
        false => Err(io::Error::other("the listing omits it")),
    }
}
