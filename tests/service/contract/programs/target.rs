//! What differs between the drivers: the steps that they have, and the forms that Tenure cannot prevent.

use std::ops::Range;

use tenure_harness::pipeline::Dialect::{Mysql, Postgres, Sqlite};
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::driver::Language::{Java, Python, Rust};

use super::program::Action::*;
use super::program::Block::*;
use super::program::{Action, Step, contains, flatten, numbered};
use super::trace::{Mark, Trace};

const ADAPTERS: [&str; 4] = ["diesel", "sea_orm", "sqlx08", "sqlx09"];

/// A driver, and its route to the database.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) driver: Driver,
    pub(crate) has_pooler: bool,
}

impl Target {
    pub(crate) fn supports(self, steps: &[Step]) -> bool {
        flatten(steps).into_iter().all(|step| self.has(step) && !self.exposes_other_records(step))
    }

    /// Whether the steps give their handler a transaction for each message, for as long as its process runs.
    pub(crate) fn ends_sharing(self, steps: &[Step]) -> bool {
        let uses_connection = |step| matches!(step, &Step::In(Nest | Below, _));
        self.driver.dialect == Mysql
            && self.driver.shares_transactions()
            && flatten(steps).into_iter().any(uses_connection)
    }

    /// Whether a handler may continue after a statement has failed under a savepoint.
    pub(crate) fn recovers_at_savepoints(self) -> bool {
        self.driver.dialect != Mysql && !self.is(&["spring_jpa"])
    }

    pub(crate) fn disconnects_at_a_cancellation(self) -> bool {
        self.is(&["sqlalchemy", "session"])
    }

    /// Outside a transaction, sqlx prepares in one session of the pooler and executes in another, where the name can be
    /// that of another program's statement. A call that breaks the rules therefore prepares nothing.
    pub(crate) fn confuses_statements(self) -> bool {
        self.has_pooler && self.uses_sqlx()
    }

    /// The numbers of the steps that the library may have undone without an error, as it does without Tenure.
    ///
    /// sqlx reuses the name of a savepoint that it has rolled back to. A cancelled nested `commit` then returns there.
    pub(crate) fn undone_by_the_library(self, steps: &[Step], trace: &Trace) -> Range<usize> {
        let all = flatten(steps);
        let mut nests = (0..all.len()).filter(|number| matches!(all[*number], Step::In(Nest, _)));

        let rolled_back =
            nests.find(|number| matches!(trace.mark(*number), Mark::Failed | Mark::Interrupted));
        let cancelled = nests.rfind(|number| trace.mark(*number) == Mark::Interrupted);
        match (rolled_back, cancelled) {
            (Some(start), Some(end)) if self.uses_sqlx() => start..end,
            _ => 0..0,
        }
    }

    /// Diesel has no guard that ends a cancelled nested transaction, so the handler's next `rollback` ends it.
    pub(crate) fn keeps_cancelled_savepoints(self) -> bool {
        self.is(&["diesel"])
    }

    /// Whether the library can wait forever within these steps, as it does without Tenure.
    ///
    /// sqlx takes MySQL's response to a cancelled `PREPARE` for a result, which it cannot parse for some statement IDs.
    pub(crate) fn may_hang(self, steps: &[Step]) -> bool {
        let cancels = |step| matches!(step, &Step::In(Cancel | CancelLater, _));
        self.driver.dialect == Mysql && flatten(steps).into_iter().any(cancels)
    }

    /// Whether the library itself refuses the rollback with this number, so that a plain loop keeps the writes too.
    ///
    /// Django does so inside `atomic`. SQLAlchemy refuses every statement between a `commit` and the end of its block.
    pub(crate) fn refuses_rollback(self, steps: &[Step], number: usize) -> bool {
        let all = flatten(steps);
        let has_committed = |start: usize| {
            let is_around = number <= start + flatten(all[start].body()).len();
            matches!(all[start], Step::In(Nest, _))
                && is_around
                && all[start..number].contains(&&Step::Do(Commit))
        };
        self.is(&["django"])
            || (self.is(&["sqlalchemy", "session"]) && (0..number).any(has_committed))
    }

    /// Whether a call has used one of the forms that the page of guarantees lists as able to commit without the fence.
    pub(crate) fn has_open_form(self, steps: &[Step], trace: &Trace) -> bool {
        if self.driver.language == Python {
            return false;
        }

        let is_open = |(number, step): (usize, &Step)| {
            trace.mark(number) != Mark::NotRun && self.is_unchecked(step)
        };
        if flatten(steps).into_iter().enumerate().any(is_open) {
            return true;
        }

        let is_guarded = self.driver.language != Rust
            || self.driver.dialect == Sqlite
            || (self.has_read_only_default() && !contains(steps, SqlBeginReadWrite));
        !is_guarded
            && self.ends_unseen(steps, 0, trace, self.is(&ADAPTERS) || self.confuses_statements())
    }

    /// Whether Tenure cannot tell the call from one with an open form.
    pub(crate) fn resembles_open_form(self, steps: &[Step]) -> bool {
        // On MySQL, Tenure sees only that its check has failed. That also follows a rollback, or a cancelled statement
        // whose response sqlx takes for that of the check.
        let fails_check =
            |step| matches!(step, &Step::Do(SqlRollback) | &Step::In(Cancel | CancelLater, _));
        self.driver.shares_transactions()
            || (self.driver.dialect == Mysql && flatten(steps).into_iter().any(fails_check))
    }

