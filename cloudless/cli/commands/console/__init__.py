"""The `console` commands, which open the web console, publish it and manage who can sign in."""
