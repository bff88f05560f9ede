//! Whoever reads the log may go away, stand still, or have no room: the program goes on, and ends when it is told to.

use std::io::{BufRead, BufReader, PipeReader};

use mqcontainer::protocol::codes::response;
use mqcontainer::protocol::command::{Command, FLAG_RESPONSE};
use mqcontainer::protocol::frame;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::hostile::small::Small;
use crate::support::process::Process;
use crate::support::{Outcome, Peer, get};

/// More than a pipe and the queue of the log hold.
const LINES: usize = 20_000;

fn start(small: &Small) -> Outcome<(Process, PipeReader)> {
    let (reader, writer) = std::io::pipe()?;
    Ok((Process::start(small.command("", "debug").stderr(writer))?, reader))
}

/// Makes the program log many lines: each answer that it has not asked for is one.
pub async fn flood(small: &Small) -> Outcome<()> {
    let answer = Command { code: response::SUCCESS, flag: FLAG_RESPONSE, ..Command::default() };
    let mut frames = frame::encode_to_bytes(&answer).repeat(LINES);
    // A request that nobody knows, answered when all before it were read.
    frames.extend_from_slice(&frame::encode_to_bytes(&Command { code: 9999, ..Command::default() }));
    let mut stream = TcpStream::connect(&small.brokers[0]).await?;
    stream.write_all(&frames).await?;
    stream.read_u32().await?;
    Ok(())
}

async fn serves(small: &Small) -> Outcome<()> {
    Peer::new().send(&small.brokers[0], "T", "x").await?;
    assert_eq!(get(small.http, "/livez").await?.0, 200);
    Ok(())
}

#[tokio::test]
async fn a_reader_that_went_away_ends_nobody() -> Outcome<()> {
    let small = Small::new("", "")?;
    let (process, reader) = start(&small)?;
    drop(reader);
    flood(&small).await?;
    serves(&small).await?;
    process.stop()
}

#[tokio::test]
async fn a_reader_that_stands_still_holds_up_nobody() -> Outcome<()> {
    let small = Small::new("", "")?;
    let (process, reader) = start(&small)?;
    flood(&small).await?;
    serves(&small).await?;
    // It reads on, and hears that it has missed something.
    let mut lines = BufReader::new(reader).lines();
    let missing = lines.find(|line| line.as_ref().is_ok_and(|line| line.contains("lines are missing here")));
    assert!(missing.is_some(), "the log has ended");
    flood(&small).await?;
    process.stop()
}

#[tokio::test]
async fn a_file_is_set_aside_when_it_is_full() -> Outcome<()> {
    let small = Small::new("file = \"FOLDER/logs/mq.log\"\nsize = \"1MiB\"\nfiles = 3\n", "")?;
    let text = small.read("container.toml")?.replace("FOLDER", &small.file("").display().to_string());
    std::fs::write(small.file("container.toml"), text)?;
    let (process, reader) = start(&small)?;
    while !small.file("logs/mq.log.2").exists() {
        flood(&small).await?;
    }
    process.signal(Signal::TERM)?;
    assert!(process.ended()?.success());
    let said: Vec<_> = BufReader::new(reader).lines().collect();
    assert!(said.is_empty(), "{said:?}");
    let mut names = Vec::new();
    for entry in std::fs::read_dir(small.file("logs"))? {
        let entry = entry?;
        assert!(entry.metadata()?.len() <= 1 << 20, "{entry:?}");
        names.push(entry.file_name().into_string().unwrap_or_default());
    }
    names.sort();
    assert_eq!(names, ["mq.log", "mq.log.1", "mq.log.2"]);
    assert!(small.read("logs/mq.log")?.ends_with("\n"));
    Ok(())
}
