"""Configure the WireGuard tunnel between nodes with `wg`, `ip` and `nft`. All calls block and can raise OSError.

To inspect a node, run `wg show`, `ip rule`, `ip route show table 31900` and `nft list table inet cloudless_tunnel`.
"""
