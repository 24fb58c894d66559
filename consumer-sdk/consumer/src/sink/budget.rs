//! Decides who gets a connection, for every driver. Performs no I/O.

use std::collections::BTreeMap;

use tenure_model::TopicName;

/// The only service of a pool gives a topic another connection while it has fewer than this many for each free one.
const HELD_PER_FREE: usize = 6;

/// How many connections of a pool run handlers. The others register epochs, even while all handlers are blocked.
#[must_use]
pub const fn handler_connections(pool_size: usize) -> usize {
    match pool_size {
        0 | 1 => 1,
        2..=8 => pool_size - 1,
        _ => pool_size - 2,
    }
}

/// What a connection is requested for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// One of Tenure's own transactions.
    Query,
    /// A transaction of handlers.
    Call,
}

/// Divides the connections of one pool among its services, and among their topics.
///
/// A call cannot be cancelled before its deadline, so the only protection from a blocked one is what it was not given.
/// A query may take any connection. Calls share those for handlers:
///
/// | Services | A call waits, although one of these is free, if |
/// |---|---|
/// | Any number | Its service has reached its limit |
/// | One, with several topics | Its topic has a connection, and only one is free |
/// | One, with several topics | Its topic has six for each free one |
/// | Several | Its service has a connection, and only one is free |
/// | Several | Its topic has as many as are free |
#[derive(Debug, Default)]
pub(super) struct Budget {
    services: BTreeMap<u64, Service>,
    /// By their numbers, and thus by age.
    waiting: BTreeMap<u64, Request>,
    granted: BTreeMap<u64, Request>,
    last_number: u64,
}

#[derive(Debug)]
struct Service {
    /// The largest of these is also the limit of all services together.
    connections_max: usize,
    /// How many of them may run calls.
    handler_count: usize,
    has_one_topic: bool,
}

#[derive(Debug)]
struct Request {
    service: u64,
    topic: Option<TopicName>,
    purpose: Purpose,
}

impl Budget {
    pub(super) fn join(&mut self, connections_max: usize, handler_count: usize) -> u64 {
        let service = Service { connections_max, handler_count, has_one_topic: false };
        self.last_number += 1;
        self.services.insert(self.last_number, service);
        self.last_number
    }

    pub(super) fn declare_one_topic(&mut self, service: u64) {
        self.services.entry(service).and_modify(|service| service.has_one_topic = true);
    }

    pub(super) fn leave(&mut self, service: u64) {
        self.services.remove(&service);
    }

    pub(super) fn request(
        &mut self,
        service: u64,
        topic: Option<TopicName>,
        purpose: Purpose,
    ) -> u64 {
        self.last_number += 1;
        self.waiting.insert(self.last_number, Request { service, topic, purpose });
        self.last_number
    }

    pub(super) fn withdraw(&mut self, number: u64) {
        self.waiting.remove(&number);
        self.granted.remove(&number);
    }

    pub(super) fn is_granted(&self, number: u64) -> bool {
        self.granted.contains_key(&number)
    }

    /// Grants all requests that it can. Returns whether there was one.
    pub(super) fn grant(&mut self) -> bool {
        let count = self.granted.len();
        while let Some((number, request)) =
            self.next().and_then(|next| self.waiting.remove_entry(&next))
        {
            self.granted.insert(number, request);
        }
        self.granted.len() > count
    }

    /// The service with the fewest connections comes first, then such a topic, then the oldest request.
    fn next(&self) -> Option<u64> {
        self.waiting.first_key_value()?;
        let largest = self.services.values().max_by_key(|service| service.connections_max)?;
        if self.granted.len() >= largest.connections_max {
            return None;
        }

        let free = largest.handler_count.saturating_sub(self.calls().count());
        let rank =
            |(number, request): (&u64, &Request)| Some((self.admit(request, free)?, *number));
        self.waiting.iter().filter_map(rank).min().map(|(_, number)| number)
    }

