"""Move a project and its data between Docker Compose on this machine and the cluster.

`takeover` implements `up --take-over`, and `hand_back` implements `down --hand-back`. A hand-back leaves a record in
the cluster until the project returns. `core.compose.hand_back.phases` states what each command does in the meantime.
"""
