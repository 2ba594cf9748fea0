"""A node's name server: a small process that outlives the agent, answers from a table and forwards the rest.

`process` is the agent's side. All else runs in a bare interpreter and imports little, not even dnspython or asyncio,
which would more than double its memory. Start at `program`.
"""