    /// Whether the call may have removed the signs by which Tenure notices an open form.
    pub(crate) fn may_go_unnoticed(self, steps: &[Step], trace: &Trace) -> bool {
        let results = Vec::from_iter(flatten(steps).into_iter().zip(&trace.0));
        let has_run = |actions: &[Action]| {
            results.iter().any(|(step, mark)| {
                **mark != Mark::NotRun && matches!(step, Step::Do(it) if actions.contains(it))
            })
        };

        // A second transaction looks like Tenure's own if it is aborted, or if it overrides the read-only default.
        // JDBC begins one with the next statement.
        let has_second = has_run(&[SqlBegin, SqlBeginReadWrite, SqlRollbackAndChain])
            || (self.driver.language == Java && has_run(&[SqlRollbackAndWrite]));

        // The second transaction lacks the savepoint of the block in which it has begun, so the end of that block aborts it.
        let endings = [SqlBegin, SqlBeginReadWrite, SqlRollbackAndChain, SqlRollbackAndWrite];
        let has_lost_savepoint = results.iter().any(|(step, mark)| {
            matches!((step, mark), (Step::In(Nest, _), Mark::Failed))
                && endings.iter().any(|action| contains(step.body(), *action))
        });
        let is_aborted = has_lost_savepoint || has_run(&[Duplicate, TimeOut, MissingTable]);
        let is_disguised = self.has_read_only_default() || is_aborted;

        // Tenure has cancelled the call, as at the time limit of a shared transaction.
        let is_cancelled =
            numbered(steps, 0).any(|(number, _)| trace.mark(number) == Mark::Interrupted);
        is_cancelled || has_run(&[Disconnect, Abandon]) || (has_second && is_disguised)
    }

    /// Whether statements can follow a rollback within this step, unseen by Tenure.
    fn is_unchecked(self, step: &Step) -> bool {
        match step {
            Step::Do(SqlRollbackAndChain | SqlRollbackAndWrite) => self.driver.language == Rust,
            Step::In(Unwrapped, _) => true,
            Step::Do(_) | Step::In(..) => false,
        }
    }

    /// Whether a Rust handler has ended its transaction on the library's own connection.
    fn ends_unseen(self, steps: &[Step], first: usize, trace: &Trace, is_raw: bool) -> bool {
        numbered(steps, first).any(|(number, step)| match step {
            _ if trace.mark(number) == Mark::NotRun => false,
            Step::Do(Commit | Rollback | SqlCommit | SqlRollback | SqlAbort) => is_raw,
            Step::Do(SqlBegin) => is_raw && self.driver.dialect == Mysql,
            Step::Do(_) => false,
            Step::In(Nest, body) if self.uses_sqlx() => {
                let has_failed_begin = trace.mark(number + 1) == Mark::NotRun;
                has_failed_begin || self.ends_unseen(body, number + 1, trace, true)
            }
            Step::In(block, body) => {
                self.ends_unseen(body, number + 1, trace, is_raw || *block == Below)
            }
        })
    }

    fn has(self, step: &Step) -> bool {
        let Driver { language, dialect, .. } = self.driver;
        let is_async = language == Rust || self.is(&["async"]);
        // The workers of annotated listeners have only a `JdbcTemplate`.
        let has_methods = language != Rust && !self.is(&["listener"]);

        match step {
            Step::Do(Write | Duplicate | MissingTable | SqlBegin | SqlCommit | SqlRollback)
            | Step::Do(Raise | Reject | Defer | Skip)
            | Step::In(Catch | Nest | Below | RejectErrors, _) => true,
            Step::Do(
                TimeOut | SqlBeginReadWrite | SqlAbort | SqlRollbackAndChain | SqlRollbackAndWrite,
            ) => dialect == Postgres,
            Step::Do(SqlHiddenRollbackAndWrite) => dialect == Postgres && language != Rust,
            Step::Do(Read) => dialect == Mysql,
            Step::Do(DuplicateOrRollback) => dialect == Sqlite,
            Step::Do(Disconnect) => dialect != Sqlite,
            Step::Do(Abandon) => is_async && dialect != Sqlite,
            Step::Do(Visit) => {
                language == Java
                    || self.is(&ADAPTERS)
                    || self.is(&["pool", "sqlalchemy", "session"])
            }
            Step::Do(Commit | Rollback) => has_methods || self.is(&["diesel"]),
            Step::Do(Close) => has_methods,
            Step::In(Autocommit, _) => has_methods && dialect == Postgres && !self.is(&["asyncpg"]),
            Step::In(Unwrapped, _) => has_methods && (language != Python || self.is(&["psycopg2"])),
            Step::In(Cancel | CancelLater, _) => is_async,
            Step::Do(Panic) | Step::In(Wrap, _) => language == Rust,
        }
    }

    /// In a shared transaction, these open forms would commit the rows of other programs, which the oracle never excuses.
    fn exposes_other_records(self, step: &Step) -> bool {
        let is_exposing = match step {
            Step::Do(SqlBegin | SqlBeginReadWrite) => {
                self.driver.language == Rust && self.driver.dialect != Mysql
            }
            Step::Do(_) | Step::In(..) => self.is_unchecked(step),
        };
        is_exposing && self.driver.language != Python && self.driver.shares_transactions()
    }

    fn has_read_only_default(self) -> bool {
        self.uses_sqlx() && self.driver.dialect == Postgres && !self.has_pooler
    }

    pub(crate) fn uses_sqlx(self) -> bool {
        self.is(&["sqlx", "sea_orm"])
    }

    fn is(self, words: &[&str]) -> bool {
        words.iter().any(|word| self.driver.name.contains(word))
    }
}
