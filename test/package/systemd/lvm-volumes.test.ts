import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";

import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";

import { mentioned, printed } from "#test/support/manual/doc-commands.ts";

import { SystemdHosts } from "./hosts.ts";
import { uncompressedPackage } from "./package-setup.ts";

// Tests real LVM volumes on two loop devices with the packaged agent, which may not run LVM tools itself.

const deb = uncompressedPackage();
const VOLUME_BYTES = 64 * 1024 * 1024;
const ALLOW_MAINTENANCE = "echo guests >>/etc/muster/allow-lvm-maintenance";

describe.skipIf(deb === "" || !existsSync("/dev/loop-control"))(
  "LVM volumes with the installed package",
  () => {
    let directory: string;
    /** Loop device paths, which are the same inside the test host. */
    const devices: string[] = [];
    let hosts: SystemdHosts;
    /** Runs a storage job through the Ganeti API and returns its result. */
    const runStorageJob = async (path: string, method = "GET"): Promise<unknown> => {
      const output = await hosts.run(
        "h1",
        `curl="curl -s --unix-socket /run/muster/muster.sock http://muster/2"
       id=$($curl/nodes/h1/storage${path} -X ${method})
       until $curl/jobs/$id | grep -E '"status": ?"(success|error)"'; do sleep 0.1; done`,
      );
      return (JSON.parse(output) as { readonly opresult: unknown }).opresult;
    };
    const groups = () => runStorageJob("?storage_type=lvm-vg\\&output_fields=name,free");

    beforeAll(async () => {
      directory = mkdtempSync("/var/tmp/muster-volumes-");
      for (const name of ["one", "two"]) {
        writeFileSync(join(directory, name), "");
        truncateSync(join(directory, name), VOLUME_BYTES);
        const loopDevice = execFileSync("losetup", ["--find", "--show", join(directory, name)], {
          encoding: "utf8",
        });
        devices.push(loopDevice.trim());
      }
      hosts = await SystemdHosts.boot(1);
      await hosts.put("h1", deb, "/srv");
      await hosts.run("h1", `apt-get install -y /srv/${basename(deb)}; muster up`);
    });
    beforeEach(async () => {
      await hosts.run(
        "h1",
        `rm -f /etc/muster/allow-volume-groups /etc/muster/allow-lvm-maintenance ${devices.join(" ")}
       for device in ${devices.join(" ")}; do mknod $device b 7 \${device#/dev/loop}; wipefs --all $device; done
       ${printed("VM-DISKS", "apt-get install", { "/dev/sdb": devices.join(" ") })}`,
      );
    });
    afterAll(async () => {
      await hosts?.[Symbol.asyncDispose]();
      for (const device of devices) execFileSync("losetup", ["--detach", device]);
      rmSync(directory, { recursive: true });
    });

    test("can be listed and marked non-allocatable", async () => {
      expect(await groups()).toEqual([[["guests", 120]]]);
      await runStorageJob(`/modify?storage_type=lvm-pv\\&name=${devices[0]}\\&allocatable=0`, "PUT");
      const volumes = await runStorageJob("?storage_type=lvm-pv\\&output_fields=name,allocatable");
      // LVM sorts by name, so loop14 comes before loop4.
      expect(volumes).toEqual([devices.toSorted().map((name) => [name, name !== devices[0]])]);
    });

    test("can be enabled for instances as described in the manual", async () => {
      expect(await hosts.run("h1", printed("VM-DISKS", "muster config set"))).toMatch(
        /allowed for new instances: .*plain/,
      );
      expect(await hosts.run("h1", "muster config get volume_group")).toMatch(/guests +cluster/);
      await hosts.run("h1", `echo '{"volume_group": "guests"}' >/etc/muster/muster.json`);
      // Root has granted all permissions, so the check can fail only if the kernel lacks device-mapper.
      const checked = await hosts.run("h1", `${mentioned("muster config check")} 2>&1 || true`);
      expect(checked).toMatch(/the settings are valid|device.mapper/);
    });

    test("cannot be modified in a volume group that root has not allowed", async () => {
      await hosts.run("h1", "rm /etc/muster/allow-volume-groups");
      for (const path of [
        `/modify?storage_type=lvm-pv\\&name=${devices[0]}\\&allocatable=1`,
        "/repair?storage_type=lvm-vg\\&name=guests",
      ])
        expect(JSON.stringify(await runStorageJob(path, "PUT"))).toContain(ALLOW_MAINTENANCE);
    });

    test("are repaired when a disk is lost", async () => {
      await hosts.run("h1", `rm /etc/muster/allow-volume-groups ${devices[1]}; ${ALLOW_MAINTENANCE}`);
      await runStorageJob("/repair?storage_type=lvm-vg\\&name=guests", "PUT");
      expect(await groups()).toEqual([[["guests", 60]]]);
    });

    test("report LVM's error message on failure", async () => {
      const output = await runStorageJob("/repair?storage_type=lvm-vg\\&name=none-such", "PUT");
      expect(JSON.stringify(output)).toContain(`Volume group \\"none-such\\" not found`);
    });
  },
);
