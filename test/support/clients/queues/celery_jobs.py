"""Runs a worker, or queues one job: celery_jobs.py URL [FILE]. The job creates the file."""
import pathlib
import sys

import celery

app = celery.Celery(broker=sys.argv[1], backend=sys.argv[1])


@app.task(name="touch")
def touch(path):
    pathlib.Path(path).touch()


if len(sys.argv) > 2:
    touch.delay(sys.argv[2])
else:
    app.worker_main(["worker", "--pool", "solo"])
