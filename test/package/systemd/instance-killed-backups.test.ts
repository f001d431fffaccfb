import { execFileSync } from "node:child_process";
import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { makeOciLayout, OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";

import { SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { uncompressedPackage } from "./package-setup.ts";

// Kills and stalls each process of a backup while it holds a workload's pause, under the installed package.

const deb = uncompressedPackage();
const LONG = { timeout: 90_000, interval: 500 };
/** The first word lets pgrep find the writer. */
const writer = (name: string, file: string) => [
  "sh",
  "-c",
  `: writer-${name}; while :; do echo x >${file}; usleep 20000 2>&- || sleep 0.02; done`,
];
const MANIFEST = {
  images: { script: { command: writer("program", "count") } },
  instances: {
    container: {
      image: "shop",
      entrypoint: writer("container", "/data/count"),
      volumes: { "/data": "1G" },
      stop_timeout_s: 1,
      backup_interval_h: 0,
    },
    program: { image: "script", disks: ["1G"], backup_interval_h: 0 },
  },
};
/** Each script runs during the pause, while the agent is stopped so that the pause lasts. */
const FAULTS = {
  "the pause's process is killed": "kill -KILL $pause; kill -CONT $agent",
  "the pause's unit is killed": "systemctl kill --signal=KILL $unit; kill -CONT $agent",
  "the pause's unit stalls": "systemctl kill --signal=STOP $unit; kill -CONT $agent",
  "the agent stalls": ":",
  "the agent, the root helper and the pause are killed":
    "systemctl kill --signal=KILL $unit 'muster-privileged@*'; kill -KILL $agent",
};

describe.skipIf(deb === "" || (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON) !== null)("a killed backup", () => {
  let hosts: SystemdHosts;
  const run = async (script: string): Promise<string> => (await hosts.run("h1", script)).trim();
  const countBackups = async (name: string): Promise<number> =>
    JSON.parse(await run(`muster instances backups ${name} --json`)).backups.length;

  beforeAll(async () => {
    await using directory = await mkdtempDisposable(join(tmpdir(), "muster-killed-"));
    makeOciLayout(directory.path);
    execFileSync("skopeo", ["copy", "--quiet", "oci:layout:1", "oci-archive:shop.tar"], {
      cwd: directory.path,
    });
    hosts = await SystemdHosts.boot(1);
    for (const file of [deb, join(directory.path, "shop.tar")]) await hosts.put("h1", file, "/srv");
    await run(`mkdir -p /etc/muster; touch /etc/muster/allow-{containers,images}; ${ADD_LOOP_DEVICES}
      apt-get install -y /srv/${basename(deb)}; muster up
      muster images add shop --kind container --file /srv/shop.tar
      cat >/srv/m.json <<'END'\n${JSON.stringify(MANIFEST)}\nEND\nmuster apply -f /srv/m.json`);
  });
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  describe.each(["container", "program"])("of a %s", (name) => {
    test.each(Object.entries(FAULTS))("lets it write again if %s", async (what, fault) => {
      const before = await countBackups(name);
      const [seconds, ...result] = (
        await run(`
        within() { end=$((SECONDS + $1)); until eval "$2"; do [ $SECONDS -lt $end ] || { echo "never: $2"; exit 1; }; done; }
        agent=$(systemctl show --value --property=MainPID muster)
        writer=$(pgrep --oldest --full '^[^ ]*sh -c : writer-${name}')
        trap 'kill -CONT $agent || true' EXIT
        writes() { grep ^syscw /proc/$writer/io; }
        is_paused() { count=$(writes); sleep 0.3; grep -q '^State:.[DT]' /proc/$writer/status && [ "$count" = "$(writes)" ]; }
        muster instances snapshot ${name} >/srv/result 2>&1 &
        within 20 'pause=$(pgrep --full "^/usr/lib/muster/node [^ ]*pause-writes")'
        kill -STOP $agent
        unit=$(ps -o unit= $pause)
        within 20 is_paused
        ${fault}
        began=$SECONDS
        within 15 '[ "$count" != "$(writes)" ]'
        kill -CONT $agent 2>/dev/null || true
        echo $((SECONDS - began)); wait; cat /srv/result`)
      ).split("\n");
      console.log(`${name}, ${what}: writes again after ${seconds} s`);
      if (what.startsWith("the agent,")) {
        // The restarted agent repeats the job's task, with a pause of its own.
        await expect.poll(() => countBackups(name).catch(() => 0), LONG).toBe(before + 1);
        return;
      }
      expect(result.join()).toContain("cannot take the snapshot");
      expect(await countBackups(name)).toBe(before);
    });

    test("the next backup succeeds, and leaves no process behind", async () => {
      expect(await run(`muster instances snapshot ${name}`)).toContain("writes paused for");
      await expect.poll(() => run("pgrep --count --full '(pause|resume)-write[s]' || true"), LONG).toBe("0");
    });

    test("its deletion takes a final backup", async () => {
      await run(`muster instances modify ${name} --backup-every 24; muster instances delete ${name} --force`);
      expect(await run(`muster instances backups ${name}`)).toMatch(/scheduled .* stopped/);
    });
  });
});
