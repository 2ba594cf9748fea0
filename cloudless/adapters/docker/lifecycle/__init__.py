"""The parts of the Docker executor that find, start and monitor containers, and read their logs."""
