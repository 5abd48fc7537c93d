"""The side of a durable node in a SQL query. `zactor/clients/sql/README.md` has the design."""
