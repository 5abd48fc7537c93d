"""The vocabulary of background jobs: `Limit` says how many steps may run, and `Cron` says when a timer fires."""
