"""Decide which notifications to send, and format them. Coordinators load this package only if a destination exists."""
