//! Lets a node join a cluster that exists. The leader gives the node a number, adds it as a
//! learner, and then makes it a voter. Begin with [`ask_for_number`]; after that, [`keep_joined`]
//! keeps the node a voter and its addresses up to date.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::acceptor::{FormationError, Mounts};
use super::message::{Join, Joined, Number};
use crate::auth::SecretText;
use crate::clock;
use crate::consensus::detector::Contact;
use crate::consensus::ledger::{Command, Outcome};
use crate::consensus::peer::link::{Lane, Links};
use crate::consensus::peer::routes::{Admit, Refusal, Routes};
use crate::consensus::raft::{Consensus, LateConsensus, MembersError, ProposeError};
use crate::consensus::view::{LeaderView, Member};
use crate::host::datadir::SECRET_FILE;
use crate::host::net::dns;
use crate::ident::{NodeName, Term};
use crate::observe::events::{Change, Events};

const JOIN: &str = "/formation/join";

const ANSWER_MAX: Duration = Duration::from_secs(5);
/// A follower that has heard from no leader for this time asks whether it is still a member.
const UNHEARD: Duration = Duration::from_secs(2);
/// Time limit for looking up the address of a configured node.
const LOOK_UP_MAX: Duration = Duration::from_secs(1);
/// How long a member waits before it asks the leader again to make it a voter at its current
/// addresses.
const RETRY_INTERVAL: Duration = Duration::from_millis(300);

pub(super) fn mount(routes: &mut Routes, mounts: &Mounts, late: &LateConsensus) {
    let (mounts, late) = (mounts.clone(), Arc::clone(late));
    routes.json(JOIN, Admit::Strangers, move |envelope, join: Join| {
        let (mounts, late) = (mounts.clone(), Arc::clone(&late));
        async move {
            if envelope.from != join.name {
                let reason = format!("{} asks to join as {}", envelope.from, join.name);
                return Err(Refusal::forbidden(reason));
            }
            let Some(consensus) = late.get().cloned() else {
                return Err(Refusal::unavailable("this node belongs to no cluster yet"));
            };
            let Some(from) = envelope.stranger else {
                return answer(&consensus, join).await;
            };
            if join.raft_id.is_some() || !is_listed(&mounts, &join.name, from).await? {
                return Err(stays_out(&join.name));
            }
            claim(&consensus, &mounts, join).await
        }
    });
}

/// Returns true if this node's configuration lists `name` at the address `from`.
async fn is_listed(mounts: &Mounts, name: &NodeName, from: IpAddr) -> Result<bool, Refusal> {
    let Some(peer) = mounts.config.peers.iter().find(|peer| peer.name == *name) else {
        return Ok(false);
    };
    let addresses = dns::resolve(&peer.raft_addr, LOOK_UP_MAX).await;
    let addresses = addresses.map_err(|error| Refusal::unavailable(error.to_string()))?;
    Ok(addresses.iter().any(|address| address.ip().to_canonical() == from))
}

fn stays_out(name: &NodeName) -> Refusal {
    Refusal::forbidden(format!(
        "this cluster does not know {name}. To let it in, copy the file cluster.secret from the data \
         folder of a member to that of {name}, and start {name} again"
    ))
}

/// Gives a number and the cluster's secret to a node that does not know the secret. Refuses a name
/// that another instance has or had in this cluster.
async fn claim(consensus: &Consensus, mounts: &Mounts, join: Join) -> Result<Joined, Refusal> {
    let (name, view) = (join.name.clone(), consensus.view());
    if view.members.iter().any(|member| member.name == name) {
        return Err(stays_out(&name));
    }
    let Joined::Number(mut number) = number(consensus, join, true).await? else {
        return Ok(elsewhere(&consensus.view()));
    };
    let file = mounts.datadir.path().join(SECRET_FILE);
    let secret = consensus.rt().blocking(move || SecretText::read(&file)).await;
    number.secret = Some(secret.map_err(|error| Refusal::unavailable(error.to_string()))?);
    tracing::warn!(
        peer = %name,
        "a new node joined under a configured name, and received the cluster's secret"
    );
    Ok(Joined::Number(number))
}

