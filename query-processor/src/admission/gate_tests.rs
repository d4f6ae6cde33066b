//! Tests the gate with examples, and with seeded random histories.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use types::Oid;

use crate::admission::gate::{Capacity, Gate, Permit, Request, SUPERUSER_STATEMENTS, Ticket};

const CAPACITY: Capacity = Capacity { running: 16, parked: 8, nested: 8 };

fn request(role: Oid) -> Request {
    Request { role, limit: None, is_superuser: false, holds_locks: false }
}

/// Admits statements until one would have to wait. Returns their number.
fn fill<W>(gate: &mut Gate<W>, request: Request) -> usize {
    std::iter::from_fn(|| gate.try_enter(&request)).count()
}

#[test]
fn busy_roles_leave_threads_for_lock_holders_other_roles_and_superusers() {
    let mut gate = Gate::<()>::new(CAPACITY);
    assert_eq!(fill(&mut gate, request(1)), 8);
    assert_eq!(fill(&mut gate, Request { holds_locks: true, ..request(1) }), 4);
    let others: Vec<usize> = (2..=6).map(|role| fill(&mut gate, request(role))).collect();
    assert_eq!(others, [2, 1, 1, 1, 1]);
    let superuser = Request { is_superuser: true, limit: Some(1), ..request(10) };
    assert_eq!(fill(&mut gate, superuser), SUPERUSER_STATEMENTS);
}

#[test]
fn roles_take_turns_and_lock_holders_go_first_within_a_role() {
    let mut gate = Gate::new(CAPACITY);
    for name in ["a1", "a2"] {
        gate.enqueue(request(1), name);
    }
    gate.enqueue(Request { holds_locks: true, ..request(1) }, "a holder");
    for name in ["b1", "b2"] {
        gate.enqueue(request(2), name);
    }
    let order: Vec<_> = std::iter::from_fn(|| gate.admit_next()).map(|(name, _)| name).collect();
    assert_eq!(order, ["a holder", "b1", "a1", "b2", "a2"]);
}

#[test]
fn statement_that_waits_for_a_lock_leaves_its_permit_to_the_holder() {
    let (mut gate, limited) = (Gate::new(CAPACITY), Request { limit: Some(1), ..request(1) });
    let permit = gate.try_enter(&limited).expect("the first statement");
    gate.enqueue(Request { holds_locks: true, ..limited }, "holder");
    assert_eq!((gate.admit_next(), gate.short_of_threads()), (None, 0));
    assert!(gate.park(1, permit));
    assert_eq!(gate.admit_next(), Some(("holder", Permit::Shared)));
}

/// What the callers of a gate hold.
#[derive(Default)]
struct Callers {
    running: Vec<(Oid, Permit)>,
    queued: Vec<(u32, Request, Ticket)>,
    parked: Vec<Oid>,
    nested: Vec<Oid>,
}

fn take_any<T>(list: &mut Vec<T>, random: &mut StdRng) -> Option<T> {
    (!list.is_empty()).then(|| list.remove(random.random_range(0..list.len())))
}

impl Callers {
    fn running_of(&self, role: Oid) -> usize {
        self.running.iter().filter(|(of, _)| *of == role).count()
    }

    fn admitted(&mut self, request: Request, permit: Permit) {
        let limit = request.limit.filter(|_| !request.is_superuser);
        assert!(limit.is_none_or(|limit| self.running_of(request.role) < limit));
        self.running.push((request.role, permit));
    }

    fn arrive(&mut self, gate: &mut Gate<u32>, id: u32, random: &mut StdRng) {
        let role = random.random_range(0..5);
        let limit = random.random_bool(0.3).then(|| random.random_range(1..4));
        let holds_locks = random.random_bool(0.2);
        let request = Request { role, limit, is_superuser: role == 0, holds_locks };
        match gate.try_enter(&request) {
            Some(permit) => {
                assert!(self.queued.iter().all(|(_, other, _)| *other != request), "overtook");
                self.admitted(request, permit);
            }
            None => self.queued.push((id, request, gate.enqueue(request, id))),
        }
    }

    /// Ends one thing that a caller holds.
    fn release(&mut self, gate: &mut Gate<u32>, random: &mut StdRng) {
        match random.random_range(0..4) {
            0 => take_any(&mut self.nested, random).into_iter().for_each(|role| gate.unnest(role)),
            1 => take_any(&mut self.parked, random).into_iter().for_each(|role| {
                gate.unpark(role);
                self.running.push((role, gate.force(role)));
            }),
            _ => take_any(&mut self.running, random)
                .into_iter()
                .for_each(|(role, permit)| gate.leave(role, permit)),
        }
    }

    fn step(&mut self, gate: &mut Gate<u32>, id: u32, random: &mut StdRng) {
        match random.random_range(0..12) {
            0..=3 => self.arrive(gate, id, random),
            4 => {
                if let Some((id, _, ticket)) = take_any(&mut self.queued, random) {
                    assert_eq!((gate.withdraw(ticket), gate.withdraw(ticket)), (Some(id), None));
                }
            }
            5 => match take_any(&mut self.running, random) {
                Some((role, permit)) if gate.park(role, permit) => self.parked.push(role),
                refused => self.running.extend(refused),
            },
            6 => self.nested.extend(Some(random.random_range(0..5)).filter(|of| gate.nest(*of))),
            _ => self.release(gate, random),
        }
    }

    fn dispatch_and_check(&mut self, gate: &mut Gate<u32>) {
        while let Some((id, permit)) = gate.admit_next() {
            let at = self.queued.iter().position(|(other, ..)| *other == id).expect("queued");
            let (_, request, _) = self.queued.remove(at);
            assert!(self.queued[..at].iter().all(|(_, other, _)| *other != request), "overtook");
            self.admitted(request, permit);
        }
        let shared = self.running.iter().filter(|(_, permit)| *permit == Permit::Shared);
        assert!(shared.count() <= CAPACITY.running);
        assert!(self.parked.len() <= CAPACITY.parked && self.nested.len() <= CAPACITY.nested);
        for (_, request, _) in &self.queued {
            let assured = if request.is_superuser { SUPERUSER_STATEMENTS } else { 1 };
            assert!(self.running_of(request.role) >= assured, "{request:?} is shut out");
        }
        for (role, threads) in gate.roles() {
            assert_eq!(threads.running, self.running_of(role));
            assert!(threads.parked <= CAPACITY.parked / 2 && threads.nested <= CAPACITY.nested / 2);
        }
    }
}

#[test]
fn random_histories_keep_the_limits_and_serve_every_statement() {
    for seed in 0..100 {
        eprintln!("seed {seed}");
        let (mut gate, mut callers) = (Gate::new(CAPACITY), Callers::default());
        let mut random = StdRng::seed_from_u64(seed);
        for id in 0..1_000 {
            callers.step(&mut gate, id, &mut random);
            callers.dispatch_and_check(&mut gate);
        }
        while callers.running.len() + callers.parked.len() + callers.nested.len() > 0 {
            callers.release(&mut gate, &mut random);
            callers.dispatch_and_check(&mut gate);
        }
        assert_eq!((callers.queued.len(), gate.roles().count()), (0, 0));
        assert_eq!(fill(&mut gate, request(1)), CAPACITY.running / 2, "a permit was lost");
    }
}
