"""Convert the features of Compose networks that depend on the cluster: sharing and static addresses."""
