"""Serves the page. Any web server for files would do."""

from pathlib import Path

from starlette.staticfiles import StaticFiles

app = StaticFiles(directory=Path(__file__).with_name("static"), html=True)
