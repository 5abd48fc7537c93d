"""The kind `entities.limit`. `zactor/durability/permits/README.md` has the design of both sides."""
