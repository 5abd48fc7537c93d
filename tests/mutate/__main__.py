"""The program of `bin/mutate`."""

import sys

from tests.mutate.command import main

sys.exit(main(sys.argv[1:]))
