"""Reconcile the local copy of a writable folder with the files that tasks have written to its volume."""
