"""The `protect` and `volume cleanup` commands."""
