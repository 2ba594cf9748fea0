"""The RPCs that report, await and control rollouts."""
