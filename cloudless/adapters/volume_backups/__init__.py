"""Copy volumes consistently, freeze their writers, and run commands on restored data in a sandbox."""
