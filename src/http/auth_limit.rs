//! Slows down clients that guess tokens. Begin with [`Guesses::judge`].

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::auth::access::Holder;
use crate::clock::{self, Instant};
use crate::host::net::conn_limit::household;
use crate::host::net::rejections::Refusals;
use crate::ident::TokenName;
use crate::limits::{GUESSERS_MAX, GUESSES_MAX, GUESSES_PAUSE};

/// Stands for all clients beyond the first [`GUESSERS_MAX`]. They share one counter.
const ALL_OTHERS: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Counts the wrong tokens from each IP address.
#[derive(Debug, Default)]
pub struct Guesses {
    clients: Mutex<HashMap<IpAddr, Client>>,
    refusals: Refusals,
}

#[derive(Debug)]
struct Client {
    /// When all wrong tokens of this client will be forgotten. Each wrong token delays this by
    /// [`GUESSES_PAUSE`].
    forgotten: Instant,
    /// Names of the valid tokens that this address has used. They are always accepted: many people
    /// may share one address, and one who guesses must not lock out the others.
    right: BTreeSet<Option<TokenName>>,
}

impl Guesses {
    /// Decides whether a client may learn if its token is valid. `holder` is `None` for a wrong
    /// token.
    ///
    /// # Errors
    /// Too many wrong tokens came from this address. The error is how long it must wait.
    pub fn judge(&self, from: IpAddr, holder: Option<&Holder>) -> Result<(), Duration> {
        let now = clock::now();
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        let mut from = household(from);
        if clients.len() >= GUESSERS_MAX && !clients.contains_key(&from) {
            clients.retain(|_, client| client.forgotten > now);
            if clients.len() >= GUESSERS_MAX {
                from = ALL_OTHERS;
            }
        }
        let fresh = || Client { forgotten: now, right: BTreeSet::new() };
        let client = clients.entry(from).or_insert_with(fresh);
        if holder.is_some_and(|holder| client.right.contains(&holder.name)) {
            return Ok(());
        }
        let most = GUESSES_PAUSE * GUESSES_MAX;
        let owed = client.forgotten.saturating_duration_since(now) + GUESSES_PAUSE;
        if owed > most {
            return Err(owed - most);
        }
        if let Some(holder) = holder {
            client.right.insert(holder.name.clone());
            return Ok(());
        }
        client.forgotten = now + owed;
        if owed + GUESSES_PAUSE > most
            && let Some(others) = self.refusals.count()
        {
            tracing::warn!(
                client = %from, others_meanwhile = others,
                "too many wrong tokens came from one address: it has to wait"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::access::Role;

    #[test]
    fn client_with_wrong_tokens_waits_and_others_do_not() {
        let guesses = Guesses::default();
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let (guesser, other) = (ip("10.0.0.1"), ip("10.0.0.2"));
        let holder = |name: &str| Holder { role: Role::Read, name: name.parse().ok() };
        let (known, unknown) = (holder("known"), holder("unknown"));
        guesses.judge(guesser, Some(&known)).unwrap();
        for _ in 0..GUESSES_MAX {
            guesses.judge(guesser, None).unwrap();
        }
        let refused = guesses.judge(guesser, None).unwrap_err();
        assert!(refused <= GUESSES_PAUSE && !refused.is_zero(), "{refused:?}");
        assert!(guesses.judge(guesser, Some(&unknown)).is_err(), "it would tell of a right guess");
        guesses.judge(guesser, Some(&known)).unwrap();
        guesses.judge(other, None).unwrap();
        guesses.judge(other, Some(&unknown)).unwrap();
    }
}
