//! Chooses between the database and the cluster, so that a command acts on the group that the operator means.

use tenure_model::ErrorCode;
use tenure_proto::v1;
use tenure_sink_postgres::PostgresUrl;

use super::TargetArgs;
use super::direct::Direct;
use super::remote::{self, Remote};
use crate::client::home::may_have_rows;
use crate::client::lookup::whole;
use crate::error::Failure;
use crate::render::shown;
use crate::sinks::SinkUrl;
use crate::sinks::home::{Origin, check_home, suspect_copy};
use crate::sinks::stored::{DATABASE, DEFERRED, LETTERS};

/// How long a command that has a database waits for the cluster.
const CHECK_MS_MAX: u64 = 3_000;

/// Who reads and changes the tables.
pub(super) enum Backend {
    Database(Box<Direct>),
    Member(Box<Remote>),
}

pub(super) struct Route {
    pub(super) backend: Backend,
    /// The location of the database, or the addresses of the cluster.
    location: String,
    /// What became of `DATABASE_URL`, and any doubt about the database.
    pub(super) notice: Option<String>,
}

/// What is known about the database of the environment.
enum Check {
    IsHome,
    /// The cluster cannot confirm it, for this reason.
    Unknown(String),
    /// The group uses another, or this one is not usable.
    Refused(String),
}

impl Route {
    /// With `needs_cluster`, only the command line can select the database.
    pub(super) async fn open(target: &TargetArgs, needs_cluster: bool) -> Result<Self, Failure> {
        let origin = Origin::of(target.database.as_ref(), target.database_file.as_deref());
        if origin == Origin::Environment && (target.cluster.is_named || needs_cluster) {
            return Self::through_cluster(target, None).await;
        }

        let Some(url) = find_url(target, origin).transpose() else {
            return Self::through_cluster(target, None).await;
        };
        let notice = match origin {
            Origin::CommandLine => None,
            Origin::Environment => match Box::pin(check(target, &url)).await {
                Check::IsHome => Some("DATABASE_URL is the group's database".to_owned()),
                Check::Unknown(cause) => Some(format!(
                    "DATABASE_URL is used, although the cluster has not confirmed it: {cause}"
                )),
                Check::Refused(cause) => {
                    let notice = format!("DATABASE_URL is ignored: {cause}");
                    return Self::through_cluster(target, Some(notice)).await;
                }
            },
        };

        let url = url?;
        let location = SinkUrl::Postgres(url.clone()).location();
        let direct = Box::pin(Direct::open(&url, &target.group, &target.table)).await?;

        // Otherwise a mistyped group, or another service's database, would look like a group without letters.
        let is_absent = direct.lacks_group().await;
        let warning = is_absent
            .then(|| format!("it has no offset of {}: check the name and the URL", target.group));
        let notice =
            warning.into_iter().chain(notice).reduce(|first, second| format!("{first}; {second}"));

        Ok(Self { backend: Backend::Database(Box::new(direct)), location, notice })
    }

    async fn through_cluster(target: &TargetArgs, notice: Option<String>) -> Result<Self, Failure> {
        let remote = Box::pin(Remote::open(target)).await;
        let remote = remote.map_err(|failure| with_notice(failure, notice.as_deref()))?;
        Ok(Self {
            location: remote.addresses(),
            backend: Backend::Member(Box::new(remote)),
            notice,
        })
    }

    /// The value of the JSON key `route`.
    pub(super) const fn kind(&self) -> &'static str {
        match self.backend {
            Backend::Database(_) => "database",
            Backend::Member(_) => "cluster",
        }
    }

    /// The database, given the name that a response has `reported`. `None` if the member does not name it.
    pub(super) fn database<'a>(&'a self, reported: &'a str) -> Option<&'a str> {
        match self.backend {
            Backend::Database(_) => Some(&self.location),
            Backend::Member(_) => Some(reported).filter(|name| !name.is_empty()),
        }
    }

    /// A phrase for messages, given the database or the `topic` that a response has reported.
    pub(super) fn describe(&self, reported: &str, topic: &str) -> String {
        let database = self.database(reported).map_or("of a member".into(), shown);
        match self.backend {
            Backend::Database(_) => format!("directly in the database {database}"),
            Backend::Member(_) if !topic.is_empty() => {
                format!("through the cluster at {}, in the topic {}", self.location, shown(topic))
            }
            Backend::Member(_) => {
                format!("through the cluster at {}, in the database {database}", self.location)
            }
        }
    }

    /// Adds to `failure` why the command has taken this route.
    pub(super) fn explain(&self, failure: Failure) -> Failure {
        with_notice(failure, self.notice.as_deref())
    }
}

