"""Store protected volumes in the Btrfs pool of this node.

The pool's mount outlives the agent. A new or unused volume enters the pool before its task starts. If that fails, the
task starts with an ordinary directory, and the leader retries the conversion and reports the error.
"""
