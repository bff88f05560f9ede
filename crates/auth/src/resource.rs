//! The basic types of authorization: resources (such as topics and groups), the actions on them, the rights that
//! requests need, and the patterns with which ACL policies select resources.

use std::borrow::Cow;
use std::fmt;
use std::ops::BitOr;
use std::str::FromStr;

use mqcontainer_protocol::{lite, lmq, topic_name};

/// The error for a malformed part of a user or a policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} is {text:?}, expected {expected}")]
pub struct ParseError {
    field: &'static str,
    text: String,
    expected: &'static str,
}

impl ParseError {
    pub(super) fn new(field: &'static str, text: &str, expected: &'static str) -> ParseError {
        ParseError { field, text: text.chars().take(128).collect(), expected }
    }
}

/// Defines an enum whose variants are written by name and parsed in any letter case, as in Java. `$field` and
/// `$expected` are the texts for a `ParseError`: what was being parsed, and the valid values.
macro_rules! named_enum {
    ($(#[$doc:meta])* $name:ident, $field:literal, $expected:literal { $($(#[$variant_doc:meta])* $variant:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)*
        }

        impl $name {
            /// All variants.
            pub const VALUES: &[$name] = &[$($name::$variant,)*];

            /// Returns the name that Java uses.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $($name::$variant => stringify!($variant),)*
                }
            }
        }

        impl std::str::FromStr for $name {
            type Err = $crate::ParseError;

            fn from_str(text: &str) -> Result<$name, Self::Err> {
                let found = $name::VALUES.iter().find(|value| value.name().eq_ignore_ascii_case(text));
                found.copied().ok_or_else(|| $crate::ParseError::new($field, text, $expected))
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}
pub(super) use named_enum;

named_enum! {
    /// The type of a resource.
    ResourceKind, "the resource type", "Cluster, Namespace, Topic or Group" {
        /// The broker's cluster, which stands for administration that concerns no single topic or group.
        Cluster,
        /// Accepted in policies, as in Java. No request needs a right on it.
        Namespace,
        /// A topic.
        Topic,
        /// A consumer group.
        Group,
    }
}

named_enum! {
    /// What a user does with a resource.
    Action, "the action", "All, Pub, Sub, Create, Update, Delete, Get or List" {
        /// In a policy, every action.
        All,
        /// Send messages.
        Pub,
        /// Consume messages.
        Sub,
        /// Create the resource.
        Create,
        /// Change the resource.
        Update,
        /// Delete the resource.
        Delete,
        /// Query the resource.
        Get,
        /// List all resources of a type.
        List,
    }
}

/// A set of actions, such as `Action::Sub | Action::Get`. If a request needs such a set (`Right`), any one of its
/// actions is enough.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Actions {
    bits: u8,
    /// Whether the policies are evaluated for each action separately; see `evaluated_separately`.
    is_evaluated_separately: bool,
}

impl Actions {
    /// Returns the same set, marked so that the policies are evaluated for each action separately. A Deny entry for one
    /// action then does not override an Allow entry for another. For an unmarked set, as in Java, a single policy entry
    /// decides: the one with the highest precedence among those that match any of the actions.
    #[must_use]
    pub fn evaluated_separately(self) -> Actions {
        Actions { is_evaluated_separately: true, ..self }
    }

    pub(super) fn is_evaluated_separately(self) -> bool {
        self.is_evaluated_separately
    }

    /// Returns whether the set has the action.
    #[must_use]
    pub fn contains(self, action: Action) -> bool {
        self.bits & Actions::from(action).bits != 0
    }

    /// Iterates over the actions.
    pub fn iter(self) -> impl Iterator<Item = Action> {
        Action::VALUES.iter().copied().filter(move |action| self.contains(*action))
    }
}

impl From<Action> for Actions {
    fn from(action: Action) -> Actions {
        Actions { bits: 1 << action as u8, is_evaluated_separately: false }
    }
}

impl BitOr<Action> for Actions {
    type Output = Actions;

