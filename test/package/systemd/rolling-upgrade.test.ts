import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";

import { SystemdHosts } from "./hosts.ts";
import { NAMES } from "./wait-for-members.ts";
import { packReleased } from "./old-package.ts";
import { builtPackage } from "./package-setup.ts";

// Upgrades hosts from 0.6.0 to the current package one at a time while clients write.

const deb = builtPackage();
const CURL = "curl -sk -m 10 -u 'me@example.com:choose a long one'";
const ZONES = "https://127.0.0.1:9443/api/v1/zone";

/** Shell client that retries each zone creation with an idempotency key and records it once acknowledged. */
const WRITER = `i=0
while [ ! -e /srv/enough ]; do
  i=$((i+1)) zone=$(hostname)-$i
  until ${CURL} --fail -H "Idempotency-Key: $zone" ${ZONES} -d "{\\"name\\": \\"$zone\\"}" >/dev/null; do sleep 0.1; done
  echo "$zone" >>/srv/written
  sleep 0.05
done
touch /srv/done`;

/** Shell script that waits until the agent accepts writes and the local client has completed a new one. */
const WAIT_FOR_WRITES = `
  for _ in $(seq 300); do muster status 2>/dev/null | grep -q '^writes *yes' && break; sleep 0.2; done
  muster status
  before=$(wc -l </srv/written); while [ "$(wc -l </srv/written)" -le "$before" ]; do sleep 0.1; done`;

describe.skipIf(deb === "")("rolling upgrade from 0.6.0", () => {
  const install = `${mentioned("apt-get install --install-recommends")} -y /srv/${basename(deb)}`;
  let hosts: SystemdHosts;
  beforeAll(async () => {
    await using dir = await mkdtempDisposable(join(tmpdir(), "muster-old-"));
    const old = await packReleased(dir.path);
    hosts = await SystemdHosts.boot(3);
    await Promise.all(
      NAMES.map(async (name) => {
        await hosts.put(name, old, "/srv");
        await hosts.put(name, deb, "/srv");
        await hosts.run(name, `apt-get install -y /srv/${basename(old)}`);
      }),
    );
    const credentials = { username: "me@example.com", password: "choose a long one" };
    for (const [action, name, nodes] of [
      ["create_cluster", "h1", []],
      ["join_cluster", "h2", ["10.88.0.1"]],
      ["join_cluster", "h3", ["10.88.0.1"]],
    ] as const) {
      const body = JSON.stringify({ action, cluster: { name: "my.cluster", nodes }, credentials });
      await hosts.run(
        name,
        `curl -sk --fail-with-body https://127.0.0.1:9443/v1/bootstrap/${action} -d '${body}'
         for _ in $(seq 300); do
           ${CURL} https://127.0.0.1:9443/v1/bootstrap | grep -q '"completed"' && exit 0
           sleep 0.1
         done
         exit 1`,
      );
    }
    const quoted = WRITER.replaceAll("'", `'\\''`);
    await Promise.all(
      NAMES.map((name) => hosts.run(name, `nohup bash -c '${quoted}' >/dev/null 2>&1 & touch /srv/written`)),
    );
  });
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  async function upgradeFirstHost(): Promise<void> {
    await hosts.run("h1", `${install}; ${WAIT_FOR_WRITES}`);
  }

  async function killAndRetryUpgradeOfSecondHost(): Promise<void> {
    await hosts.run(
      "h2",
      `dpkg --install /srv/${basename(deb)} & dpkg=$!
       until [ -e /usr/lib/muster/node.dpkg-new ]; do sleep 0.01; done
       kill -KILL $dpkg
       systemctl restart muster
       muster --version | grep -x 0.6.0
       ${CURL} --fail ${ZONES} >/dev/null
       dpkg --configure -a || true
       ${install}; ${WAIT_FOR_WRITES}`,
    );
  }

  async function restartThirdHostBeforeConfiguring(): Promise<void> {
    await hosts.run(
      "h3",
      `dpkg --unpack /srv/${basename(deb)}
       systemctl kill --kill-who=main --signal=KILL muster
       ${WAIT_FOR_WRITES}
       ${mentioned("dpkg --configure -a")}; ${WAIT_FOR_WRITES}`,
    );
  }

  async function expectAllWritesAndCurrentLevel(): Promise<void> {
    const written = await Promise.all(
      NAMES.map((name) =>
        hosts.run(name, "touch /srv/enough; until [ -e /srv/done ]; do sleep 0.1; done; cat /srv/written"),
      ),
    );
    const acknowledged = written.flatMap((text) => text.trim().split("\n"));
    const response = await hosts.run("h2", `${CURL} '${ZONES}?consistency=linearizable'`);
    const { data } = JSON.parse(response) as { readonly data: readonly { readonly name: string }[] };
    const names = data.map(({ name }) => name);
    expect(new Set(names).size).toBe(names.length);
    expect(acknowledged.filter((zone) => !names.includes(zone))).toEqual([]);
    expect(acknowledged.length).toBeGreaterThan(10);
    await hosts.run(
      "h1",
      `until muster status | grep -E '^rules level +${SUPPORTED_LEVEL}$'; do sleep 0.2; done`,
    );
  }

  test("survives interrupted installations, loses no acknowledged write and raises the rules level", async () => {
    await upgradeFirstHost();
    await killAndRetryUpgradeOfSecondHost();
    await restartThirdHostBeforeConfiguring();
    await expectAllWritesAndCurrentLevel();
  });
});
