"""Keeps pydantic from changing a number.

pydantic parses every literal with a fraction or an exponent as a double. Where that would lose
digits, the literal is rewritten in a notation that pydantic reads exactly, or rejected.
"""

import math
import re
from decimal import Decimal, InvalidOperation

from .shape import Shape
from .text import NUMBER, InvalidRecord, Path, replace_values

_NUMBER = re.compile(NUMBER)
# A word that starts like a number. A leading set, unlike a lookbehind, lets the search skip text.
_NUMERIC_WORD = re.compile(rb"[-0-9](?<![\w.+-].)[\w.+-]*+")

# Searching a text of character classes is several times faster than a regular expression.
_CLASSES = bytes.maketrans(b'123456789.+-E]}" \t\r\n', b"000000000000e,,,,,,,")
_LONG = b"0" * 16
_LONG_RUN = re.compile(_LONG + rb"0*+")
_EXPONENT = re.compile(rb"0e00*+(?![^,])")
_TRAILING_ZERO = re.compile(rb"\.\d++(?<=0)(?![^\s,\]}])")

# Python's limit for converting an integer to text.
_INTEGER_DIGITS_MAX = 4300


class ExactNumbers:
    def __init__(self, shape: Shape) -> None:
        self._shape = shape
        self._has_decimal = shape.contains("decimal")
        self._has_float = shape.contains("float")

    def protect(self, text: bytes) -> bytes:
        """Returns a text from which pydantic reads each number unchanged."""
        classes = text.translate(_CLASSES)
        if _EXPONENT.search(classes) or (self._has_decimal and _TRAILING_ZERO.search(text)):
            words = _NUMERIC_WORD.findall(text)
        elif _LONG in classes:
            # Many records have a long timestamp or ID. Their short numbers need no check.
            words = [text[run.start() : run.end()] for run in _LONG_RUN.finditer(classes)]
        else:
            return text

        literals = filter(_NUMBER.fullmatch, words)
        return text if all(map(self._is_safe, literals)) else replace_values(text, self._replace)

    def _is_safe(self, literal: bytes) -> bool:
        """Whether every field of the type reads the literal unchanged."""
        if _is_integer(literal):
            return len(literal) < len(_LONG) or not self._has_float
        if b"e" in literal or literal.endswith(b".0"):
            return False
        return repr(float(literal)).encode() == literal

    def _replace(self, path: Path, token: bytes) -> bytes:
        literal = token.strip(b'"')
        if not _NUMBER.fullmatch(literal) or self._is_safe(literal):
            return token

        shape = self._shape.at(path)
        try:
            if literal == token:
                return _rewrite(literal.decode(), shape).encode()
            if "float" in shape.kinds and not shape.kinds & {"int", "decimal", "str", "any"}:
                _check_float(literal.decode())
            return token
        except InvalidRecord as error:
            problem = str(error)
        except InvalidOperation:
            problem = "is out of range for its field"

        shown = literal[:60].decode() + ("..." if len(literal) > 60 else "")
        raise InvalidRecord(": ".join([*map(str, path), f"{shown} {problem}"]))


def _rewrite(literal: str, shape: Shape) -> str:
    kinds = shape.kinds
    if _is_integer(literal.encode()) and ("float" not in kinds or kinds & {"int", "any"}):
        return literal

    if "decimal" in kinds:
        return _for_decimal(literal, shape)
    if "float" in kinds:
        _check_float(literal)
        # pydantic 2.7 refuses an integer of more than 64 bits as a float.
        return f"{literal}.0" if _is_integer(literal.encode()) else literal
    if "any" in kinds:
        _check_untyped(literal)
        return literal
    return _for_integer(literal) if "int" in kinds else literal


def _for_decimal(literal: str, shape: Shape) -> str:
    # In quotes, it could select another member of a union, or surprise a validator.
    is_shared = shape.is_preprocessed or shape.kinds & {"float", "str", "any"}
    if is_shared and Decimal(repr(float(literal))) == Decimal(literal):
        return literal

    if shape.kinds & {"str", "any"}:
        raise InvalidRecord(
            "would be rounded to a double: remove str and Any from the type of its field"
        )
    return f'"{literal}"'


def _for_integer(literal: str) -> str:
    number = Decimal(literal)
    if number != number.to_integral_value():
        if float(literal).is_integer():
            raise InvalidRecord("is not an integer")
        return literal

    if abs(float(literal)) < 2**53:
        return literal
    if number.adjusted() >= _INTEGER_DIGITS_MAX:
        raise InvalidRecord("is out of range for its field")
    return str(int(number))


def _check_float(literal: str) -> None:
    _check_range(literal)
    if _is_integer(literal.encode()) and not _is_double(literal):
        raise InvalidRecord("would be rounded to a float: declare its field as int or Decimal")


def _check_untyped(literal: str) -> None:
    _check_range(literal)
    if not _is_double(literal):
        raise InvalidRecord("would be rounded to a double: declare its field as Decimal or float")


def _check_range(literal: str) -> None:
    double = float(literal)
    if math.isinf(double) or (double == 0 and Decimal(literal) != 0):
        raise InvalidRecord("is out of range for its field")


def _is_integer(literal: bytes) -> bool:
    return literal.lstrip(b"-").isdigit()


def _is_double(literal: str) -> bool:
    """Whether a producer can have written the literal for a double."""
    mantissa, _, exponent = literal.lower().partition("e")
    digit_count = max(len(mantissa.replace(".", "").strip("-0")), 1)
    double = float(literal)

    # Before version 19, Java can be one off in the last digit of a large double.
    if exponent and digit_count == 17 and abs(double) >= 1e19:
        return True
    return Decimal(literal) in (Decimal(repr(double)), Decimal(f"{double:.{digit_count - 1}e}"))
