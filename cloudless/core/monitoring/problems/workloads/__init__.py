"""The evidence on which the problems of workloads are based, and the links between these problems."""
