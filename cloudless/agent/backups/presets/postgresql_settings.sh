# Print the settings of the running server that an upgrade needs. The arguments are the volume's mount paths.
find_server "$@"
log_in
list_settings
