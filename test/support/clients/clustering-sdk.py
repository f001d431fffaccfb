"""Calls openstacksdk's clustering proxy: one JSON line in, `[method, args, kwargs]`; one out, what it gave, or `{"error": …}`."""
import json
import sys

import openstack

url, username, password = sys.argv[1:4]
cloud = openstack.connection.Connection(
    auth_type="http_basic",
    auth={"username": username, "password": password, "endpoint": url},
    clustering_endpoint_override=url,
    clustering_default_microversion="1.14",
)


def plain(value):
    if hasattr(value, "to_dict"):
        return value.to_dict()
    if hasattr(value, "__next__") or isinstance(value, list):
        return [plain(one) for one in value]
    return value


for line in sys.stdin:
    method, args, options = json.loads(line)
    try:
        answer = plain(getattr(cloud.clustering, method)(*args, **options))
    except Exception as error:  # pylint: disable=broad-except
        answer = {"error": type(error).__name__, "message": str(error)}
    print(json.dumps(answer, default=str), flush=True)
