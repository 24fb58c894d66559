import os
from decimal import Decimal

import tenure
from pydantic import BaseModel
from sqlalchemy.ext.asyncio import AsyncSession

from .database import sessions
from .models import Bill


class Order(BaseModel):
    number: int
    customer: str
    amount: Decimal


service = tenure.Service.from_env("fastapi-billing", database=sessions, call_deadline="1m")


@service.on(os.environ.get("ORDERS_TOPIC", "orders"))
async def bill(message: tenure.Message[Order], session: AsyncSession) -> None:
    order = message.value
    if order.amount < 0:
        raise tenure.Reject("the amount is negative")

    session.add(Bill(order_number=order.number, customer=order.customer, amount=order.amount))
