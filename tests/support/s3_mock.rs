//! An S3 bucket in memory on loopback, which imitates the habits and refusals of services that no test can reach.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::{fs, thread};

use mqcontainer_env::{Bucket, BucketCredentials, BucketOptions, ObjectStore};
use tempfile::TempDir;

use super::{DEADLINE, minio};

/// Serves the bucket `b` until the process ends. The archive's prefix is `p`.
pub struct S3Mock {
    endpoint: String,
    dir: TempDir,
    state: Arc<Mutex<State>>,
}

pub struct State {
    pub objects: BTreeMap<String, Vec<u8>>,
    pub requests: Vec<Request>,
    pub listing: Listing,
    pub page_len: usize,
    /// Whether the service honors `encoding-type=url`. Otherwise it writes even those characters that XML forbids.
    pub encodes_keys: bool,
    pub ranges: Ranges,
    refusal: Refusal,
}

type Refusal = Box<dyn FnMut(&Request) -> Option<Response> + Send>;

/// How the service treats a request for the second version of the listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listing {
    Version2,
    AnsweredAsVersion1,
    Refused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ranges {
    Standard,
    /// A range that ends after the object gets the whole object.
    WholeIfBeyondEnd,
    Ignored,
}

#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    pub key: String,
    pub query: BTreeMap<String, String>,
    /// By their names in lower case.
    pub headers: BTreeMap<String, String>,
}

pub struct Response {
    status: u16,
    /// Complete lines.
    headers: String,
    body: Vec<u8>,
}

pub fn error(status: u16, code: &str) -> Response {
    let body = format!("<Error><Code>{code}</Code><Region>eu-west-1</Region></Error>");
    Response { status, headers: String::new(), body: body.into() }
}

fn success(body: Vec<u8>) -> Response {
    Response {
        status: 200,
        headers: "ETag: \"1\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n".to_owned(),
        body,
    }
}

impl S3Mock {
    pub fn start() -> S3Mock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let state = State {
            objects: BTreeMap::new(),
            requests: Vec::new(),
            listing: Listing::Version2,
            page_len: 1_000,
            encodes_keys: true,
            ranges: Ranges::Standard,
            refusal: Box::new(|_| None),
        };
        let mock = S3Mock {
            endpoint: format!("http://{}", listener.local_addr().unwrap()),
            dir: tempfile::tempdir().unwrap(),
            state: Arc::new(Mutex::new(state)),
        };
        fs::write(mock.dir.path().join("key"), minio::credentials(minio::ACCESS_KEY, minio::SECRET_KEY)).unwrap();
        let state = Arc::clone(&mock.state);
        thread::spawn(move || {
            for socket in listener.incoming().map(Result::unwrap) {
                let state = Arc::clone(&state);
                thread::spawn(move || while serve(&socket, &state).is_ok() {});
            }
        });
        mock
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// From now on, a request gets the response of `refusal` if there is one.
    pub fn refuse(&self, refusal: impl FnMut(&Request) -> Option<Response> + Send + 'static) {
        self.state().refusal = Box::new(refusal);
    }

    /// Returns the `[archive]` table for this bucket.
    pub fn toml(&self) -> String {
        let key = self.dir.path().join("key");
        let endpoint = &self.endpoint;
        format!(
            "[archive]\nurl = \"s3://b/p\"\nendpoint = {endpoint:?}\ncredentials_file = {key:?}\nread_timeout = \"60s\"\n"
        )
    }

    pub fn options(&self) -> BucketOptions {
        BucketOptions {
            name: "b".to_owned(),
            prefix: "p".to_owned(),
            endpoint: self.endpoint.clone(),
            region: "us-east-1".to_owned(),
            is_virtual_hosted: false,
            ca_file: None,
            credentials: BucketCredentials::File(self.dir.path().join("key")),
            read_timeout: DEADLINE,
            write_timeout: DEADLINE,
        }
    }

    /// Returns a new client for the objects below the prefix.
    pub fn connect(&self) -> Arc<dyn ObjectStore> {
        Bucket::connect(&self.options()).unwrap().objects("")
    }
}

