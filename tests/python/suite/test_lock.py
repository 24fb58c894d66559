import os
import signal
import sys

import pytest
import tenure

from world import TIMEOUT, cli, free_address, request

SUSPENDED_HOLDER = """
import signal, tenure
with tenure.lock("suspended", lease_ttl="3s") as lease:
    print(f"epoch {lease.epoch}", flush=True)
    signal.raise_signal(signal.SIGSTOP)
    print(f"held: {lease.held}", flush=True)
"""


@pytest.fixture(autouse=True)
def coordinator(monkeypatch):
    monkeypatch.setenv("TENURE_COORDINATORS", request("coordinator"))


def test_lock_excludes_others_until_its_block_ends(spawn):
    with pytest.raises(KeyError), tenure.lock("report") as first:
        with pytest.raises(TimeoutError), tenure.lock("report", timeout=2):
            pass
        command = spawn(os.environ["TENURE_BIN"], "lock", "report", "--wait-ms=0", "--", "true")
        assert command.wait(TIMEOUT) == 75

        with tenure.lock("other", timeout=TIMEOUT) as other:
            assert first.held and other.held
        raise KeyError

    with tenure.lock("report", timeout=TIMEOUT) as second:
        assert second.epoch > first.epoch
        assert not first.held


def test_suspended_holder_notices_the_loss(spawn):
    holder = spawn(sys.executable, "-c", SUSPENDED_HOLDER)
    holder.prints("epoch ")

    with tenure.lock("suspended", timeout=TIMEOUT) as lease:
        assert lease.epoch > int(holder.output().split()[-1])
        holder.send_signal(signal.SIGCONT)
        holder.prints("held: False")
        holder.prints("LockLost")
        lease.check()


def test_evicted_holder_does_not_acquire_the_lock_again():
    with pytest.raises(tenure.LockLost, match="evicted"), tenure.lock("evicted") as lease:
        assert not lease.wait_lost(0.1)
        cli(f"evict locks {lease.holder} --reason test")
        assert lease.wait_lost(TIMEOUT)

        with tenure.lock("evicted", timeout=TIMEOUT):
            assert not lease.held


def test_invalid_name_and_unreachable_coordinator_are_errors():
    with pytest.raises(tenure.Error, match="invalid lock name"), tenure.lock("a b"):
        pass

    unreachable = tenure.lock(
        "a", timeout=TIMEOUT, coordinators=free_address(), startup_timeout="0s"
    )
    with pytest.raises(tenure.Error, match="TENURE_COORDINATORS"), unreachable:
        pass
