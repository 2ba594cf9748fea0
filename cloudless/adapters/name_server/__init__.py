"""The DNS server that runs on each node. This small process resolves cluster names and forwards all other queries.

The process outlives the agent. `process` and `control_connection` run in the agent. The server's modules run in a
minimal interpreter and avoid large imports such as dnspython and asyncio, which would double the memory usage.
Start reading at `program`.
"""

SOCKET_NAME = "names.sock"
"""The name of the control socket in the agent's data directory."""
IP_PKTINFO = 8
