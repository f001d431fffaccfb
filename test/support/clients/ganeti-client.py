"""Ganeti's own client, asked from outside: a line [method, arguments, named arguments] in, a line with its result or error out."""

import json
import sys

from ganeti.rapi import client

host, port, user, password = sys.argv[1:]
rapi = client.GanetiRapiClient(host, port=int(port), username=user, password=password)
for line in sys.stdin:
    method, args, named = json.loads(line)
    try:
        said = {"result": getattr(rapi, method)(*args, **named)}
    except client.GanetiApiError as error:
        said = {"error": str(error), "code": error.code}
    print(json.dumps(said), flush=True)
