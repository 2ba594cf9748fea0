"""Execute the actions of the task state machine: start, stop, report and remove a task."""
