"""python_api.py VARIABLE...: prints one line for each fact about `tenure` that programs rely on."""

import dataclasses
import inspect
import pkgutil
import sys
from collections.abc import Callable, Iterator
from typing import Any

import tenure
import tenure.alembic
import tenure.django.management.commands
import tenure.django.migrations
import tenure.testing


def describe(name: str, item: Any) -> Iterator[str]:
    yield name
    if inspect.isclass(item):
        yield from describe_class(name, item)
    elif inspect.isroutine(item):
        yield f"{name} is {'async' if inspect.iscoroutinefunction(item) else 'sync'}"
        yield from describe_parameters(name, item)


def describe_class(name: str, kind: type) -> Iterator[str]:
    if issubclass(kind, BaseException):
        yield from (f"{name} extends {base.__name__}" for base in kind.__mro__[1:-1])
        return

    yield from describe_parameters(name, kind)
    fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else ()
    for member in {*dir(kind), *(field.name for field in fields)}:
        if not member.startswith("_"):
            yield from describe(f"{name}.{member}", getattr(kind, member, None))


def describe_parameters(name: str, function: Callable[..., object]) -> Iterator[str]:
    parameters = inspect.signature(function).parameters.values()
    for position, each in enumerate(each for each in parameters if each.name != "self"):
        if each.name.startswith("_"):
            continue
        if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
            yield f"{name} takes {each.kind.description} arguments"
            continue

        if each.kind != each.KEYWORD_ONLY:
            yield f"{name} takes {each.name} at position {position}"
        if each.kind != each.POSITIONAL_ONLY:
            yield f"{name} takes {each.name}="
        if each.default is each.empty:
            yield f"{name} requires {each.name}"


def describe_setting(variable: str) -> Iterator[str]:
    keyword = variable.removeprefix("TENURE_").lower()
    for name, create in [
        ("Service", tenure.Service),
        ("Service.from_env", tenure.Service.from_env),
    ]:
        try:
            create("group", **{keyword: None})
        except TypeError:
            continue
        yield f"tenure.{name} takes {keyword}="


def inventory(variables: list[str]) -> Iterator[str]:
    for module in (tenure, tenure.alembic, tenure.testing):
        for name in module.__all__:
            yield from describe(f"{module.__name__}.{name}", getattr(module, name))
    yield from (f"tenure.django.{name}" for name in tenure.django.__all__)
    for package in (tenure.django.management.commands, tenure.django.migrations):
        for each in pkgutil.iter_modules(package.__path__):
            yield f"{package.__name__}.{each.name}"
    for variable in variables:
        yield from describe_setting(variable)


print(*sorted(set(inventory(sys.argv[1:]))), sep="\n")
