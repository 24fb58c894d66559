"""The cases of `test_plain_loop.py`. Their handlers know nothing of Tenure but `Reject`."""
