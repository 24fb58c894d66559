import pytest

from world import Database, Process


def pytest_configure(config):
    config.addinivalue_line("markers", "full: runs only in the full tier")


@pytest.fixture
def db():
    database = Database()
    yield database
    database.connection.close()


@pytest.fixture
def spawn(tmp_path, monkeypatch):
    """Starts processes in an empty directory, and kills them after the test."""
    monkeypatch.chdir(tmp_path)
    processes = []

    def start(*arguments, **variables):
        processes.append(Process(tmp_path / f"{len(processes)}.log", arguments, variables))
        return processes[-1]

    yield start

    for process in processes:
        process.kill()
        process.wait()
        print(process.args, process.output()[-4000:], sep="\n")
