# Print the settings of the running server that an upgrade needs. The arguments are the volume's mount paths.
find_server "$@"
log_in
echo '# The settings of the running server.'
list_settings
