"""`zactor fs mount`: the file system as a folder of this computer. Read `filesystem.py` first."""
