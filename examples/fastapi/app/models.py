import logging
from decimal import Decimal

from sqlalchemy import event
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

logger = logging.getLogger(__name__)


class Base(DeclarativeBase):
    pass


class Bill(Base):
    __tablename__ = "bill"

    id: Mapped[int] = mapped_column(primary_key=True)
    order_number: Mapped[int]
    customer: Mapped[str]
    amount: Mapped[Decimal]


class OutboxEvent(Base):
    __tablename__ = "outbox_event"

    id: Mapped[int] = mapped_column(primary_key=True)
    order_number: Mapped[int]


@event.listens_for(Session, "before_commit")
def write_outbox(session: Session) -> None:
    numbers = [each.order_number for each in session.new if isinstance(each, Bill)]
    session.add_all(OutboxEvent(order_number=number) for number in numbers)
    session.info.setdefault("billed", []).extend(numbers)


@event.listens_for(Session, "after_commit")
def send_receipts(session: Session) -> None:
    if session.in_nested_transaction():
        return

    for number in session.info.pop("billed", []):
        logger.info("sent the receipt of order %d", number)
