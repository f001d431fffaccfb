import { setTimeout as sleep } from "node:timers/promises";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";

import { uncompressedPackage } from "./package-setup.ts";
import { addressOf, MANIFEST, SERVICES, VOLUME_STACK_SKIP_REASON, VolumeStack } from "./volume-stack.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";

// No acknowledged write to a volume is lost, whatever happens to one of three packaged hosts, or to the power of all.

const deb = uncompressedPackage();
const LONG = { timeout: 900_000 };
const PATIENT = { timeout: 120_000, interval: 500 };
const WHOLE = Object.fromEntries(SERVICES.map((service) => [service, { lost: [], check: "ok" }]));

describe.skipIf(
  deb === "" || (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON ?? VOLUME_STACK_SKIP_REASON) !== null,
)("volumes under writes", LONG, () => {
  let stack: VolumeStack;

  async function expectRecovery(): Promise<void> {
    await untilAlive(stack.hosts, NAMES.length);
    await stack.untilRedundant();
    await stack.untilWritten();
    expect(await stack.check()).toEqual(WHOLE);
  }
  const other = (...hosts: readonly (string | null)[]): string =>
    NAMES.find((one) => !hosts.includes(one)) ?? "";
  const placesOf = async () => (await stack.volumes()).map(({ name, host }) => `${name} ${host}`);

  /** Drops all packets between a host and these others until the result is disposed. */
  async function cut(host: string, others: readonly string[]): Promise<AsyncDisposable> {
    const addresses = `{ ${others.map(addressOf).join(", ")} }`;
    await stack.run(
      `nft -f - <<'END'
table ip cut {
  chain in { type filter hook prerouting priority -400; iifname host0 ip saddr ${addresses} drop; }
  chain out { type filter hook postrouting priority 400; oifname host0 ip daddr ${addresses} drop; }
}
END`,
      host,
    );
    const heal = async (): Promise<void> => {
      await stack.run("nft delete table ip cut", host);
    };
    return { [Symbol.asyncDispose]: heal };
  }

  beforeAll(async () => {
    stack = await VolumeStack.start(deb);
    await expectRecovery();
  }, 1_800_000);
  afterAll(() => stack?.[Symbol.asyncDispose]());

  test("a before_release and a run share their group's volume", async () => {
    const before_release = ["sh", "-c", "echo migrated >/data/note"];
    const web = { ...MANIFEST.scaling_groups.web, before_release, env: { RELEASE: "2" } };
    await stack.apply({ scaling_groups: { web } });
    expect(await stack.run(`${mentioned("muster run")} worker -- cat /data/note </dev/null`)).toBe(
      "migrated\n",
    );
    await expectRecovery();
  });

  test.each(NAMES)("%s loses power, and the others rebuild the copies that it had", async (host) => {
    stack.witness = other(host);
    await stack.hosts.cutPower([host], async () => {
      await stack.untilWritten();
      await stack.untilRedundant();
      expect(await stack.check()).toEqual(WHOLE);
    });
    await expectRecovery();
  });

  test("a reboot switches the volumes over, and their users start once", async () => {
    const { host } = await stack.volume("mysql");
    stack.witness = other(host);
    const since = (await stack.run("date +%s")).trim();
    await stack.run(`muster can-reboot ${host}`);
    await stack.hosts.reboot(host ?? "");
    await expectRecovery();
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
    await expectRecovery();
    expect(await placesOf()).toEqual(before);
  });

  test.each(NAMES)("the network is cut between the hosts other than %s", async (third) => {
    const [a = "", b = ""] = NAMES.filter((one) => one !== third);
    stack.witness = third;
    {
      await using _cut = await cut(a, [b]);
      // Longer than any timeout. Writes need not resume meanwhile, because an owner may be cut off from the leader too.
      await sleep(20_000);
    }
    await expectRecovery();
  });

  test("an owner that is cut off stops its users, and its replica's host takes over", async () => {
    const host = (await stack.volume("mysql")).host ?? "";
    stack.witness = other(host);
    {
      await using _cut = await cut(
        host,
        NAMES.filter((one) => one !== host),
      );
      await stack.untilWritten();
      await expect.poll(() => stack.run("pgrep --count mariadbd || true", host), PATIENT).toBe("0\n");
    }
    await expectRecovery();
  });

  test("the owner's disk fills, and writes resume once it has space", async () => {
    const host = (await stack.volume("shared")).host ?? "";
    stack.witness = other(host);
    await stack.run(
      "fallocate --length $(df --block-size=1 --output=avail /var/lib/muster | tail -n 1) /var/lib/muster/filler",
      host,
    );
    await expect.poll(async () => (await stack.volume("shared")).problem, PATIENT).toContain("is full");
    await stack.run("rm /var/lib/muster/filler", host);
    await expectRecovery();
  });

  test("all hosts lose power at once", async () => {
    await stack.hosts.cutPower(NAMES);
    await expectRecovery();
  });

  test("both copies of each volume, and the repository, are clean", async () => {
    // git fsck takes the objects of a concurrent push for missing ones.
    await stack.stopClients();
    await stack.run("muster instances restart gitea");
    await stack.run(
      `muster instances exec gitea -- git -C /data/data/gitea-repositories/dev/notes.git fsck --full </dev/null`,
    );
    const stopped = (section: object, fields: object) =>
      Object.fromEntries(
        Object.entries(section).map(([name, spec]) => [name, { ...(spec as object), ...fields }]),
      );
    await stack.apply({
      instances: stopped(MANIFEST.instances, { state: "down" }),
      scaling_groups: stopped(MANIFEST.scaling_groups, { size: 0 }),
    });
    const units = () =>
      Promise.all(NAMES.map((host) => stack.run("systemctl list-units --no-legend 'muster-volume-*'", host)));
    await expect.poll(async () => (await units()).join(""), PATIENT).toBe("");
    const script = `for file in $(find /var/lib/muster -path '*/muster-volumes/*/disk-*'); do e2fsck -fn $file >&2; basename $file; done`;
    const checked = (await Promise.all(NAMES.map((host) => stack.run(script, host))))
      .join("")
      .trim()
      .split("\n");
    expect([...Map.groupBy(checked, (name) => name).values()].map(({ length }) => length)).toEqual([2, 2, 2]);
  });
});
