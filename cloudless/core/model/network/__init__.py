"""The records of DNS zones and of faults in the service network."""
