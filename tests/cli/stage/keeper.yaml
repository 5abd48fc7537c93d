name: keeper
peer_timeout: 60s
nodes:
  keeper: {kind: ./keeper.py:Keeper, restart: {backoff: 1ms..1ms, limit: 100 in 60s}}
