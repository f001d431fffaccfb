# The same with redis-py.
import sys
import time

from redis.exceptions import RedisError
from redis.sentinel import Sentinel

sentinels, name, username, password = sys.argv[1:]
places = [(at.split(":")[0], int(at.split(":")[1])) for at in sentinels.split(",")]
client = Sentinel(places, socket_timeout=1).master_for(name, username=username, password=password)
n = 0
while True:
    n += 1
    try:
        client.set("redis-py", n)
        print(round(time.time() * 1000), flush=True)
    except RedisError:
        pass
    time.sleep(0.005)
