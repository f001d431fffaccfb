import { expect } from "vitest";

import { ADMIN } from "#test/support/fleet/agent-processes.ts";

import { LONG } from "./old-cluster.ts";
import type { TestObject } from "./test-object.ts";

/** The objects that are not workloads. */
export const CLUSTER_OBJECTS: readonly TestObject[] = [
  {
    name: "cluster settings",
    since: "0.1.0",
    create: (cluster) => cluster.muster("cluster set --failed-after-ms 600000"),
  },
  { name: "a join token", since: "0.1.0", create: (cluster) => cluster.muster("token create --note spare") },
  {
    name: "a zone",
    since: "0.1.0",
    create: (cluster) => cluster.request("POST", "/api/v1/zone", { name: "empty" }),
  },
  {
    name: "a host that is registered as a node",
    since: "0.1.0",
    until: "0.1.0",
    async create(cluster) {
      const zone = await cluster.request("POST", "/api/v1/zone", { name: "hall" });
      const [{ uuid }] = (await cluster.request("GET", "/api/v1/registry/nodes/new")).data;
      const node = { uuid, zone_id: zone.data.id, uri: `${cluster.hosts[0].address}:3301` };
      await cluster.request("POST", "/api/v1/registry/node", { ...node, user: "shop:a-long-secret" });
    },
  },
  {
    name: "a viewer",
    since: "0.2.0",
    async create(cluster) {
      const file = await cluster.writeFile("password", "a long enough password");
      await cluster.muster(`users create ann --role viewer --new-password-file ${file}`);
    },
  },
  {
    name: "a login token",
    since: "0.3.0",
    create: (cluster) => cluster.muster("users tokens create ann --note script"),
  },
  {
    name: "an empty host group",
    since: "0.2.0",
    create: (cluster) => cluster.muster("groups create spare --tag hall-2"),
  },
  {
    name: "a job filter",
    since: "0.2.0",
    create: (cluster) =>
      cluster.request("POST", "/2/filters", {
        priority: 1,
        predicates: [["opcode", ["=", "OP_ID", "OP_TAGS_SET"]]],
        action: "PAUSE",
      }),
  },
  {
    name: "a job that the filter has paused",
    since: "0.2.0",
    create: (cluster) => cluster.request("PUT", "/2/tags?tag=paused"),
  },
  {
    name: "a disabled service group",
    since: "0.2.0",
    hostSettings: ({ address, apiPort }) => ({
      MUSTER_SERVICES: [{ binary: "api", cluster: "front", check: { tcp: `${address}:${apiPort}` } }],
    }),
    async create(cluster) {
      const list = async () => JSON.stringify(await cluster.request("GET", "/muster/v1/service-clusters"));
      await expect.poll(list, LONG).toContain("front");
      await cluster.muster("services disable front --reason maintenance");
    },
  },
  {
    name: "settings, a host group, a network and a user from the manifest",
    since: "0.4.0",
    manifest: {
      settings: { "database.backup_keep_days": 30 },
      groups: { default: {}, edge: { alloc_policy: "last_resort", settings: { "log.level": "warn" } } },
      hosts: { "host-2": { tags: ["ssd"] } },
      networks: { backend: { subnet: "198.51.100.0/24" } },
      users: { [ADMIN.username]: { role: "admin" }, oncall: { role: "operator" } },
    },
  },
  {
    name: "a deployer",
    since: "0.6.0",
    manifest: {
      users: { pipeline: { role: "deployer", deploys: { scaling_groups: ["web"], tasks: ["mail"] } } },
    },
  },
  {
    name: "images in the registry, one of them with a file and an older version",
    since: "0.4.0",
    manifest: { images: { idle: { command: ["/bin/sleep", "infinity"] } } },
    async create(cluster) {
      for (const version of [1, 2])
        await cluster.muster(
          `images add tool --file ${await cluster.writeFile("tool", `#!/bin/sh\n# ${version}\n`)}`,
        );
    },
  },
  {
    name: "a removed image",
    since: "0.4.0",
    async create(cluster) {
      await cluster.muster("images add former --file " + (await cluster.writeFile("former", "#!/bin/sh\n")));
      await cluster.muster("images remove former");
    },
  },
  {
    name: "a removed image whose files the hosts still keep",
    since: "0.5.0",
    async create(cluster) {
      await cluster.muster(
        `images add retired --file ${await cluster.writeFile("retired", "#!/bin/sh\n# retired\n")}`,
      );
      await cluster.muster("images remove retired");
    },
  },
  {
    // Without systemd, only a trial host runs such images. It kills its workloads when it stops, so it gets none.
    name: "a host that runs the registry's images",
    since: "0.5.0",
    finish: (cluster) => cluster.join({ MUSTER_TRIAL: "on" }),
  },
  {
    name: "a drained host that keeps its workloads",
    since: "0.2.0",
    async finish(cluster) {
      const { name } = cluster.hosts[3];
      await cluster.muster(`instances create stays --image program --memory 128M --on ${name}`);
      await cluster.runJob("PUT", `/2/nodes/${name}/role?force=1`, "drained");
    },
  },
];
