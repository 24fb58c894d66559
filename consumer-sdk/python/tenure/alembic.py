"""Filters that keep Alembic's autogenerate from dropping Tenure's tables."""

__all__ = ["TABLES", "include_name", "include_object"]

TABLES = frozenset(
    {
        "tenure_fence",
        "tenure_fence_done",
        "tenure_fence_leader_epoch",
        "tenure_dead_letter",
        "tenure_deferred",
        "tenure_retried",
        "tenure_schema",
        "tenure_outbox",
        "tenure_outbox_topic",
    }
)
"""The names that the filters exclude, for a filter of your own."""


def include_name(name: str | None, type_: str, parent_names: object) -> bool:
    """Use as `context.configure(..., include_name=tenure.alembic.include_name)`."""
    return not (type_ == "table" and name in TABLES)


def include_object(
    item: object, name: str | None, type_: str, reflected: bool, compare_to: object
) -> bool:
    """The same for `include_object=`, if the project has an `include_name` of its own."""
    return include_name(name, type_, None)
