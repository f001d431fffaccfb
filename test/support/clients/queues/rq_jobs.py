"""Runs a worker, or queues one job: rq_jobs.py URL [FILE]. The job creates the file."""
import sys

import redis
import rq

connection = redis.Redis.from_url(sys.argv[1])
queue = rq.Queue("rq", connection=connection)
if len(sys.argv) > 2:
    queue.enqueue("os.mknod", sys.argv[2])
else:
    rq.Worker([queue], connection=connection).work()
