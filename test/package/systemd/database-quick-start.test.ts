import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { mentioned, printed } from "#test/support/manual/doc-commands.ts";

import { SystemdHosts } from "./hosts.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";
import { uncompressedPackage } from "./package-setup.ts";

// Follows the quick start on three hosts (install, up, join, create), then checks that writes survive a host failure.

const deb = uncompressedPackage();

/** Shell functions that write a number through the local proxy port and retry on failure, as an application would. */
const WRITE = `
  ask() { timeout 20 redis-cli -e -p 10000 --user shop --pass "$PASSWORD" --no-auth-warning "$@" 2>/dev/null; }
  write() {
    for _ in $(seq 600); do
      ask set "n$1" "$1" && return
      sleep 0.1
    done
    return 1
  }`;

describe.skipIf(deb === "")("a database from `muster databases create`", () => {
  let hosts: SystemdHosts;
  let adminPassword = "";
  let password = "";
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

  async function createAndWriteThroughReboot(): Promise<void> {
    const output = await hosts.run("h1", mentioned("muster up"));
    adminPassword = /^user admin, password (\S+)/m.exec(output)?.[1] ?? "";
    const joins = [...output.matchAll(/^sudo (muster join .*)$/gm)].map(([, join = ""]) => join);
    await Promise.all([hosts.run("h2", joins[0] ?? ""), hosts.run("h3", joins[1] ?? "")]);
    await untilAlive(hosts, 3);

    const created = await hosts.run("h2", printed("START", "muster databases create"));
    const [, primary = ""] = /^primary +(h\d)$/m.exec(created) ?? [];
    [, password = ""] = /^password +(\S+)$/m.exec(created) ?? [];
    expect([primary, password]).toEqual([expect.stringMatching(/^h\d$/), expect.stringMatching(/.{20}/)]);
    const user = await hosts.run(
      primary,
      "systemctl show --value --property=User muster-database-shop; ps -o user= -C redis-server",
    );
    expect(user).not.toMatch(/^(?:root|muster)$/m);

    const client = NAMES.find((name) => name !== primary) ?? "";
    const setting = `PASSWORD='${password}'; ${WRITE}`;
    await hosts.run(client, `${setting}; for n in $(seq 20); do write $n; done`);
    expect(await hosts.run(client, printed("START", "redis-cli", { PASSWORD: password }))).toBe("1\n");
    await Promise.all([
      hosts.reboot(primary),
      hosts.run(client, `${setting}; for n in $(seq 21 40); do write $n; sleep 0.2; done`),
    ]);
    await untilAlive(hosts, 3);
    const counted = await hosts.run(client, `${setting}; write last; ask dbsize`);
    expect(counted.trim().split("\n").at(-1)).toBe("42");
    const [, now = ""] =
      /^primary +(h\d)$/m.exec(await hosts.run(client, "muster databases show shop")) ?? [];
    expect(now, "another host took the writes").not.toBe(primary);
  }

  async function wipeAndRejoinHost(): Promise<void> {
    const members = JSON.parse(await hosts.run("h1", "muster members --json")) as {
      name: string;
      uid: number;
    }[];
    const uid = members.find(({ name }) => name === "h3")?.uid;
    await hosts.run("h1", "muster cluster set --failed-after-ms 1000");
    await hosts.run("h3", printed("OUTAGE", "systemctl stop muster"));
    await hosts.run("h1", "until muster members | grep '^h3 .*failed'; do sleep 0.2; done");
    const joining = printed("OUTAGE", "muster join", { "10.0.0.1": "10.88.0.1", "--uid 3": `--uid ${uid}` });
    const output = await hosts.run("h3", `${joining} --admin-password-file - <<< '${adminPassword}'`);
    expect(output).toContain(`this host is in the cluster with uid ${uid}`);
    await untilAlive(hosts, 3);
    const hasAll = `[ "$(redis-cli -h 10.88.0.3 -p 20000 --user shop --pass ${password} --no-auth-warning dbsize)" = 42 ]`;
    await hosts.run(
      "h3",
      `for _ in $(seq 240); do ${hasAll} && ! muster status | grep -q 'is closed' && exit 0; sleep 0.5; done; muster status; exit 1`,
    );
  }

  async function deleteDatabase(): Promise<void> {
    await hosts.run("h1", "muster databases delete shop --force");
    const left = await hosts.run(
      "h1",
      "ls -A /var/lib/muster/databases; muster databases; muster databases backups",
    );
    expect(left).toContain("no databases;");
    expect(left).toMatch(/ redis 7\S* /);
  }

  test("survives a reboot and a host replacement, and leaves only a backup when deleted", async () => {
    await createAndWriteThroughReboot();
    await wipeAndRejoinHost();
    await deleteDatabase();
  });
});