    fn bitor(self, action: Action) -> Actions {
        Actions { bits: self.bits | Actions::from(action).bits, ..self }
    }
}

impl BitOr for Action {
    type Output = Actions;

    fn bitor(self, other: Action) -> Actions {
        Actions::from(self) | other
    }
}

impl FromIterator<Action> for Actions {
    fn from_iter<I: IntoIterator<Item = Action>>(actions: I) -> Actions {
        actions.into_iter().fold(Actions::default(), BitOr::bitor)
    }
}

/// Writes the actions in the form `Sub|Get`.
impl fmt::Display for Actions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(Action::name).collect::<Vec<_>>().join("|"))
    }
}

/// What a request acts on: one resource, or all resources of a type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Resource<'a> {
    /// The type.
    pub kind: ResourceKind,
    /// The name, or `None` for all resources of the type.
    pub name: Option<Cow<'a, str>>,
}

impl<'a> Resource<'a> {
    /// Returns the resource that protects a topic: for a retry topic, its consumer group; for the queue of a lite topic
    /// (RocketMQ 5.5's lightweight subtopic), the parent topic; and otherwise the topic itself.
    #[must_use]
    pub fn topic(name: &'a str) -> Resource<'a> {
        match name.strip_prefix(topic_name::RETRY_PREFIX) {
            Some(group) => Resource::group(group),
            None => Resource { kind: ResourceKind::Topic, name: Some(lite::parent_or_self(name).into()) },
        }
    }

    /// Returns the resource for the consumer group `name`.
    #[must_use]
    pub fn group(name: &'a str) -> Resource<'a> {
        Resource { kind: ResourceKind::Group, name: Some(name.into()) }
    }

    /// Returns the resource for the cluster `name`.
    #[must_use]
    pub fn cluster(name: &'a str) -> Resource<'a> {
        Resource { kind: ResourceKind::Cluster, name: Some(name.into()) }
    }

    /// Returns all resources of a type.
    #[must_use]
    pub fn all(kind: ResourceKind) -> Resource<'static> {
        Resource { kind, name: None }
    }

    /// Copies the name, so that the resource outlives the request.
    #[must_use]
    pub fn into_owned(self) -> Resource<'static> {
        Resource { kind: self.kind, name: self.name.map(|name| name.into_owned().into()) }
    }
}

/// Parses `Topic:orders`, or `Topic:*` for all topics.
impl FromStr for Resource<'static> {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        match text.parse()? {
            ResourcePattern::Kind(kind) => Ok(Resource::all(kind)),
            ResourcePattern::Literal(ResourceKind::Topic, name) => Ok(Resource::topic(&name).into_owned()),
            ResourcePattern::Literal(kind, name) => Ok(Resource { kind, name: Some(name.into()) }),
            _ => Err(ParseError::new("the resource", text, "a type and a name, such as Topic:orders")),
        }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name.as_deref().unwrap_or("*"))
    }
}

/// A right that a request needs: one of the actions on the resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Right<'a> {
    /// What the request acts on.
    pub resource: Resource<'a>,
    /// The actions of which one suffices.
    pub actions: Actions,
}

