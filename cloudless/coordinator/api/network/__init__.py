"""NetworkService: the settings of the service network, and how workloads are reached."""
