"""The records of DNS zones, encryption, maintenance pages and faults in the service network."""
