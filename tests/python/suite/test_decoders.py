"""The built-in JSON decoder, without servers."""

import json
import random
import re
import struct
import sys
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, make_dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple
from uuid import UUID

import pytest
from pydantic import (
    AliasChoices,
    AliasPath,
    BaseModel,
    BeforeValidator,
    Field,
    NaiveDatetime,
    RootModel,
    TypeAdapter,
)
from tenure import Reject
from tenure._decoders import decoder_for
from typing_extensions import TypedDict

CASES = Path(__file__).parents[3] / "consumer-sdk/service/src/json/cases.txt"
LONG = "1.000000000000000001"


def record_of(field_type):
    return make_dataclass("Record", [("v", field_type)])


@dataclass
class Optional:
    v: int | None = None


@dataclass
class A:
    kind: Literal["a"]
    v: float


@dataclass
class B:
    kind: Literal["b"]


@dataclass
class Envelope:
    payload: Optional

    @property
    def v(self):
        return self.payload.v


@dataclass
class EnvelopedTime(Envelope):
    payload: record_of(datetime)


class Event(BaseModel, strict=True):
    at: datetime = Field(alias="v")
    sent: datetime

    @property
    def v(self):
        return [self.at, self.sent]


class Status(Enum):
    CREATED = "CREATED"
    PAID = "PAID"


def number(text):
    return int(text) if text.isdigit() else float(text)


def instants(text):
    return [datetime.fromisoformat(each) for each in text.split()]


# The type, and a function that turns the expected text into a value.
TYPES = {
    "int": (record_of(int), int),
    "wide": (record_of(int), int),
    "float": (record_of(float), float),
    "single": (record_of(float), float),
    "any": (record_of(Any), number),
    "string": (record_of(str), str),
    "money": (record_of(Decimal), Decimal),
    "decimal": (record_of(Decimal), Decimal),
    "time": (record_of(datetime), datetime.fromisoformat),
    "local": (record_of(NaiveDatetime), datetime.fromisoformat),
    "date": (record_of(date), date.fromisoformat),
    "clock": (record_of(time), time.fromisoformat),
    "span": (record_of(timedelta), TypeAdapter(timedelta).validate_python),
    "times": (record_of(list[datetime | None]), instants),
    "dates": (record_of(dict[str, date]), lambda text: {"a/~b": date.fromisoformat(text)}),
    "pairs": (record_of(list[list[datetime]]), lambda text: [instants(text)]),
    "event": (Event, instants),
    "enveloped time": (EnvelopedTime, datetime.fromisoformat),
    "list": (record_of(list[Decimal]), lambda text: [Decimal(each) for each in text.split()]),
    "optional": (Optional, lambda text: None if text == "none" else int(text)),
    "enum": (record_of(Status), Status),
    "bool": (record_of(bool), json.loads),
    "ints": (record_of(list[int]), json.loads),
    "floats": (record_of(list[float]), json.loads),
    "envelope": (Envelope, int),
    "tagged": (Annotated[A | B, Field(discriminator="kind")], float),
}


def unescape(text):
    return re.sub(rb"\\x(..)", lambda found: bytes([int(found[1], 16)]), text.encode())


def notation(value):
    if isinstance(value, datetime):
        return value
    if isinstance(value, list):
        return [notation(each) for each in value]
    return f"Decimal {value:f}" if isinstance(value, Decimal) else repr(value)


@pytest.mark.parametrize(
    "line", [line for line in CASES.read_text("utf-8").splitlines() if line and line[0] != "#"]
)
def test_records_of_real_producers_are_decoded_exactly_or_rejected(line):
    kind, record, *_, expected = line.split(" | ")
    value_type, parse = TYPES[kind]
    record = unescape(record if record[0] in "{\\" else f'{{"v":{record}}}')
    decode = decoder_for(value_type)

    if expected.startswith("!"):
        with pytest.raises(Reject, match=re.escape(expected[1:])):
            decode(record)
    else:
        assert notation(decode(record).v) == notation(parse(unescape(expected).decode()))


class Aliased(BaseModel, strict=True):
    at: datetime
    plain: Decimal = Field(alias="Plain")
    nested: Decimal = Field(validation_alias=AliasChoices("other", AliasPath("a", 1, "b")))


class Last(BaseModel):
    amount: Decimal = Field(validation_alias=AliasPath("history", -1))


class Tree(BaseModel):
    default: Decimal
    children: "list[Tree]" = []


class Pair(NamedTuple):
    name: str
    amount: Decimal


class Totals(TypedDict):
    type: Decimal


class Open(BaseModel, extra="allow"):
    pass


