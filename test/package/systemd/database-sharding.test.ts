import { execFileSync } from "node:child_process";
import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { expect, test } from "vitest";

import { runShardingLifeCycle } from "#test/support/sharding/life-cycle.ts";
import { declaredNodes, referenceOperator } from "#test/support/sharding/operators.ts";
import { exampleApplication, NO_VSHARD, VSHARD } from "#test/support/sharding/vshard.ts";

import { SystemdHosts } from "./hosts.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";

const deb = uncompressedPackage();

/** A database with its own start command, which must get a lease watchdog inside its systemd unit too. */
const CUSTOM = {
  engine: "tarantool",
  name: "custom",
  work_dir: "/var/lib/muster/custom",
  listen: "127.0.0.1:3400",
  command: ["tarantool", "/srv/start.lua"],
};

test.skipIf(deb === "")(
  "the orchestrator API runs a sharded cluster that loses no write",
  async ({ skip }) => {
    skip(VSHARD === null, NO_VSHARD);
    await using scratch = await mkdtempDisposable(join(tmpdir(), "muster-vshard-"));
    const archive = join(scratch.path, "vshard.tar");
    execFileSync("tar", ["-cf", archive, "-C", VSHARD ?? "", "vshard"]);
    await using hosts = await SystemdHosts.boot(NAMES.length);
    const members = NAMES.map((name, i) => ({ name, address: `10.88.0.${i + 1}` }));
    for (const { name, address } of members) {
      for (const file of [deb, archive]) await hosts.put(name, file, "/srv");
      const settings = { engines: [...declaredNodes(address, "/var/lib/muster"), CUSTOM] };
      await hosts.run(
        name,
        `mkdir -p /etc/muster /usr/local/share/tarantool; tar -xf /srv/vshard.tar -C /usr/local/share/tarantool
       echo "require('console').listen('unix/:./admin.sock') require('fiber').sleep(math.huge)" >/srv/start.lua
       echo '${JSON.stringify(settings)}' >/etc/muster/muster.json
       apt-get install -y -o Dpkg::Options::=--force-confold /srv/${basename(deb)}`,
      );
    }
    const joins = [...(await hosts.run("h1", "muster up")).matchAll(/^sudo (muster join .*)$/gm)];
    for (const [i, name] of NAMES.slice(1).entries()) await hosts.run(name, joins[i]?.[1] ?? "");
    await untilAlive(hosts, NAMES.length);

    await runShardingLifeCycle(referenceOperator, {
      members,
      socket: "/run/muster/muster.sock",
      application: exampleApplication(null),
      run: (script) => hosts.run("h1", `cd /srv; ${script}`),
      lose: () => hosts.run("h3", "ip link set host0 down"),
      bringBack: () => hosts.reboot("h3"),
      restartAll: () => Promise.all(NAMES.map((name) => hosts.reboot(name))),
    }).catch(async (error: unknown) => {
      const log =
        "journalctl -o cat --unit='muster-database-shard*' | grep -E 'rebalancer|[EFW]>' | tail -n 40";
      for (const name of NAMES) process.stderr.write(`${name}:\n${await hosts.run(name, log).catch(String)}`);
      throw error;
    });
    expect(await hosts.run("h1", "ps -o unit:64= -C muster_lease")).toContain(
      "muster-database-custom.service",
    );
    for (const name of NAMES)
      expect(
        await hosts.run(name, "journalctl --unit='muster-database-*' | grep 'Segmentation fault' || true"),
      ).toBe("");
  },
);
