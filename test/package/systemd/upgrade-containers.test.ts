import { execFileSync } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { basename, join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { makeOciLayout, OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";

import { SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { packReleased } from "./old-package.ts";
import { uncompressedPackage } from "./package-setup.ts";

const deb = uncompressedPackage();
const MANIFEST = `images: { shop: { file: "oci:layout:1" } }
instances: { diskless: { image: shop }, rooted: { image: shop, disks: [1G] } }`;
const PIDS = "systemctl show --value --property=MainPID 'muster-instance-*' | grep . | sort";
const inBoth = (script: string): string =>
  `for name in diskless rooted; do muster instances exec $name -- sh -c '${script}' </dev/null; done`;

describe.skipIf(deb === "" || (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON) !== null)(
  "containers after an upgrade from 0.6.0",
  () => {
    let hosts: SystemdHosts;
    let directory: string;
    const run = (script: string): Promise<string> => hosts.run("h1", `cd /srv; ${script}`);
    const eventually = (script: string) => expect.poll(() => run(script), { timeout: 90_000, interval: 500 });

    beforeAll(async () => {
      directory = await mkdtemp("/var/tmp/muster-old-");
      const old = await packReleased(directory);
      makeOciLayout(directory);
      const script = `umoci config --image layout:1 --config.user 0 --tag 1
        umoci config --image layout:1 --config.env MODE=next --tag 2; tar -cf layout.tar layout`;
      execFileSync("sh", ["-ec", script], { cwd: directory });
      hosts = await SystemdHosts.boot(1);
      for (const file of [old, deb, join(directory, "layout.tar")]) await hosts.put("h1", file, "/srv");
      await run(`${ADD_LOOP_DEVICES}
        mkdir -p /etc/muster; touch /etc/muster/allow-{containers,images}
        tar -xf layout.tar; echo '${MANIFEST}' >shop.yaml; dpkg -i ${basename(old)}; muster up`);
    });
    afterAll(async () => {
      await hosts?.[Symbol.asyncDispose]();
      await rm(directory, { recursive: true });
    });

    test("keep running", async () => {
      await eventually("muster apply -f shop.yaml").toContain("applied");
      await eventually(inBoth("echo kept >/note")).toBe("");
      const before = await run(PIDS);
      await run(`apt-get install -y -o Dpkg::Options::=--force-confold ./${basename(deb)}`);
      await eventually("muster instances | grep -c ' running '").toBe("2\n");
      expect(await run(PIDS)).toBe(before);
    });

    test("keep their files through a restart", async () => {
      await run("muster instances restart diskless; muster instances restart rooted");
      await eventually(inBoth("cat /note")).toBe("kept\nkept\n");
    });

    test("keep their image's version, from which new containers start", async () => {
      expect(await run("muster apply -f shop.yaml")).toContain("nothing to change");
      await run("muster instances create new --image shop");
      await eventually("muster instances exec new -- ls /old </dev/null").toBe("new\n");
    });

    test("take a new image", async () => {
      await eventually("muster images add probe --file oci:layout:2 --json").toContain("blobs");
      await run("sed -i s/layout:1/layout:2/ shop.yaml; muster apply -f shop.yaml --force");
      await eventually(inBoth("echo $MODE")).toBe("next\nnext\n");
    });
  },
);
