//! Who is logged in, behind which cookie, and with which client. All of it lives in memory only.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;

use super::sign_on::SessionTokens;
use super::{Browser, secret};
use crate::history::Samples;
use crate::view::Notice;
use kavka_cluster_client::{ClientSettings, Cluster};
use kavka_io::clock::MonotonicMs;
use kavka_security::sasl::scram::ScramMechanism;
use kavka_security::sasl::secrets_are_equal;

pub(super) const LIFETIME_MS: i64 = 12 * 3_600_000;
const IDLE_MS_MAX: i64 = 3_600_000;
/// A session's Kafka client is replaced after this time. A broker checks a password or a token only when a
/// connection is made, so no page relies on an older check than this.
const CLIENT_LIFETIME_MS: i64 = 30_000;
const SESSIONS_MAX: usize = 256;
/// This keeps one user from pushing out the sessions of the others.
const SESSIONS_OF_A_USER_MAX: usize = 16;
/// At most this many sessions have a client of the cluster at a time. They all reach the brokers from one
/// address, whose number of connections may be limited.
const CLIENTS_MAX: usize = 8;
const NOTICES_MAX: usize = 16;

/// One login of a browser. All times are those of the monotonic clock.
pub(crate) struct Session {
    /// The user is `None` if the session has no login of its own at the brokers.
    pub(crate) user: Option<String>,
    /// Only a session that has logged in with a SCRAM password has a mechanism.
    pub(super) scram_mechanism: Option<ScramMechanism>,
    /// Only a session from single sign-on has tokens.
    pub(super) tokens: Option<Rc<SessionTokens>>,
    /// A secret that each form must send back. Another site cannot read it, and so cannot forge a form.
    pub(crate) form_token: String,
    /// The series of values that this session's pages have sampled over time.
    pub(crate) samples: RefCell<Samples>,
    pub(super) cookie: String,
    /// Where the login came from. A browser also gives the cookie to other programs on the console's host, so
    /// the cookie is accepted only from that same place. The shared session of a console without a login
    /// has `None`.
    browser: Option<Browser>,
    settings: ClientSettings,
    /// The client, with the time at which it was made.
    client: RefCell<Option<(MonotonicMs, Cluster)>>,
    /// The sentences that wait to be shown on a next page, each with its random number.
    notices: RefCell<VecDeque<(u64, Notice)>>,
    began_ms: MonotonicMs,
    last_used_ms: Cell<MonotonicMs>,
}

impl Session {
    pub(crate) fn new(
        user: Option<String>,
        browser: Option<Browser>,
        settings: ClientSettings,
        now_ms: MonotonicMs,
    ) -> io::Result<Self> {
        Ok(Self {
            user,
            scram_mechanism: None,
            tokens: None,
            form_token: secret()?,
            samples: RefCell::default(),
            cookie: secret()?,
            browser,
            settings,
            client: RefCell::default(),
            notices: RefCell::default(),
            began_ms: now_ms,
            last_used_ms: Cell::new(now_ms),
        })
    }

    pub(crate) fn logs_in_with(&self, user: &str, mechanism: ScramMechanism) -> bool {
        self.user.as_deref() == Some(user) && self.scram_mechanism == Some(mechanism)
    }

    fn cluster(&self, now_ms: MonotonicMs) -> Cluster {
        self.drop_old_client(now_ms);
        let mut client = self.client.borrow_mut();
        let (_made_ms, cluster) = client.get_or_insert_with(|| (now_ms, self.new_client()));
        cluster.clone()
    }

    /// A client without connections, which has to log in anew.
    pub(super) fn new_client(&self) -> Cluster {
        Cluster::new(self.settings.clone())
    }

    pub(crate) fn drop_old_client(&self, now_ms: MonotonicMs) {
        self.client
            .borrow_mut()
            .take_if(|(made_ms, _)| now_ms - *made_ms >= CLIENT_LIFETIME_MS);
    }

    /// Keeps a sentence for the next page, and returns its number. The page's URL has only that number, so no
    /// link can make the console show a sentence of its own.
    pub(crate) fn leave_notice(&self, notice: Notice) -> u64 {
        let (mut notices, number) = (self.notices.borrow_mut(), fastrand::u64(..));
        if notices.len() == NOTICES_MAX {
            notices.pop_front();
        }
        notices.push_back((number, notice));
        number
    }

    pub(crate) fn take_notice(&self, number: u64) -> Option<Notice> {
        let mut notices = self.notices.borrow_mut();
        let index = notices.iter().position(|(each, _)| *each == number)?;
        notices.remove(index).map(|(_, notice)| notice)
    }

    fn has_expired(&self, now_ms: MonotonicMs) -> bool {
        now_ms - self.began_ms >= LIFETIME_MS || now_ms - self.last_used_ms.get() >= IDLE_MS_MAX
    }
}

#[derive(Default)]
pub(crate) struct Sessions(RefCell<Vec<Rc<Session>>>);

