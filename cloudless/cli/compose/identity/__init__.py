"""Record where a project was deployed from, and protect it from other projects with the same name."""
