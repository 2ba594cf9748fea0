"""The time series behind the graphs of the console."""
