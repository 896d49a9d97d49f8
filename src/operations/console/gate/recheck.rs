//! Notices that a user is no longer let in: before each page, and while a long response runs.
//!
//! A broker checks ACLs with each request, but a password or a token only when a connection is made. So a new
//! client logs in again and again. Searches and live views consist of short requests, which count as pages.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Browser, Entrance, Session, addresses, sign_on};
use crate::reply::{ConsoleResult, Problem, ProblemKind};
use crate::server::Console;
use kavka_client::LoginFailure;
use kavka_cluster_client::{ClusterError, Route};

const INTERVAL: Duration = Duration::from_secs(2);
/// A login that can be neither confirmed nor refuted is trusted for this long, since a broker may restart.
const DOUBT_MAX: Duration = Duration::from_secs(30);

/// Fails if the session's password has been changed or deleted. Other failures are left to the page, which
/// may still reach other brokers. The limit on the age of a session's client bounds that doubt.
pub(crate) async fn check_password(console: &Console, session: &Session) -> ConsoleResult<()> {
    if !matches!(console.entrance, Entrance::Password(_)) {
        return Ok(());
    }
    match session.new_client().handshake(Route::Any).await {
        Err(error @ ClusterError::Login(_, LoginFailure::Refused)) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Returns a sentence with the reason, once the user of `session` would not be let in any more.
pub(crate) async fn until_shut_out(console: &Rc<Console>, session: &Rc<Session>, browser: Browser) -> String {
    let mut confirmed = Instant::now();
    loop {
        sleep(INTERVAL).await;
        // A console without a login has one shared session, which never ends.
        if console.shared_session.is_none() && !console.sessions.holds(session) {
            return "The session has ended.".to_owned();
        }
        if let Err(problem) = sign_on::renew_or_end(console, session).await {
            return problem.message;
        }
        let cluster = session.new_client();
        let outcome = match cluster.make_first_contact().await {
            Ok(()) => addresses::check_acls(console, session, &cluster, browser).await,
            Err(ClusterError::Login(_, LoginFailure::Refused)) => {
                // As with a page, only a session that has brought its own login ends.
                if session.user.is_some() {
                    console.sessions.end(session);
                }
                return "The brokers no longer accept your login.".to_owned();
            }
            Err(error) => Err(Problem::from(error)),
        };
        match outcome {
            Ok(()) => confirmed = Instant::now(),
            Err(problem) if problem.kind == ProblemKind::Denied => return problem.message,
            Err(problem) if confirmed.elapsed() >= DOUBT_MAX => {
                return format!("Your login could not be checked again: {problem}");
            }
            Err(_) => {}
        }
    }
}
