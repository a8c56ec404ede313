"""What the Python checks share. Each folder that needs it has a link to it. It uses only the standard library."""

import signal
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]

# Otherwise a step that runs out of time leaves its daemons and containers behind, with the ports of the next step.
signal.signal(signal.SIGTERM, signal.default_int_handler)
