//! Clients that are given two Proxies, each behind a port mapping, and lose the one that they use.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Instant;

use tokio::io::{copy_bidirectional, join};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio_util::io::InspectReader;

use super::client::{FOR_LONG, Program};
use super::deployment::eventually;
use super::language::Language;
use super::scenarios::Scene;

/// Bytes of a body that shows which way it took.
const LARGE: usize = 200_000;

/// Passes connections on to another port, and breaks them when it is dropped.
struct Mapping {
    address: SocketAddr,
    bytes: Arc<AtomicUsize>,
    _runtime: Runtime,
}

impl Mapping {
    fn to(inner: String) -> Mapping {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_io().build().unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], crate::server::free_ports(&[0])));
        let (port, bytes) = (runtime.block_on(TcpListener::bind(address)).unwrap(), Arc::default());
        let counted = Arc::clone(&bytes);
        runtime.spawn(async move {
            while let Ok((client, _)) = port.accept().await {
                tokio::spawn(pass([client, TcpStream::connect(&inner).await.unwrap()], Arc::clone(&counted)));
            }
        });
        Mapping { address, bytes, _runtime: runtime }
    }
}

async fn pass(sockets: [TcpStream; 2], bytes: Arc<AtomicUsize>) {
    let count = |read: &[u8]| _ = bytes.fetch_add(read.len(), SeqCst);
    let [mut client, mut proxy] =
        sockets.map(TcpStream::into_split).map(|(reader, writer)| join(InspectReader::new(reader, count), writer));
    let _broken = copy_bidirectional(&mut client, &mut proxy).await;
}

pub fn to_another_proxy(scene: &Scene) {
    let Scene { deployment, program, name } = scene;
    // Go's library makes the whole list the server's name in TLS, which rustls refuses.
    let plaintext = (program.language == Language::Go).then(|| {
        let mut command = Language::Go.command().unwrap();
        command.env("rocketmq.client.enableSsl", "false");
        Program::start(Language::Go, command, deployment)
    });
    let program = plaintext.as_ref().unwrap_or(program);
    deployment.create_topic(name, "NORMAL", &deployment.brokers[..1]);
    let mut ways = [(); 2].map(|()| Vec::from(deployment.two_endpoints().map(Mapping::to)));
    let lists = ways.each_ref().map(|both| match program.language {
        // Its library takes a list for the name of one host.
        Language::Node => both[0].address.to_string(),
        Language::Rust => format!("{},{}", both[0].address, both[1].address),
        _ => format!("{};{}", both[0].address, both[1].address),
    });
    let producer = program.client("producer", name, &[("endpoint", &lists[0])]);
    let consumer = program.client("simple", name, &[("endpoint", &lists[1]), ("group", name)]);
    producer.send(&"x".repeat(LARGE), &[]);
    let held = &consumer.receive(1, FOR_LONG)[0];
    if program.language == Language::Node {
        assert!(ways.iter().all(|both| both[0].bytes.load(SeqCst) > LARGE));
        // Its library ends the process when a connection breaks right after a client has closed.
        return std::mem::forget(ways);
    }
    for both in &mut ways {
        both.retain(|mapping| mapping.bytes.load(SeqCst) < LARGE);
        assert_eq!(both.len(), 1, "the message went through one of the mappings");
    }
    let lost = Instant::now();
    eventually("an ack with a receipt from before", || consumer.attempt("ack", &[("id", &held["id"])]).ok());
    eventually("a send", || producer.attempt("send", &[("body", "moved")]).ok());
    let receive = || consumer.attempt("receive", &[("invisible", FOR_LONG)]).ok()?.messages.try_recv().ok();
    assert_eq!(&eventually("a message", receive)["body"], "moved");
    println!("{name} goes on after {:.1?}", lost.elapsed());
    if program.language == Language::Rust {
        // Its library keeps trying both addresses, also for its goodbye.
        return std::mem::forget((producer, consumer));
    }
    (0..20).for_each(|_| drop(producer.send("none fails", &[])));
}
