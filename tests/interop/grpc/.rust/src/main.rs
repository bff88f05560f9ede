//! Test driver for the stock Rust gRPC client. It reads commands from stdin in the line protocol that `../../client.rs`
//! describes.

use std::collections::HashMap;
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rocketmq::conf::{ClientOption, ProducerOption, SimpleConsumerOption};
use rocketmq::model::common::{FilterExpression, FilterType};
use rocketmq::model::message::{MessageBuilder, MessageView};
use rocketmq::model::transaction::{Transaction, TransactionResolution};
use rocketmq::{Producer, SimpleConsumer};

type Arguments<'a> = HashMap<&'a str, &'a str>;
type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;
/// Shared objects by name. A client is named after the request that started it.
type Table<T> = Mutex<HashMap<String, Arc<T>>>;

#[derive(Default)]
struct Clients {
    producers: Table<Producer>,
    consumers: Table<(SimpleConsumer, FilterExpression)>,
    /// Messages that can be acknowledged, by client name followed by message id.
    received: Table<MessageView>,
}

fn get<T>(table: &Table<T>, name: &str) -> Arc<T> {
    Arc::clone(&table.lock().unwrap()[name])
}

fn put<T>(table: &Table<T>, name: &str, value: T) {
    table.lock().unwrap().insert(name.to_owned(), Arc::new(value));
}

fn take<T>(table: &Table<T>, name: &str) -> Option<T> {
    table.lock().unwrap().remove(name).and_then(Arc::into_inner)
}

/// Reports a message to the test. `color` is a user property, and `order` is the message group.
fn print_message(request_id: &str, message: &MessageView) {
    println!(
        "{request_id}\tmessage\tid={}\ttopic={}\tbody={}\ttag={}\tkey={}\tcolor={}\torder={}\tattempt={}",
        message.message_id(),
        message.topic(),
        String::from_utf8_lossy(message.body()),
        message.tag().unwrap_or_default(),
        message.keys().join(" "),
        message.properties().get("color").map_or("", String::as_str),
        message.message_group().unwrap_or_default(),
        message.delivery_attempt()
    );
}

fn options(args: &Arguments) -> ClientOption {
    let mut options = ClientOption::default();
    options.set_access_url(args["endpoint"]);
    options.set_timeout(Duration::from_secs(30));
    if let Some(&user) = args.get("user") {
        options.set_access_key(user);
        options.set_secret_key(args["secret"]);
    }
    options
}

async fn producer(request_id: String, args: &Arguments<'_>) -> Outcome<Producer> {
    let mut option = ProducerOption::default();
    option.set_topics(vec![args["topic"]]);
    // The transaction checker responds to check-backs from the broker.
    let checker = Box::new(move |_, message: MessageView| {
        print_message(&request_id, &message);
        match message.body().starts_with(b"commit") {
            true => TransactionResolution::COMMIT,
            false => TransactionResolution::ROLLBACK,
        }
    });
    let mut producer = Producer::new_transaction_producer(option, options(args), checker)?;
    producer.start().await?;
    Ok(producer)
}

async fn consumer(args: &Arguments<'_>) -> Outcome<(SimpleConsumer, FilterExpression)> {
    let mut option = SimpleConsumerOption::default();
    option.set_consumer_group(args["group"]);
    option.set_topics(vec![args["topic"]]);
    let mut consumer = SimpleConsumer::new(option, options(args))?;
    consumer.start().await?;
    let filter = match args.get("sql") {
        Some(sql) => FilterExpression::new(FilterType::Sql, *sql),
        None => FilterExpression::new(FilterType::Tag, *args.get("tags").unwrap_or(&"*")),
    };
    Ok((consumer, filter))
}

async fn send(producer: &Producer, args: &Arguments<'_>) -> Outcome<String> {
    let mut message = MessageBuilder::builder().set_topic(args["topic"]).set_body(args["body"].into());
    for (&key, &value) in args {
        message = match key {
            "tag" => message.set_tag(value),
            "key" => message.set_keys(vec![value]),
            "color" => message.set_properties(HashMap::from([(key, value)])),
            "order" => message.set_message_group(value),
            "at" => message.set_delivery_timestamp(value.parse()?),
            "transaction" => message.enable_transaction(),
            _ => message,
        };
    }
    let Some(&resolution) = args.get("transaction") else {
        return Ok(producer.send(message.build()?).await?.message_id().to_owned());
    };
    let transaction = producer.send_transaction_message(message.build()?).await?;
    let id = transaction.message_id().to_owned();
    match resolution {
        "commit" => transaction.commit().await?,
        "rollback" => transaction.rollback().await?,
        _ => {}
    }
    Ok(id)
}

/// Executes one command. Returns the message id for `send`, and an empty string for other commands.
async fn execute(clients: &Clients, request_id: &str, verb: &str, args: &Arguments<'_>) -> Outcome<String> {
    let Clients { producers, consumers, received } = clients;
    let client = *args.get("client").unwrap_or(&request_id);
    match verb {
        "producer" => put(producers, client, producer(request_id.to_owned(), args).await?),
        "simple" => put(consumers, client, consumer(args).await?),
        "send" => return send(&get(producers, client), args).await,
        "receive" => {
            let (consumer, filter) = &*get(consumers, client);
            let invisible = Duration::from_secs(args["invisible"].parse()?);
            for message in consumer.receive_with(args["topic"], filter, 32, invisible).await? {
                print_message(request_id, &message);
                put(received, &[client, message.message_id()].concat(), message);
            }
        }
        "ack" => get(consumers, client).0.ack(&*get(received, &[client, args["id"]].concat())).await?,
        "close" => match take(producers, client) {
            Some(producer) => producer.shutdown().await?,
            None => take(consumers, client).ok_or("the client is unknown or still in use")?.0.shutdown().await?,
        },
        _ => return Err(format!("unknown verb {verb}").into()),
    }
    Ok(String::new())
}

#[tokio::main]
async fn main() {
    let clients = Arc::new(Clients::default());
    for line in std::io::stdin().lines().map_while(Result::ok) {
        let clients = Arc::clone(&clients);
        tokio::spawn(async move {
            let words: Vec<&str> = line.split('\t').collect();
            let args = words.iter().filter_map(|word| word.split_once('=')).collect();
            match execute(&clients, words[0], words[1], &args).await {
                Ok(id) => println!("{}\tok\tid={id}", words[0]),
                Err(error) => println!("{}\terror\ttext={}", words[0], error.to_string().replace('\n', " ")),
            }
        });
    }
}