/// Gives the node's instance a number. `first` is explained at [`Command::Assign`].
async fn number(consensus: &Consensus, join: Join, first: bool) -> Result<Joined, Refusal> {
    let view = consensus.view();
    if !view.i_lead() {
        return Ok(elsewhere(&view));
    }
    let (name, instance) = (join.name, join.instance);
    let refusal = stays_out(&name);
    let assign = Command::Assign { name, instance, at_least: view.next_raft_id(), first };
    match consensus.propose(assign).await {
        Ok(Outcome::Assigned { raft_id }) => {
            let cluster = consensus.cluster();
            Ok(Joined::Number(Number { cluster, raft_id, secret: None }))
        }
        Ok(Outcome::Taken) => Err(refusal),
        Ok(other) => Err(Refusal::unavailable(format!("no number was given: {other:?}"))),
        Err(ProposeError::NotLeader) => Ok(elsewhere(&consensus.view())),
        Err(error @ ProposeError::Stopped(_)) => Err(Refusal::unavailable(error.to_string())),
    }
}

fn elsewhere(view: &LeaderView) -> Joined {
    let leader = view.leader_member().filter(|_| !view.i_lead());
    Joined::Elsewhere { leader: leader.map(|leader| leader.raft_addr.clone()) }
}

async fn answer(consensus: &Consensus, join: Join) -> Result<Joined, Refusal> {
    let view = consensus.view();
    let Some(me) = view.leader_member().filter(|_| view.i_lead()) else {
        return Ok(elsewhere(&view));
    };
    let Some(raft_id) = join.raft_id else { return number(consensus, join, false).await };
    let ledger = consensus.ledger();
    let looking = consensus.rt().blocking(move || ledger.numbers()).await;
    let (given, retired) = looking.map_err(|error| Refusal::unavailable(error.to_string()))?;
    if retired.contains(&raft_id) {
        // While its removal is half done, the node is still a voter. It must go on, because the
        // cluster may need it for a majority.
        let votes = view.voters().any(|voter| voter.raft_id == raft_id);
        let removed = Joined::Removed { leader: me.raft_addr.clone() };
        return Ok(if votes { Joined::Admitted } else { removed });
    }
    let founder = || view.member(raft_id).map(|member| &member.name);
    if given.get(&raft_id).or_else(founder) != Some(&join.name) {
        let reason = format!("the number {raft_id} was not given to {}", join.name);
        return Err(Refusal::forbidden(reason));
    }
    let member = Member {
        raft_id,
        name: join.name,
        http_addr: join.http_addr,
        raft_addr: join.raft_addr,
        voter: true,
    };
    // The change of membership must continue even if the caller's connection closes.
    let admitting = consensus.clone();
    consensus.rt().spawn("admit", async move {
        match admitting.admit(&member).await {
            Ok(()) => tracing::info!(peer = %member.name, "the node is a voter"),
            // These are not failures: the node asks again.
            Err(
                MembersError::Busy | MembersError::Behind { .. } | MembersError::NoneToSpare { .. },
            ) => {}
            Err(error) => {
                tracing::warn!(peer = %member.name, cause = %error, "the node was not admitted");
            }
        }
    });
    Ok(Joined::Admitted)
}

/// Asks the nodes at `addrs`, and the leader that they name, for a number. A majority has committed
/// the number before it is returned.
///
/// # Errors
/// No node gave a number.
pub async fn ask_for_number(
    links: &Links,
    join: &Join,
    addrs: &[String],
) -> Result<Number, FormationError> {
    let mut refused = FormationError::Refused("no node knows the leader".into());
    for addr in addrs {
        match ask(links, addr, join).await {
            Ok(Joined::Number(number)) => return Ok(number),
            Ok(_) => {}
            Err(error) => refused = error,
        }
    }
    Err(refused)
}

/// Asks the node at `addr`. If that node does not lead, asks the leader that it names, but only
/// once.
async fn ask(links: &Links, addr: &str, join: &Join) -> Result<Joined, FormationError> {
    let link = links.to(addr, Lane::Service);
    match link.call(JOIN, join, ANSWER_MAX).await? {
        Joined::Elsewhere { leader: Some(leader) } => {
            Ok(links.to(leader, Lane::Service).call(JOIN, join, ANSWER_MAX).await?)
        }
        answer => Ok(answer),
    }
}

