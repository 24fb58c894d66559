//! The table of permissions: which role a call needs, and who has which role in which groups.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use tenure_identity::{Holder, fingerprint};
use tenure_model::{ErrorCode, GroupId};
use tenure_proto::Rpc;

use super::entries::{self, Entry};
use super::identity::Identity;
use super::revoked::Revoked;

/// What somebody may do. Each role may do everything that those before it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    /// Sees groups, and the cluster.
    Observer,
    /// Says where partitions end.
    Reporter,
    /// Owns partitions and names, and commits offsets.
    Member,
    /// Moves partitions, drains members.
    Operator,
    /// Changes the cluster.
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Observer => "observer",
            Self::Reporter => "reporter",
            Self::Member => "member",
            Self::Operator => "operator",
            Self::Admin => "admin",
        })
    }
}

/// The role that a call needs. `docs/reference/access.md` has the same table for people.
#[must_use]
pub(crate) const fn needs(call: Rpc) -> Role {
    match call {
        Rpc::ClusterStatus
        | Rpc::LeasesVerifyLease
        | Rpc::MonitoringActivity
        | Rpc::MonitoringDescribeCaller
        | Rpc::MonitoringSearchPartitions
        | Rpc::OffsetsFetch
        | Rpc::OwnershipDescribeCluster
        | Rpc::OwnershipDescribeGroup
        | Rpc::OwnershipFindRecords
        | Rpc::OwnershipGroupHistory
        | Rpc::OwnershipHistory
        | Rpc::OwnershipListGroups
        | Rpc::OwnershipQueryGroup
        | Rpc::OwnershipSigningKeys
        | Rpc::OwnershipVerify
        | Rpc::OwnershipWatch => Role::Observer,
        Rpc::OffsetsReportEnds => Role::Reporter,
        Rpc::LeasesAcquire
        | Rpc::LeasesReleaseLease
        | Rpc::LeasesRenew
        | Rpc::LettersAttach
        | Rpc::MembershipSession
        | Rpc::OffsetsAdvanceReset
        | Rpc::OffsetsCommit
        | Rpc::OffsetsRewind => Role::Member,
        Rpc::LettersDiscard
        | Rpc::LettersList
        | Rpc::LettersRetry
        | Rpc::LettersUndo
        | Rpc::OperatorAcceptRelease
        | Rpc::OperatorChangeIntent
        | Rpc::OperatorDrain
        | Rpc::OperatorDeleteGroup
        | Rpc::OperatorDeleteTopic
        | Rpc::OperatorEvict
        | Rpc::OperatorForgetTypes
        | Rpc::OperatorMove
        | Rpc::OperatorRebalance
        | Rpc::OperatorResetOffsets
        | Rpc::OperatorResumeGroup => Role::Operator,
        Rpc::ClusterAddLearner
        | Rpc::ClusterBackup
        | Rpc::ClusterPromote
        | Rpc::ClusterRemove
        | Rpc::ClusterTransferLeader
        | Rpc::OperatorChangeSettings
        | Rpc::OperatorRaiseEpochFloor => Role::Admin,
    }
}

/// Whether a call is written down with its outcome.
pub(crate) const fn is_change(call: Rpc) -> bool {
    matches!(needs(call), Role::Operator | Role::Admin)
}

/// Whether a follower forwards a call to the Raft leader. Owners and reporters call often, so they are redirected.
pub(crate) const fn is_forwarded(call: Rpc) -> bool {
    match needs(call) {
        Role::Observer => !matches!(call, Rpc::LeasesVerifyLease | Rpc::OwnershipVerify),
        Role::Reporter | Role::Member => false,
        Role::Operator | Role::Admin => true,
    }
}

/// Why somebody may not do something.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// It is not known who asks.
    #[error("{0}")]
    Unidentified(String),
    /// He has no such right.
    #[error("{identity} is not {role} {}: an entry in the access file of the nodes would allow it", of_group(*role, group.as_deref()))]
    NotAllowed {
        /// Who asks.
        identity: String,
        /// The role that it takes.
        role: Role,
        /// The group in question, if it is one.
        group: Option<String>,
    },
    /// The caller claims to forward a call, and is not a node of the cluster.
    #[error("only a current node may forward a call: call the method itself")]
    NotANode,
    /// He has asked for too much of late.
    #[error("{identity} has used up {setting} ({most}): try again in {} ms", .pause.as_millis() + 1)]
    OverQuota {
        /// Who asks.
        identity: String,
        /// The limit's name.
        setting: &'static str,
        /// The limit.
        most: u64,
        /// How long until more is allowed.
        pause: Duration,
    },
}

fn of_group(role: Role, group: Option<&str>) -> String {
    match group {
        _ if role == Role::Admin => "of the whole cluster (groups = [\"*\"])".to_owned(),
        Some("") => "of all groups (the request names none)".to_owned(),
        Some(group) => format!("of the group {group}"),
        None => "of any group".to_owned(),
    }
}