impl Sessions {
    /// At a limit, the session that has been idle longest ends.
    pub(super) fn add(&self, session: Rc<Session>) {
        let mut all = self.0.borrow_mut();
        // The session that has been idle longest comes first.
        all.sort_by_key(|each| each.last_used_ms.get());
        let of_user = |each: &Rc<Session>| each.user == session.user;
        if all.iter().filter(|each| of_user(each)).count() >= SESSIONS_OF_A_USER_MAX {
            let idlest = all.iter().position(of_user).unwrap_or(0);
            all.remove(idlest);
        } else if all.len() >= SESSIONS_MAX {
            all.remove(0);
        }
        all.push(session);
    }

    /// Finds the session of a cookie, and notes that it was used now.
    pub(super) fn find(&self, cookie: &str, browser: Browser, now_ms: MonotonicMs) -> Option<Rc<Session>> {
        let all = self.0.borrow();
        let mut living = all
            .iter()
            .filter(|each| each.browser == Some(browser) && !each.has_expired(now_ms));
        let found = living.find(|each| secrets_are_equal(each.cookie.as_bytes(), cookie.as_bytes()))?;
        found.last_used_ms.set(now_ms);
        Some(found.clone())
    }

    /// Returns the session's client, which is made if need be. If too many sessions have one, the session
    /// that has been idle longest gives up its own.
    pub(crate) fn cluster_of(&self, session: &Session, now_ms: MonotonicMs) -> Cluster {
        let all = self.0.borrow();
        let with_client = || all.iter().filter(|each| each.client.borrow().is_some());
        if session.client.borrow().is_none()
            && with_client().count() >= CLIENTS_MAX
            && let Some(idlest) = with_client().min_by_key(|each| each.last_used_ms.get())
        {
            idlest.client.take();
        }
        session.cluster(now_ms)
    }

    pub(crate) fn holds(&self, session: &Rc<Session>) -> bool {
        self.0.borrow().iter().any(|each| Rc::ptr_eq(each, session))
    }

    pub(crate) fn end(&self, session: &Rc<Session>) {
        self.0.borrow_mut().retain(|each| !Rc::ptr_eq(each, session));
    }

    /// Ends the sessions whose password is gone, even if a broker that lags behind would still accept it.
    pub(crate) fn end_logins(&self, user: &str, mechanism: ScramMechanism) {
        self.0
            .borrow_mut()
            .retain(|each| !each.logs_in_with(user, mechanism));
    }

    /// Forgets the passwords and tokens of expired sessions, and closes old connections.
    pub(crate) fn tidy(&self, now_ms: MonotonicMs) {
        let mut all = self.0.borrow_mut();
        all.retain(|each| !each.has_expired(now_ms));
        all.iter().for_each(|each| each.drop_old_client(now_ms));
    }
}

#[cfg(test)]
mod sessions_test {
    use std::time::Duration;

    use super::*;
    use kavka_client::Connector;

    const HERE: Browser = Browser::OnThisMachine;

    fn log_in(sessions: &Sessions, user: &str, now_ms: i64) -> String {
        let settings = ClientSettings::without_bootstrap(Connector::new("", Duration::ZERO), Duration::ZERO);
        let session = Rc::new(
            Session::new(
                Some(user.to_owned()),
                Some(HERE),
                settings,
                MonotonicMs::at(now_ms),
            )
            .unwrap(),
        );
        sessions.cluster_of(&session, MonotonicMs::at(now_ms));
        sessions.add(session.clone());
        session.cookie.clone()
    }

    #[test]
    fn session_ends_when_idle_and_when_old() {
        let sessions = Sessions::default();
        let [idle, busy] = ["a", "b"].map(|user| log_in(&sessions, user, 0));
        assert!(
            sessions.find("", HERE, MonotonicMs::START).is_none()
                && sessions.find(&idle, HERE, MonotonicMs::at(IDLE_MS_MAX)).is_none()
        );
        let mut times = (0..).map(|step| step * IDLE_MS_MAX / 2);
        assert_eq!(
            times.find(|now_ms| sessions.find(&busy, HERE, MonotonicMs::at(*now_ms)).is_none()),
            Some(LIFETIME_MS)
        );
        sessions.tidy(MonotonicMs::at(LIFETIME_MS));
        assert!(sessions.0.borrow().is_empty());
    }

    #[test]
    fn one_user_pushes_out_only_own_sessions() {
        let sessions = Sessions::default();
        let other = log_in(&sessions, "other", 0);
        let own = Vec::from_iter((1..300).map(|now_ms| log_in(&sessions, "own", now_ms)));
        assert!(
            sessions.find(&other, HERE, MonotonicMs::at(300)).is_some()
                && sessions.find(&own[0], HERE, MonotonicMs::at(300)).is_none()
        );
        assert_eq!(sessions.0.borrow().len(), SESSIONS_OF_A_USER_MAX + 1);
        (0..300).for_each(|index| drop(log_in(&sessions, &index.to_string(), 400)));
        assert_eq!(sessions.0.borrow().len(), SESSIONS_MAX);
        let clients = sessions
            .0
            .borrow()
            .iter()
            .filter(|each| each.client.borrow().is_some())
            .count();
        assert_eq!(clients, CLIENTS_MAX);
    }
}
