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

// Upgrades a 0.5.0 host whose containers have their ports from pasta. The host has a second address.

const deb = uncompressedPackage();
const [CLUSTER, OTHER] = ["10.88.0.1", "198.51.100.1"];
const SERVER = `image: shop, container_port: 80, command: [httpd, -f, -p, "80", -h, /www], files: { /www/index.html: { text: page } }`;
const MANIFEST = `images: { shop: { file: "oci:layout:1" } }
instances:
  old: { ${SERVER}, volumes: { /data: 1G } }
  user: { ${SERVER}, env: { OLD: { address: old } } }`;
const PASTAS = "pgrep '^pas(ta|st)' || true";

describe.skipIf(deb === "" || (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON) !== null)(
  "containers' ports after an upgrade from 0.5.0",
  () => {
    let hosts: SystemdHosts;
    let directory: string;
    const run = (script: string): Promise<string> => hosts.run("h1", `cd /srv; ${script}`);
    const eventually = (script: string) => expect.poll(() => run(script), { timeout: 90_000, interval: 500 });
    /** Prints the page, or `none`, at each of the host's addresses. */
    const pagesOf = (name: string): string =>
      `port=$(curl -s --unix-socket /run/muster/muster.sock http://localhost/muster/v1/instances/${name} | grep -oP '"port":\\K\\d+')
      for address in ${CLUSTER} ${OTHER} 127.0.0.1; do curl -sm 5 $address:$port || printf none; printf ' '; done`;
    const THROUGH_ADDRESS = "muster instances exec user -- sh -c 'wget -qO- $OLD' </dev/null";

    beforeAll(async () => {
      directory = await mkdtemp("/var/tmp/muster-old-");
      const old = await packReleased(directory, "0.5.0");
      makeOciLayout(directory);
      const script =
        "umoci config --image layout:1 --clear=config.entrypoint --config.stopsignal SIGTERM; tar -cf layout.tar layout";
      execFileSync("sh", ["-ec", script], { cwd: directory });
      hosts = await SystemdHosts.boot(1);
      for (const file of [old, deb, join(directory, "layout.tar")]) await hosts.put("h1", file, "/srv");
      await run(`${ADD_LOOP_DEVICES}
        mkdir -p /etc/muster; touch /etc/muster/allow-{containers,images}
        tar -xf layout.tar; echo '${MANIFEST}' >shop.yaml; dpkg -i ${basename(old)}; muster up
        ip address add ${OTHER}/24 dev host0`);
    });
    afterAll(async () => {
      await hosts?.[Symbol.asyncDispose]();
      await rm(directory, { recursive: true });
    });

    test("stay with pasta while they run", async () => {
      await eventually("muster apply -f shop.yaml").toContain("applied");
      await eventually(THROUGH_ADDRESS).toBe("page");
      const before = await run(PASTAS);
      expect(before).toMatch(/^\d+\n\d+\n$/);
      await run(`apt-get install -y -o Dpkg::Options::=--force-confold ./${basename(deb)}`);
      await eventually("muster instances | grep -c ' running '").toBe("2\n");
      expect([await run(PASTAS), await run(THROUGH_ADDRESS)]).toEqual([before, "page"]);
      expect(await run("muster apply -f shop.yaml")).toContain("nothing to change");
    });

    test("and their volumes are backed up only after an opt-in, without a restart", async () => {
      const before = await run(
        `muster instances exec old -- sh -c 'echo kept >/data/file' </dev/null; ${PASTAS}`,
      );
      await eventually("muster status --json").toContain("backups_lack_older_disks");
      expect(await run("muster instances backups")).toContain("no backups");
      await run("muster instances modify old --backup-every 24");
      await eventually("muster instances backups").toMatch(/old +scheduled .* frozen/);
      expect(await run(PASTAS)).toBe(before);
      await run("muster instances create copy --from old");
      await eventually("muster instances exec copy -- cat /data/file </dev/null").toBe("kept\n");
      await run("muster instances delete copy --yes");
    });

    test("are named by status while their host lacks nftables", async () => {
      await run("mv /usr/sbin/nft .");
      await eventually("muster status || true").toMatch(/could not start (old, user|user, old) again/);
      await run("mv nft /usr/sbin");
      await eventually("muster status || true").not.toContain("could not start");
    });

    test("stay at all addresses after a restart, unlike a new container's", async () => {
      await eventually(`echo 'instances: { new: { ${SERVER}, uses: [old] } }' | muster apply -f -`).toContain(
        "applied",
      );
      await run("muster instances restart old; muster instances restart user");
      await eventually(pagesOf("old")).toBe("page page page ");
      await eventually(pagesOf("new")).toBe("page none none ");
      await eventually(THROUGH_ADDRESS).toBe("page");
      expect(await run(PASTAS)).toBe("");
    });
  },
);
