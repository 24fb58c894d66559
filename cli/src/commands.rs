//! The commands. Each module holds the arguments, the help and the code of one command or family.
//!
//! To add a command, write its module and add a line to the table below.

mod certs;
mod cluster;
mod context;
mod delete;
mod demo;
mod drain;
mod epoch_floor;
mod evict;
mod fence;
mod groups;
mod history;
mod kafka_group;
mod letters;
mod lock;
mod manual;
mod offsets;
mod pause;
mod pin;
mod rebalance;
mod replay;
mod report_lag;
mod rollout;
mod serve;
mod signing_key;
mod sink;
mod unfence;
mod watch;
mod why;

use std::process::{ExitCode, Termination};

use clap::{CommandFactory as _, Parser, Subcommand};

use crate::error::Failure;

/// Decide which consumer process owns which stream partition, and fence stale owners.
#[derive(Debug, Parser)]
#[command(
    name = "tenure",
    version = tenure_version::VERSION,
    propagate_version = true,
    max_term_width = 100,
    after_help = "\
Add --help to a command to see its options. Connection options, such as --coordinators and --context, \
can come before or after the command.

Exit codes: 0 success; 1 refused or failed, and nothing changed; 2 usage error; 3 the outcome is unknown or incomplete.

Examples:
  tenure playground
  tenure groups -c n1:7400"
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// The definition of the command line, with the commands listed under headings.
    pub(crate) fn definition() -> clap::Command {
        let root = Self::command();
        let style = *root.get_styles().get_header();

        // clap has one heading for all subcommands, so each section is rendered separately.
        let mut sections = String::new();
        let mut listed = 0;
        for (heading, count) in HEADINGS {
            let list = clap::Command::new("section")
                .subcommands(root.get_subcommands().skip(listed).take(*count).cloned())
                .disable_help_subcommand(true)
                .max_term_width(100)
                .help_template(format!("{style}{heading}:{style:#}\n{{subcommands}}"))
                .render_help();
            sections += &format!("{}\n", list.ansi());
            listed += count;
        }

        root.help_template(format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{sections}{style}Options:{style:#}\n{{options}}{{after-help}}"))
    }
}

/// Defines [`Command`], its help headings and its dispatch from lines of `Name(arguments) => function`.
macro_rules! commands {
    ($($heading:literal { $($(#[$attribute:meta])* $name:ident($args:ty) => $run:path,)* })*) => {
        #[derive(Debug, Subcommand)]
        pub(crate) enum Command {
            $($($(#[$attribute])* $name($args),)*)*
        }

        /// Each help heading and the number of commands under it, in the order of [`Command`].
        const HEADINGS: &[(&str, usize)] = &[$(($heading, [$(stringify!($name)),*].len()),)*];

        impl Command {
            pub(crate) async fn run(&self) -> Result<ExitCode, Failure> {
                match self {
                    $($(Self::$name(args) => Box::pin($run(args)).await.map(Termination::report),)*)*
                }
            }
        }
    };
}

commands! {
    "Demo commands" {
        Playground(demo::PlaygroundArgs) => demo::run_playground,
        Demo(demo::DemoArgs) => demo::run,
        DemoWorker(demo::WorkerArgs) => demo::run_worker,
    }
    "Inspection commands" {
        #[command(visible_alias = "lag")]
        Groups(groups::GroupsArgs) => groups::groups,
        Describe(groups::DescribeArgs) => groups::describe,
        Members(groups::MembersArgs) => groups::members,
        Partitions(groups::PartitionsArgs) => groups::partitions,
        #[command(visible_alias = "status")]
        Why(why::WhyArgs) => why::run,
        Rollout(rollout::RolloutArgs) => rollout::run,
        History(history::HistoryArgs) => history::run,
        Watch(watch::WatchArgs) => watch::run,
    }
    "Partition commands" {
        Move(pin::MoveArgs) => pin::move_partition,
        Pin(pin::PinArgs) => pin::pin,
        Unpin(pin::UnpinArgs) => pin::unpin,
        Pause(pause::PauseArgs) => pause::pause,
        Resume(pause::ResumeArgs) => pause::resume,
        Freeze(pause::FreezeArgs) => pause::freeze,
        Unfreeze(pause::UnfreezeArgs) => pause::unfreeze,
        Rebalance(rebalance::RebalanceArgs) => rebalance::run,
    }
    "Member commands" {
        Drain(drain::DrainArgs) => drain::drain,
        Undrain(drain::UndrainArgs) => drain::undrain,
        Cordon(drain::CordonArgs) => drain::cordon,
        Uncordon(drain::UncordonArgs) => drain::uncordon,
        Cap(drain::CapArgs) => drain::cap,
        Uncap(drain::UncapArgs) => drain::uncap,
        Evict(evict::EvictArgs) => evict::run,
    }
    "Group commands" {
        #[command(subcommand)]
        Offsets(offsets::OffsetsCommand) => offsets::run,
        #[command(subcommand)]
        Letters(letters::LettersCommand) => letters::run,
        Replay(replay::ReplayArgs) => replay::run,
        Fence(fence::FenceArgs) => fence::run,
        Unfence(unfence::UnfenceArgs) => unfence::run,
        #[command(subcommand)]
        Delete(delete::DeleteCommand) => delete::run,
        ImportKafkaGroup(kafka_group::import::ImportArgs) => kafka_group::import::run,
        ExportKafkaGroup(kafka_group::export::ExportArgs) => kafka_group::export::run,
    }
    "Cluster commands" {
        Serve(serve::ServeArgs) => serve::run,
        Cluster(cluster::ClusterArgs) => cluster::run,
        #[command(subcommand)]
        Certs(certs::CertsCommand) => certs::run,
        SigningKey(signing_key::SigningKeyArgs) => signing_key::run,
        ReportLag(report_lag::ReportLagArgs) => report_lag::run,
        RaiseEpochFloor(epoch_floor::FloorArgs) => epoch_floor::run,
    }
    "Other commands" {
        Lock(lock::LockArgs) => lock::run,
        LockSupervisor(lock::SupervisorArgs) => lock::supervise,
        #[command(subcommand)]
        Sink(sink::SinkCommand) => sink::run,
        #[command(subcommand)]
        Context(context::ContextCommand) => context::run,
        Completions(manual::CompletionsArgs) => manual::completions,
        Man(manual::ManArgs) => manual::pages,
    }
}

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;
