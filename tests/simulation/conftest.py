"""Shared setup of the simulation tests."""

import gc

import pytest


@pytest.fixture(scope="module", autouse=True)
def _freeze_heap():
    """Each seed ends with a full garbage collection, which would also visit the objects of all earlier tests."""
    gc.collect()
    gc.freeze()
