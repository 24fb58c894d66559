//! Continues a producer's trace, and passes it on to published records.

use opentelemetry::Context;
use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// Makes the span of the W3C headers the parent of `span`. An invalid header is ignored, as the standard requires.
pub(crate) fn continue_trace(span: &Span, traceparent: &str, tracestate: Option<&[u8]>) {
    let Some((trace, parent, flags)) = parse(traceparent) else { return };
    let state = tracestate.and_then(|bytes| str::from_utf8(bytes).ok()?.parse().ok());
    let producer = SpanContext::new(trace, parent, flags, true, state.unwrap_or_default());

    if producer.is_valid() {
        // Fails only if no OpenTelemetry layer records the span.
        drop(span.set_parent(Context::new().with_remote_span_context(producer)));
    }
}

/// The W3C headers of the current span, if it is part of a trace.
pub(crate) fn current_headers() -> Vec<(&'static str, String)> {
    let contexts = [Span::current().context(), Context::current()];
    let spans = contexts.map(|context| context.span().span_context().clone());
    let Some(span) = spans.into_iter().find(SpanContext::is_valid) else { return Vec::new() };

    let (trace, parent, flags) = (span.trace_id(), span.span_id(), span.trace_flags().to_u8());
    let mut headers = vec![
        ("traceparent", format!("00-{trace}-{parent}-{flags:02x}")),
        ("tracestate", span.trace_state().header()),
    ];
    headers.retain(|(_, value)| !value.is_empty());
    headers
}

fn parse(traceparent: &str) -> Option<(TraceId, SpanId, TraceFlags)> {
    let fields: Vec<_> = traceparent.trim().splitn(5, '-').collect();
    let [version, trace, parent, flags, rest @ ..] = fields.as_slice() else { return None };

    let is_hex = |text: &str, length| {
        text.len() == length && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    };
    let is_well_formed =
        is_hex(version, 2) && is_hex(trace, 32) && is_hex(parent, 16) && is_hex(flags, 2);
    // Only a later version may add fields.
    if !is_well_formed || *version == "ff" || (*version == "00" && !rest.is_empty()) {
        return None;
    }

    let flags = TraceFlags::new(u8::from_str_radix(flags, 16).ok()?);
    Some((TraceId::from_hex(trace).ok()?, SpanId::from_hex(parent).ok()?, flags))
}

#[cfg(test)]
#[cfg(feature = "sqlite")]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;
    use tracing_subscriber::prelude::*;

    use super::*;
    use crate::testing::Drill;
    use crate::{Message, Service, Settings, sqlite};

    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

    type Seen = Arc<Mutex<Vec<(u8, String)>>>;

    async fn note(message: Message<u8>, _tx: &mut sqlite::Tx, seen: Seen) -> anyhow::Result<()> {
        let trace = Span::current().context().span().span_context().trace_id();
        seen.lock().push((*message, trace.to_string()));
        Ok(())
    }

    #[tokio::test]
    async fn handler_runs_in_the_trace_of_its_record() {
        // With a single dispatcher, `tracing` disables a call site that another test's thread reaches first.
        let _second = tracing::Dispatch::new(tracing_subscriber::registry());
        let _log =
            tracing_subscriber::registry().with(tracing_opentelemetry::layer()).set_default();
        let seen = Seen::default();
        let service = Service::new(Settings::new("billing").unwrap());

        let drill = Drill::new("sqlite::memory:")
            .send("orders", "", "1")
            .header("traceparent", format!("00-{TRACE}-b7ad6b7169203331-01"))
            .send("orders", "", "2")
            .header("traceparent", format!("00-{TRACE}-b7ad-01"));
        drill.run(service.with_state(Arc::clone(&seen)).on("orders", note)).await.unwrap();

        seen.lock().dedup();
        assert_eq!(*seen.lock(), [(1, TRACE.to_owned()), (2, TraceId::INVALID.to_string())]);
    }
}
