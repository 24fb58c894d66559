"""Posts each mail to an HTTP API, without a database.

Create the topic `mails.dead` first. `tenure letters retry mails --all` posts its letters again.
"""

import os
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import tenure

MAILS = os.environ.get("MAILS_TOPIC", "mails")
LETTERS = f"{MAILS}.dead"
INVALID = {400, 422}


def notify(mail: tenure.Message[dict[str, str]]) -> None:
    post(mail.payload, mail.idempotency_key)


def post(body: bytes | None, key: str) -> None:
    headers = {"Idempotency-Key": key, "Content-Type": "application/json"}

    try:
        urlopen(Request(os.environ["API_URL"], body, headers), timeout=10).close()
    except HTTPError as error:
        if error.code in INVALID:
            raise tenure.Reject(f"the API refuses the mail with {error.code}") from error
        raise


if __name__ == "__main__":
    service = tenure.Service.from_env(MAILS, call_deadline="30s", dead_letter_topic=LETTERS)
    service.on(MAILS)(notify)
    service.run()
