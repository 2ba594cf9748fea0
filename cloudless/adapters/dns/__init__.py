"""The coordinator's DNS server: sockets and message encoding (with dnspython).

`core.network.service_discovery` determines the content of the responses. Start reading at `server`.
"""
