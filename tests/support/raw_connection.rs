//! A connection that writes and reads frames only when the test asks it to.

use bytes::BytesMut;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::frame;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{DEADLINE, TestResult};

pub struct RawConnection {
    pub stream: TcpStream,
    /// Bytes that have been read but not yet decoded.
    buffer: BytesMut,
}

impl RawConnection {
    pub async fn connect(address: &str) -> TestResult<RawConnection> {
        Ok(RawConnection { stream: TcpStream::connect(address).await?, buffer: BytesMut::new() })
    }

    /// Writes the same request `times` times.
    pub async fn write(&mut self, command: &Command, times: usize) -> TestResult<()> {
        let bytes = frame::encode_to_bytes(command).repeat(times);
        Ok(tokio::time::timeout(DEADLINE, self.stream.write_all(&bytes)).await??)
    }

    /// Returns the next response, and skips the server's own requests. Fails if the connection has closed.
    pub async fn next_response(&mut self) -> TestResult<Command> {
        loop {
            match frame::decode(&mut self.buffer)? {
                Some(command) if command.is_response() => return Ok(command),
                Some(_request) => {}
                None if tokio::time::timeout(DEADLINE, self.stream.read_buf(&mut self.buffer)).await?? == 0 => {
                    return Err("the server closed the connection".into());
                }
                None => {}
            }
        }
    }

    pub async fn call(&mut self, command: &Command) -> TestResult<Command> {
        self.write(command, 1).await?;
        self.next_response().await
    }
}
