"""The local mode, as an application's own test uses it."""

import psycopg
import pytest
import tenure

from world import Topic, free_address, running


def billing(topic, db, **settings):
    """Nothing listens at the address of its coordinator."""
    settings = topic.settings(database=db.url, coordinators=free_address(), **settings)
    service = tenure.Service(topic.name, **settings)

    @service.on(topic.name)
    def bill(cents: tenure.Message[int], tx: psycopg.Connection):
        tx.execute("INSERT INTO bills VALUES (%s)", [cents.value])

    return service


def test_each_service_continues_where_the_last_one_stopped(db):
    topic = Topic(2)
    db.sql("CREATE TABLE bills (cents int)")

    for count in 2, 4:
        with running(billing(topic, db, local=True)):
            topic.produce([count - 1, count])
            db.has_committed(count)

    assert db.column("SELECT cents FROM bills ORDER BY 1") == [1, 2, 3, 4]


def test_mode_is_no_fallback_but_the_error_names_it(db):
    service = billing(Topic(), db, startup_timeout="1s")

    with pytest.raises(tenure.Error, match=r"coordinators=.*tenure serve --dev.*local=True"):
        service.run()