    /// Returns how many calls the request's service and its topic have, or `None` if it must wait.
    fn admit(&self, request: &Request, free: usize) -> Option<[usize; 2]> {
        if request.purpose == Purpose::Query {
            return Some([0, 0]);
        }

        let service = self.services.get(&request.service).filter(|_| free > 0)?;
        let calls = || self.calls().filter(|call| call.service == request.service);
        let of_service = calls().count();
        let of_topic = calls().filter(|call| call.topic == request.topic).count();

        self.leaves_enough(service, of_service, of_topic, free).then_some([of_service, of_topic])
    }

    /// How many calls one topic of `service` can have while the pool is otherwise unused.
    pub(super) fn calls_max(&self, service: u64) -> usize {
        let total = self.services.values().map(|each| each.handler_count).max().unwrap_or(0);
        let Some(service) = self.services.get(&service) else { return 0 };
        (0..total)
            .take_while(|held| self.leaves_enough(service, *held, *held, total - held))
            .count()
    }

    fn leaves_enough(
        &self,
        service: &Service,
        of_service: usize,
        of_topic: usize,
        free: usize,
    ) -> bool {
        if of_service >= service.handler_count {
            false
        } else if self.services.len() > 1 {
            of_service == 0 || (free > 1 && of_topic < free)
        } else {
            service.has_one_topic
                || of_topic == 0
                || (free > 1 && of_topic < HELD_PER_FREE.saturating_mul(free))
        }
    }

    fn calls(&self) -> impl Iterator<Item = &Request> {
        self.granted.values().filter(|request| request.purpose != Purpose::Query)
    }
}

#[cfg(test)]
mod tests {
    use super::Purpose::{Call, Query};
    use super::*;

    fn join(budget: &mut Budget, size: usize) -> u64 {
        budget.join(size, handler_connections(size))
    }

    fn request(budget: &mut Budget, service: u64, topic: &str, purpose: Purpose) -> u64 {
        let number = budget.request(service, topic.parse().ok(), purpose);
        budget.grant();
        number
    }

    /// Requests connections until one is refused, and counts the others.
    fn take_all(budget: &mut Budget, service: u64, topic: &str, purpose: Purpose) -> usize {
        let take = || {
            let number = request(budget, service, topic, purpose);
            budget.waiting.remove(&number).is_none().then_some(())
        };
        std::iter::from_fn(take).count()
    }

    #[test]
    fn blocked_topic_leaves_connections_to_other_topics_and_to_queries() {
        for (size, expected) in [(16, [12, 1, 1, 2]), (5, [3, 1, 0, 1]), (2, [1, 0, 0, 1])] {
            let mut budget = Budget::default();
            let service = join(&mut budget, size);
            let requests = [("a", Call), ("b", Call), ("c", Call), ("", Query)];
            let held =
                requests.map(|(topic, purpose)| take_all(&mut budget, service, topic, purpose));
            assert_eq!(held, expected);
            assert_eq!(budget.calls_max(service), expected[0]);
        }
    }

    #[test]
    fn blocked_services_leave_a_connection_to_the_others() {
        let mut budget = Budget::default();
        let services = [(); 4].map(|()| join(&mut budget, 5));
        assert_eq!(services.map(|service| take_all(&mut budget, service, "a", Call)), [2, 1, 1, 0]);
        budget.granted.clear();

        let held = ["a", "b", "c"].map(|topic| take_all(&mut budget, services[0], topic, Call));
        assert_eq!(held, [2, 1, 0]);
        assert_eq!(take_all(&mut budget, services[1], "a", Call), 1);
    }

    #[test]
    fn budget_is_the_largest_limit_and_each_service_keeps_its_own() {
        let mut budget = Budget::default();
        let services = [2, 11].map(|size| join(&mut budget, size));
        assert_eq!(services.map(|service| take_all(&mut budget, service, "a", Call)), [1, 4]);
    }

    #[test]
    fn returned_connection_goes_to_the_service_with_the_fewest() {
        let mut budget = Budget::default();
        let [busy, other, quiet] = [(); 3].map(|()| join(&mut budget, 3));
        let numbers =
            [busy, other, busy, quiet].map(|service| request(&mut budget, service, "a", Call));

        budget.withdraw(numbers[1]);
        budget.grant();
        assert_eq!(numbers.map(|number| budget.is_granted(number)), [true, false, false, true]);
    }
}
