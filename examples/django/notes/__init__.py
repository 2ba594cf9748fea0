"""A Django application that stores notes and processes them in the background."""
