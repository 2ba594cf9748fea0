"""Point the host names of routes to healthy proxy nodes, and publish ACME challenges, in external DNS zones.

Ownership is stored in the zone itself, so it survives a restore. Each name that the cluster manages has a TXT record,
the *owner record*, with the cluster's ID, the time when it claimed the zone, and every value that it has created.
A name and its owner record change in one transaction, on the condition that neither has changed since it was read. A
former leader or a second copy of the cluster therefore cannot empty a name or delete another writer's value.
"""
