"""The steps of `node reboot` and `node retire` that need only the API of the cluster."""
