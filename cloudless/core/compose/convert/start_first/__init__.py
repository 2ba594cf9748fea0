"""Convert the settings that keep a service available during an update."""
