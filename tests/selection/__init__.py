"""Decide which system tests a run includes. `tests/plugins/selection.py` applies the decision to pytest.

The decisions depend only on the files and the history of a commit, so every machine selects the same tests.
"""
