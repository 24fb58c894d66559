"""The Python program of `bench loops` and `bench keys`, which runs until it is killed.

A job imports only the libraries that it uses, because its memory is measured.
"""

import harness

job = harness.connect()
if job.keys:
    import keys

    keys.run(job)
elif job.driver is None:
    import counting

    counting.run(job)
else:
    import storing

    storing.run(job)