impl Refusal {
    /// Stable code.
    #[must_use]
    pub(crate) const fn code(&self) -> ErrorCode {
        match self {
            Self::Unidentified(_) => ErrorCode::Unauthenticated,
            Self::NotAllowed { .. } | Self::NotANode => ErrorCode::PermissionDenied,
            Self::OverQuota { .. } => ErrorCode::QuotaExceeded,
        }
    }
}

/// A role in some groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    pub(super) role: Role,
    pub(super) groups: Vec<Pattern>,
}

impl Grant {
    /// Without a group, any will do. Calls that need an admin affect every group, so they need `*`.
    pub(super) fn allows(&self, role: Role, group: Option<&str>) -> bool {
        let covers = match group {
            _ if role == Role::Admin => self.groups.contains(&Pattern::Prefix(String::new())),
            Some(group) => self.groups.iter().any(|pattern| pattern.fits(group)),
            None => true,
        };
        self.role >= role && covers
    }
}

/// A group's name, or the beginning of names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Pattern {
    Name(String),
    Prefix(String),
}

impl Pattern {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (name, is_prefix) = text.strip_suffix('*').map_or((text, false), |name| (name, true));
        if !(is_prefix && name.is_empty()) && GroupId::new(name).is_err() {
            return Err(format!(
                "{text:?} is no group: write its name, or the beginning of names and a `*`"
            ));
        }
        Ok(if is_prefix { Self::Prefix(name.to_owned()) } else { Self::Name(name.to_owned()) })
    }

    pub(super) fn fits(&self, group: &str) -> bool {
        match self {
            Self::Name(name) => name == group,
            Self::Prefix(prefix) => group.starts_with(prefix.as_str()),
        }
    }
}

fn hash_lines<'a>(lines: impl IntoIterator<Item = &'a String>) -> Sha256 {
    lines.into_iter().fold(Sha256::new(), |hash, line| hash.chain_update(line).chain_update("\n"))
}

/// Who may do what, by name and by token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Table {
    clients: BTreeMap<String, Arc<Identity>>,
    tokens: BTreeMap<String, String>,
    revoked: Revoked,
    /// The entries in effect.
    entries: Vec<Entry>,
    /// Hash of the roles and tokens.
    clients_hash: [u8; 32],
}

impl Table {
    /// Reads the clients of an access file; [`Table::revoke`] reads the rest. Also returns an error for each invalid entry,
    /// whose client keeps the rights that it has in this table.
    ///
    /// # Errors
    ///
    /// A syntax error or an unknown key, with its position.
    pub(crate) fn reload(&self, text: &str) -> Result<(Self, Vec<String>), String> {
        let (entries, errors) = entries::read(text, &self.entries)?;

        let mut table = Self::default();
        let mut grants: BTreeMap<String, Vec<Grant>> = BTreeMap::new();
        for Entry { name, grant, tokens, .. } in &entries {
            table.tokens.extend(tokens.iter().map(|token| (token.clone(), name.clone())));
            grants.entry(name.clone()).or_default().push(grant.clone());
        }
        let identities = grants.into_iter().map(|(name, grants)| {
            (name.clone(), Arc::new(Identity::new(Holder::Client(name), grants)))
        });
        table.clients = identities.collect();

        let rules: BTreeSet<&String> = entries.iter().flat_map(|entry| &entry.rules).collect();
        table.clients_hash = hash_lines(rules).finalize().into();
        table.entries = entries;
        Ok((table, errors))
    }

    /// Adds the `revoked` entries of an access file, and returns an error for each that is not understood.
    pub(crate) fn revoke(&mut self, text: &str, cluster: &str) -> Vec<String> {
        self.revoked.extend_from(text, cluster, |name| self.clients.contains_key(name))
    }

    /// Equal on nodes with the same rules, whatever the layout of their files. It has 48 bits, so that a gauge holds it.
    pub(super) fn digest(&self) -> u64 {
        let revoked: Vec<String> = self.revoked.lines().collect();
        let hash = hash_lines(&revoked).chain_update(self.clients_hash).finalize();
        hash.iter().take(6).fold(0, |digest, byte| digest << 8 | u64::from(*byte))
    }

    /// Who holds a certificate, which the authority has signed for him.
    ///
    /// # Errors
    ///
    /// [`Refusal::Unidentified`].
    pub(crate) fn of_certificate(
        &self,
        holder: &Holder,
        fingerprint: &str,
    ) -> Result<Arc<Identity>, Refusal> {
        let name = holder.to_string();
        if self.revoked.covers(holder, fingerprint) {
            return Err(Refusal::Unidentified(format!("the certificate of {name} is revoked")));
        }
        match holder {
            // Nodes ask each other on behalf of their callers, whom they have asked already.
            Holder::Node(_) => {
                let groups = vec![Pattern::Prefix(String::new())];
                Ok(Arc::new(Identity::new(
                    holder.clone(),
                    vec![Grant { role: Role::Observer, groups }],
                )))
            }
            Holder::Client(client) => self.clients.get(client).cloned().ok_or_else(|| {
                Refusal::Unidentified(format!("{name} is not in the access file of this node"))
            }),
            Holder::Authority => {
                Err(Refusal::Unidentified("an authority's certificate is no identity".to_owned()))
            }
        }
    }

