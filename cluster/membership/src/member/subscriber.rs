//! Lets a part of the node that starts after the crossbar subscribe to it.

use std::sync::Weak;

use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::delivery::{ApplyError, Delivery, DeliverySink};

/// Passes the crossbar's deliveries on, once there is a subscriber.
pub(crate) struct LateSubscriber(Mutex<State>);

struct State {
    sink: Option<Weak<dyn DeliverySink>>,
    /// The watermark of the last delivery.
    delivered: Timestamp,
}

impl LateSubscriber {
    /// The deliveries begin after `watermark`.
    pub fn new(watermark: Timestamp) -> LateSubscriber {
        LateSubscriber(Mutex::new(State { sink: None, delivered: watermark }))
    }

    /// Returns the timestamp after which `sink` gets every commit.
    pub fn subscribe(&self, sink: Weak<dyn DeliverySink>) -> Timestamp {
        let mut state = self.0.lock();
        assert!(state.sink.replace(sink).is_none(), "there is one late subscriber");
        state.delivered
    }
}

impl DeliverySink for LateSubscriber {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        let mut state = self.0.lock();
        state.delivered = delivery.watermark;
        let sink = state.sink.as_ref().and_then(Weak::upgrade);
        drop(state);
        sink.map_or(Ok(()), |sink| sink.apply(delivery))
    }
}
