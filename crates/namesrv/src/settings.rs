//! The settings of a NameServer that admin tools may read (GET_NAMESRV_CONFIG) and change (UPDATE_NAMESRV_CONFIG).

use std::collections::BTreeMap;
use std::time::Duration;

use mqcontainer_config::Value;
use mqcontainer_config::keys::Section;
use mqcontainer_protocol::properties_text;

use super::Error;
use super::table::Rules;

/// Keys that can never be changed remotely, as in Java's `DefaultRequestProcessor`.
const BLACK_LIST: [&str; 4] = ["configBlackList", "configStorePath", "kvConfigPath", "rocketmqHome"];

/// The current settings. A remote change lasts until the next restart, because the operator's configuration file is
/// never rewritten.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The switches that affect the NameServer's responses, such as `supportActingMaster`.
    pub rules: Rules,
    /// `scanNotActiveBrokerInterval`: interval of the scan for expired brokers. Default 5 s.
    pub scan_interval: Duration,
    /// `configBlackList`: keys that may not be changed remotely, in addition to those in `BLACK_LIST`.
    pub black_list: Vec<String>,
    /// The configuration that is shown to admin tools: every key with its value, whether or not it can change at run
    /// time.
    pub shown: BTreeMap<String, String>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            rules: Rules::default(),
            scan_interval: Duration::from_secs(5),
            black_list: Vec::new(),
            shown: BTreeMap::new(),
        }
    }
}

impl Settings {
    /// Applies all of the changes or none.
    ///
    /// # Errors
    /// A key is on the black list, unknown or not changeable at run time, or a value is invalid.
    pub fn update(&mut self, changes: &BTreeMap<String, String>) -> Result<(), Error> {
        let mut updated = self.clone();
        for key in changes.keys() {
            if BLACK_LIST.contains(&key.as_str()) || self.black_list.contains(key) {
                return Err(Error::BlackListed { key: key.clone() });
            }
        }
        for (key, value) in changes {
            updated.set(key, value)?;
            updated.shown.insert(key.clone(), value.clone());
        }
        *self = updated;
        Ok(())
    }

    /// Applies one change to `rules` or `scan_interval`. The caller updates `shown`.
    fn set(&mut self, key: &str, value: &str) -> Result<(), Error> {
        let invalid_value = |expected: &'static str| Error::WrongValue {
            key: key.to_owned(),
            value: value.chars().take(64).collect(),
            expected,
        };
        let parsed = Section::Namesrv.parse_value(key, value);
        if key == "scanNotActiveBrokerInterval" {
            let Some(Value::Int(millis)) = parsed else { return Err(invalid_value("milliseconds from 10 to 3600000")) };
            self.scan_interval = Duration::from_millis(millis.unsigned_abs());
            return Ok(());
        }
        let rule = match key {
            "supportActingMaster" => &mut self.rules.support_acting_master,
            "notifyMinBrokerIdChanged" => &mut self.rules.notify_min_broker_id_changed,
            "deleteTopicWithBrokerRegistration" => &mut self.rules.delete_topic_with_registration,
            "orderMessageEnable" => &mut self.rules.order_message,
            "returnOrderTopicConfigToBroker" => &mut self.rules.return_order_topics,
            _ => {
                // The key either cannot change at run time, or is unknown.
                return Err(Error::FixedKey { key: key.to_owned(), known: self.shown.contains_key(key) });
            }
        };
        let Some(Value::Bool(is_on)) = parsed else { return Err(invalid_value("true or false")) };
        *rule = is_on;
        Ok(())
    }

    /// Formats the settings as Java properties text, one `key=value` per line, for GET_NAMESRV_CONFIG.
    #[must_use]
    pub fn to_properties(&self) -> String {
        properties_text::write(self.shown.iter().map(|(key, value)| (key.as_str(), value.as_str())))
    }
}

/// Parses the body of UPDATE_NAMESRV_CONFIG.
///
/// # Errors
/// The body is not UTF-8, or has a malformed escape.
pub(crate) fn parse_properties(body: &[u8]) -> Result<BTreeMap<String, String>, Error> {
    let text = std::str::from_utf8(body).map_err(|_| Error::NotProperties { line: 0 })?;
    let pairs = properties_text::parse(text).map_err(|error| Error::NotProperties { line: error.line })?;
    Ok(pairs.into_iter().map(|(key, value)| (key, value.trim_end().to_owned())).collect())
}
