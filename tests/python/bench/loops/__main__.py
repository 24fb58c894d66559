"""The Python program of `bench loops`, which runs until it is killed.

A job imports only the libraries that it uses, because its memory is measured.
"""

import harness

job = harness.connect()
if job.driver is None:
    import counting

    counting.run(job)
else:
    import storing

    storing.run(job)
