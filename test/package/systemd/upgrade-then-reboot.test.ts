import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { onTestFinished, test } from "vitest";

import { SystemdHosts } from "./hosts.ts";
import { rebootUnderLoad } from "./maintenance-checks.ts";
import { MaintenanceCluster } from "./maintenance-cluster.ts";
import { packReleased } from "./old-package.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { NAMES } from "./wait-for-members.ts";

const deb = uncompressedPackage();

test.skipIf(deb === "")(
  "a host with workloads and peers from 0.6.0 reboots without failing a request, and can be downgraded",
  async () => {
    await using directory = await mkdtempDisposable(join(tmpdir(), "muster-old-"));
    const hosts = await SystemdHosts.boot(NAMES.length);
    const cluster = new MaintenanceCluster(hosts);
    onTestFinished(async ({ task }) => {
      if (task.result?.state === "fail") await cluster.printJournals();
      await hosts[Symbol.asyncDispose]();
    });
    const old = await packReleased(directory.path);
    await cluster.install(old);
    await hosts.put("h2", deb, "/srv");
    await hosts.run("h2", `apt-get install -y -o Dpkg::Options::=--force-confold /srv/${basename(deb)}`);
    await cluster.untilRecovered();
    await cluster.moveRoles("h2", { shop: "h2", ledger: "h2" });
    await rebootUnderLoad(cluster, "h2");

    await hosts.run(
      "h2",
      `apt-get install -y --allow-downgrades -o Dpkg::Options::=--force-confold /srv/${basename(old)}
       muster --version | grep -x 0.6.0`,
    );
    await cluster.untilRecovered();
  },
);
