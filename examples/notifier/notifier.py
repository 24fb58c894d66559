"""Posts each mail to an HTTP API, without a database.

`notifier.py retry` handles the dead letters again, each under the key in its header `tenure-id`.
Create the topic `mails.dead` first, and `dead-again.mails` for the retry.
"""

import os
import sys
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import tenure

MAILS = os.environ.get("MAILS_TOPIC", "mails")
LETTERS = f"{MAILS}.dead"
INVALID = {400, 422}


def notify(mail: tenure.Message[dict[str, str]]) -> None:
    original = mail.header("tenure-id")
    key = original.decode() if original else mail.idempotency_key
    post(mail.payload, key)


def post(body: bytes | None, key: str) -> None:
    headers = {"Idempotency-Key": key, "Content-Type": "application/json"}

    try:
        urlopen(Request(os.environ["API_URL"], body, headers), timeout=10).close()
    except HTTPError as error:
        if error.code in INVALID:
            raise tenure.Reject(f"the API refuses the mail with {error.code}") from error
        raise


def create_service(group: str, topic: str, **settings: str | int) -> tenure.Service:
    service = tenure.Service.from_env(group, call_deadline="30s", **settings)
    service.on(topic)(notify)
    return service


if __name__ == "__main__":
    if sys.argv[1:] == ["retry"]:
        # Letters that are still invalid follow each other here, and must not stop the others.
        create_service(
            f"{MAILS}-retry",
            LETTERS,
            dead_letter_topic=f"dead-again.{MAILS}",
            dead_letters_in_a_row=1_000_000,
        ).run()
    else:
        create_service(MAILS, MAILS, dead_letter_topic=LETTERS).run()
