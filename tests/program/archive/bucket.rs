//! The archive's S3 client, against MinIO and against mock servers on loopback, and the test of a bucket that `check`
//! and `doctor` make.

use std::fmt::Debug;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use std::{fs, thread};

use bytes::Bytes;
use mqcontainer_env::{
    AccessKey, Bucket, BucketCredentials, BucketOptions, InstanceCredentials, ObjectDirectory, ObjectEntry,
    ObjectStore, SystemDisk,
};

use crate::support::minio::{self, Minio};
use crate::support::shell::{Exited, Shell, run_with_config};
use crate::support::{DEADLINE, TestContainer, TestResult, broker_table, free_port};

const CONTENT: Bytes = Bytes::from_static(b"0123456789");

fn connect(options: &BucketOptions) -> Arc<dyn ObjectStore> {
    Bucket::connect(options).unwrap().objects("")
}

fn names(objects: &dyn ObjectStore, dir: &str) -> Vec<String> {
    objects.list(dir).unwrap().into_iter().map(|entry| entry.name).collect()
}

fn kind_of<T: Debug>(result: io::Result<T>) -> ErrorKind {
    result.unwrap_err().kind()
}

/// Asserts that each kind of request fails with `text`, and that none claims to know anything about the object.
#[track_caller]
fn assert_all_fail(objects: &dyn ObjectStore, text: &str) {
    let results = [
        objects.put("a", CONTENT),
        objects.get("a", 0..1).map(drop),
        objects.get("a", 0..0).map(drop),
        objects.list("").map(drop),
        objects.delete("a"),
    ];
    for error in results.map(Result::unwrap_err) {
        assert!(!matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof), "{error:?}");
        let message = error.to_string();
        assert!(message.contains(text) && message.len() < 250, "{message}");
        assert!(!message.contains(minio::ACCESS_KEY) && !message.contains(minio::SECRET_KEY), "{message}");
    }
}

/// Checks the contract of `ObjectStore` on an empty one.
fn check_contract(objects: &dyn ObjectStore) -> TestResult<()> {
    assert_eq!(objects.list("")?, []);
    assert_eq!(kind_of(objects.get("d/a", 0..1)), ErrorKind::NotFound);
    assert_eq!(kind_of(objects.get("d/a", 0..0)), ErrorKind::NotFound);
    objects.delete("d/a")?;

    objects.put("d/a", Bytes::from_static(b"to be replaced"))?;
    objects.put("d/a", CONTENT)?;
    assert_eq!(objects.list("d")?, [ObjectEntry { name: "d/a".to_owned(), len: 10 }]);
    assert_eq!(objects.get("d/a", 0..10)?, CONTENT);
    assert_eq!(objects.get("d/a", 3..5)?, "34");
    assert_eq!(objects.get("d/a", 3..3)?, "");
    for range in [5..11, 10..11, 20..30] {
        assert_eq!(kind_of(objects.get("d/a", range)), ErrorKind::UnexpectedEof);
    }
    objects.put("empty", Bytes::new())?;
    assert_eq!(objects.get("empty", 0..0)?, "");
    assert_eq!(kind_of(objects.get("empty", 0..1)), ErrorKind::UnexpectedEof);

    const ODD: &str = "d/%DLQ%g|x +y&%41#?<é>/b";
    objects.put(ODD, CONTENT)?;
    objects.put("d2/c", CONTENT)?;
    assert_eq!(objects.get(ODD, 0..10)?, CONTENT);
    assert_eq!(names(objects, ""), [ODD, "d/a", "d2/c", "empty"]);
    assert_eq!(names(objects, "d"), [ODD, "d/a"]);
    assert_eq!(names(objects, ODD.trim_end_matches("/b")), [ODD]);
    assert_eq!(objects.list("absent")?, []);

    for name in names(objects, "") {
        objects.delete(&name)?;
        assert_eq!(kind_of(objects.get(&name, 0..1)), ErrorKind::NotFound);
    }
    assert_eq!(objects.list("")?, []);
    Ok(())
}

#[test]
fn a_directory_keeps_the_contract() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    check_contract(&ObjectDirectory::new(Arc::new(SystemDisk), dir.path().join("archive")))
}