fn with_notice(mut failure: Failure, notice: Option<&str>) -> Failure {
    failure.message.extend(notice.map(|notice| format!("\nnote: {notice}")));
    failure
}

/// `None` if there is no URL, or one that only the service can use.
fn find_url(target: &TargetArgs, origin: Origin) -> Result<Option<PostgresUrl>, Failure> {
    let Some(url) = DATABASE.find(target.database.as_ref(), target.database_file.as_deref())?
    else {
        return Ok(None);
    };

    // The variable of such a service may name a file or a driver that only the service has.
    let is_other_database =
        ["mysql", "mariadb", "sqlite"].iter().any(|scheme| url.expose().starts_with(scheme));
    if is_other_database && origin == Origin::Environment {
        return Ok(None);
    }

    let url = SinkUrl::parse(url.expose()).map_err(|mut failure| {
        if origin == Origin::Environment {
            failure.message.insert_str(0, "DATABASE_URL is not usable: ");
        }
        failure
    })?;
    url.check_table(&target.table)?;

    let SinkUrl::Postgres(url) = url else {
        return Err(Failure::usage("this command connects to PostgreSQL only")
            .next("omit the database, so that a running member does the work"));
    };
    Ok(Some(url))
}

/// Compares the database of the environment with what the cluster knows of the group.
async fn check(target: &TargetArgs, url: &Result<PostgresUrl, Failure>) -> Check {
    let group = match describe_group(target).await {
        Ok(group) => Some(group),
        Err(failure) if failure.has_code(ErrorCode::UnknownGroup) => None,
        Err(failure) => return Check::Unknown(first_line(&failure)),
    };

    let checked = match url {
        Ok(url) => check_url(target, url, group.as_ref()).await,
        Err(failure) => return Check::Refused(first_line(failure)),
    };
    checked.unwrap_or_else(|failure| Check::Refused(first_line(&failure)))
}

async fn describe_group(target: &TargetArgs) -> Result<v1::DescribeGroupResponse, Failure> {
    remote::cluster(target, CHECK_MS_MAX)?.query(whole(target.group.as_str())).await
}

async fn check_url(
    target: &TargetArgs,
    url: &PostgresUrl,
    group: Option<&v1::DescribeGroupResponse>,
) -> Result<Check, Failure> {
    let TargetArgs { group: id, table, .. } = target;
    if group.is_some_and(|group| !may_have_rows(group)) {
        return Ok(Check::Refused(format!("{id} keeps its offsets in no database")));
    }

    let url = SinkUrl::Postgres(url.clone());
    let name = format!("the database {}", shown(&url.location()));
    let database = url.open_to_read(table).await?;
    if !database.has_table(LETTERS).await? && !database.has_table(DEFERRED).await? {
        return Ok(Check::Refused(format!("{name} has no table {LETTERS}")));
    }

    let has_grants =
        |group: &&v1::DescribeGroupResponse| group.partitions.iter().any(|info| info.epoch > 0);
    if let Some(group) = group.filter(has_grants) {
        check_home(&database, &name, table, id, group, Origin::Environment).await?;
        return Ok(suspect_copy(&database, &name, group)
            .await?
            .map_or(Check::IsHome, Check::Refused));
    }

    // The rows of a deleted group, or of one in the local mode, can be reached only in its database.
    Ok(match database.has_rows_of(table, id).await? {
        true => Check::Unknown(format!("the cluster has granted no partition of {id}")),
        false => Check::Refused(format!("{name} has no offset or record of {id}")),
    })
}

fn first_line(failure: &Failure) -> String {
    failure.message.lines().next().unwrap_or_default().to_owned()
}
