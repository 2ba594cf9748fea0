"""How the service map is made: coordinators `derive` its `entries` from the state, and agents do their `assembly`."""
