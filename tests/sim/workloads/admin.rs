//! Workloads of administrators: P1 and P2.

use rookery_check::history::{Event, Node, Reply, Request};
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::{DescribeBrokerRequest, UpdateBrokerRequest};
use tonic::{Code, Status};

use super::Stage;
use crate::client::Terms;
use crate::operator::{BROKER, NAMESPACE};

const KEY: &str = "description";

impl Stage {
    /// Records a request to any node, and its answer.
    async fn recorded(&self, request: Request, make: impl AsyncFnOnce(Node) -> Result<Reply, Status>) {
        let (call, node) = (self.number(), self.some_member());
        self.record(Event::Call { call, node, request });
        let reply = make(node).await.unwrap_or_else(|status| match status.code() {
            // The API promises that such a call has changed nothing.
            Code::Unavailable => Reply::Refused(status.message().to_owned()),
            _ => Reply::Unknown(status.message().to_owned()),
        });
        self.record(Event::Answer { call, reply });
    }
}

/// The broker's description is a register.
pub fn register(stage: &Stage, _: Vec<String>) {
    for _ in 0..3 {
        stage.act(async |stage| {
            while stage.loads() {
                let writes = stage.rng().percent(40);
                if writes {
                    write(stage).await
                } else {
                    read(stage).await
                }
                stage.pause(0, 900).await;
            }
            read(stage).await;
        });
    }
}

async fn write(stage: &Stage) {
    let (value, namespace, broker) = (stage.number(), NAMESPACE.into(), BROKER.into());
    let request = UpdateBrokerRequest { namespace, broker, description: Some(value.to_string()), ..Default::default() };
    let update = async |node| {
        stage.call(node, request, async |api, request| BrokersClient::new(api).update(request).await).await?;
        Ok(Reply::Done)
    };
    stage.recorded(Request::Write { key: KEY.to_owned(), value }, update).await;
}

async fn read(stage: &Stage) {
    let request = DescribeBrokerRequest { namespace: NAMESPACE.into(), broker: BROKER.into() };
    let describe = async |node| {
        let broker = stage.call(node, request, async |api, request| BrokersClient::new(api).describe(request).await);
        Ok(Reply::Value(broker.await?.description.parse().unwrap_or(0)))
    };
    stage.recorded(Request::Read { key: KEY.to_owned() }, describe).await;
}

/// One client after the other is served, is revoked, and tries to come back.
pub fn revoke(stage: &Stage, clients: Vec<String>) {
    stage.act(async move |stage| {
        for client in clients.into_iter().take_while(|_| stage.loads()) {
            let (id, until) = (client.clone(), stage.now() + crate::time::ms(12_000));
            stage.act(async move |stage| {
                while stage.loads() && stage.now() < until {
                    if let Some(conn) = stage.try_connect(&id, stage.some_member(), Terms::CLEAN).await {
                        stage.be_served(conn, 60).await;
                        stage.leave(conn).await;
                    }
                    stage.pause(10, 2000).await;
                }
            });
            stage.pause(500, 6000).await;
            let jti = stage.secrets.borrow().credentials[&client].jti.clone();
            let named = if stage.rng().percent(50) { jti } else { client.clone() };
            let revoke = async |node| stage.revoke(node, named).await.map(|()| Reply::Done);
            stage.recorded(Request::Revoke { client }, revoke).await;
        }
    });
}