#[test]
fn a_bucket_keeps_the_contract() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    check_contract(&*connect(&BucketOptions { prefix: String::new(), ..minio.options()? }))?;
    check_contract(&*minio.objects("")?)?;
    // This name begins like the directory below, but is not in it.
    minio.objects("c%7C|1/broker a2")?.put("x", CONTENT)?;
    check_contract(&*minio.objects("c%7C|1/broker a")?)?;
    assert_eq!(names(&*minio.objects("")?, ""), ["c%7C|1/broker a2/x"]);

    let large: Bytes = (0..24u32 << 20).map(|index| (index % 251) as u8).collect();
    let objects = minio.objects("")?;
    objects.put("large", large.clone())?;
    assert!(objects.get("large", 7..large.len() as u64)? == large[7..]);
    Ok(())
}

#[test]
fn only_a_trusted_certificate_is_accepted() -> TestResult<()> {
    let Some(minio) = Minio::start_with_tls()? else { return Ok(()) };
    check_contract(&*minio.objects("")?)?;
    let dir = tempfile::tempdir()?;
    let other_ca = dir.path().join("ca.crt");
    minio::write_certificates(dir.path(), &other_ca)?;
    assert_all_fail(&*connect(&BucketOptions { ca_file: Some(other_ca), ..minio.options()? }), "is not trusted");
    let other_name = minio.endpoint().replace("127.0.0.1", "localhost");
    assert_all_fail(&*connect(&BucketOptions { endpoint: other_name, ..minio.options()? }), "is not trusted");
    Ok(())
}

#[test]
fn a_missing_bucket_is_not_a_missing_object() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let options = BucketOptions { name: "absent".to_owned(), ..minio.options()? };
    let objects = connect(&options);
    assert_eq!(kind_of(objects.get("a", 0..1)), ErrorKind::Other);
    assert_eq!(kind_of(objects.list("")), ErrorKind::Other);
    if !minio::creates_missing_buckets() {
        assert_all_fail(&*objects, "the bucket absent does not exist");
    }
    Ok(())
}

#[test]
fn a_changed_credentials_file_takes_effect_and_a_damaged_one_does_not() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let objects = minio.objects("")?;
    for wrong in [minio::credentials(minio::ACCESS_KEY, "wrong"), minio::credentials("wrong", minio::SECRET_KEY)] {
        fs::write(minio.credentials_file(), wrong)?;
        assert_all_fail(&*objects, "rejected the credentials");
    }
    fs::write(minio.credentials_file(), minio::credentials(minio::ACCESS_KEY, minio::SECRET_KEY))?;
    objects.put("a", CONTENT)?;
    fs::write(minio.credentials_file(), "")?;
    assert_eq!(objects.get("a", 0..10)?, CONTENT);
    Ok(())
}

#[test]
fn requests_fail_during_an_outage_and_succeed_after_it() -> TestResult<()> {
    const LIMIT: Duration = Duration::from_millis(100);
    let Some(mut minio) = Minio::start()? else { return Ok(()) };
    let objects = minio.objects("")?;
    objects.put("kept", CONTENT)?;

    minio.pause()?;
    let impatient_reader = connect(&BucketOptions { read_timeout: LIMIT, ..minio.options()? });
    let impatient_writer = connect(&BucketOptions { write_timeout: LIMIT, ..minio.options()? });
    let results = [
        impatient_reader.get("kept", 0..1).map(drop),
        impatient_reader.list("").map(drop),
        impatient_writer.put("a", CONTENT),
        impatient_writer.delete("a"),
    ];
    for error in results.map(Result::unwrap_err) {
        assert!(error.kind() == ErrorKind::TimedOut && error.to_string().contains("within 100ms"), "{error}");
    }
    minio.resume()?;
    assert_eq!(objects.get("kept", 0..10)?, CONTENT);

    minio.kill()?;
    assert_all_fail(&*objects, "cannot reach");
    minio.restart()?;
    assert_eq!(objects.get("kept", 0..10)?, CONTENT);
    Ok(())
}

#[test]
fn cancelling_affects_only_one_set_of_objects() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let bucket = Bucket::connect(&minio.options()?)?;
    let cancelled = bucket.objects("a");
    minio.pause()?;
    thread::scope(|scope| {
        let upload = scope.spawn(|| cancelled.put("x", CONTENT));
        cancelled.cancel();
        assert!(upload.join().unwrap().unwrap_err().to_string().contains("cancelled"));
    });
    minio.resume()?;
    assert_all_fail(&*cancelled, "cancelled");
    Ok(bucket.objects("a").put("x", CONTENT)?)
}