impl<'a> Right<'a> {
    /// Creates a right.
    pub fn new(resource: Resource<'a>, actions: impl Into<Actions>) -> Right<'a> {
        Right { resource, actions: actions.into() }
    }

    /// Returns the right to send to a topic. A retry topic needs Sub on its group instead of Pub, because it is the
    /// group's consumers that send to it.
    #[must_use]
    pub fn publish(topic: &'a str) -> Right<'a> {
        let resource = Resource::topic(topic);
        let action = if resource.kind == ResourceKind::Group { Action::Sub } else { Action::Pub };
        Right::new(resource, action)
    }

    /// Returns the rights needed to add a message of `topic` to the light message queues in `list`, a value of the
    /// property `INNER_MULTI_DISPATCH`. If they were not required, a user who may send to any one topic could put
    /// messages into every light message queue.
    pub fn publish_to_light_queues(topic: &str, list: &'a str) -> impl Iterator<Item = Right<'a>> + use<'a> {
        // For some topics, such as retry topics, the broker ignores the list, so no rights are needed.
        let may_dispatch = lmq::topic_feeds_non_lite_lmqs(topic);
        lmq::split_list(list).filter(move |name| may_dispatch && lmq::is_non_lite_lmq(name)).map(Right::publish)
    }

    /// Returns the right to query a topic's route through a Proxy's remoting port.
    #[must_use]
    pub fn route(topic: &'a str) -> Right<'a> {
        let Right { resource, actions } = Right::publish(topic);
        Right::new(resource, actions | Action::Sub | Action::Get)
    }

    /// Copies the resource's name, so that the right outlives the request.
    #[must_use]
    pub fn into_owned(self) -> Right<'static> {
        Right { resource: self.resource.into_owned(), actions: self.actions }
    }
}

impl fmt::Display for Right<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.actions, self.resource)
    }
}

/// The resources to which a policy entry applies.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ResourcePattern {
    /// `*`
    Everything,
    /// `Topic:*`
    Kind(ResourceKind),
    /// `Topic:orders*`
    Prefix(ResourceKind, String),
    /// `Topic:orders`
    Literal(ResourceKind, String),
}

impl ResourcePattern {
    /// Returns whether the pattern covers the resource.
    #[must_use]
    pub fn matches(&self, resource: &Resource<'_>) -> bool {
        let name = resource.name.as_deref();
        self.applies_to(resource.kind)
            && match self {
                ResourcePattern::Everything | ResourcePattern::Kind(_) => true,
                ResourcePattern::Prefix(_, prefix) => name.is_some_and(|name| name.starts_with(prefix.as_str())),
                ResourcePattern::Literal(_, literal) => name == Some(literal),
            }
    }

    /// Returns whether the pattern covers some resource of this type.
    pub(super) fn applies_to(&self, kind: ResourceKind) -> bool {
        match self {
            ResourcePattern::Everything => true,
            ResourcePattern::Kind(own_kind)
            | ResourcePattern::Prefix(own_kind, _)
            | ResourcePattern::Literal(own_kind, _) => *own_kind == kind,
        }
    }

    /// Returns how specific the pattern is. Of the patterns that match a resource, the most specific one decides.
    pub(super) fn specificity(&self) -> usize {
        match self {
            ResourcePattern::Everything => 0,
            ResourcePattern::Kind(_) => 1,
            ResourcePattern::Prefix(_, prefix) => 2 + prefix.len(),
            ResourcePattern::Literal(..) => usize::MAX,
        }
    }
}

impl FromStr for ResourcePattern {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<ResourcePattern, ParseError> {
        if text == "*" {
            return Ok(ResourcePattern::Everything);
        }
        let malformed = || ParseError::new("the resource", text, "*, Topic:*, Topic:prefix*, Topic:name or the like");
        let (kind, name) = text.split_once(':').ok_or_else(malformed)?;
        let kind = kind.parse()?;
        // As in Java, a name that ends with an asterisk is a prefix up to its first asterisk.
        match name.split_once('*').filter(|_| name.ends_with('*')) {
            Some(("", "")) => Ok(ResourcePattern::Kind(kind)),
            Some(("", _)) => Err(malformed()),
            Some((prefix, _)) => Ok(ResourcePattern::Prefix(kind, prefix.to_owned())),
            None if name.is_empty() => Err(malformed()),
            None => Ok(ResourcePattern::Literal(kind, name.to_owned())),
        }
    }
}

impl fmt::Display for ResourcePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ResourcePattern::Everything => f.write_str("*"),
            ResourcePattern::Kind(kind) => write!(f, "{kind}:*"),
            ResourcePattern::Prefix(kind, prefix) => write!(f, "{kind}:{prefix}*"),
            ResourcePattern::Literal(kind, name) => write!(f, "{kind}:{name}"),
        }
    }
}
