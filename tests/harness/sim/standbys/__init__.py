"""Simulate protected volumes with production coordinators and agents, on simulated pools and watchdogs."""
