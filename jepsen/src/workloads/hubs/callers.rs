//! The callers of the REST API.

use std::rc::Rc;

use rookery_check::history::hubs::{Action, Order, Permission, Target};
use tokio::time::{sleep, timeout};

use super::service::{Directory, GROUPS, Known, Service};
use crate::workloads::Stage;

const SENDERS: u64 = 8;
const CHANGERS: u64 = 4;
/// Sends to the whole hub are so rare that all idle clients together get at most about so many messages a second.
const IDLE_RATE: u64 = 1000;

pub fn start(stage: &mut Stage, service: &Rc<Service>) {
    for caller in 0..SENDERS + CHANGERS {
        let service = service.clone();
        stage.act(async move |env| {
            while env.is_loading() {
                let (order, pause) = match caller {
                    ..SENDERS => (send(&service, caller), env.pace(SENDERS)),
                    _ => (change(&service).await, env.dice.millis(20..250)),
                };
                if let Some(order) = order {
                    service.call(order).await;
                }
                // A send right after another one has the best chance to overtake it.
                if env.dice.one_in(2) {
                    sleep(2 * pause).await;
                }
            }
        });
    }
}

fn one_of(service: &Service, directory: &Directory) -> Option<Known> {
    let directory = directory.borrow();
    let (first, last) = (*directory.first_key_value()?.0, *directory.last_key_value()?.0);
    directory.get(&(service.env.dice.number(first as u64..last as u64 + 1) as usize)).cloned()
}

fn send(service: &Service, caller: u64) -> Option<Order> {
    let Service { env, residents, visitors, idlers, .. } = service;
    let Known { id, user, .. } =
        one_of(service, env.dice.choose(&[residents, residents, residents, visitors, idlers]))?;
    let (connection, user) = (Target::Connection(id), Target::User(user));
    let group = Target::Group(env.dice.choose(&GROUPS).to_owned());
    let except = env.dice.choose(&[None, None, Some(&connection), Some(&user)]).cloned();
    let (to, only, except) = match env.dice.number(0..12) {
        _ if env.dice.one_in((env.sessions as u64 * env.rate / IDLE_RATE).max(20)) => (Target::Hub, None, except),
        0..3 => (connection, None, None),
        3..6 => (user, None, None),
        6 => (user, Some(group), None),
        7 => (Target::Hub, Some(env.dice.choose(&[user, group])), except),
        _ => (group, None, except),
    };
    Some(Order { to, only, except, action: Action::Send { caller, message: env.history.number() } })
}

/// Waits a moment for a connection that is on its way to another node. A call misses those most easily.
async fn next_recovering(service: &Service) -> Option<Known> {
    let (dice, mut recovering) = (&service.env.dice, service.recovering.subscribe());
    timeout(dice.millis(0..500), recovering.changed()).await.ok()?.ok()?;
    let known = recovering.borrow().clone();
    sleep(dice.millis(dice.choose(&[0..3, 0..30, 0..300]))).await;
    known
}

async fn change(service: &Service) -> Option<Order> {
    let dice = &service.env.dice;
    let recovering = if dice.one_in(3) { None } else { next_recovering(service).await };
    let any = || one_of(service, dice.choose(&[&service.visitors, &service.residents]));
    let Known { id, user, is_visitor } = recovering.or_else(any)?;
    if is_visitor && dice.one_in(2) {
        let to = dice.choose(&[Target::Connection(id), Target::Group(user.clone()), Target::User(user)]);
        return Some(Order::new(to, Action::Close));
    }
    Some(if dice.one_in(2) {
        let permission = dice.choose(&[Permission::Send, Permission::Join]);
        Order::new(Target::Connection(id), Action::Permit { permission, is_allowed: dice.one_in(2) })
    } else {
        let to = if dice.one_in(4) { Target::User(user) } else { Target::Connection(id) };
        Order::new(to, Action::Group { group: dice.choose(&GROUPS).to_owned(), is_member: dice.one_in(2) })
    })
}
