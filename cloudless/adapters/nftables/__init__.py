"""The kernel's packet path: nftables, tracked flows, links and routes, and the firewalls that share it with us.

Everything here blocks, acts on the caller's network namespace, and raises OSError.
"""
