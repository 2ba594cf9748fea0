"""Decision logic for recovering a cluster from a backup target after all hosts were lost.

A recovery finds only the repositories that the stored state names, so the state is uploaded after each volume backup.

The first host restores the state offline (`state_rewrite`), and sets the flags `recovering`, which stops the scheduler,
and `automation_paused`. The other hosts join as usual. The RPC `CompleteRecovery` then restores the artifacts, writes
ordinary restore requests for the volumes and clears `recovering`.

Except in a drill, the recovered cluster has the certificate authorities of the original cluster, which has the same ID
and may still be running. The CLI therefore signs in with a new context, and recognizes the hosts of an interrupted
recovery by a marker file.
"""
