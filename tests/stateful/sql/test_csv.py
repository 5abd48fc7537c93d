"""A user's text in CSV becomes no formula, however a spreadsheet splits the file."""

import csv
import io
import random
import shutil
import subprocess
from decimal import Decimal

import pytest

from zactor.stateful.sql.cli_output import csv_lines

PARTS = [*",;\t\r\n\0 |\"'\ufeff", "tea", "=1+1", "-1+1", "+1+1", "@a"]


def written(*rows):
    return "".join(csv_lines(["a", "b"], lambda: rows))


def random_rows(count):
    rng = random.Random(1)
    return [["".join(rng.choices(PARTS, k=rng.randint(1, 5))) for _ in "ab"] for _ in range(count)]


@pytest.mark.parametrize("separator", ",;\t| ")
def test_no_cell_begins_like_a_formula(separator):
    signs = ("=",) if separator in "| " else ("=", "+", "-", "@")
    for row in random_rows(1500):
        text = written(row).replace("\0", "").replace("\ufeff", "")
        cells = [cell for line in csv.reader(io.StringIO(text, newline=""), delimiter=separator) for cell in line]

        assert not any(cell.strip().startswith(signs) for cell in cells), row


def test_only_apostrophes_are_added():
    rows = random_rows(1500)
    _, *read = csv.reader(io.StringIO(written(*rows), newline=""))

    assert repr([[cell.replace("'", "") for cell in row] for row in read]) == repr(
        [[cell.replace("'", "") for cell in row] for row in rows]
    )


@pytest.mark.parametrize("value", ["a - b = c", "a, -b", '{"a":[1,-2],"b":"=c"}', "ada@example.org", -1, Decimal(-2)])
def test_prose_json_and_numbers_stay_as_they_are(value):
    assert "'" not in written([value, None])


@pytest.mark.extra
@pytest.mark.live
@pytest.mark.skipif(not shutil.which("soffice"), reason="needs LibreOffice: apt install libreoffice-calc-nogui")
@pytest.mark.parametrize("separators", ["44", "59", "9", "32", "124", "44/59/9/32"])
def test_libreoffice_finds_no_formula(tmp_path, separators):
    (tmp_path / "rows.csv").write_bytes(("=6*7\r\n" + written(*random_rows(1500))).encode())
    options = f"--infilter=CSV:{separators},34,76,1,,0,false,true,false,false,true,,true"  # it trims, and evaluates
    profile = f"-env:UserInstallation={(tmp_path / 'profile').as_uri()}"

    subprocess.run(
        ["soffice", profile, "--headless", options, "--convert-to", "fods", "rows.csv"], cwd=tmp_path, check=True
    )

    assert (tmp_path / "rows.fods").read_text().count("table:formula=") == 1, "only the first line is a formula"