    /// Whose token it is.
    ///
    /// # Errors
    ///
    /// [`Refusal::Unidentified`].
    pub(crate) fn of_token(&self, token: &[u8]) -> Result<Arc<Identity>, Refusal> {
        self.of_token_hash(&fingerprint(token))
    }

    pub(super) fn of_token_hash(&self, hash: &str) -> Result<Arc<Identity>, Refusal> {
        let name = self.tokens.get(hash);
        if let Some(name) = name
            && self.revoked.covers(&Holder::Client(name.clone()), hash)
        {
            return Err(Refusal::Unidentified(format!("the token of client/{name} is revoked")));
        }
        name.and_then(|name| self.clients.get(name)).cloned().ok_or_else(|| {
            Refusal::Unidentified(
                "the token is not in the access file of this node, or no more".to_owned(),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        revoked = ["node/4"]
        [[client]]
        name = "billing"
        role = "member"
        groups = ["billing", "bill-*"]
        tokens = ["sha256:2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b"]
        [[client]]
        name = "billing"
        role = "observer"
        groups = ["*"]
    "#;

    fn parse(text: &str) -> Table {
        Table::default().reload(text).unwrap().0
    }

    #[test]
    fn role_counts_in_the_groups_that_it_was_given_for() {
        let table = parse(FILE);
        let billing = table.of_certificate(&Holder::Client("billing".to_owned()), "").unwrap();
        let may = |role, group| billing.authorise(role, group).is_ok();
        assert!(may(Role::Member, Some("billing")) && may(Role::Member, Some("bill-7")));
        assert!(!may(Role::Member, Some("billing-2")) && !may(Role::Member, Some("other")));
        assert!(may(Role::Observer, Some("other")) && may(Role::Member, None));
        assert!(!may(Role::Operator, Some("billing")) && !may(Role::Admin, None));
    }

    #[test]
    fn refusal_explains_an_omitted_group() {
        let refusal = parse(FILE).of_token(b"secret").unwrap().authorise(Role::Member, Some(""));
        assert!(refusal.unwrap_err().to_string().contains("the request names none"));
    }

    #[test]
    fn tokens_are_known_by_their_hash_and_revoked_certificates_are_refused() {
        let mut table = parse(FILE);
        assert!(table.revoke(FILE, "test").is_empty());
        assert_eq!(table.of_token(b"secret").unwrap().to_string(), "client/billing");
        assert!(table.of_token(b"Secret").is_err());
        assert!(table.of_certificate(&Holder::Node(3), "").is_ok());
        assert!(table.of_certificate(&Holder::Node(4), "").is_err());
        assert!(table.of_certificate(&Holder::Client("stranger".to_owned()), "").is_err());
    }

    #[test]
    fn invalid_entry_is_skipped_at_first_and_keeps_the_previous_rights_on_a_reload() {
        let other = "[[client]]\nname = 'other'\nrole = 'member'\ngroups = ['*']";
        let previous = parse(FILE);

        for (fields, want) in [
            ("role = 'root'\ngroups = []", "unknown variant `root`"),
            ("role = 'admin'", "groups is missing"),
            ("role = 'admin'\ngroups = '*'", "expected a sequence"),
            ("role = 'admin'\ngroups = ['a/*']", "is no group"),
            ("role = 'admin'\ngroups = ['*']\ntokens = ['x']", "a token is written"),
        ] {
            let text = format!("[[client]]\nname = 'billing'\n{fields}\n{other}");
            let (fresh, errors) = Table::default().reload(&text).unwrap();
            assert!(errors.len() == 1 && errors[0].contains(want), "{errors:?}");
            assert!(errors[0].contains("billing"), "{errors:?}");
            assert_eq!(Vec::from_iter(fresh.clients.keys()), ["other"]);

            let (reloaded, _) = previous.reload(&text).unwrap();
            assert_eq!(reloaded.of_token(b"secret"), previous.of_token(b"secret"));
            assert!(reloaded.clients.contains_key("other"));
            assert_ne!(reloaded.digest(), fresh.digest());
        }
    }

    #[test]
    fn unknown_key_or_syntax_error_refuses_the_file() {
        for text in ["revoke = ['ann']", "[[client]]\nname = 'a'\nrevoke = ['ann']", "[[client]"] {
            assert!(Table::default().reload(text).is_err(), "{text}");
        }
    }
}
