"""What `publish` accepts arrives as the same value. The standard library is the reader."""

import json
import math
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from ipaddress import ip_address
from pathlib import Path
from typing import Annotated, Any, NamedTuple
from uuid import UUID

import psycopg
import pydantic
import pytest
import sqlmodel
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
    PlainSerializer,
    RootModel,
    SecretBytes,
    SecretStr,
    SerializeAsAny,
    computed_field,
    field_serializer,
)
from pydantic.alias_generators import to_camel
from tenure import Message, Service
from tenure.testing import Drill, Published

from world import Database

Publish = Callable[..., Published]


def publishing(handler: Callable[..., None]) -> Service:
    service = Service("billing")
    service.publishes("invoices")
    service.on("orders")(handler)
    return service


@pytest.fixture(scope="module")
def publish() -> Iterator[Publish]:
    """Publishes a record, and returns what the relay would send."""

    def ignore(order: Message[int], tx: psycopg.Connection) -> None: ...

    db, service = Database(), publishing(ignore)
    Drill(db.url).send("orders", 1).run(service)

    def publish(value: object, key: Any = None, headers: Any = None) -> Published:
        service.publish(db.connection, "invoices", key, value, headers=headers)
        key, value, names, values = db.connection.execute(
            "DELETE FROM tenure_outbox"
            " RETURNING record_key, record_value, header_names, header_values"
        ).fetchone()
        return Published("invoices", key, value, list(zip(names, values, strict=True)))

    yield publish
    db.connection.close()


def read(record: Published) -> Any:
    return json.loads(record.value, parse_constant=lambda word: pytest.fail(f"{word} is not JSON"))


@dataclass
class Plain:
    x: Any


class Typed(BaseModel):
    x: float


class Untyped(BaseModel):
    model_config = ConfigDict(extra="allow")

    x: Any = None


class Aliased(BaseModel):
    model_config = ConfigDict(alias_generator=to_camel)

    unit_price: float | None

    @computed_field
    def same_price(self) -> float | None:
        return self.unit_price


@pydantic.dataclasses.dataclass
class Validated:
    x: float = Field(serialization_alias="y")


class Point(NamedTuple):
    x: float


class Refund(Typed):
    reason: str


@dataclass
class Extended(Plain):
    reason: str


class Envelope(BaseModel):
    model: Typed | None = None
    plain: list[Plain] = []
    whole: SerializeAsAny[Typed] | None = None


class Login(BaseModel):
    password: SecretStr


class Lazy(BaseModel):
    x: Iterable[float]


class Level(int, Enum):
    HIGH = 3


NESTINGS: list[tuple[Callable[[float], object], list[str | int]]] = [
    (lambda x: x, []),
    (lambda x: {"a": None, 1: [(x,)]}, ["1", 0, 0]),
    (lambda x: deque([{x}]), [0, 0]),
    (lambda x: {"x": (Typed(x=x) for _ in range(1))}, ["x", 0, "x"]),
    (lambda x: Enum("Bound", {"X": x}).X, []),
    (Point, [0]),
    (Plain, ["x"]),
    (Validated, ["y"]),
    (RootModel[float], []),
    (lambda x: Typed(x=x), ["x"]),
    (lambda x: Untyped(x={"y": Plain(x)}), ["x", "y", "x"]),
    (lambda x: Untyped(extra=x), ["extra"]),
    (lambda x: Aliased(unitPrice=x), ["unitPrice"]),
    (lambda x: Aliased(unitPrice=x), ["samePrice"]),
]


@pytest.mark.parametrize(("nest", "path"), NESTINGS)
def test_float_arrives_even_if_it_is_not_finite(
    publish: Publish, nest: Callable[[float], object], path: list[str | int]
) -> None:
    for number in [math.inf, -math.inf, math.nan, -0.0, 0.1 + 0.2, 5e-324]:
        found = read(publish(nest(number)))
        for step in path:
            found = found[step]
        assert repr(float(found)) == repr(number)


def test_service_reads_the_floats_that_it_publishes(db: Database) -> None:
    def forward(order: Message[list[Typed]], tx: psycopg.Connection) -> None:
        service.publish(tx, "invoices", None, order.value)

    service = publishing(forward)
    record = b'[{"x":"Infinity"},{"x":"-Infinity"},{"x":"NaN"},{"x":1e+300}]'
    [published] = Drill(db.url).send("orders", record).run(service).published
    assert read(published) == json.loads(record)


@pytest.mark.parametrize(
    ("value", "parse"),
    [
        (2**200, int),
        ('\0"\\ü😀\ufffd', str),
        (Decimal("99999999999999.990"), Decimal),
        (Decimal("-Infinity"), Decimal),
        (UUID(int=1), UUID),
        (datetime(2026, 1, 2, 3, 4, 5, 6), datetime.fromisoformat),
        (datetime(1, 1, 1, tzinfo=UTC), datetime.fromisoformat),
        (datetime(2026, 1, 2, tzinfo=timezone(timedelta(minutes=-210))), datetime.fromisoformat),
        (date(2026, 1, 2), date.fromisoformat),
        (time(3, 4, 5, 6, UTC), time.fromisoformat),
        (Level.HIGH, Level),
        (Path("/ü"), Path),
        (ip_address("::1"), ip_address),
        ("ü".encode(), str.encode),
        ({1, 2}, set),
        ({1: None, 2: math.pi}, lambda found: {int(key): each for key, each in found.items()}),
    ],
)
def test_standard_type_arrives(
    publish: Publish, value: object, parse: Callable[[Any], object]
) -> None:
    # The second member makes `publish` rewrite the text.
    for other in [0, math.inf]:
        assert repr(parse(read(publish([value, other]))[0])) == repr(value)


