import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { SystemdHosts } from "./hosts.ts";
import { NAMES, untilAlive } from "./members.ts";
import { builtPackage } from "./packaged.ts";

// From three hosts with the package to an application that writes through the loss of one: install, up, join, create.

const deb = builtPackage();

/** Writes a number as an application does that knows one address on its own host, and tries again when that breaks off. */
const WRITE = `
  ask() { timeout 20 redis-cli -e -p 10000 --user shop --pass "$PASSWORD" --no-auth-warning "$@" 2>/dev/null; }
  write() {
    for _ in $(seq 600); do
      ask set "n$1" "$1" && return
      sleep 0.1
    done
    return 1
  }`;

describe.skipIf(deb === "")("a database of one command", () => {
  let hosts: SystemdHosts;
  beforeAll(async () => {
    hosts = await SystemdHosts.boot(3);
    await Promise.all(
      NAMES.map(async (name) => {
        await hosts.put(name, deb, "/srv");
        await hosts.run(name, `apt-get install -y /srv/${basename(deb)}`);
      }),
    );
  });
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  test("takes the writes of an application while a host is lost", async () => {
    const said = await hosts.run("h1", "muster up");
    const joins = [...said.matchAll(/^sudo (muster join .*)$/gm)].map(([, join = ""]) => join);
    await Promise.all([hosts.run("h2", joins[0] ?? ""), hosts.run("h3", joins[1] ?? "")]);
    await untilAlive(hosts, 3);

    const made = await hosts.run("h2", "muster databases create shop --memory 64M");
    const [, master = ""] = /^writes +go to (h\d)$/m.exec(made) ?? [];
    const [, password = ""] = /^password +(\S+)$/m.exec(made) ?? [];
    expect([master, password]).toEqual([expect.stringMatching(/^h\d$/), expect.stringMatching(/.{20}/)]);
    const user = await hosts.run(
      master,
      "systemctl show --value --property=User muster-database-shop; ps -o user= -C redis-server",
    );
    expect(user).not.toMatch(/^(?:root|muster)$/m);

    const client = NAMES.find((name) => name !== master) ?? "";
    const setting = `PASSWORD='${password}'; ${WRITE}`;
    await hosts.run(client, `${setting}; for n in $(seq 20); do write $n; done`);
    await Promise.all([
      hosts.reboot(master),
      hosts.run(client, `${setting}; for n in $(seq 21 40); do write $n; sleep 0.2; done`),
    ]);
    await untilAlive(hosts, 3);
    const counted = await hosts.run(client, `${setting}; write last; ask dbsize`);
    expect(counted.trim().split("\n").at(-1)).toBe("41");
    const [, now = ""] =
      /^writes +go to (h\d)$/m.exec(await hosts.run(client, "muster databases show shop")) ?? [];
    expect(now, "another host took the writes").not.toBe(master);
    await hosts.run("h1", "muster databases delete shop --force");
    const left = await hosts.run(
      "h1",
      "ls -A /var/lib/muster/databases; muster databases; muster databases backups",
    );
    expect(left).toContain("there is no database");
    expect(left).toMatch(/ redis 7\S* /);
  });
});
