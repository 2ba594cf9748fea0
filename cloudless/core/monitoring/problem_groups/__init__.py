"""Group, order and silence the problems. The status, the console and notifications share this grouping."""
