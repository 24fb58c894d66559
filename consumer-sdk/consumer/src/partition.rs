//! One granted partition in its consumer: acquired, handled, given back. Without IO, and without a clock of its own.
//!
//! [`Machine::handle`] takes one input and answers what to do; [`Machine::next_wake`] says when it wants an
//! [`Input::Tick`] at the latest. One [`Step`] is under way at a time; whoever drives the machine does it and hands the
//! answer in. The consumer does so with sinks, source and handlers, the simulator of the protocol with models of them.
//!
//! An acquire is one order of steps, for a new grant, for a handler that is run again, and for a frozen partition:
//!
//! | step       | does                                                 | then                              |
//! |------------|------------------------------------------------------|-----------------------------------|
//! | Register   | raises the fence at each sink, the offset's home last | Verify                           |
//! | Verify     | asks the coordinator whether the grant is current    | ReadOffset                        |
//! | ReadOffset | reads where to resume from the offset's home         | Open, or FindStart without one    |
//! | FindStart  | asks the source where the partition starts           | SetOffset                         |
//! | SetOffset  | sets the first offset, once                          | Open                              |
//! | Open       | opens the source there                               | Run, or DeadLetter                |
//!
//! What may pass is tried again, until the deadline of the acquire or the end of the lease; anything else gives the
//! partition back.
//! While an operator's fence holds, Verify says so ([`Input::FenceHolds`]), and the grant is over: its registration has shut
//! earlier owners out.
//!
//! A grant that was acquired and may continue without the coordinator differs in two ways; see [`Continuity`].
//!
//! Verify also answers whether an operator wants the offset moved. Then, after ReadOffset:
//!
//! | step        | does                                                                | then        |
//! |-------------|---------------------------------------------------------------------|-------------|
//! | FindReset   | asks the source which offset he means, unless an earlier owner has  | NoteReset   |
//! | NoteReset   | tells the coordinator where the offset is, and where it goes        | SetOffset   |
//! | SetOffset   | moves the home, unless it is there already                          | FinishReset |
//! | FinishReset | tells the coordinator                                               | Open        |
//!
//! Whoever dies on the way is followed by an owner that is told the same, and nothing is read before the end.
//!
//! | while                    | comes                       | then                                                  |
//! |--------------------------|-----------------------------|-------------------------------------------------------|
//! | Run                      | revoked, shutdown, lost     | the handler ends by itself until its deadline, or is aborted |
//! | Run                      | the handler fails           | Settle, acquire, then as [`RetryPolicy`] says         |
//! | Run                      | it fails on several records | the same records one at a time, before the policy's last step |
//! | Run                      | a sink has an outage        | Settle, a pause, acquire; released if it outlasts the acquire deadline |
//! | Open                     | the log has diverged        | frozen until the grant ends                           |
//! | Run                      | it asks for a pause         | Settle, the pause, acquire                            |
//! | acquire                  | no owner could do better    | frozen: the partition stays, and is tried again later |
//! | any other step, a pause  | revoked, shutdown, lost     | released at once                                      |

mod end;
mod failures;
mod fault;
mod machine;
mod ramp;
mod stall;
mod step;

pub use self::end::{End, Failure, LostCause, ReleaseReason};
pub use self::failures::{AfterRetries, RetryPolicy};
pub use self::fault::{Fault, FaultKind};
pub use self::machine::{Machine, Settings};
pub use self::ramp::Ramp;
pub use self::step::{
    Blame, Continuity, DeadLetter, Delivery, HandlerEnd, Input, Now, Output, PendingReset, Phase,
    Run, Step, StepError,
};

#[cfg(test)]
mod tests;
