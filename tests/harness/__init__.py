"""Test harnesses: fakes, builders, the simulator, the load generator and the soak test. They are not shipped."""
