"""Keeps a decoded value or a `before` result, so that each attempt gets an unused one."""

import io
import pickle
from typing import Any, Final

USED: Final = object()
"""Stands for a value that has been taken and has no copy."""

IMMUTABLE = {type(None), bool, int, float, str, bytes}


class Retained:
    """Hands out the value once, and then copies of it as it was at first."""

    __slots__ = "_snapshot", "_unused"

    def __init__(self, value: object, has_copies: bool = True) -> None:
        self._unused = [value]
        self._snapshot = Snapshot(value) if has_copies else None

    def take(self) -> Any:
        try:
            return self._unused.pop()
        except IndexError:
            return self.copy()

    def copy(self) -> Any:
        return self._snapshot.restore() if self._snapshot else USED

    @property
    def problem(self) -> Exception | None:
        """Why the last copy failed."""
        return self._snapshot.problem if self._snapshot else None


class Snapshot:
    """Uses pickle, because ORMs support it and `copy.deepcopy` fires their events."""

    def __init__(self, value: object) -> None:
        self.problem: Exception | None = None
        self._pickled: bytes | None = None
        self._shared = [value] if type(value) in IMMUTABLE else []
        if self._shared:
            return

        output = io.BytesIO()
        try:
            _Pickler(output, self._shared).dump(value)
            self._pickled = output.getvalue()
        except Exception as error:
            self.problem = error.with_traceback(None)

    def restore(self) -> Any:
        if self.problem:
            return USED
        if self._pickled is None:
            return self._shared[0]

        try:
            return _Unpickler(io.BytesIO(self._pickled), self._shared).load()
        except Exception as error:
            self.problem = error.with_traceback(None)
            return USED


class _Pickler(pickle.Pickler):
    """Shares classes, which may be local, and `object()` markers, which have only an identity."""

    def __init__(self, output: io.BytesIO, shared: list[object]) -> None:
        super().__init__(output, pickle.HIGHEST_PROTOCOL)
        self._shared = shared

    def reducer_override(self, value: Any) -> Any:
        if not isinstance(value, type) and type(value) is not object:
            return NotImplemented

        self._shared.append(value)
        return _shared, (len(self._shared) - 1,)


class _Unpickler(pickle.Unpickler):
    def __init__(self, source: io.BytesIO, shared: list[object]) -> None:
        super().__init__(source)
        self._shared = shared

    def find_class(self, module: str, name: str) -> Any:
        if (module, name) == (__name__, _shared.__name__):
            return self._shared.__getitem__
        return super().find_class(module, name)


def _shared(index: int) -> object:
    raise pickle.UnpicklingError("only `_Unpickler` knows the shared objects")
