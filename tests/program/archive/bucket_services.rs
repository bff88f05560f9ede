//! The archive's S3 client against imitations of services other than MinIO.

use std::io::ErrorKind;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use mqcontainer_env::{Bucket, BucketOptions, ObjectEntry, ObjectStore, SystemEntropy, probe_bucket};

use crate::support::minio::Minio;
use crate::support::s3_mock::{Listing, Ranges, S3Mock, error, odd_names};
use crate::support::{DEADLINE, TestResult};

const CONTENT: Bytes = Bytes::from_static(b"0123456789");
const LISTINGS: [Listing; 3] = [Listing::Version2, Listing::AnsweredAsVersion1, Listing::Refused];

fn names(entries: Vec<ObjectEntry>) -> Vec<String> {
    entries.into_iter().map(|entry| entry.name).collect()
}

/// Returns the names in each page, and checks the contract of `list_page`.
fn pages(objects: &dyn ObjectStore, dir: &str) -> Vec<Vec<String>> {
    let mut pages = Vec::new();
    let mut cursor = Some(String::new());
    while let Some(after) = cursor {
        let page = objects.list_page(dir, &after).unwrap();
        let is_in_page = |name: &String| *name > after && page.next.as_ref().is_none_or(|next| name <= next);
        assert!(page.entries.iter().all(|entry| is_in_page(&entry.name)), "after {after:?}: {page:?}");
        pages.push(names(page.entries));
        cursor = page.next;
    }
    pages
}

#[test]
fn a_throttled_request_is_repeated_until_it_succeeds() -> TestResult<()> {
    let mock = S3Mock::start();
    let mut refusals = [(503, "SlowDown"), (429, ""), (503, "TotalQpsLimitExceeded"), (503, "SlowDown")].into_iter();
    mock.refuse(move |_| refusals.next().map(|(status, code)| error(status, code)));
    mock.connect().put("a", CONTENT)?;
    assert_eq!(mock.state().objects["p/a"], CONTENT);
    Ok(())
}

#[test]
fn endless_throttling_ends_with_the_time_limit_or_a_cancellation() -> TestResult<()> {
    let mock = S3Mock::start();
    mock.refuse(|_| Some(error(503, "SlowDown")));
    // On a busy machine, a short limit can pass before the first response.
    let names_the_cause = |millis: u64| {
        let options = BucketOptions { read_timeout: Duration::from_millis(millis), ..mock.options() };
        let error = Bucket::connect(&options).unwrap().objects("").list("").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        error.to_string().contains("throttled a request until its time limit (status 503, SlowDown)")
    };
    assert!([500, 5_000, 50_000].into_iter().any(names_the_cause));

    let (refused, refusals) = mpsc::channel();
    mock.refuse(move |request| {
        refused.send(request.method.clone()).ok()?;
        Some(error(503, "SlowDown"))
    });
    let objects = Bucket::connect(&BucketOptions { write_timeout: 10 * DEADLINE, ..mock.options() })?.objects("");
    thread::scope(|scope| {
        let upload = scope.spawn(|| objects.put("a", CONTENT));
        let methods = std::iter::from_fn(|| refusals.recv_timeout(DEADLINE).ok());
        assert_eq!(methods.filter(|method| method == "PUT").take(4).count(), 4);
        objects.cancel();
        assert!(upload.join().unwrap().unwrap_err().to_string().contains("cancelled"));
    });
    Ok(())
}

#[test]
fn each_form_of_listing_is_complete_and_costs_one_request_per_page() -> TestResult<()> {
    for listing in LISTINGS {
        let mock = S3Mock::start();
        mock.state().listing = listing;
        mock.state().page_len = 2;
        let all = ["d/1", "d/2", "d/3", "d/4", "d/5"];
        mock.state().objects.extend(all.iter().chain(&["c", "e"]).map(|name| (format!("p/{name}"), vec![0])));
        assert_eq!(names(mock.connect().list_page("d", "d/3")?.entries)[0], "d/4", "{listing:?}");

        let objects = mock.connect();
        assert_eq!(names(objects.list("d")?), all, "{listing:?}");
        mock.state().requests.clear();
        assert_eq!(pages(&*objects, "d"), all.chunks(2).collect::<Vec<_>>(), "{listing:?}");
        assert_eq!(mock.state().requests.len(), 3, "{listing:?}");
    }
    Ok(())
}

#[test]
fn slow_a_real_bucket_is_listed_in_pages() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let objects = minio.objects("")?;
    let all: Vec<_> = (0..1_010).map(|number| format!("d/{}/{number:04} +%é", number / 300)).collect();
    all.iter().try_for_each(|name| objects.put(name, Bytes::new()))?;
    assert_eq!(names(objects.list("d")?), all);
    assert_eq!(pages(&*objects, "d"), all.chunks(1_000).collect::<Vec<_>>());
    Ok(())
}

