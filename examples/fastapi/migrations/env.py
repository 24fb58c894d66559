import asyncio

import tenure.alembic
from alembic import context
from app.database import engine
from app.models import Base
from sqlalchemy import Connection


def run_migrations(connection: Connection) -> None:
    context.configure(
        connection=connection,
        target_metadata=Base.metadata,
        include_name=tenure.alembic.include_name,
    )

    with context.begin_transaction():
        context.run_migrations()


async def main() -> None:
    async with engine.connect() as connection:
        await connection.run_sync(run_migrations)
    await engine.dispose()


asyncio.run(main())
