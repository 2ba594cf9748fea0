"""Read events, configure notifications and silences, and predict the effects of losing nodes."""
