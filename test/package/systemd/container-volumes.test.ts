import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { uncompressedPackage } from "./package-setup.ts";
import { MANIFEST, VOLUME_STACK_SKIP_REASON, VolumeStack } from "./volume-stack.ts";
import { NAMES } from "./wait-for-members.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";

// No acknowledged write to a volume is lost, whatever happens to one of three packaged hosts, or to the power of all.

const deb = uncompressedPackage();
const DATABASE_MIB = 2048;
const LONG = { timeout: 1_500_000 };
const PATIENT = { timeout: 120_000, interval: 500 };

describe.skipIf(deb === "" || VOLUME_STACK_SKIP_REASON !== null)("volumes under writes", LONG, () => {
  let stack: VolumeStack;

  const other = (...hosts: readonly (string | null)[]): string =>
    NAMES.find((one) => !hosts.includes(one)) ?? "";
  const placesOf = async () => (await stack.volumes()).map(({ name, host }) => `${name} ${host}`);

  beforeAll(async () => {
    stack = await VolumeStack.start(deb);
    await stack.expectRecovery();
  }, 1_800_000);
  afterAll(() => stack?.[Symbol.asyncDispose]());

  test("a volume with 2 GB gets its replica while MariaDB is written to", async () => {
    await stack.fillDatabase(DATABASE_MIB);
    await stack.expectRecovery();
  });

  test("a before_release and a run share their group's volume", async () => {
    const before_release = ["sh", "-c", "echo migrated >/data/note"];
    const web = { ...MANIFEST.scaling_groups.web, before_release, env: { RELEASE: "2" } };
    await stack.apply({ scaling_groups: { web } });
    expect(await stack.run(`${mentioned("muster run")} worker -- cat /data/note </dev/null`)).toBe(
      "migrated\n",
    );
    await stack.expectRecovery();
  });

  test("a volume's files are exported through one host, and imported through another with their owners", async () => {
    await stack.run("muster volumes export repositories /srv/repositories.tar", "h2");
    const listing = "tar --list --verbose --numeric-owner --file /srv/$1.tar | sort";
    const copied = await stack.run(
      `list() { ${listing}; }
       muster volumes create copy --size 1G >&2
       muster volumes import copy /srv/repositories.tar >&2
       muster volumes export copy /srv/copy.tar >&2
       muster volumes delete copy --force --yes >&2
       diff <(list repositories) <(list copy) >&2; list copy`,
      "h2",
    );
    expect(copied).toMatch(/ [1-9]\d*\/[1-9]\d* .*notes\.git\/HEAD/);
  });

  test.each(NAMES)("%s loses power, and the others rebuild the copies that it had", async (host) => {
    stack.witness = other(host);
    await stack.hosts.cutPower([host], async () => {
      await stack.untilWritten();
      await stack.untilRedundant();
      await stack.expectWhole();
    });
    await stack.expectRecovery();
  });

  test("a reboot switches the volumes over, and their users start once", async () => {
    const { host } = await stack.volume("mysql");
    stack.witness = other(host);
    const since = (await stack.run("date +%s")).trim();
    await stack.run(`muster can-reboot ${host}`);
    await stack.hosts.reboot(host ?? "");
    await stack.expectRecovery();
    const logs = await Promise.all(
      NAMES.map((one) => stack.run(`journalctl -o cat -u muster --since @${since}`, one)),
    );
    expect(
      logs.join("").match(/started an instance.*mariadb|mariadb.*started an instance|took over/g),
    ).toHaveLength(1);
    expect((await stack.volume("mysql")).host).not.toBe(host);
  });

  test("the volumes keep serving without any agent, and the next agents change nothing", async () => {
    const before = await placesOf();
    await Promise.all(NAMES.map((host) => stack.run("systemctl stop muster", host)));
    // Longer than any lease.
    for (const endMs = performance.now() + 25_000; performance.now() < endMs;) await stack.untilWritten();
    await Promise.all(NAMES.map((host) => stack.run("systemctl start muster", host)));
    await stack.expectRecovery();
    expect(await placesOf()).toEqual(before);
  });

  test.each(NAMES)("the network is cut between the hosts other than %s", async (third) => {
    const [a = "", b = ""] = NAMES.filter((one) => one !== third);
    stack.witness = third;
    {
      await using _cut = await stack.cut(a, [b]);
      await stack.untilWritten();
      await stack.untilRedundant();
      await stack.untilWritten();
    }
    await stack.expectRecovery();
  });

  test("an owner that is cut off stops its users, and its replica's host takes over", async () => {
    const host = (await stack.volume("mysql")).host ?? "";
    stack.witness = other(host);
    {
      await using _cut = await stack.cut(
        host,
        NAMES.filter((one) => one !== host),
      );
      await stack.untilWritten();
      await expect.poll(() => stack.run("pgrep --count mariadbd || true", host), PATIENT).toBe("0\n");
    }
    await stack.expectRecovery();
  });

  test("the owner's disk fills, and its replica's host takes over", async () => {
    const host = (await stack.volume("shared")).host ?? "";
    stack.witness = other(host);
    await stack.run(
      "fallocate --length $(df --block-size=1 --output=avail /var/lib/muster | tail -n 1) /var/lib/muster/filler",
      host,
    );
    await expect.poll(async () => (await stack.volume("shared")).host, PATIENT).not.toBe(host);
    await stack.untilWritten();
    await stack.run("rm /var/lib/muster/filler", host);
    await stack.expectRecovery();
  });

  test("all hosts lose power at once", async () => {
    await stack.hosts.cutPower(NAMES);
    await stack.expectRecovery();
  });

  test("MariaDB's large table is whole", async () => {
    expect(await stack.sql("CHECK TABLE bulk; SELECT COUNT(*) FROM bulk")).toContain(
      `\tOK\n${DATABASE_MIB * 1024}\n`,
    );
  });

  test("both copies of each volume, and the repository, are clean", () => stack.stopAndExpectClean());
});
