"""Detects gevent and eventlet, whose threads all stop while one of them waits for Rust."""

import sys

from ._native import Error


def refuse_green_threads() -> None:
    gevent = sys.modules.get("gevent.monkey")
    if gevent and gevent.is_module_patched("threading"):
        raise _refusal("gevent", "patch_all")

    eventlet = sys.modules.get("eventlet.patcher")
    if eventlet and eventlet.is_monkey_patched("thread"):
        raise _refusal("eventlet", "monkey_patch")


def _refusal(library: str, function: str) -> Error:
    return Error(
        f"{library} has replaced Python's threads, so the service would hang: "
        f"run it in a process that does not call {function}()"
    )
