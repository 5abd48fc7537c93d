"""The usual work of real clients with their default settings: `python clients.py NAME` in an empty folder."""

from __future__ import annotations

import importlib
import io
import os
import subprocess
import sys
from pathlib import Path

load = importlib.import_module  # the environment of the other tests has none of these packages

LARGE = os.urandom(20 << 20)
COLUMNS = {"number": list(range(20_000)), "part": ["a", "b c"] * 10_000}


def boto3() -> None:
    s3 = load("boto3").resource("s3")
    bucket, back = s3.create_bucket(Bucket="boto"), io.BytesIO()
    bucket.upload_fileobj(io.BytesIO(LARGE), "a/large")
    bucket.copy({"Bucket": "boto", "Key": "a/large"}, "b/copy")
    bucket.download_fileobj("b/copy", back)
    assert back.getvalue() == LARGE
    assert [each.key for each in bucket.objects.all()] == ["a/large", "b/copy"]
    bucket.objects.delete()
    bucket.delete()


def pandas() -> None:
    tables, files = load("pandas"), load("s3fs").S3FileSystem()
    files.mkdir("pandas")
    frame = tables.DataFrame(COLUMNS)
    frame.to_csv("s3://pandas/a/t.csv", index=False)
    frame.to_parquet("pandas/a/t.parquet", filesystem=files)
    files.copy("pandas/a", "pandas/b", recursive=True)
    assert tables.read_csv("s3://pandas/b/t.csv").equals(frame)
    assert tables.read_parquet("pandas/b/t.parquet", filesystem=files).equals(frame)
    files.rm("pandas", recursive=True)


def pyarrow() -> None:
    files, sets = (
        load("pyarrow.fs").S3FileSystem(
            endpoint_override=os.environ["AWS_ENDPOINT_URL"], allow_bucket_creation=True, allow_bucket_deletion=True
        ),
        load("pyarrow.dataset"),
    )
    how = {"filesystem": files, "format": "parquet", "partitioning": ["part"]}
    sets.write_dataset(load("pyarrow").table(COLUMNS), "arrow/set", **how)
    assert sets.dataset("arrow/set", **how).to_table().sort_by("number").to_pydict() == COLUMNS
    with files.open_output_stream("arrow/large") as file:
        file.write(LARGE)
    files.move("arrow/large", "arrow/moved")
    assert files.open_input_file("arrow/moved").read() == LARGE
    files.delete_dir("arrow")


def pyiceberg() -> None:
    bucket, rows = load("boto3").resource("s3").create_bucket(Bucket="ice"), load("pyarrow").table(COLUMNS)
    where = {"s3.endpoint": os.environ["AWS_ENDPOINT_URL"], "s3.region": "us-east-1"}
    catalog = load("pyiceberg.catalog.sql").SqlCatalog(
        "t", uri="sqlite:///:memory:", warehouse="s3://ice/house", **where
    )
    catalog.create_namespace("n")
    table = catalog.create_table("n.t", rows.schema)
    table.append(rows)
    table.append(rows)
    table.delete("number >= 100")
    assert len(table.scan().to_arrow()) == 200
    catalog.purge_table("n.t")
    bucket.objects.delete()
    bucket.delete()


def _shell(script: str) -> None:
    Path("tree/a b").mkdir(parents=True, exist_ok=True)
    for size in (0, 1, 70_000, len(LARGE)):
        Path(f"tree/a b/é+{size}").write_bytes(LARGE[:size])
    subprocess.run(["sh", "-ec", f"{script}; diff -r tree back; rm -r back"], check=True, stdout=sys.stderr)


def rclone() -> None:
    _shell(
        "rclone sync --s3-upload-cutoff 6M tree :s3:clone/a; rclone move :s3:clone/a :s3:clone/b; "
        "rclone check tree :s3:clone/b; rclone sync :s3:clone/b back; rclone cleanup :s3:clone; rclone purge :s3:clone"
    )


def aws() -> None:
    _shell(
        "aws s3 mb s3://aws; aws s3 sync tree s3://aws/a; aws s3 mv --recursive s3://aws/a s3://aws/b; "
        "aws s3 sync s3://aws/b back; aws s3 rb --force s3://aws"
    )


def javascript() -> None:
    subprocess.run(["node", Path(__file__).with_name("client.cjs")], check=True, stdout=sys.stderr)


def java() -> None:
    s3, at = load("boto3").client("s3"), {"Bucket": "java", "Key": "a b"}
    s3.create_bucket(Bucket="java")
    urls = [s3.generate_presigned_url(call, at) for call in ("put_object", "get_object")]
    subprocess.run(["java", Path(__file__).with_name("Client.java"), *urls], check=True, stdout=sys.stderr)


if __name__ == "__main__":
    while True:
        globals()[sys.argv[1]]()
        Path("warm").touch()
        if Path("enough").exists():
            break
