"""Names inside the cluster: what a node's name server answers, and how its tasks are set up to ask.

Start at `table`.
"""
