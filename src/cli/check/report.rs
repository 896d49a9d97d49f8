//! Collects the findings of `kavka check` as the lines that it prints.

use std::fmt::Display;

/// How many names a finding lists before it only counts the others.
const NAMES_MAX: usize = 8;
/// The width of the first column, which has a label such as `ok`.
const LABEL_WIDTH: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    Settings,
    Directories,
    Cluster,
    Features,
    Groups,
    Security,
    Quotas,
    Telemetry,
    Topics,
    Requests,
    Replication,
    Offline,
    Overrides,
    Peers,
    Tls,
    Tiering,
}

impl Subject {
    /// An operator may accept these obstacles, because only the operator can know whether they matter.
    const ACCEPTABLE: [Self; 7] = [
        Self::Groups,
        Self::Requests,
        Self::Replication,
        Self::Offline,
        Self::Overrides,
        Self::Peers,
        Self::Tls,
    ];

    /// Parses a value of `--accept`.
    pub(super) fn acceptable(name: &str) -> Result<Self, String> {
        let found = Self::ACCEPTABLE
            .into_iter()
            .find(|subject| subject.name() == name);
        found.ok_or_else(|| {
            format!(
                "--accept {name}: expected one of {}",
                Self::ACCEPTABLE.map(Self::name).join(", ")
            )
        })
    }

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

#[derive(Debug, Default)]
pub(super) struct Report {
    accepted: Vec<Subject>,
    text: String,
    obstacles: usize,
}

impl Report {
    pub(super) fn accepting(subjects: &[Subject]) -> Self {
        Self {
            accepted: subjects.to_vec(),
            ..Self::default()
        }
    }

    pub(super) fn ok(&mut self, subject: Subject, fact: impl Display) {
        self.line("ok", subject, fact);
    }

    /// Adds something that the operator should know, but that is not in the way.
    pub(super) fn note(&mut self, subject: Subject, fact: impl Display) {
        self.line("note", subject, fact);
    }

    /// Says what the check could not look at.
    pub(super) fn unseen(&mut self, subject: Subject, fact: impl Display) {
        self.line("not seen", subject, fact);
    }

    /// Adds something that forbids the takeover of the node, unless the operator has accepted its subject.
    pub(super) fn obstacle(&mut self, subject: Subject, fact: impl Display, advice: &str) {
        if self.accepted.contains(&subject) {
            return self.line("accepted", subject, fact);
        }
        self.obstacles += 1;
        self.line("OBSTACLE", subject, fact);
        self.text.push_str(&format!("{:LABEL_WIDTH$}{advice}", ""));
        if Subject::ACCEPTABLE.contains(&subject) {
            self.text.push_str(&format!(
                " To continue regardless, add --accept {}.",
                subject.name()
            ));
        }
        self.text.push('\n');
    }

    pub(super) fn obstacles(&self) -> usize {
        self.obstacles
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    fn line(&mut self, label: &str, subject: Subject, fact: impl Display) {
        self.text
            .push_str(&format!("{label:LABEL_WIDTH$}{}: {fact}\n", subject.name()));
    }
}

/// Lists the first few names in order, or returns `None` if there are none.
pub(super) fn some_of<T: ToString>(names: impl IntoIterator<Item = T>) -> Option<String> {
    let mut names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    names.sort();
    names.dedup();
    match names.len() {
        0 => None,
        1..=NAMES_MAX => Some(names.join(", ")),
        count => Some(format!(
            "{} and {} more",
            names[..NAMES_MAX].join(", "),
            count - NAMES_MAX
        )),
    }
}
