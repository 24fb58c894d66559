//! Admin requests that the safe wrapper does not offer.

use std::collections::BTreeSet;
use std::ffi::{CString, c_char};
use std::time::Duration;

use rdkafka::bindings as rd;
use rdkafka::client::{Client, ClientContext};
use rdkafka::types::RDKafkaErrorCode;

use super::{Code, text};

type Response<T> = Result<T, (RDKafkaErrorCode, String)>;

/// What the broker says of one topic.
pub(crate) struct Described {
    pub(crate) name: String,
    /// Id (0 when the broker has none), and for each partition the racks of its replicas, as far as brokers have any.
    pub(crate) outcome: Result<(u128, Vec<BTreeSet<String>>), RDKafkaErrorCode>,
    /// What the ACLs do not allow on the topic.
    pub(crate) denied: Vec<Operation>,
}

/// An operation on a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Read,
    Write,
}

impl Operation {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Read => "READ",
            Self::Write => "WRITE",
        }
    }
}

/// Asks the cluster for ids and partition counts. Blocks up to about `timeout`. Names must differ.
pub(crate) fn describe_topics<C: ClientContext>(
    client: &Client<C>,
    names: &[&str],
    timeout: Duration,
) -> Response<Vec<Described>> {
    let texts: Vec<CString> = names.iter().filter_map(|name| CString::new(*name).ok()).collect();
    let mut pointers: Vec<*const c_char> = texts.iter().map(|text| text.as_ptr()).collect();

    // SAFETY: all arguments are alive during the calls, and librdkafka copies what it keeps. The error and the
    // collection are ours and are destroyed once.
    let send = |options, queue| unsafe {
        let error = rd::rd_kafka_AdminOptions_set_include_authorized_operations(options, 1);
        if !error.is_null() {
            rd::rd_kafka_error_destroy(error);
        }
        let topics =
            rd::rd_kafka_TopicCollection_of_topic_names(pointers.as_mut_ptr(), pointers.len());
        rd::rd_kafka_DescribeTopics(client.native_ptr(), topics, options, queue);
        rd::rd_kafka_TopicCollection_destroy(topics);
    };
    request(
        client,
        rd::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS,
        timeout,
        send,
        read_described,
    )
}

/// Returns the client IDs of a consumer group's members under either group protocol, or `None` if the group does not
/// exist. Unlike listing groups, this needs no ACL on the cluster.
pub(crate) fn describe_group<C: ClientContext>(
    client: &Client<C>,
    name: &str,
    timeout: Duration,
) -> Response<Option<Vec<String>>> {
    let name = CString::new(name)
        .map_err(|error| (RDKafkaErrorCode::InvalidGroupId, error.to_string()))?;
    let mut names = [name.as_ptr()];

    // SAFETY: all arguments are alive during the call, and librdkafka copies what it keeps.
    let send = |options: *mut _, queue| unsafe {
        rd::rd_kafka_DescribeConsumerGroups(
            client.native_ptr(),
            names.as_mut_ptr(),
            1,
            options,
            queue,
        );
    };
    request(
        client,
        rd::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONSUMERGROUPS,
        timeout,
        send,
        read_members,
    )
}

/// Sends an admin request and passes the event with its successful response to `read`.
fn request<C: ClientContext, T>(
    client: &Client<C>,
    operation: rd::rd_kafka_admin_op_t,
    timeout: Duration,
    send: impl FnOnce(*mut rd::rd_kafka_AdminOptions_t, *mut rd::rd_kafka_queue_t),
    read: unsafe fn(*mut rd::rd_kafka_event_t) -> Response<T>,
) -> Response<T> {
    let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    let mut message: [c_char; 256] = [0; 256];

    // SAFETY: the client is alive. Options, queue and event are ours, and each is destroyed once, after its last use.
    unsafe {
        let options = rd::rd_kafka_AdminOptions_new(client.native_ptr(), operation);
        let code = rd::rd_kafka_AdminOptions_set_request_timeout(
            options,
            timeout_ms,
            message.as_mut_ptr(),
            message.len(),
        );
        if code != Code::RD_KAFKA_RESP_ERR_NO_ERROR {
            rd::rd_kafka_AdminOptions_destroy(options);
            return Err((code.into(), text(message.as_ptr())));
        }

        let queue = rd::rd_kafka_queue_new(client.native_ptr());
        send(options, queue);
        rd::rd_kafka_AdminOptions_destroy(options);
        let event = rd::rd_kafka_queue_poll(queue, timeout_ms.saturating_add(500));
        rd::rd_kafka_queue_destroy(queue);
        if event.is_null() {
            return Err((RDKafkaErrorCode::OperationTimedOut, "no response in time".into()));
        }

        let code = rd::rd_kafka_event_error(event);
        let response = if code == Code::RD_KAFKA_RESP_ERR_NO_ERROR {
            read(event)
        } else {
            Err((code.into(), text(rd::rd_kafka_event_error_string(event))))
        };
        rd::rd_kafka_event_destroy(event);
        response
    }
}

