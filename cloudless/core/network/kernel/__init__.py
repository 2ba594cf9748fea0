"""What a node's kernel makes of the service map: service addresses, published ports and closed ports.

`host` is what is known of the node, `forwards` decides where connections go, `ruleset` says that in nftables' words,
and `table` makes one transaction of it.
"""
