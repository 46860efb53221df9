"""The output of `outboxd dev`, for the tests of both Python projects."""

import os
import time
from pathlib import Path


def event_type(name: str) -> str:
    return f"{name}-{os.environ['RUN']}"


def wait_for(name: str) -> None:
    """The Go test ends a run that waits for too long."""
    while f'"{event_type(name)}"' not in Path(os.environ["EVENTS"]).read_text():
        time.sleep(0.05)
