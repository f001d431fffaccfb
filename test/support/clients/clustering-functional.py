"""Runs openstacksdk's own functional tests of clusters against agents, and the like for nodes, policies, receivers and actions.

Arguments: a user, then URL and certificate of each agent; OS_PASSWORD is the password. Each test logs in at the next agent as at Keystone, and all run
at once. What the original finds of other services (flavor, image, network) is given.
"""
import concurrent.futures
import itertools
import os
import sys
import types
import unittest
import uuid

import openstack
import requests

USER, *REST = sys.argv[1:]
AGENTS = itertools.cycle(list(zip(REST[::2], REST[1::2])))
WAIT_S = 60


class Functional(unittest.TestCase):
    """Has what openstacksdk's own base class has."""

    def setUp(self):
        super().setUp()
        self.url, self.cacert = next(AGENTS)
        self.conn = openstack.connection.Connection(
            auth_type="v3password",
            auth={
                "auth_url": self.url + "/v3",
                "username": USER,
                "password": os.environ["OS_PASSWORD"],
                "user_domain_name": "Default",
            },
            cacert=self.cacert,
            clustering_default_microversion="1.14",
        )
        self.flavor = types.SimpleNamespace(name="m1.nano")
        self.image = types.SimpleNamespace(name="nothing")
        self._wait_for_timeout = WAIT_S

    def getUniqueString(self):
        return "sdk-" + uuid.uuid4().hex

    def require_service(self, name):
        self.assertTrue(self.conn.has_service(name))


def stand_in(name, **content):
    module = types.ModuleType(name)
    module.__dict__.update(content)
    sys.modules[name] = module


NETWORK = types.SimpleNamespace(id="private")
stand_in("openstack.tests.functional.base", BaseFunctionalTest=Functional)
stand_in(
    "openstack.tests.functional.network.v2.test_network",
    create_network=lambda *_: (NETWORK, NETWORK),
    delete_network=lambda *_: None,
)
from openstack.tests.functional.clustering.test_cluster import TestCluster  # noqa: E402


class TestOthers(Functional):
    def setUp(self):
        super().setUp()
        self.api = self.conn.clustering
        spec = {"type": "muster.instance", "version": "1.0", "properties": {"system": "nothing", "memory": 1}}
        self.profile = self.api.create_profile(name=self.getUniqueString(), spec=spec)

    def done(self, action):
        """The action, which must have come to a good end."""
        action = self.api.get_action(action["action"] if isinstance(action, dict) else action)
        return self.api.wait_for_status(action, "SUCCEEDED", ["FAILED", "CANCELLED"], interval=0.2, wait=WAIT_S)

    def active(self, thing):
        return self.api.wait_for_status(thing, "ACTIVE", ["ERROR"], interval=0.2, wait=WAIT_S)

    def test_nodes(self):
        made = self.api.create_node(name=self.getUniqueString(), profile_id=self.profile.id, role="master")
        node = self.active(made)
        self.assertEqual(self.api.find_node(node.name).id, node.id)
        self.assertEqual(self.api.get_node(node.id, details=True).details["status"], "ACTIVE")
        self.done(self.api.check_node(node))
        self.done(self.api.recover_node(node, operation="REBOOT"))
        self.done(self.api.perform_operation_on_node(node, "reboot", type="SOFT"))
        self.api.update_node(node, role="slave")
        self.assertEqual([one.role for one in self.api.nodes(name=node.name)], ["slave"])
        self.api.delete_node(node.id)
        self.api.wait_for_delete(node, interval=0.2, wait=WAIT_S)

    def test_policies_receivers_and_actions(self):
        cluster = self.active(
            self.api.create_cluster(name=self.getUniqueString(), profile_id=self.profile.id, desired_capacity=1)
        )
        spec = {"type": "senlin.policy.deletion", "version": "1.1", "properties": {"criteria": "OLDEST_FIRST"}}
        policy = self.api.create_policy(name=self.getUniqueString(), spec=spec)
        policy = self.api.update_policy(policy, name=self.getUniqueString())
        self.assertEqual(self.api.find_policy(policy.name).id, policy.id)
        self.done(self.api.attach_policy_to_cluster(cluster, policy.id, enabled=True))
        self.done(self.api.update_cluster_policy(cluster, policy.id, enabled=False))
        self.assertFalse(self.api.get_cluster_policy(policy.id, cluster.id).is_enabled)

        receiver = self.api.create_receiver(
            name=self.getUniqueString(), type="webhook", cluster_id=cluster.id, action="CLUSTER_SCALE_OUT"
        )
        receiver = self.api.update_receiver(receiver, params={"count": "2"})
        called = requests.post(receiver.channel["alarm_url"], verify=self.cacert, timeout=WAIT_S)
        self.assertEqual(called.status_code, 202)
        action = self.done(called.json()["action"])
        self.assertEqual((action.action, action.target_id), ("CLUSTER_SCALE_OUT", cluster.id))
        self.assertIn(action.id, [one.id for one in self.api.actions(target=cluster.id)])
        self.assertEqual(len(list(self.api.cluster_policies(cluster))), 1)
        self.assertEqual(len(list(self.api.nodes(cluster_id=cluster.id))), 3)
        self.assertTrue(list(self.api.events(cluster_id=cluster.id)))

        self.api.delete_receiver(receiver)
        self.done(self.api.detach_policy_from_cluster(cluster, policy.id))
        self.api.delete_policy(policy)
        self.api.delete_cluster(cluster.id)
        self.api.wait_for_delete(cluster, interval=0.2, wait=WAIT_S)
        self.api.delete_profile(self.profile)


def run(test):
    result = unittest.TestResult()
    test.run(result)
    return [(str(one), text) for one, text in result.errors + result.failures]


loader = unittest.defaultTestLoader
tests = [test for case in (TestCluster, TestOthers) for test in loader.loadTestsFromTestCase(case)]
with concurrent.futures.ThreadPoolExecutor(len(tests)) as pool:
    broken = [one for found in pool.map(run, tests) for one in found]
for name, text in broken:
    print(name, text, sep="\n", file=sys.stderr)
print(len(tests) - len(broken), "of", len(tests), "passed")
sys.exit(1 if broken else 0)
