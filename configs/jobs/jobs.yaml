# The background jobs of a Django site: at most five calls of a CRM at once, ten a second, and a daily report.
# README.md has the commands for the database, the CRM and the site.
name: jobs
nodes:
  crm: {kind: entities.limit, settings: {at_once: 5, rate: 10/s}}
  enrich: {kind: ./contacts/jobs.py:Enrich, replicas: 2, shards: 4, links: {crm: crm}}
  reports: {kind: ./contacts/jobs.py:Report, shards: 1}
