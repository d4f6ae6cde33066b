//! Injects machine, disk, network and clock faults at the plan's rates.

use std::sync::atomic::Ordering;

use crate::client::CLIENTS;
use crate::clock::{MILLI, SECOND};
use crate::net::Link;
use crate::world::World;

/// The interval at which the simulator decides at random, for each kind of fault, whether to inject
/// it.
const FAULT_INTERVAL: u64 = 10 * MILLI;

/// An action that is scheduled for a later time.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    Start(usize),
    Kill(usize),
    Resume(usize),
    /// Restores a slow disk's normal latency.
    RestoreDisk(usize),
    /// Restores the link from one node to another.
    Heal(u64, u64),
    /// Isolates a node for the given time.
    Isolate(u64, u64),
    /// Frees the space on a full disk.
    FreeSpace(usize),
}

impl World {
    /// Once per [`FAULT_INTERVAL`], injects each kind of fault with the probability that the plan
    /// gives it.
    pub(crate) fn inject_faults(&mut self) {
        if !self.now.is_multiple_of(FAULT_INTERVAL) {
            return;
        }
        if self.plan.damages_wal {
            crate::damage::advance(self);
        }
        if self.plan.regions.as_ref().is_some_and(|regions| self.random.per_mille(regions.splits)) {
            self.trace.mark("leader cut off with some nodes");
            crate::regions::split(self);
        }
        let silent_drops = self.plan.regions.as_ref().map_or(0, |regions| regions.silent_drops);
        if silent_drops > 0 && self.random.per_mille(silent_drops) {
            self.drop_silently();
        }
        let rates = self.plan.rates.clone();
        let faults: [(u64, &'static str, fn(&mut World)); 16] = [
            (rates.kills, "process killed", World::kill_one),
            (rates.power_losses, "power lost", World::power_loss),
            (rates.torn_writes, "power lost in a write", World::tear),
            (rates.all_lose_power, "all lost power", World::all_lose_power),
            (rates.pauses, "process paused", World::pause),
            (rates.failing_syncs, "sync failed", World::fail_sync),
            (rates.slow_disks, "disk slow", World::slow_disk),
            (rates.one_way_cuts, "one way cut", World::cut_one_way),
            (rates.isolations, "node isolated", World::isolate),
            (rates.rings, "links cut to a ring", World::cut_to_ring),
            (rates.swizzles, "nodes cut off and healed in turn", World::swizzle),
            (rates.full_disks, "disk full", World::fill_disk),
            (rates.slow_links, "link slow", World::slow_link),
            (rates.resets, "connections reset", World::reset),
            (rates.leader_moves, "leader asked to move", World::move_leader),
            (rates.clock_steps, "clock stepped", World::step_clock),
        ];
        for (rate, name, happen) in faults {
            if self.random.per_mille(rate) {
                self.trace.mark(name);
                happen(self);
            }
        }
    }

    pub(crate) fn act(&mut self, action: Action) {
        match action {
            Action::Start(index) => self.start(index),
            Action::Kill(index) => self.kill(index),
            Action::Resume(index) => self.resume(index),
            Action::RestoreDisk(index) => {
                self.machines[index].sync.store(self.plan.sync, Ordering::SeqCst);
            }
            Action::Isolate(alone, lasts) => self.isolate_for(alone, lasts),
            Action::FreeSpace(index) => self.free_disk_space(index),
            Action::Heal(from, to) => {
                self.trace.line(format_args!("{from}>{to} is healed"));
                self.net.set_link(from, to, Link::default());
            }
        }
    }

    fn any(&mut self) -> usize {
        self.random.index(self.machines.len())
    }

    /// A random fault duration: mostly short, sometimes seconds, and rarely long enough for the
    /// node to be considered dead.
    fn fault_duration(&mut self) -> u64 {
        let most = self
            .random
            .pick(&[300, 300, 1_500, 1_500, 4_000, 10_000])
            .min(self.plan.longest_fault_ms);
        self.random.between(20, most) * MILLI
    }

    pub(crate) fn schedule_restart(&mut self, index: usize) {
        let after = self.fault_duration();
        self.schedule(after, Action::Start(index));
    }

    fn kill_one(&mut self) {
        let index = self.any();
        if self.is_up(index) {
            self.kill(index);
            self.schedule_restart(index);
        }
    }

    fn power_loss(&mut self) {
        let index = self.any();
        if self.is_up(index) {
            self.lose_power(index);
            self.schedule_restart(index);
        }
    }

    fn tear(&mut self) {
        let index = self.any();
        if self.is_up(index) {
            let operations = self.random.below(12);
            let machine = &mut self.machines[index];
            machine.has_disk_fault = true;
            machine.files.lose_power_after(operations);
            self.trace.line(format_args!("node {}'s power goes soon", machine.node));
        }
    }

    fn all_lose_power(&mut self) {
        for index in 0..self.machines.len() {
            if self.is_up(index) {
                self.lose_power(index);
                self.schedule_restart(index);
            }
        }
    }

    fn pause(&mut self) {
        let index = self.any();
        if self.is_up(index) && !self.machines[index].paused {
            self.machines[index].paused = true;
            self.trace.line(format_args!("node {} stands still", self.machines[index].node));
            let after = self.fault_duration();
            self.schedule(after, Action::Resume(index));
        }
    }

    fn fail_sync(&mut self) {
        let index = self.any();
        if self.is_up(index) {
            let skip = self.random.below(3);
            let machine = &mut self.machines[index];
            machine.has_disk_fault = true;
            machine.files.fail_syncs(skip, 1);
            self.trace.line(format_args!("node {}'s disk will fail", machine.node));
        }
    }

    fn slow_disk(&mut self) {
        let index = self.any();
        let longest = self.random.pick(&[50, 300, 2_000, 8_000]) * MILLI;
        let machine = &self.machines[index];
        machine.sync.store(longest, Ordering::SeqCst);
        self.trace.line(format_args!("node {}'s disk is slow", machine.node));
        let after = self.fault_duration();
        self.schedule(after, Action::RestoreDisk(index));
    }

    fn two(&mut self) -> Option<(u64, u64)> {
        let one = 1 + self.random.below(self.plan.node_count);
        let other = 1 + self.random.below(self.plan.node_count);
        (one != other).then_some((one, other))
    }

    fn change(&mut self, from: u64, to: u64, link: Link, lasts: u64) {
        self.trace.line(format_args!("{from}>{to} {link:?}"));
        self.net.set_link(from, to, link);
        self.schedule(lasts, Action::Heal(from, to));
    }

    pub(crate) fn cut(&mut self, from: u64, to: u64, lasts: u64) {
        let link = Link { is_cut: true, ..self.net.link(from, to) };
        self.change(from, to, link, lasts);
    }

    fn cut_one_way(&mut self) {
        if let Some((from, to)) = self.two() {
            let lasts = self.fault_duration();
            self.cut(from, to, lasts);
        }
    }

    fn isolate(&mut self) {
        let lasts = self.fault_duration();
        let alone = 1 + self.random.below(self.plan.node_count);
        self.isolate_for(alone, lasts);
    }

    fn isolate_for(&mut self, alone: u64, lasts: u64) {
        for other in self.plan.nodes().filter(|other| *other != alone) {
            self.cut(alone, other, lasts);
            self.cut(other, alone, lasts);
        }
    }

    /// Isolates some nodes one after another, and reconnects them in a different order.
    fn swizzle(&mut self) {
        for node in self.plan.nodes() {
            if self.random.per_mille(600) {
                let (after, lasts) = (self.random.below(1_000), self.random.between(100, 2_500));
                self.schedule(after * MILLI, Action::Isolate(node, lasts * MILLI));
            }
        }
    }

    /// Leaves little or no free space on a random machine's disk. A real server's WAL would then
    /// wait for space, but the simulated node's WAL fails and stops.
    fn fill_disk(&mut self) {
        let index = self.any();
        let spare = self.random.pick(&[0, 4 << 10, 64 << 10]);
        let after = self.fault_duration();
        let machine = &mut self.machines[index];
        (machine.has_disk_fault, machine.full) = (true, true);
        machine.files.set_capacity(Some(machine.files.allocated_bytes() + spare));
        self.trace.line(format_args!("node {}'s disk is full", machine.node));
        self.schedule(after, Action::FreeSpace(index));
    }

    pub(crate) fn free_disk_space(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        machine.full = false;
        machine.files.set_capacity(None);
    }

    fn cut_to_ring(&mut self) {
        let lasts = self.fault_duration();
        let count = self.plan.node_count;
        let first = self.random.below(count);
        let place = |node: u64| (node + first) % count;
        for one in self.plan.nodes() {
            for other in self.plan.nodes().filter(|other| *other > one) {
                let apart = place(one).abs_diff(place(other));
                // In a ring of three nodes, every pair would be neighbours and no link would be
                // cut. So with three nodes, the first and the last do not count as neighbours.
                let are_neighbours = apart == 1 || (apart == count - 1 && count > 3);
                if !are_neighbours {
                    self.cut(one, other, lasts);
                    self.cut(other, one, lasts);
                }
            }
        }
    }

    fn slow_link(&mut self) {
        if let Some((from, to)) = self.two() {
            let extra_delay = self.random.pick(&[30, 200, 1_000]) * MILLI;
            let lasts = self.fault_duration();
            let link = Link { extra_delay, ..self.net.link(from, to) };
            self.change(from, to, link, lasts);
        }
    }

    /// Forgets the connections of two nodes, or drops the large segments of a link for a while.
    fn drop_silently(&mut self) {
        let Some((from, to)) = self.two() else { return };
        if self.random.per_mille(500) {
            self.trace.mark("connections forgotten");
            self.trace.line(format_args!("connections of {from} and {to} are forgotten"));
            self.net.forget(from, to);
        } else {
            self.trace.mark("large segments dropped");
            let lasts = self.fault_duration();
            self.change(from, to, Link { drops_large: true, ..self.net.link(from, to) }, lasts);
        }
    }

    fn reset(&mut self) {
        let one = 1 + self.random.below(self.plan.node_count);
        let other = match self.random.per_mille(300) {
            true => CLIENTS + self.random.below(self.plan.clients as u64),
            false => 1 + self.random.below(self.plan.node_count),
        };
        self.trace.line(format_args!("connections of {one} and {other} are reset"));
        self.net.reset(one, other);
    }

    fn step_clock(&mut self) {
        let index = self.any();
        let bound = self.plan.clock_bound;
        if self.plan.regions.is_some() {
            let offset = crate::regions::edge_of(bound, &mut self.random);
            self.machines[index].skew.offset.store(offset, Ordering::SeqCst);
            return self.trace.line(format_args!("clock of node {} is {offset} ns off", index + 1));
        }
        // The clock's offset uses at most nine tenths of its error bound, which leaves a tenth for
        // drift. Only a plan with `clocks_beyond` exceeds the bound.
        let furthest = if self.plan.clocks_beyond { bound * 20 } else { bound * 9 / 10 };
        let offset = self.random.below(2 * furthest + 1) as i64 - furthest as i64;
        let skew = &self.machines[index].skew;
        skew.offset.store(offset, Ordering::SeqCst);
        let seconds = (self.plan.storm / SECOND + 1) as i64;
        // The largest allowed drift, in parts per million. At this drift, the accumulated clock
        // error stays within a tenth of the error bound until long after the fault phase.
        let most = (bound as i64 / 10 / (seconds + 100) / 1_000).max(0);
        let drift =
            if most == 0 { 0 } else { self.random.below(2 * most as u64 + 1) as i64 - most };
        skew.drift.store(drift, Ordering::SeqCst);
        self.trace.line(format_args!("clock of node {} is {offset} ns off", index + 1));
    }
}