/// An HTTP server on loopback that serves until the process ends.
struct Mock {
    endpoint: String,
    /// The line and headers of each request so far.
    requests: Arc<Mutex<Vec<String>>>,
}

struct Response {
    status: u16,
    body: String,
}

fn response(status: u16, body: &str) -> Response {
    Response { status, body: body.to_owned() }
}

fn page(key: &str, next_token: &str) -> Response {
    let body = format!(
        "<ListBucketResult><Contents><Key>{key}</Key><Size>0</Size><LastModified>2026-01-01T00:00:00Z</LastModified>\
         </Contents><NextContinuationToken>{next_token}</NextContinuationToken></ListBucketResult>"
    );
    Response { status: 200, body }
}

impl Mock {
    fn start(mut respond: impl FnMut(&str) -> Response + Send + 'static) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock = Mock { endpoint: format!("http://{}", listener.local_addr().unwrap()), requests: Arc::default() };
        let requests = Arc::clone(&mock.requests);
        thread::spawn(move || {
            for socket in listener.incoming().map(Result::unwrap) {
                let mut reader = BufReader::new(&socket);
                let lines = (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
                let head = lines.collect::<Vec<_>>().join("\n");
                requests.lock().unwrap().push(head.clone());
                let Response { status, body } = respond(&head);
                let len = body.len();
                let text = format!("HTTP/1.1 {status} X\r\nContent-Length: {len}\r\nConnection: close\r\n\r\n{body}");
                let _client_has_left = (&socket).write_all(text.as_bytes());
                // Closing a socket with an unread body would reset the connection.
                let _client_has_left = io::copy(&mut reader, &mut io::sink());
            }
        });
        mock
    }

    fn options(&self) -> BucketOptions {
        let key = AccessKey::parse(minio::credentials(minio::ACCESS_KEY, minio::SECRET_KEY).as_bytes()).unwrap();
        BucketOptions {
            name: "b".to_owned(),
            prefix: "p".to_owned(),
            endpoint: self.endpoint.clone(),
            region: "us-east-1".to_owned(),
            is_virtual_hosted: false,
            ca_file: None,
            credentials: BucketCredentials::Key(key),
            read_timeout: DEADLINE,
            write_timeout: DEADLINE,
        }
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

#[test]
fn cancelling_ends_a_request_that_is_in_flight() {
    let (arrived, arrival) = mpsc::sync_channel(1);
    let (_keep_hanging, released) = mpsc::sync_channel::<()>(0);
    let mock = Mock::start(move |_| {
        arrived.send(()).unwrap();
        let _test_has_ended = released.recv();
        response(500, "")
    });
    let objects = connect(&mock.options());
    thread::scope(|scope| {
        let listing = scope.spawn(|| objects.list(""));
        arrival.recv_timeout(DEADLINE).unwrap();
        objects.cancel();
        assert!(listing.join().unwrap().unwrap_err().to_string().contains("cancelled"));
    });
}

#[test]
fn a_server_that_is_not_s3_reports_no_missing_objects() {
    assert_all_fail(&*connect(&Mock::start(|_| response(404, "<html>Not found</html>")).options()), "status 404");
    let error = connect(&Mock::start(|_| response(200, "<html></html>")).options()).list("").unwrap_err();
    assert!(error.to_string().contains("not a listing"), "{error}");
}

#[test]
fn a_listing_that_cannot_be_continued_fails() {
    let mock = Mock::start(|_| response(200, "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>"));
    assert!(connect(&mock.options()).list("").unwrap_err().to_string().contains("does not say where it continues"));
}

#[test]
fn a_denial_is_not_retried_and_its_body_is_not_quoted() {
    let mock = Mock::start(|head| response(403, &format!("<Error><Code>AccessDenied</Code><M>{head}</M></Error>")));
    assert_all_fail(&*connect(&mock.options()), "check the key's permissions");
    let requests = mock.requests();
    assert_eq!(requests.len(), 5);
    assert!(requests[4].starts_with("DELETE /b/p/a "), "{requests:?}");
}

#[test]
fn an_unavailable_server_gets_three_attempts() {
    let mock = Mock::start(|_| response(503, "<Error><Code>ServiceUnavailable</Code></Error>"));
    assert!(connect(&mock.options()).list("").unwrap_err().to_string().contains("status 503, ServiceUnavailable"));
    assert_eq!(mock.requests().len(), 3);
}

#[test]
fn a_listing_follows_all_pages_and_omits_its_own_folder() {
    let mut pages = [page("p/", "1"), page("p/b", "2"), response(500, ""), page("p/a", "")].into_iter();
    let mock = Mock::start(move |_| pages.next().unwrap());
    assert_eq!(names(&*connect(&mock.options()), ""), ["a", "b"]);
    assert!(mock.requests()[3].contains("continuation-token=2"));
}

/// Returns options whose instance metadata service is `metadata`, so that no request leaves loopback.
fn with_mock_metadata(bucket: &Mock, metadata: &Mock) -> BucketOptions {
    let variable = |name: &str| (name == "AWS_EC2_METADATA_SERVICE_ENDPOINT").then(|| metadata.endpoint.clone());
    let credentials = BucketCredentials::Instance(InstanceCredentials::from_variables(variable));
    BucketOptions { credentials, ..bucket.options() }
}

#[test]
fn instance_credentials_sign_requests_and_their_absence_is_explained() {
    const KEY: &str =
        r#"{"AccessKeyId":"temporary","SecretAccessKey":"s","Token":"t","Expiration":"2100-01-01T00:00:00Z"}"#;
    let bucket = Mock::start(|_| page("p/a", ""));
    let metadata = Mock::start(|head| response(200, if head.contains("credentials/role ") { KEY } else { "role" }));
    let objects = connect(&with_mock_metadata(&bucket, &metadata));
    assert!(metadata.requests().is_empty());
    assert_eq!(names(&*objects, ""), ["a"]);
    assert!(bucket.requests()[0].contains("Credential=temporary/"));

    let without_role = Mock::start(|_| response(404, "<Code>NoSuchKey</Code>"));
    assert_all_fail(&*connect(&with_mock_metadata(&bucket, &without_role)), "cannot get instance credentials");
}

#[tokio::test]
async fn a_bucket_can_be_dropped_in_an_async_context() {
    let mock = Mock::start(|_| response(500, ""));
    drop(Bucket::connect(&mock.options()).unwrap());
    assert!(mock.requests().is_empty());
}

#[test]
fn check_tests_the_bucket_unless_told_not_to() -> TestResult<()> {
    let Some(mut minio) = Minio::start_with_tls()? else { return Ok(()) };
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("container.toml");
    let table = format!("{}read_timeout = \"60s\"\n", minio.toml());
    let check = |table: &str, line: &str| {
        fs::write(&file, format!("[namesrv]\n{table}")).unwrap();
        run_with_config(&file, line)
    };
    assert!(check(&table, "check").ok().contains(&format!("s3://archive/test at {}", minio.endpoint())));
    assert_eq!(minio.objects("")?.list("")?, []);

    if !minio::creates_missing_buckets() {
        check(&table.replace("s3://archive", "s3://absent"), "check").expect(1, "the bucket absent does not exist");
    }
    let other_ca = dir.path().join("ca.crt");
    minio::write_certificates(dir.path(), &other_ca)?;
    check(&table.replace(minio.ca_file().to_str().unwrap(), "ca.crt"), "check").expect(1, "is not trusted");
    fs::write(minio.credentials_file(), minio::credentials(minio::ACCESS_KEY, "wrong"))?;
    check(&table, "check").expect(1, "cannot write a test object in s3://archive/test");
    minio.kill()?;
    check(&table, "check").expect(1, "cannot reach");
    check(&table, "check --skip-bucket").ok();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_tests_the_bucket_of_the_local_configuration() -> TestResult<()> {
    let Some(mut minio) = Minio::start()? else { return Ok(()) };
    let running = TestContainer::start(&broker_table("broker-a", free_port())).await?;
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("container.toml"), format!("[namesrv]\n{}read_timeout = \"60s\"\n", minio.toml()))?;
    let doctor = |line: &str| Exited::run(Shell::new(&running.namesrv).command(line).current_dir(&dir), b"").stdout;
    let healthy = doctor("doctor");
    assert!(healthy.contains("Found ") && !healthy.contains("[bucket]"), "{healthy}");
    minio.kill()?;
    assert!(doctor("doctor").contains("PROBLEM [bucket] cannot write a test object"));
    assert!(!doctor("doctor --skip bucket").contains("[bucket]"));
    fs::remove_file(minio.credentials_file())?;
    assert!(doctor("doctor").contains("NOT CHECKED [bucket]"));
    running.stop().await;
    Ok(())
}
