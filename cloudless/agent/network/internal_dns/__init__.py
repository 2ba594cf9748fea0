"""DNS for the tasks on this node.

`server` supervises the name server, and `task_dns` configures name resolution for each task.
"""
