name: parcels
nodes:
  parcels: {kind: "./parcels.py:Parcel", shards: 2, links: {others: parcels}, stop_timeout: 1s}
  reminder: {kind: "./parcels.py:Reminder"}