/// Answers one request. The client sends no other before that.
fn serve(mut socket: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut reader = BufReader::new(socket);
    let head: Vec<_> = (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let mut words = head.first().ok_or(io::ErrorKind::UnexpectedEof)?.split(' ');
    let method = words.next().unwrap().to_owned();
    let target = words.next().unwrap();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let headers = head.iter().filter_map(|line| line.split_once(": "));
    let request = Request {
        method,
        key: form_urlencoded::parse(path.get("/b/".len()..).unwrap_or_default().as_bytes()).map(|it| it.0).collect(),
        query: form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
        headers: headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect(),
    };
    let mut body = vec![0; request.headers.get("content-length").map_or(0, |len| len.parse().unwrap())];
    reader.read_exact(&mut body)?;
    let Response { status, headers, body } = state.lock().unwrap().respond(&request, body);
    let head = format!("HTTP/1.1 {status} X\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
    socket.write_all(&[head.as_bytes(), &body].concat())
}

impl State {
    fn respond(&mut self, request: &Request, body: Vec<u8>) -> Response {
        self.requests.push(request.clone());
        if let Some(response) = (self.refusal)(request) {
            return response;
        }
        match &*request.method {
            "GET" if request.key.is_empty() => return self.list(&request.query),
            "GET" => return self.read(request),
            "PUT" => self.objects.insert(request.key.clone(), body),
            _ => self.objects.remove(&request.key),
        };
        success(Vec::new())
    }

    fn read(&self, request: &Request) -> Response {
        let Some(content) = self.objects.get(&request.key) else { return error(404, "NoSuchKey") };
        let (first, last) = request.headers["range"].strip_prefix("bytes=").unwrap().split_once('-').unwrap();
        let first: usize = first.parse().unwrap();
        let last: usize = last.parse().unwrap();
        if self.ranges == Ranges::Ignored || self.ranges == Ranges::WholeIfBeyondEnd && last >= content.len() {
            return success(content.clone());
        }
        if first >= content.len() {
            return error(416, "InvalidRange");
        }
        let last = last.min(content.len() - 1);
        let Response { headers, body, .. } = success(content[first..=last].to_vec());
        let headers = format!("{headers}Content-Range: bytes {first}-{last}/{}\r\n", content.len());
        Response { status: 206, headers, body }
    }

    fn list(&self, query: &BTreeMap<String, String>) -> Response {
        let parameter = |name: &str| query.get(name).cloned().unwrap_or_default();
        let is_version_2 = query.contains_key("list-type") && self.listing != Listing::AnsweredAsVersion1;
        if is_version_2 && self.listing == Listing::Refused {
            return error(501, "NotImplemented");
        }
        let after = match query.get("continuation-token") {
            _ if !is_version_2 => parameter("marker"),
            Some(token) => form_urlencoded::parse(token.as_bytes()).map(|it| it.0).collect(),
            None => parameter("start-after"),
        };
        let url_encode = |key: &str| form_urlencoded::byte_serialize(key.as_bytes()).collect::<String>();
        let is_encoded = self.encodes_keys && parameter("encoding-type") == "url";
        let escape = |c: char| if c.is_control() || "<&".contains(c) { format!("&#{};", c as u32) } else { c.into() };
        let encode = |key: &str| if is_encoded { url_encode(key) } else { key.chars().map(escape).collect() };

        let prefix = parameter("prefix");
        let mut found = self.objects.iter().filter(|(key, _)| key.starts_with(&prefix) && **key > after);
        let page: Vec<_> = found.by_ref().take(self.page_len).collect();
        let last = page.last().filter(|_| found.next().is_some());
        let mut xml = format!("<ListBucketResult><IsTruncated>{}</IsTruncated>", last.is_some());
        xml += &match last {
            Some((key, _)) if is_version_2 => {
                format!("<NextContinuationToken>{}</NextContinuationToken>", url_encode(key))
            }
            Some((key, _)) => format!("<NextMarker>{}</NextMarker>", encode(key)),
            None => String::new(),
        };
        xml += if is_encoded { "<EncodingType>url</EncodingType>" } else { "" };
        for (key, content) in page {
            xml += &format!("<Contents><Key>{}</Key><Size>{}</Size>", encode(key), content.len());
            xml += "<LastModified>2026-01-01T00:00:00Z</LastModified></Contents>";
        }
        success((xml + "</ListBucketResult>").into())
    }
}

/// Returns names that S3 accepts in a key, but that a URL, an XML parser or a terminal mishandles.
pub fn odd_names() -> Vec<String> {
    let short = ["/a", "a//b", "./a", "../a", "a/..", "a/", "\0", "a\r\n\x1b[2J", "\u{ffff}", "é中", " a+%41&<Key> "];
    short.into_iter().map(str::to_owned).chain(["\"".repeat(950)]).collect()
}
