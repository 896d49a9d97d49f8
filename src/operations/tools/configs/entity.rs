//! What the flags of `configs` point at. Pure.

use kavka_concepts::ConfigResourceType;
use kavka_concepts::client_quotas::{CLIENT_ID, IP, USER};
use kavka_shell::java_style::joined;
use kavka_shell::{Flags, ToolResult, misuse};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Resource(ConfigResourceType),
    /// An entity that has quotas. The text is the name of its type in requests, such as `client-id`.
    Quota(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EntityType {
    /// The value of `--entity-type`.
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// The short form that names one entity, such as `--user`.
    name_flag: &'static str,
    /// The short form for the default entity, such as `--user-defaults`. `None` if the type has no default.
    default_flag: Option<&'static str>,
}

impl EntityType {
    pub(super) const USERS: Self = Self::new("users", Kind::Quota(USER), "user", Some("user-defaults"));
    pub(super) const CLIENTS: Self = Self::new(
        "clients",
        Kind::Quota(CLIENT_ID),
        "client",
        Some("client-defaults"),
    );
    pub(super) const IPS: Self = Self::new("ips", Kind::Quota(IP), "ip", Some("ip-defaults"));
    const BROKERS: Self = Self::new(
        "brokers",
        Kind::Resource(ConfigResourceType::Broker),
        "broker",
        Some("broker-defaults"),
    );
    const LOGGERS: Self = Self::new(
        "broker-loggers",
        Kind::Resource(ConfigResourceType::BrokerLogger),
        "broker-logger",
        None,
    );

    /// The order matters if both `--user` and `--client` are given: Kafka's tool then names the client in its
    /// output, so `CLIENTS` comes before `USERS`.
    const ALL: [Self; 8] = [
        Self::new("topics", Kind::Resource(ConfigResourceType::Topic), "topic", None),
        Self::CLIENTS,
        Self::USERS,
        Self::BROKERS,
        Self::LOGGERS,
        Self::IPS,
        Self::new(
            "client-metrics",
            Kind::Resource(ConfigResourceType::ClientMetrics),
            "client-metrics",
            None,
        ),
        Self::new("groups", Kind::Resource(ConfigResourceType::Group), "group", None),
    ];

    const fn new(
        name: &'static str,
        kind: Kind,
        name_flag: &'static str,
        default_flag: Option<&'static str>,
    ) -> Self {
        Self {
            name,
            kind,
            name_flag,
            default_flag,
        }
    }

    fn named(name: &str) -> ToolResult<Self> {
        match Self::ALL.into_iter().find(|known| known.name == name) {
            Some(found) => Ok(found),
            None => {
                let names = joined(Self::ALL.map(|known| known.name), ", ");
                misuse!("Invalid entity type {name}, the entity type must be one of {names}")
            }
        }
    }

    pub(super) fn singular(self) -> &'static str {
        self.name.trim_end_matches('s')
    }

    pub(super) fn is_node(self) -> bool {
        self == Self::BROKERS || self == Self::LOGGERS
    }
}

#[derive(Debug)]
pub(super) struct Entity<'a> {
    pub(super) first_type: EntityType,
    /// One type, or users and clients.
    pub(super) types: Vec<EntityType>,
    /// In the order of the types. The empty name stands for the default, and a missing one for all.
    pub(super) names: Vec<&'a str>,
}

impl<'a> Entity<'a> {
    pub(super) fn of(flags: &'a Flags) -> ToolResult<Self> {
        let (mut types, mut names) = short_forms(flags)?;
        if ["entity-type", "entity-name", "entity-default"]
            .iter()
            .any(|flag| flags.has(flag))
        {
            if !types.is_empty() {
                misuse!(
                    "Use either the --entity-* flags or their short forms, such as --topic, but not both."
                );
            }
            let named = flags
                .texts("entity-type")
                .iter()
                .map(|name| EntityType::named(name));
            (types, names) = (named.collect::<ToolResult<_>>()?, long_names(flags));
        }
        let first_type = match types[..] {
            [] => misuse!("At least one entity type must be specified"),
            [only] => only,
            [first @ EntityType::USERS, EntityType::CLIENTS]
            | [first @ EntityType::CLIENTS, EntityType::USERS] => first,
            [one, other] if one == other => misuse!("Duplicate entity type(s) specified: {}", one.name),
            _ => misuse!("Only 'users' and 'clients' entity types may be specified together"),
        };
        let entity = Self {
            first_type,
            types,
            names,
        };
        if first_type.is_node() {
            // This fails if the flag is repeated.
            flags.text("entity-name")?;
            if let Some(id) = entity.given_name().filter(|id| id.parse::<i32>().is_err()) {
                misuse!(
                    "The entity name for {} must be a valid integer broker id, but it is: {id}",
                    first_type.name
                );
            }
        }
        Ok(entity)
    }

    /// The name of the first type, unless it is the default or missing.
    pub(super) fn given_name(&self) -> Option<&'a str> {
        self.names.first().copied().filter(|name| !name.is_empty())
    }

    pub(super) fn check_for_describe(&self, flags: &Flags) -> ToolResult {
        let type_name = self.first_type.name;
        if flags.has("entity-default") && self.first_type.default_flag.is_none() {
            misuse!("--entity-default must not be specified with --describe of {type_name}");
        }
        if self.first_type == EntityType::LOGGERS && self.given_name().is_none() {
            misuse!("An entity name must be specified with --describe of {type_name}");
        }
        if matches!(self.first_type.kind, Kind::Quota(_)) && self.names.len() > self.types.len() {
            misuse!("More entity names specified than entity types");
        }
        Ok(())
    }

    pub(super) fn check_for_alter(&self) -> ToolResult {
        if self.first_type.default_flag.is_none() && self.given_name().is_none() {
            misuse!(
                "An entity name must be specified with --alter of {}",
                self.first_type.name
            );
        }
        if self.names.is_empty() {
            misuse!("--alter needs --entity-name or --entity-default.");
        }
        if self.names.len() != self.types.len() {
            misuse!("An entity name must be specified for every entity type");
        }
        Ok(())
    }
}

/// The types and names that flags such as `--topic NAME` and `--user-defaults` give.
fn short_forms(flags: &Flags) -> ToolResult<(Vec<EntityType>, Vec<&str>)> {
    let (mut types, mut names) = (Vec::new(), Vec::new());
    for entity_type in EntityType::ALL {
        if let Some(name) = flags.text(entity_type.name_flag)? {
            types.push(entity_type);
            names.push(name);
        }
    }
    for entity_type in EntityType::ALL {
        if entity_type.default_flag.is_some_and(|flag| flags.has(flag)) {
            types.push(entity_type);
            // The empty name stands for the default.
            names.push("");
        }
    }
    Ok((types, names))
}

/// The values of `--entity-name`, with an empty one for each `--entity-default`, in the order of the
/// command line.
fn long_names(flags: &Flags) -> Vec<&str> {
    let placed = |flag| flags.positions(flag).iter().zip(flags.texts(flag));
    let mut names = Vec::from_iter(placed("entity-name").chain(placed("entity-default")));
    names.sort();
    names.into_iter().map(|(_, name)| name.as_str()).collect()
}
