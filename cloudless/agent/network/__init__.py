"""This node's share of the service network: its kernel's rules, its name server and its proxy.

All three follow the service map, and go on while the agent restarts. Start at `service_network`.
"""
