//! Minimal gRPC client that sends at a fixed rate. Its own overhead is negligible, so the measured latency is the
//! server's.

use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::client::SendRequest;
use mqcontainer::proxy::api;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::idle::{call, http2};
use crate::load::Measurement;
use crate::server::Server;

/// Sends `rate` messages per second. A periodic timer starts each send, even if earlier sends are still in flight, and
/// the send's latency is measured from that moment.
pub fn send(server: &Server, seconds: f64, rate: u32) -> Measurement {
    let (cpu_before, count) = (server.cpu(), (seconds * f64::from(rate)) as u32);
    let mut latencies = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let socket = TcpStream::connect(&server.grpc).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let (sender, mut sends) = (http2(socket).await, JoinSet::new());
        // Send one unmeasured message to exclude the cost of connection setup.
        send_one(sender.clone(), count).await;
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate);
        for number in 0..count {
            ticks.tick().await;
            let (sender, started_at) = (sender.clone(), Instant::now());
            sends.spawn(async move {
                send_one(sender, number).await;
                started_at.elapsed()
            });
        }
        sends.join_all().await
    });
    latencies.sort();
    let percentile_millis = |percent: usize| latencies[latencies.len() * percent / 100].as_secs_f64() * 1e3;
    let cpu_micros = Some((server.cpu() - cpu_before).as_secs_f64() * 1e6 / f64::from(count));
    Measurement {
        rate: rate.into(),
        failed: 0.0,
        cpu_micros,
        p50_millis: percentile_millis(50),
        p99_millis: percentile_millis(99),
    }
}

/// Sends one message over gRPC to the topic "remoting", which has no consumer. The topic is named after the benchmark's
/// remoting producer, which also sends to it.
async fn send_one(mut sender: SendRequest<Bytes>, number: u32) {
    let message_type = api::MessageType::Normal.into();
    let system = api::SystemProperties { message_id: format!("{number:034}"), message_type, ..Default::default() };
    let (topic, body) = (Some("remoting".into()), Bytes::from_static(&[0; 1024]));
    let message = api::Message { topic, system_properties: Some(system), body, ..Default::default() };
    let request = api::SendMessageRequest { messages: vec![message] };
    let (_, mut responses) = call(&mut sender, "SendMessage", (0, ""), &request).await;
    responses.trailers().await.unwrap();
}
