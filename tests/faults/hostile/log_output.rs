//! Tests of log output. The server must keep serving and still shut down if stderr is closed or its reader stalls, and
//! it must rotate a full log file.

use std::io::{BufRead, BufReader, PipeReader};

use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::{Command, FLAG_RESPONSE};
use mqcontainer_protocol::frame;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::hostile::setup::SmallContainer;
use crate::support::process::Process;
use crate::support::{TestClient, TestResult, get};

/// More log lines than a pipe buffer and the logger's queue can hold together.
const FLOOD_LINES: usize = 20_000;

/// Starts the server with its stderr connected to a pipe, and returns the reading end too.
fn start(setup: &SmallContainer) -> TestResult<(Process, PipeReader)> {
    let (reader, writer) = std::io::pipe()?;
    Ok((Process::start(setup.command("", "debug").stderr(writer))?, reader))
}

/// Makes the server log many lines by sending unsolicited responses, each of which it logs.
pub async fn flood_log(setup: &SmallContainer) -> TestResult<()> {
    let response = Command { code: response::SUCCESS, flag: FLAG_RESPONSE, ..Command::default() };
    let mut frames = frame::encode_to_bytes(&response).repeat(FLOOD_LINES);
    // Finish with an unknown request. Its response shows that the server has read all preceding frames.
    frames.extend_from_slice(&frame::encode_to_bytes(&Command { code: 9999, ..Command::default() }));
    let mut stream = TcpStream::connect(&setup.brokers[0]).await?;
    stream.write_all(&frames).await?;
    stream.read_u32().await?;
    Ok(())
}

async fn assert_serving(setup: &SmallContainer) -> TestResult<()> {
    TestClient::new().send(&setup.brokers[0], "T", "x").await?;
    assert_eq!(get(setup.http, "/livez").await?.0, 200);
    Ok(())
}

#[tokio::test]
async fn closed_stderr_does_not_stop_the_process() -> TestResult<()> {
    let setup = SmallContainer::new("", "")?;
    let (process, reader) = start(&setup)?;
    drop(reader);
    flood_log(&setup).await?;
    assert_serving(&setup).await?;
    process.stop()
}

#[tokio::test]
async fn stalled_stderr_reader_does_not_block_the_process() -> TestResult<()> {
    let setup = SmallContainer::new("", "")?;
    let (process, reader) = start(&setup)?;
    flood_log(&setup).await?;
    assert_serving(&setup).await?;
    // Once the reader resumes, the log must report that lines were dropped.
    let mut lines = BufReader::new(reader).lines();
    let dropped_notice = lines.find(|line| line.as_ref().is_ok_and(|line| line.contains("lines are missing here")));
    assert!(dropped_notice.is_some(), "the log ended without reporting dropped lines");
    flood_log(&setup).await?;
    process.stop()
}

#[tokio::test]
async fn log_file_is_rotated_when_full() -> TestResult<()> {
    let setup = SmallContainer::new("file = \"FOLDER/logs/mq.log\"\nsize = \"1MiB\"\nfiles = 3\n", "")?;
    // "FOLDER" is a placeholder for the container's directory, which is known only now.
    let text = setup.read("container.toml")?.replace("FOLDER", &setup.file("").display().to_string());
    std::fs::write(setup.file("container.toml"), text)?;
    let (process, reader) = start(&setup)?;
    while !setup.file("logs/mq.log.2").exists() {
        flood_log(&setup).await?;
    }
    process.signal(Signal::TERM)?;
    assert!(process.wait_for_exit()?.success());
    let stderr_lines: Vec<_> = BufReader::new(reader).lines().collect();
    assert!(stderr_lines.is_empty(), "{stderr_lines:?}");
    let mut names = Vec::new();
    for entry in std::fs::read_dir(setup.file("logs"))? {
        let entry = entry?;
        assert!(entry.metadata()?.len() <= 1 << 20, "{entry:?}");
        names.push(entry.file_name().into_string().unwrap_or_default());
    }
    names.sort();
    assert_eq!(names, ["mq.log", "mq.log.1", "mq.log.2"]);
    assert!(setup.read("logs/mq.log")?.ends_with("\n"));
    Ok(())
}