#[test]
fn any_key_is_listed_exactly_even_at_the_end_of_a_page() -> TestResult<()> {
    let mut all = odd_names();
    all.sort();
    let mock = S3Mock::start();
    mock.state().objects.extend(all.iter().map(|name| (format!("p/{name}"), vec![0])));
    mock.state().objects.insert("p/folder/".to_owned(), Vec::new());
    for listing in LISTINGS {
        for (page_len, encodes_keys) in [(1, true), (1, false), (3, true), (3, false)] {
            let mut state = mock.state();
            state.listing = listing;
            state.page_len = page_len;
            state.encodes_keys = encodes_keys;
            drop(state);
            let objects = mock.connect();
            assert_eq!(names(objects.list("")?), all, "{listing:?} {page_len} {encodes_keys}");
            assert_eq!(pages(&*objects, "").concat(), all, "{listing:?} {page_len} {encodes_keys}");
        }
    }
    Ok(())
}

#[test]
fn an_odd_name_never_reaches_another_object() -> TestResult<()> {
    let mock = S3Mock::start();
    let objects = mock.connect();
    objects.put("a", CONTENT)?;
    for name in ["a/", "./a", "b/../a"] {
        assert_eq!(objects.delete(name).unwrap_err().kind(), ErrorKind::InvalidInput);
    }
    assert_eq!(mock.state().requests.len(), 1);
    Ok(())
}

#[test]
fn a_bucket_with_object_lock_gets_checksums() -> TestResult<()> {
    for code in ["InvalidRequest", "MissingContentMD5"] {
        let mock = S3Mock::start();
        mock.refuse(move |it| {
            (it.method == "PUT" && !it.headers.contains_key("content-md5")).then(|| error(400, code))
        });
        let objects = mock.connect();
        objects.put("a", CONTENT)?;
        objects.put("b", CONTENT)?;
        let checksums: Vec<_> = mock.state().requests.iter().map(|it| it.headers.get("content-md5").cloned()).collect();
        let expected = Some("eB5eJF1ptWaXm4bijSPyxw==".to_owned());
        assert_eq!(checksums, [None, expected.clone(), expected]);
        probe_bucket(&mock.options(), &SystemEntropy)?;
    }
    Ok(())
}

#[test]
fn a_refusal_names_its_cause() {
    let mock = S3Mock::start();
    for (status, code, expected) in [
        (403, "SecondLevelDomainForbidden", "set addressing = \"virtual-hosted\""),
        (403, "PathStyleDomainForbidden", "set addressing = \"virtual-hosted\""),
        (403, "RequestTimeTooSkewed", "correct this host's clock"),
        (400, "AuthorizationHeaderMalformed", "set region = \"eu-west-1\""),
        (301, "PermanentRedirect", "set region = \"eu-west-1\""),
        (403, "InvalidObjectState", "storage class"),
        (400, "ExpiredToken", "as expired"),
        (409, "FileImmutable", "retention policy"),
        (403, "QuotaExceeded", "is full"),
        (403, "UserDisable", "is disabled"),
        (400, "KMS.DisabledException", "encryption key"),
    ] {
        mock.refuse(move |_| Some(error(status, code)));
        let message = probe_bucket(&mock.options(), &SystemEntropy).unwrap_err().to_string();
        assert!(message.contains(expected) && message.contains(code) && !message.contains("permissions"), "{message}");
    }
}

#[test]
fn a_whole_object_in_place_of_a_range_is_damage_only_if_it_is_too_short() -> TestResult<()> {
    let mock = S3Mock::start();
    let objects = mock.connect();
    objects.put("a", CONTENT)?;
    mock.state().ranges = Ranges::WholeIfBeyondEnd;
    for range in [0..11, 5..11, 20..30] {
        assert_eq!(objects.get("a", range).unwrap_err().kind(), ErrorKind::UnexpectedEof);
    }
    probe_bucket(&mock.options(), &SystemEntropy)?;

    mock.state().ranges = Ranges::Ignored;
    assert_eq!(objects.get("a", 0..10)?, CONTENT);
    assert_eq!(objects.get("a", 0..5).unwrap_err().kind(), ErrorKind::Other);
    let message = probe_bucket(&mock.options(), &SystemEntropy).unwrap_err().to_string();
    assert!(message.contains("does not support range requests"), "{message}");

    // The page of a proxy is no object.
    mock.refuse(|_| Some(error(200, "")));
    assert_eq!(objects.get("a", 0..1_000).unwrap_err().kind(), ErrorKind::Other);
    Ok(())
}
