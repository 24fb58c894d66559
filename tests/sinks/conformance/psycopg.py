"""Runs SQL on one psycopg connection for a test: a line of JSON in, a line of JSON out."""

import json
import sys

import psycopg

# Not as a context: that would commit the open transaction at the end of the input.
connection = psycopg.connect(sys.argv[1], autocommit=True)
for line in sys.stdin:
    sql, rows = json.loads(line)
    try:
        with connection.cursor() as cursor:
            if rows:
                cursor.executemany(sql, rows)
            else:
                cursor.execute(sql)
            answer = {"row": cursor.fetchone() if cursor.description else None}
    except psycopg.Error as error:
        answer = {
            "code": error.sqlstate,
            "message": str(error),
            "detail": error.diag.message_detail,
        }
    print(json.dumps(answer), flush=True)