/// Keeps this node a voter with its current addresses. Asks the leader whenever the list of members
/// shows something else.
///
/// Returns `None` when the node stops. Returns the leader's Raft address when an operator has
/// removed this node.
///
/// # Cancel safety
/// Safe: each request is complete in itself, and may be repeated.
pub async fn keep_joined(
    links: Links,
    mounts: Mounts,
    consensus: Consensus,
    events: Events,
    contact: Contact,
) -> Option<String> {
    let me = consensus.me();
    let join = mounts.join(Some(me));
    let settled = |view: &LeaderView| {
        view.member(me).is_some_and(|known| {
            known.voter && known.http_addr == join.http_addr && known.raft_addr == join.raft_addr
        })
    };
    let mut views = consensus.views();
    let mut announced = settled(&views.borrow());
    loop {
        tokio::select! {
            unsettled = views.wait_for(|view| !settled(view)) => {
                if unsettled.is_err() {
                    return None;
                }
            }
            // If this node was removed while it was offline, nobody sends it anything, not even the
            // log entry that removes it. So it must ask.
            () = unheard(&contact, &consensus) => {}
        }
        // Ask the known leader first, and then the configured nodes: the leader may be gone, and a
        // founder whose log is still empty knows no members.
        let asked = {
            let view = views.borrow();
            let leader = view.leader_member().map(|leader| leader.raft_addr.clone());
            // A leader that has moved still has its old address in the view.
            let leader = if view.i_lead() { Some(join.raft_addr.clone()) } else { leader };
            let others = view.members.iter().filter(|member| member.raft_id != me);
            let others = others.map(|member| member.raft_addr.clone());
            let configured = mounts.config.peers.iter().map(|peer| peer.raft_addr.clone());
            let mut seen = BTreeSet::new();
            let all = leader.into_iter().chain(configured).chain(others);
            all.filter(|addr| seen.insert(addr.clone())).collect::<Vec<_>>()
        };
        for addr in &asked {
            match ask(&links, addr, &join).await {
                Ok(Joined::Admitted) => break,
                Ok(Joined::Removed { leader }) => return Some(leader),
                Ok(Joined::Number(_) | Joined::Elsewhere { .. }) | Err(_) => {}
            }
        }
        // Keep only a bool, and drop the guard that `wait_for` returns. The guard locks the
        // channel: if a writer is waiting for that lock, `consensus.view()` below would wait for
        // ever.
        let done = {
            let settling = views.wait_for(|view| settled(view));
            matches!(tokio::time::timeout(RETRY_INTERVAL, settling).await, Ok(Ok(_)))
        };
        if done && !announced {
            announced = true;
            tracing::info!("this node is a voter of the cluster");
            let term: Term = consensus.view().term;
            events.emit(term, Change::Joined { node: join.name.clone() });
        }
    }
}

/// Waits until this node, as a follower, has heard from no leader for [`UNHEARD`].
///
/// # Cancel safety
/// Safe: it only waits.
async fn unheard(contact: &Contact, consensus: &Consensus) {
    let begun = clock::now();
    loop {
        tokio::time::sleep(UNHEARD).await;
        let age = contact.age().unwrap_or_else(|| begun.elapsed());
        if !consensus.view().i_lead() && age >= UNHEARD {
            return;
        }
    }
}

#[cfg(test)]
#[cfg(not(sim))]
mod tests {
    use super::*;
    use crate::consensus::raft::testing::{alone, member};
    use crate::ident::{InstanceUuid, RaftId};

    fn join(name: &str, raft_id: Option<u64>) -> Join {
        Join {
            name: name.parse().unwrap(),
            instance: InstanceUuid(clock::fresh_uuid()),
            http_addr: String::new(),
            raft_addr: String::new(),
            raft_id: raft_id.map(RaftId),
        }
    }

    #[tokio::test]
    async fn a_member_whose_removal_is_half_done_goes_on_while_it_votes() {
        let consensus = alone().await;
        for raft_id in [1, 2] {
            consensus.propose(Command::Retire { raft_id: RaftId(raft_id) }).await.unwrap();
        }
        let voter = answer(&consensus, join("n1", Some(1))).await;
        assert!(matches!(voter, Ok(Joined::Admitted)), "{voter:?}");
        let other = answer(&consensus, join("n2", Some(2))).await;
        assert!(matches!(other, Ok(Joined::Removed { .. })), "{other:?}");
    }

    #[tokio::test]
    async fn nobody_gets_the_name_or_the_number_of_a_removed_founder() {
        let consensus = alone().await;
        // Like a founder, this member has not asked for its number.
        let founder = member(2, "n2");
        assert!(matches!(consensus.admit(&founder).await, Err(MembersError::Behind { .. })));
        let mut views = consensus.views();
        views.wait_for(|view| view.members.len() == 2).await.unwrap();
        consensus.remove(&founder.name).await.unwrap();
        views.wait_for(|view| view.members.len() == 1).await.unwrap();

        let claimed = number(&consensus, join("n2", None), true).await;
        assert!(claimed.is_err(), "{claimed:?}");
        let other = number(&consensus, join("n3", None), true).await;
        let Ok(Joined::Number(Number { raft_id, .. })) = other else { panic!("{other:?}") };
        assert!(raft_id > founder.raft_id, "{raft_id} was the founder's number");
    }
}
