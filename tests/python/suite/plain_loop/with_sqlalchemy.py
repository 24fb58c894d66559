"""SQLAlchemy's sessions, their events, and a library that is built on them."""

import logging
from contextlib import contextmanager, suppress
from functools import partial

from psycopg.conninfo import conninfo_to_dict
from sqlalchemy import create_engine, event, insert, text, update
from sqlalchemy.orm import (
    DeclarativeBase,
    Mapped,
    Session,
    configure_mappers,
    mapped_column,
    sessionmaker,
)
from sqlalchemy_continuum import make_versioned
from tenure import Message, Reject

from .case import ACCOUNTS, COUNT, Application, Case


class VersionedSession(Session):
    pass


make_versioned(session=VersionedSession, user_cls=None)


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "accounts"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int]


class Bill(Base):
    __tablename__ = "bills"
    id: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)


class Audit(Base):
    __tablename__ = "audit"
    bill: Mapped[int] = mapped_column(primary_key=True)
    step: Mapped[str] = mapped_column(primary_key=True)


class Customer(Base):
    __tablename__ = "customers"
    __versioned__ = {}  # noqa: RUF012
    name: Mapped[str] = mapped_column(primary_key=True)
    cents: Mapped[int]


configure_mappers()


def on_session(library, listen=lambda _: None, kind=Session, **fields):
    def define(handle):
        def handler(event: Message[dict], tx: Session):
            handle(event.value, tx)

        @contextmanager
        def application(db):
            arguments = conninfo_to_dict(db.url)
            engine = create_engine(f"postgresql+{library}://", connect_args=arguments)
            Base.metadata.create_all(engine)
            listen(sessions := sessionmaker(engine, class_=kind))

            def loop(events):
                for each in events:
                    with suppress(Reject), sessions() as session:
                        handle(each, session)
                        session.commit()

            yield Application(loop, handler, {"database": sessions})
            engine.dispose()

        return Case(application, **fields)

    return define


def audit_steps(sessions):
    @event.listens_for(sessions, "after_begin")
    def count_beginnings(session, transaction, connection):
        count = "concat(current_setting('app.begun', true), '+')"
        connection.execute(text(f"SELECT set_config('app.begun', {count}, true)"))

    @event.listens_for(sessions, "before_flush")
    def note_flush(session, *_):
        bills = [each for each in session.new if isinstance(each, Bill)]
        session.add_all(Audit(bill=each.id, step="flushed") for each in bills)

    @event.listens_for(sessions, "before_commit")
    def note_commit(session):
        begun = session.scalar(text("SELECT current_setting('app.begun')"))
        session.add(Audit(bill=session.info["bill"], step=f"begun {begun}"))

    @event.listens_for(sessions, "after_commit")
    def note_outcome(session):
        with sessions.kw["bind"].begin() as connection:
            connection.execute(insert(Audit), {"bill": session.info["bill"], "step": "committed"})


@on_session("psycopg", audit_steps, counts={"public.audit": 3 * (COUNT - 2)})
def session_events_fire_once_for_each_record(event, session):
    session.info["bill"] = event["id"]
    session.add(Bill(id=event["id"]))
    if event["id"] % 17 == 16:
        raise Reject("invalid")


TENANTS = "".join(
    f"CREATE SCHEMA {name}; CREATE TABLE {name}.bills (id int PRIMARY KEY);"
    for name in ("acme", "globex")
)
on_tenants = partial(
    on_session,
    "psycopg",
    schema=TENANTS,
    counts={"acme.bills": 24, "globex.bills": 12, "public.bills": 12},
)


def bill_tenant(event, session):
    if event["tenant"]:
        session.connection(execution_options={"schema_translate_map": {None: event["tenant"]}})
    session.add(Bill(id=event["id"]))


options_of_the_first_use_select_a_schema = on_tenants()(bill_tenant)
options_do_not_reach_the_next_record_of_a_shared_transaction = on_tenants(shares=True)(bill_tenant)


@on_tenants(counts={"acme.bills": COUNT, "globex.bills": COUNT, "public.bills": COUNT})
def options_end_with_each_commit_of_the_handler(event, session):
    for tenant in "acme", "globex", None:
        bill_tenant(event | {"tenant": tenant}, session)
        session.commit()
        session.expunge_all()


def select_schema_at_begin(sessions):
    @event.listens_for(sessions, "after_begin")
    def select_schema(session, transaction, connection):
        connection.execute(text(f"SET LOCAL search_path = {session.info.get('tenant', 'public')}"))


@on_tenants(select_schema_at_begin)
def after_begin_follows_the_setup_of_the_handler(event, session):
    session.info["tenant"] = event["tenant"] or "public"
    session.add(Bill(id=event["id"]))


@on_session(
    "psycopg",
    kind=VersionedSession,
    volatile=("id", "issued_at", "transaction_id", "end_transaction_id"),
    counts={"public.customers_version": COUNT, "public.transaction": COUNT},
)
def continuum_stores_a_version_for_each_record(event, session):
    customer = session.get(Customer, event["customer"])
    session.add(customer := customer or Customer(name=event["customer"], cents=0))
    customer.cents += event["cents"]


@on_session("psycopg2", schema=ACCOUNTS, counts={"public.bills": COUNT})
def errors_around_begin_nested_are_logged_and_ignored(event, session):
    try:
        with session.begin_nested():
            session.add(Bill(id=event["id"]))
            account = update(Account).filter_by(id=event["account"])
            session.execute(account.values(balance=Account.balance + event["cents"]))
    except Exception as error:
        logging.error("could not book: %s", error)


@on_session(
    "psycopg", schema=ACCOUNTS, settings={"one_at_a_time": True}, counts={"public.accounts": 5}
)
def unlocked_read_and_write_run_one_at_a_time(event, session):
    session.get(Account, event["account"]).balance += event["cents"]
