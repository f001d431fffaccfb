"""Drives a virtual machine with Ganeti's own client, and prints what it has seen: HOST:PORT USER INSTANCE NODE, with the password in PASSWORD."""

import json
import os
import sys

import pycurl
from ganeti.rapi import client

place, user, name, target = sys.argv[1:]
host, port = place.rsplit(":", 1)


def trusting(curl, _logger):
    curl.setopt(pycurl.SSL_VERIFYPEER, False)
    curl.setopt(pycurl.SSL_VERIFYHOST, 0)


rapi = client.GanetiRapiClient(host, int(port), user, os.environ["PASSWORD"], curl_config_fn=trusting)


def ended(job):
    rapi.WaitForJobCompletion(job, period=0.1)
    return rapi.GetJobStatus(job)


def done(job):
    status = ended(job)
    assert status["status"] == "success", status
    return status["opresult"][0]


info = rapi.GetInfo()
done(rapi.ModifyInstance(name, hvparams={"migration_bandwidth": 0, "migration_downtime": 250}))
refused = ended(rapi.ModifyInstance(name, hvparams={"kernel_path": "/etc/shadow"}))
console = rapi.GetInstanceConsole(name)
nodes = [rapi.GetInstance(name)["pnode"]]
done(rapi.MigrateInstance(name, mode="non-live", target_node=target))
nodes.append(rapi.GetInstance(name)["pnode"])
for _, job in done(rapi.EvacuateNode(target, iallocator="hail", mode="all"))["jobs"]:
    done(job)
nodes.append(rapi.GetInstance(name)["pnode"])

print(json.dumps({
    "hypervisors": info["enabled_hypervisors"],
    "usual": [info["hvparams"]["kvm"][key] for key in ("migration_downtime", "use_localtime", "nic_type")],
    "own": rapi.GetInstance(name)["custom_hvparams"],
    "refused": json.dumps(refused["opresult"]),
    "console": [console["kind"], *console["command"][:3]],
    "nodes": nodes,
}))