/// # Safety
///
/// `event` is alive and holds the result of describing consumer groups.
unsafe fn read_members(event: *mut rd::rd_kafka_event_t) -> Response<Option<Vec<String>>> {
    // SAFETY: everything read here belongs to the event; indexes are below the counts.
    unsafe {
        let result = rd::rd_kafka_event_DescribeConsumerGroups_result(event);
        let mut count = 0;
        let groups = rd::rd_kafka_DescribeConsumerGroups_result_groups(result, &raw mut count);
        if count == 0 {
            return Err((RDKafkaErrorCode::BadMessage, "the response omits the group".into()));
        }
        let group = *groups;

        let error = rd::rd_kafka_ConsumerGroupDescription_error(group);
        if !error.is_null() {
            let code = rd::rd_kafka_error_code(error).into();
            if code == RDKafkaErrorCode::GroupIdNotFound {
                return Ok(None);
            }
            return Err((code, text(rd::rd_kafka_error_string(error))));
        }
        if rd::rd_kafka_ConsumerGroupDescription_state(group)
            == rd::rd_kafka_consumer_group_state_t::RD_KAFKA_CONSUMER_GROUP_STATE_DEAD
        {
            return Ok(None);
        }

        let mut members = Vec::new();
        for index in 0..rd::rd_kafka_ConsumerGroupDescription_member_count(group) {
            let member = rd::rd_kafka_ConsumerGroupDescription_member(group, index);
            members.push(text(rd::rd_kafka_MemberDescription_client_id(member)));
        }
        Ok(Some(members))
    }
}

/// # Safety
///
/// `topic` is alive.
unsafe fn read_denied(topic: *const rd::rd_kafka_TopicDescription_t) -> Vec<Operation> {
    use rd::rd_kafka_AclOperation_t::{
        RD_KAFKA_ACL_OPERATION_DESCRIBE, RD_KAFKA_ACL_OPERATION_READ, RD_KAFKA_ACL_OPERATION_WRITE,
    };

    let mut count = 0;
    // SAFETY: the array belongs to the topic and has `count` elements.
    let allowed = unsafe {
        let operations = rd::rd_kafka_TopicDescription_authorized_operations(topic, &raw mut count);
        if operations.is_null() || count == 0 {
            return Vec::new();
        }
        std::slice::from_raw_parts(operations, count)
    };
    // A broker that describes the topic without listing DESCRIBE does not report ACLs.
    if !allowed.contains(&RD_KAFKA_ACL_OPERATION_DESCRIBE) {
        return Vec::new();
    }

    let all = [
        (Operation::Read, RD_KAFKA_ACL_OPERATION_READ),
        (Operation::Write, RD_KAFKA_ACL_OPERATION_WRITE),
    ];
    all.into_iter()
        .filter(|(_, code)| !allowed.contains(code))
        .map(|(operation, _)| operation)
        .collect()
}

/// # Safety
///
/// `event` is alive.
unsafe fn read_described(event: *mut rd::rd_kafka_event_t) -> Response<Vec<Described>> {
    // SAFETY: everything read here belongs to the event, which the caller keeps alive; nulls are tested.
    unsafe {
        let result = rd::rd_kafka_event_DescribeTopics_result(event);
        if result.is_null() {
            return Err((RDKafkaErrorCode::InvalidType, "unexpected response type".into()));
        }
        let mut count = 0;
        let topics = rd::rd_kafka_DescribeTopics_result_topics(result, &raw mut count);
        let read = |position: usize| {
            let topic = *topics.add(position);
            let error = rd::rd_kafka_TopicDescription_error(topic);
            let code = if error.is_null() {
                Code::RD_KAFKA_RESP_ERR_NO_ERROR
            } else {
                rd::rd_kafka_error_code(error)
            };
            let outcome = if code == Code::RD_KAFKA_RESP_ERR_NO_ERROR {
                Ok((uuid_bits(rd::rd_kafka_TopicDescription_topic_id(topic)), read_racks(topic)))
            } else {
                Err(code.into())
            };
            Described {
                name: text(rd::rd_kafka_TopicDescription_name(topic)),
                outcome,
                denied: read_denied(topic),
            }
        };
        Ok((0..count).map(read).collect())
    }
}

/// Racks of the replicas of each partition, in the order of the partitions.
///
/// # Safety
///
/// `topic` is alive.
unsafe fn read_racks(topic: *const rd::rd_kafka_TopicDescription_t) -> Vec<BTreeSet<String>> {
    // SAFETY: partitions, replicas and texts belong to the topic; the counts are those of the arrays.
    unsafe {
        let mut count = 0;
        let partitions = rd::rd_kafka_TopicDescription_partitions(topic, &raw mut count);
        let mut racks = vec![BTreeSet::new(); count];
        for position in 0..count {
            let partition = *partitions.add(position);
            let index = usize::try_from(rd::rd_kafka_TopicPartitionInfo_partition(partition));
            let Some(racks) = index.ok().and_then(|index| racks.get_mut(index)) else { continue };
            let mut replica_count = 0;
            let replicas =
                rd::rd_kafka_TopicPartitionInfo_replicas(partition, &raw mut replica_count);
            for replica in 0..replica_count {
                let node = *replicas.add(replica);
                // Of a broker that is down only the id is known: the group keeps what it knows.
                if node.is_null() || rd::rd_kafka_Node_host(node).is_null() {
                    return vec![BTreeSet::new(); count];
                }
                racks.insert(text(rd::rd_kafka_Node_rack(node)));
            }
            racks.remove("");
        }
        racks
    }
}

/// # Safety
///
/// `uuid` is null or alive.
unsafe fn uuid_bits(uuid: *const rd::rd_kafka_Uuid_t) -> u128 {
    if uuid.is_null() {
        return 0;
    }
    // SAFETY: by the contract.
    let (most, least) = unsafe {
        (
            rd::rd_kafka_Uuid_most_significant_bits(uuid),
            rd::rd_kafka_Uuid_least_significant_bits(uuid),
        )
    };
    (u128::from(most.cast_unsigned()) << 64) | u128::from(least.cast_unsigned())
}
