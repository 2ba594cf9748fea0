"""The work of `cloudless compose`: a project's files on one side, its workloads in a cluster on the other."""
