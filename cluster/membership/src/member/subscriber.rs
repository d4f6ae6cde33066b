//! Lets the parts of the node that start after the crossbar subscribe to it.

use std::sync::Weak;

use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::delivery::{ApplyError, Delivery, DeliverySink};

/// Passes the crossbar's deliveries on to those that have subscribed.
pub(crate) struct LateSubscriber(Mutex<State>);

struct State {
    sinks: Vec<Weak<dyn DeliverySink>>,
    /// The watermark of the last delivery.
    delivered: Timestamp,
}

impl LateSubscriber {
    /// The deliveries begin after `watermark`.
    pub fn new(watermark: Timestamp) -> LateSubscriber {
        LateSubscriber(Mutex::new(State { sinks: Vec::new(), delivered: watermark }))
    }

    /// Returns the timestamp after which `sink` gets every commit.
    pub fn subscribe(&self, sink: Weak<dyn DeliverySink>) -> Timestamp {
        let mut state = self.0.lock();
        state.sinks.push(sink);
        state.delivered
    }
}

impl DeliverySink for LateSubscriber {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        let mut state = self.0.lock();
        state.delivered = delivery.watermark;
        state.sinks.iter().filter_map(Weak::upgrade).try_for_each(|sink| sink.apply(delivery))
    }
}
