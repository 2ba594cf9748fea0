"""The secrets and configuration files of a container: `writing` sets their permissions, `accounts` resolves names."""

from cloudless.adapters.docker.given_files.writing import write_given_files

__all__ = ["write_given_files"]
