"""Store and search the requests that this node's proxy has logged.

New requests stay in memory for up to an hour, because Caddy's file has them too. They are then written to a log archive
of their own, together with the position in Caddy's file at which a restarted agent continues.

Each request has a sequence number, which is the position of a cursor. It increases even if the clock steps back, and a
restarted agent assigns the same numbers again.
"""