def test_members_keep_their_order(publish: Publish) -> None:
    members = OrderedDict(id=1, ratio=math.inf, type="refund")
    members.move_to_end("type", last=False)
    assert publish(members).value == b'{"type":"refund","id":1,"ratio":"Infinity"}'


def test_model_keeps_its_own_settings_and_serializers(publish: Publish) -> None:
    class Revealed(Login):
        model_config = ConfigDict(ser_json_bytes="hex", ser_json_timedelta="float")

        hidden: SecretStr = Field(SecretStr("hidden"), exclude=True)
        data: bytes = b"\xff"
        wait: timedelta = timedelta(seconds=1.5)

        @field_serializer("password", when_used="json")
        def reveal(self, password: SecretStr) -> str:
            return password.get_secret_value()

    assert read(publish(Revealed(password="s3"))) == {"password": "s3", "data": "ff", "wait": 1.5}

    class Converted(BaseModel):
        price: Annotated[Any, PlainSerializer(float)] = Decimal("Infinity")
        ratio: Annotated[float, PlainSerializer(lambda _: None)] = math.nan

    assert read(publish(Converted())) == {"price": "Infinity", "ratio": None}
    whole = Envelope(whole=Refund(x=1, reason="late"))
    assert read(publish(whole))["whole"] == {"x": 1, "reason": "late"}

    for mode, expected in [
        ("constants", b'[{"x":Infinity},"NaN"]'),
        ("null", b'[{"x":null},"NaN"]'),
    ]:

        class Explicit(Typed):
            model_config = ConfigDict(ser_json_inf_nan=mode)

        assert publish([Explicit(x=math.inf), math.nan]).value == expected


@pytest.mark.parametrize(
    ("value", "problem"),
    [
        (Login(password="s3"), r"value\.password is a secret"),
        ({"a": [SecretBytes(b"s3")]}, r"value\.a\[0\] is a secret"),
        (iter([SecretStr("s3")]), "is a secret"),
        (Envelope(model=Refund(x=1, reason="late")), "would lose reason"),
        (Envelope(plain=[Extended(1, "late")]), "would lose reason"),
        ({1: "a", "1": "b"}, 'two members named "1"'),
        (Untyped(x={UUID(int=1): 1, str(UUID(int=1)): 2}), "two members named"),
        ({None: 1}, "has a key of type NoneType"),
        ({("a,b", "c"): 1}, "has a key of type tuple"),
        (["\ud800"], "surrogate"),
        ({"\ud800": 1}, "surrogate"),
        ([Path("\udcff")], "surrogate"),
        ([b"\xff"], "utf-8"),
        (Lazy(x=[math.inf]), "is an iterator"),
        ([datetime(1900, 1, 1, tzinfo=timezone(timedelta(seconds=1172)))], "convert it to UTC"),
        (object(), "unknown type"),
    ],
)
def test_value_that_would_change_is_refused(publish: Publish, value: object, problem: str) -> None:
    with pytest.raises(Exception, match=problem) as refused:
        publish(value)
    assert "s3" not in str(refused.value)


def test_key_and_headers_arrive_or_are_refused(publish: Publish) -> None:
    keys = [Level.HIGH, -7, "", bytearray(b"\xff"), Enum("Kind", {"A": "a"}, type=str).A]
    assert [publish(1, key).key for key in keys] == [b"3", b"-7", b"", b"\xff", b"a"]
    assert publish(1, headers={"größe": "ü"}).headers == [("größe", "ü".encode())]

    for key, headers in [(True, None), (1.0, None), (None, ["id"]), (None, {"id": 1})]:
        with pytest.raises(TypeError):
            publish(1, key, headers)
    for key, headers in [("\ud800", None), (None, {"\ud800": ""}), (None, {"id": "\ud800"})]:
        with pytest.raises(UnicodeEncodeError):
            publish(1, key, headers)
    with pytest.raises(psycopg.DataError):
        publish(1, headers={"a\0b": ""})


def test_published_record_continues_the_trace_unless_it_names_its_own(db: Database) -> None:
    trace.set_tracer_provider(TracerProvider())
    spans = []

    def bill(order: Message[int], tx: psycopg.Connection) -> None:
        spans.append(trace.get_current_span().get_span_context().span_id)
        service.publish(tx, "invoices", None, 1, headers={"type": "billed"})
        service.publish(tx, "invoices", None, 2, headers={"traceparent": "own"})

    service, trace_id = publishing(bill), "0af7651916cd43dd8448eb211c80319c"
    given = {
        "traceparent": f"00-{trace_id}-b7ad6b7169203331-01".encode(),
        "tracestate": b"vendor=1",
    }
    first, own = Drill(db.url).send("orders", 1, headers=given).run(service).published

    assert dict(first.headers) == {
        "type": b"billed",
        "traceparent": f"00-{trace_id}-{spans[-1]:016x}-01".encode(),
        "tracestate": b"vendor=1",
    }
    assert own.headers == [("traceparent", b"own")]


def test_row_that_a_commit_has_expired_is_refused_until_it_is_refreshed(publish):
    class Team(sqlmodel.SQLModel, table=True):
        id: int | None = sqlmodel.Field(default=None, primary_key=True)
        name: str

    engine = sqlmodel.create_engine("sqlite://")
    Team.metadata.create_all(engine)
    with sqlmodel.Session(engine) as session:
        session.add(team := Team(name="sales"))
        session.commit()
        for value in [team, {"teams": [team]}]:
            with pytest.raises(ValueError, match="has not loaded id, name"):
                publish(value)

        session.refresh(team)
        assert read(publish(team)) == {"id": 1, "name": "sales"}
