import { beforeEach, expect, test } from "vitest";

import { MemberRecordUpdater } from "#agent/cluster/bootstrap/joining/member-record-updater.ts";
import { FIRST_PEER, passwords } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import type { DeclaredEngine, NewMember } from "#shared/registry/records/member.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

const PEER = "12D3KooWSelf";
let registry: LocalRegistry;
let clock: FakeClock;
let apiUrls: string[];
let announcer: MemberRecordUpdater;
let submitted: string[];
let completed: boolean;
let name: string;
let log: RecordingLog;
let engines: readonly DeclaredEngine[];

beforeEach(async () => {
  registry = new LocalRegistry();
  clock = new FakeClock();
  apiUrls = ["https://10.0.0.2:9443"];
  submitted = [];
  completed = true;
  name = `name-of-${PEER}`;
  log = new RecordingLog();
  engines = [];
  const submit = registry.submit.bind(registry);
  registry.submit = (command, options) => {
    submitted.push(command.type);
    return submit(command, options);
  };
  const admin = { name: "admin", verifier: await passwords.derive("x") };
  const firstMember = member(FIRST_PEER);
  await submit(
    {
      type: "cluster.create",
      level: 7,
      cluster_id: "c",
      name: "c",
      member: firstMember,
      admin,
      rack_aware: false,
    },
    { by: "admin" },
  );
  const own = () =>
    completed
      ? {
          peer: PEER,
          name,
          meshAddrs: [`/dns4/${PEER}/tcp/1`],
          apiUrls,
          softwareVersion: "1.0.0",
          engines,
          addresses: [],
        }
      : null;
  announcer = new MemberRecordUpdater({ registry, transport: {}, clock, log, own });
});

function member(peer: string): NewMember {
  return {
    peer,
    uuid: `uuid-of-${peer}`,
    name: `name-of-${peer}`,
    addr: "10.0.0.2",
    external_addrs: [],
    mesh_addrs: [`/dns4/${peer}/tcp/1`],
    api_urls: [...apiUrls],
    rack_id: null,
    software_version: "1.0.0",
  };
}

const add = () => registry.submit({ type: "member.add", member: member(PEER) }, { by: "admin" });
const status = () => registry.state.members.get(PEER)?.status;

test("a joining host is activated, once", async () => {
  await add();
  announcer.start();
  await clock.until(() => status() === "active");
  announcer.check();
  await clock.advance(60_000);
  expect(submitted).toEqual(["member.add", "member.activate"]);
  await announcer[Symbol.asyncDispose]();
});

test("waits for its member record before activating", async () => {
  announcer.start();
  await clock.advance(60_000);
  expect(submitted).toEqual([]);
  await add();
  await clock.until(() => status() === "active");
  await announcer[Symbol.asyncDispose]();
});

test("a host whose record comes with a snapshot is activated", async () => {
  announcer.start();
  registry.applyAsSnapshot({ type: "member.add", member: member(PEER) });
  await clock.until(() => status() === "active");
  await announcer[Symbol.asyncDispose]();
});

test("renames the member and its nodes after a hostname change, unless the name is taken", async () => {
  const memberName = (): unknown => registry.state.members.get(PEER)?.name;
  await add();
  await registry.submit({ type: "zone.create", name: "zone" }, { by: "admin" });
  const node = { uuid: `uuid-of-${PEER}`, zone_id: 1, uri: "u:1", cfg: {} };
  await registry.submit({ type: "node.register", ...node }, { by: "admin" });
  name = "db1.example.com";
  announcer.start();
  await clock.until(() => status() === "active");
  await clock.until(() => memberName() === name);
  expect(registry.state.nodes.get(node.uuid)).toMatchObject({ hostname: name, name: "db1" });

  for (const other of [`NAME-of-${FIRST_PEER}.`, "localhost", "localhost.localdomain"]) {
    name = other;
    for (const _ of [1, 2]) {
      announcer.check();
      await clock.advance(60_000);
    }
    expect(memberName()).toBe("db1.example.com");
  }
  expect(log.matching("another member uses this host")).toHaveLength(1);
  await announcer[Symbol.asyncDispose]();
});

test("does not activate before bootstrap completes, since a voter must not be rolled back", async () => {
  completed = false;
  announcer.start();
  await add();
  await clock.advance(60_000);
  expect(status()).toBe("joining");
  completed = true;
  announcer.check();
  await clock.until(() => status() === "active");
  await announcer[Symbol.asyncDispose]();
});

test("announces changed addresses on `check`", async () => {
  await add();
  announcer.start();
  await clock.until(() => status() === "active");
  apiUrls = ["https://10.0.0.9:9443"];
  announcer.check();
  await clock.until(() => registry.state.members.get(PEER)?.api_urls[0] === apiUrls[0]);
  expect(submitted).toEqual(["member.add", "member.activate", "member.update"]);
  await announcer[Symbol.asyncDispose]();
});

test("retries with backoff until quorum returns", async () => {
  await add();
  registry.quorum = false;
  announcer.start();
  await clock.advance(0);
  await clock.advance(120_000);
  const tries = submitted.length - 1;
  expect(tries).toBeGreaterThan(5);
  expect(tries).toBeLessThan(15);
  registry.quorum = true;
  await clock.until(() => status() === "active", 31_000, 1000);
  await announcer[Symbol.asyncDispose]();
  expect(clock.timers).toBe(0);
});

test("stops on dispose, even during backoff", async () => {
  await add();
  registry.quorum = false;
  announcer.start();
  await clock.advance(0);
  await clock.advance(1000);
  await announcer[Symbol.asyncDispose]();
  const tries = submitted.length;
  registry.quorum = true;
  await registry.submit({ type: "member.update", peer: PEER, api_urls: [] }, { by: "admin" });
  await clock.advance(60_000);
  expect(submitted).toHaveLength(tries + 1);
});
