# Make the dump script that follows stop after its checks, and print any obstacle.
reports_obstacles=yes
start_dump() { exit 0; }

