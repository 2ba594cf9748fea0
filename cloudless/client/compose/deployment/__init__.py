"""The inputs of a deployment, which `up`, `plan`, `run` and the hand-back share.

`prepare_deployment` reads them once, and changes nothing. It returns the `Invocation`, through which a command reaches
the cluster and the user, and the `PreparedProject` with its `ClusterFacts`. Those two are never modified: a step that
changes the conversion returns a new `PreparedProject`.
"""
