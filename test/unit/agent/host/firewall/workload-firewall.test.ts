import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { WorkloadFirewall } from "#agent/host/firewall/workload-firewall.ts";
import { portBindError } from "#agent/host/supervision/port-bind-check.ts";
import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import type { FirewallRequest } from "#agent/ports/privileged.ts";
import type { RegistryStatus } from "#agent/ports/registry.ts";
import type { HostAddress } from "#shared/model/host-facts.ts";
import type { HostInstances } from "#shared/model/instance-reports.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeFacts } from "#test/support/host-facts-builder.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import { makeMember, RegistryLog } from "#test/support/registry-log.ts";

let directory: string;
let clock: FakeClock;
/** The sources of each request to the root helper. */
let requests: (readonly string[] | null)[];
let helper: Privileged | null;

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-firewall-"));
  clock = new FakeClock();
  requests = [];
  helper = async (request) => {
    requests.push((request as FirewallRequest).to?.sources ?? null);
    return {};
  };
});
afterEach(() => rm(directory, { recursive: true }));

function open(log: RegistryLog, networks: readonly string[] | null, instancePort = 15_000) {
  const watchers: ((changes: null) => void)[] = [];
  const nothing = { [Symbol.dispose]: () => {} };
  const facts = makeFacts();
  const addresses = [{ address: "203.0.113.1" } as HostAddress];
  const options = {
    networks,
    ownPorts: [],
    hasPrivatePorts: true,
    file: join(directory, "firewall.json"),
    loadedFile: join(directory, "rules.nft"),
  };
  const firewall = new WorkloadFirewall(
    {
      self: "peer-1",
      registry: {
        state: log.state,
        status: () => ({ ageMs: log.state.members.size === 0 ? null : 0 }) as RegistryStatus,
        watch: (_topics, listener) => (watchers.push(listener), nothing),
      },
      membership: new FakeMembership("peer-1"),
      inventory: { current: () => ({ ...facts, static: { ...facts.static, addresses } }) },
      instances: {
        reports: () => ({ instances: [{ port: instancePort }] }) as HostInstances,
        onChange: () => nothing,
      },
      findPrivileged: async () => helper,
      clock,
      log: new RecordingLog(),
    },
    options,
  );
  const changed = (): void => watchers.forEach((listener) => listener(null));
  return Object.assign(firewall, { options, changed });
}

test("the rules are loaded at the start, and again only when they differ", async () => {
  const log = withHosts(2);
  await using firewall = open(log, ["10.8.0.0/24"]);
  await firewall.start({ isMember: true });
  expect(requests).toEqual([["10.0.0.2", "10.8.0.0/24"]]);
  firewall.changed();
  await clock.advance(300_000);
  for (const n of [3, 4]) {
    log.must({ type: "member.add", member: makeMember(n) });
    firewall.changed();
  }
  await clock.until(() => requests.length > 1, 1000);
  expect(requests.slice(1)).toEqual([["10.0.0.2", "10.0.0.3", "10.0.0.4", "10.8.0.0/24"]]);
});

test("after a boot, the members are admitted before the registry is known", async () => {
  {
    await using former = open(withHosts(2), []);
    await former.start({ isMember: true });
  }
  await using firewall = open(new RegistryLog(), []);
  await firewall.start({ isMember: true });
  expect(requests).toEqual([["10.0.0.2"], ["10.0.0.2"]]);
});

test("a helper that hangs delays the start only for a while", async () => {
  helper = () => new Promise(() => {});
  await using firewall = open(withHosts(2), []);
  let isStarted = false;
  void firewall.start({ isMember: true }).then(() => (isStarted = true));
  await expect.poll(async () => (await clock.advance(1000), isStarted)).toBe(true);
});

test("unsetting the setting removes the rules", async () => {
  await using firewall = open(withHosts(2), []);
  await firewall.start({ isMember: true });
  await writeFile(firewall.options.loadedFile, "");
  firewall.options.networks = null;
  firewall.refresh();
  await expect.poll(() => readFile(firewall.options.file).catch(() => null)).toBeNull();
  expect(requests).toEqual([["10.0.0.2"], null]);
});

test.each([
  [true, [null]],
  [false, []],
])(
  "a host that is in no cluster asks for a removal only if rules are loaded: %s",
  async (isLoaded, expected) => {
    await using firewall = open(new RegistryLog(), []);
    if (isLoaded) await writeFile(firewall.options.loadedFile, "");
    await firewall.start({ isMember: false });
    expect(requests).toEqual(expected);
  },
);

test("a failure is an issue until a retry succeeds", async () => {
  const working = helper;
  helper = null;
  await using firewall = open(withHosts(2), []);
  await firewall.start({ isMember: true });
  expect(firewall.issues).toMatchObject([{ kind: "firewall_failed", why: "its agent has no root helper" }]);
  helper = working;
  await expect.poll(async () => (await clock.advance(5000), firewall.issues)).toEqual([]);
  expect(requests).toEqual([["10.0.0.2"]]);
});

test("without the setting, an instance that listens on all addresses of a public host is an issue", async () => {
  let port = 19_000;
  while ((await portBindError(port)) !== null) port += 1;
  await using firewall = open(withHosts(1), null, port);
  await firewall.start({ isMember: true });
  const kinds = async () => (await clock.advance(60_000), firewall.issues.map(({ kind }) => kind));
  {
    await using server = createServer().listen(port, "0.0.0.0");
    await once(server, "listening");
    await expect.poll(kinds).toEqual(["ports_public"]);
  }
  await using server = createServer().listen(port, "127.0.0.1");
  await once(server, "listening");
  await expect.poll(kinds).toEqual([]);
  expect(requests).toEqual([]);
});
