"""`python -m tests.harness.sim`: see `command`, which worker processes can import too."""

import sys

from tests.harness.sim.command import main

if __name__ == "__main__":
    sys.exit(main())
