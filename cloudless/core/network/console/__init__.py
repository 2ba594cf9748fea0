"""Decision logic for publishing the web console at a host name."""
