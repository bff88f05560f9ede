//! Rust's stock gRPC client, driven by lines: ../../client.rs says which.

use std::collections::HashMap;
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rocketmq::conf::{ClientOption, ProducerOption, SimpleConsumerOption};
use rocketmq::model::common::{FilterExpression, FilterType};
use rocketmq::model::message::{MessageBuilder, MessageView};
use rocketmq::model::transaction::{Transaction, TransactionResolution};
use rocketmq::{Producer, SimpleConsumer};

type Ask<'a> = HashMap<&'a str, &'a str>;
type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;
type Table<T> = Mutex<HashMap<String, Arc<T>>>;

#[derive(Default)]
struct Clients {
    producers: Table<Producer>,
    consumers: Table<(SimpleConsumer, FilterExpression)>,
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

fn show(number: &str, message: &MessageView) {
    println!(
        "{number}\tmessage\tid={}\ttopic={}\tbody={}\ttag={}\tkey={}\tcolor={}\torder={}\tattempt={}",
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

fn options(ask: &Ask) -> ClientOption {
    let mut options = ClientOption::default();
    options.set_access_url(ask["endpoint"]);
    options.set_timeout(Duration::from_secs(30));
    options
}

async fn producer(number: String, ask: &Ask<'_>) -> Outcome<Producer> {
    let mut option = ProducerOption::default();
    option.set_topics(vec![ask["topic"]]);
    let checker = Box::new(move |_, message: MessageView| {
        show(&number, &message);
        match message.body().starts_with(b"commit") {
            true => TransactionResolution::COMMIT,
            false => TransactionResolution::ROLLBACK,
        }
    });
    let mut producer = Producer::new_transaction_producer(option, options(ask), checker)?;
    producer.start().await?;
    Ok(producer)
}

async fn consumer(ask: &Ask<'_>) -> Outcome<(SimpleConsumer, FilterExpression)> {
    let mut option = SimpleConsumerOption::default();
    option.set_consumer_group(ask["group"]);
    option.set_topics(vec![ask["topic"]]);
    let mut consumer = SimpleConsumer::new(option, options(ask))?;
    consumer.start().await?;
    let filter = match ask.get("sql") {
        Some(sql) => FilterExpression::new(FilterType::Sql, *sql),
        None => FilterExpression::new(FilterType::Tag, *ask.get("tags").unwrap_or(&"*")),
    };
    Ok((consumer, filter))
}

async fn send(producer: &Producer, ask: &Ask<'_>) -> Outcome<String> {
    let mut message = MessageBuilder::builder().set_topic(ask["topic"]).set_body(ask["body"].into());
    for (&key, &value) in ask {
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
    let Some(&resolution) = ask.get("transaction") else {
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

/// Returns the id of a message that was sent.
async fn carry_out(clients: &Clients, number: &str, verb: &str, ask: &Ask<'_>) -> Outcome<String> {
    let Clients { producers, consumers, received } = clients;
    let client = *ask.get("client").unwrap_or(&number);
    match verb {
        "producer" => put(producers, client, producer(number.to_owned(), ask).await?),
        "simple" => put(consumers, client, consumer(ask).await?),
        "send" => return send(&get(producers, client), ask).await,
        "receive" => {
            let (consumer, filter) = &*get(consumers, client);
            let invisible = Duration::from_secs(ask["invisible"].parse()?);
            for message in consumer.receive_with(ask["topic"], filter, 32, invisible).await? {
                show(number, &message);
                put(received, &[client, message.message_id()].concat(), message);
            }
        }
        "ack" => get(consumers, client).0.ack(&*get(received, &[client, ask["id"]].concat())).await?,
        "close" => match take(producers, client) {
            Some(producer) => producer.shutdown().await?,
            None => take(consumers, client).ok_or("it is in use")?.0.shutdown().await?,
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
            let ask = words.iter().filter_map(|word| word.split_once('=')).collect();
            match carry_out(&clients, words[0], words[1], &ask).await {
                Ok(id) => println!("{}\tok\tid={id}", words[0]),
                Err(error) => println!("{}\terror\ttext={}", words[0], error.to_string().replace('\n', " ")),
            }
        });
    }
}