@pytest.mark.parametrize(
    ("value_type", "record"),
    [
        (Decimal, "@"),
        (Decimal | None, " @ "),
        (int | Decimal, "@"),
        (float | Decimal, "@"),
        (Annotated[Decimal, Field(gt=1, strict=True)], "@"),
        (Annotated[Decimal, BeforeValidator(lambda value: value)], "@"),
        (RootModel[list[Decimal]], "[@]"),
        (dict[str, set[Decimal]], '{"": [@]}'),
        (Mapping[str, Sequence[Decimal]], '{"a": [@]}'),
        (deque[Decimal], "[@]"),
        (tuple[str, Decimal], '["1.10", @]'),
        (tuple[Decimal, ...], "[@, @]"),
        (Pair, '["a", @]'),
        (Totals, '{"type": @}'),
        (Tree, '{"default": @, "children": [{"default": @}]}'),
        (Last, '{"history": [0, @]}'),
        (Aliased, '{"at": "2026-01-01T00:00:00Z", "Plain": @, "a": [0, {"b": @}]}'),
    ],
)
def test_decimal_is_exact_wherever_the_type_has_it(value_type, record):
    value = decoder_for(value_type)(record.replace("@", LONG).encode())
    assert repr(value).count(f"Decimal('{LONG}')") == record.count("@")


@pytest.mark.parametrize("value_type", [Any, dict, Open, dict[str, Decimal | str]])
def test_number_that_would_become_a_double_is_rejected(value_type):
    with pytest.raises(Reject, match=f"a: {LONG} would be rounded"):
        decoder_for(value_type)(b'{"a": %b}' % LONG.encode())


@pytest.mark.parametrize("literal", ["21806055002313.062", "21806055002313.063"])
def test_decimal_keeps_either_notation_of_a_double(literal: str) -> None:
    for value_type in Decimal, Annotated[Decimal, BeforeValidator(lambda value: value)]:
        assert str(decoder_for(value_type)(literal.encode())) == literal


def test_validator_still_receives_a_number():
    cents = Annotated[Decimal, BeforeValidator(lambda value: value / 100)]
    assert decoder_for(cents)(b"150.0") == Decimal("1.5")


class Line(BaseModel):
    id: str
    price: Decimal
    weight: float


class Order(BaseModel):
    id: UUID
    at: datetime
    lines: list[Line]


@pytest.mark.parametrize("value_type", [Order, dict])
@pytest.mark.parametrize("framing", ["plain", "confluent", "connect"])
def test_python_visits_no_value_of_an_ordinary_record(value_type: Any, framing: str) -> None:
    line = '{"id": "7c9e6679-7425-40de-944b-e07fc1f04e71", "price": 20.0, "weight": 1.0E-4}'
    at = {"field": "at", "type": "int64", "name": "org.apache.kafka.connect.data.Timestamp"}
    schema = json.dumps({"type": "struct", "fields": [at]})
    decode = decoder_for(value_type)

    def calls_for(line_count: int) -> int:
        lines = ", ".join([line] * line_count)
        order = f'{{"id": "{UUID(int=1)}", "at": 1700000000123, "lines": [{lines}]}}'
        envelope = f'{{"schema": {schema}, "payload": {order}}}'
        record = {"plain": order, "confluent": "\0\0\0\0\7" + order, "connect": envelope}[framing]

        events: list[str] = []
        sys.setprofile(lambda _frame, event, _argument: events.append(event))
        try:
            value = decode(record.encode())
        finally:
            sys.setprofile(None)

        assert repr(value).count("20.0") == line_count
        return len(events)

    # The first call may import a module.
    calls_for(1)
    assert calls_for(1) == calls_for(100)


def test_rejection_names_the_path_of_its_number() -> None:
    record = b'{"a": [{}, [1.50]], "b\\u0021": [1.50, {"c": 2.50, "d": %b}]}' % LONG.encode()
    with pytest.raises(Reject, match=f"JSON: b!: 1: d: {LONG} would be rounded"):
        decoder_for(dict)(record)


def test_envelopes_with_different_schemas_may_alternate() -> None:
    decode = decoder_for(record_of(Decimal))

    for scale, expected in [("2", "19.90"), ("3", "1.990"), ("2", "19.90")]:
        field = {"field": "v", "name": "org.apache.kafka.connect.data.Decimal"}
        schema = {"type": "struct", "fields": [field | {"parameters": {"scale": scale}}]}
        record = json.dumps({"schema": schema, "payload": {"v": "B8Y="}})
        assert str(decode(record.encode()).v) == expected


def test_every_double_arrives_unchanged():
    doubles = struct.unpack("5000d", random.Random(1).randbytes(40_000))
    doubles = [double for double in doubles if double == double]
    for text in [json.dumps(doubles), f"[{','.join(f'{each:.17g}' for each in doubles)}]"]:
        assert decoder_for(list[float])(text.encode()) == doubles
        assert decoder_for(Any)(text.encode()) == doubles


@pytest.mark.parametrize("filler", [b"[", b'\\"', b"1", b"1.0e1", b"{1.50:", b" "])
def test_long_malformed_record_is_rejected(filler):
    for start in [b"[1.50, ", b'[1.50, "', b'{"schema":']:
        with pytest.raises(Reject):
            decoder_for(list[Decimal])(start + filler * 50_000)


def test_summary_of_a_rejection_names_only_declared_fields() -> None:
    class Wallet(BaseModel):
        cards: dict[str, list[int]]

    with pytest.raises(Reject) as rejection:
        decoder_for(Wallet)(b'{"cards": {"4111": [1, "x"]}}')

    summary, _, details = str(rejection.value).partition("; details: ")
    assert summary == "cannot decode JSON at cards.*.1 (int_parsing)"
    assert details.startswith("cards: 4111: 1: ")
