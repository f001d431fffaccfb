import { mkdir, mkdtemp, readdir, rm, stat, statfs, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { memberRecordOf } from "#agent/cluster/bootstrap/preflight/build-member-record.ts";
import { preflight } from "#agent/cluster/bootstrap/preflight/preflight.ts";
import { storagePathsOf } from "#agent/cluster/bootstrap/preflight/storage-paths.ts";
import { FakeHost, hostAddress, request } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import { FakeJoinNetwork } from "#test/unit/agent/cluster/bootstrap/fake-join-network.ts";
import { makeFacts } from "#test/support/host-facts-builder.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";

const CREATE = request({ clusterName: "my.cluster" });
const never = new AbortController().signal;
let dir: string;
let host: FakeHost;

beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), "muster-preflight-"));
  host = new FakeHost({ peer: "12D3KooWHost", joinNetwork: new FakeJoinNetwork(), dir });
});
afterEach(() => rm(dir, { recursive: true, force: true }));

describe("storage directories", () => {
  test("are created if missing, private to the agent, and left empty", async () => {
    const persistent = join(dir, "a/b/c");
    const { chosen } = await preflight(host.deps, { ...CREATE, paths: { persistent } }, never);
    expect(chosen).toEqual({ paths: { ...host.paths, persistent } });
    expect((await stat(persistent)).mode & 0o007).toBe(0);
    expect(await readdir(persistent)).toEqual([]);
    expect(await readdir(host.paths.ephemeral)).toEqual([]);
  });

  test("must exist if outside the data directory, since their disk may be unmounted", async () => {
    const deps = { ...host.deps, dataDir: join(dir, "data") };
    const own = { persistent: join(dir, "data/persist"), ephemeral: join(dir, "data/tmp") };
    const bigstore = { enabled: true };
    await preflight(deps, { ...CREATE, paths: own, bigstore }, never);
    const persistent = join(dir, "disk");
    const asked = preflight(deps, { ...CREATE, paths: { ...own, persistent } }, never);
    await expect(asked).rejects.toMatchObject({
      kind: "path_error",
      facts: { path: persistent, errno: "ENOENT" },
      message: expect.stringContaining("mount the disk") as string,
    });
    await mkdir(persistent);
    // The default bigstore directory is created next to the persistent directory.
    await preflight(deps, { ...CREATE, paths: { ...own, persistent }, bigstore }, never);
    expect((await readdir(dir)).toSorted()).toEqual(["data", "disk", "flash"]);
  });

  test("keep their existing contents", async () => {
    await writeFile(join(dir, "kept"), "data");
    await preflight(host.deps, { ...CREATE, paths: { persistent: dir } }, never);
    expect(await readdir(dir)).toContain("kept");
  });

  test("default to the configured paths, which are checked but not recorded", async () => {
    expect((await preflight(host.deps, CREATE, never)).chosen).toEqual({});
    expect((await stat(host.paths.persistent)).isDirectory()).toBe(true);
  });

  test("time out on a hung file system", async () => {
    const asked = preflight(host.deps, CREATE, never);
    host.clock.advanceSync(5000); // Time out before any file I/O can complete.
    await expect(asked).rejects.toMatchObject({
      kind: "path_error",
      facts: { path: host.paths.persistent, errno: "ETIMEDOUT" },
    });
  });

  test("that are unusable are reported with path, errno and a remedy", async () => {
    const path = join(dir, "file");
    await writeFile(path, "");
    const asked = preflight(host.deps, { ...CREATE, paths: { bigstore: path } }, never);
    await expect(asked).rejects.toMatchObject({
      kind: "path_error",
      facts: { path, errno: "EEXIST", cause: "EEXIST: file already exists" },
      message: `${path}: EEXIST: file already exists; remove the conflicting file, or choose another path`,
    });
  });

  test.each<[string, string, Partial<BootstrapRequest>]>([
    ["one path for two purposes", "ephemeral_path", { paths: { persistent: "/x", ephemeral: "/x/" } }],
    ["a shared bigstore path", "bigstore_path", { paths: { ephemeral: "/x", bigstore: "/x/y/.." } }],
  ])("%s: refused at once", async (_what, field, more) => {
    const error = { kind: "config_error", facts: { field: `node.paths.${field}` } };
    await expect(preflight(host.deps, { ...CREATE, ...more }, never)).rejects.toMatchObject(error);
    await expect(host.driver.start("create_cluster", { ...CREATE, ...more })).rejects.toMatchObject(error);
    expect(await readdir(dir)).toEqual([]);
  });

  test("must not collide with a configured directory", () => {
    const body = { ...CREATE, paths: { bigstore: host.paths.persistent } };
    expect(() => storagePathsOf(host.deps, body)).toThrow(
      "node.paths.bigstore_path: must differ from the persistent path",
    );
  });

  test("default the bigstore to a sibling of the persistent directory", async () => {
    const persistent = join(dir, "persist");
    const body = { ...CREATE, paths: { persistent }, bigstore: { enabled: true } };
    const { chosen } = await preflight(host.deps, body, never);
    expect(chosen.paths?.bigstore).toBe(join(dir, "flash"));
    expect(await readdir(dir)).toContain("flash");
  });

  test("report the bigstore's file system size as `flash_bytes`", async () => {
    const bigstore = join(dir, "flash");
    const { blocks, bsize } = await statfs(dir);
    const { member } = await preflight(host.deps, { ...CREATE, paths: { bigstore } }, never);
    expect(member.flash_bytes).toBe(blocks * bsize);
    expect((await preflight(host.deps, CREATE, never)).member).not.toHaveProperty("flash_bytes");
  });
});

describe("this host's member record", () => {
  const recordFor = (identity: BootstrapRequest["identity"]) =>
    memberRecordOf(host.deps, { ...CREATE, identity });

  test("uses request values and defaults the rest", () => {
    host.addresses = [hostAddress("10.0.0.1"), hostAddress("2001:db8::1", { private: false })];
    const asked = {
      name: "db-1",
      rackId: "rack-1",
      addr: "2001:0DB8:0::1",
      externalAddrs: ["3.4.5.6", "::ffff:3.4.5.6"],
    };
    expect(recordFor(asked)).toMatchObject({
      peer: "12D3KooWHost",
      uuid: "uuid-of-12D3KooWHost",
      name: "db-1",
      rack_id: "rack-1",
      addr: "2001:db8::1",
      external_addrs: ["3.4.5.6"],
    });
    expect(recordFor({ externalAddrs: [] })).toMatchObject({
      name: "host-oWHost",
      rack_id: null,
      addr: "10.0.0.1",
    });
  });

  test("lists the mesh address of the chosen IP first", () => {
    host.addresses = [hostAddress("172.17.0.1", { bridge: true }), hostAddress("10.0.0.1")];
    host.listening.splice(
      0,
      1,
      "/ip4/172.17.0.1/tcp/9444",
      "/ip4/10.0.0.1/tcp/9444",
      "/ip6/fd00::1/tcp/9444",
    );
    expect(recordFor({ externalAddrs: [] }).mesh_addrs).toEqual([
      "/ip4/10.0.0.1/tcp/9444",
      "/ip4/172.17.0.1/tcp/9444",
      "/ip6/fd00::1/tcp/9444",
    ]);
  });

  test("may be on a loopback address when its mesh listens there", () => {
    host.listening.splice(0, 1, "/ip4/127.0.0.2/tcp/9444");
    expect(recordFor({ externalAddrs: [], addr: "127.0.0.2" }).addr).toBe("127.0.0.2");
    expect(recordFor({ externalAddrs: [] }).addr).toBe("127.0.0.2");
    expect(() => recordFor({ externalAddrs: [], addr: "127.0.0.3" })).toThrow(/not an address of this host/);
  });

  test.each(["1", "10.1", "0x7f.0.0.1", "eth0", "10.0.0.1/24", "::1::"])(
    "rejects %j as an IP address",
    (addr) => {
      expect(() => recordFor({ externalAddrs: [], addr })).toThrow(
        `node.identity.addr: ${addr} is not a valid IP address`,
      );
      expect(() => recordFor({ externalAddrs: [addr] })).toThrow(
        `node.identity.external_addr: ${addr} is not a valid IP address`,
      );
    },
  );

  test("includes only the optional fields set in the request", () => {
    const body: BootstrapRequest = {
      ...CREATE,
      identity: { externalAddrs: [], secondRackId: "b", acceptServers: false, useInternalIpv6: false },
      limits: { maxListeners: 7, maxRedisServers: 0 },
      bigstore: { enabled: false, driver: "rocksdb" },
    };
    expect(memberRecordOf({ ...host.deps, socketDirectory: "/run/muster" }, body)).toMatchObject({
      second_rack_id: "b",
      accept_servers: false,
      use_internal_ipv6: false,
      max_listeners: 7,
      max_redis_servers: 0,
      bigstore_enabled: false,
      bigstore_driver: "rocksdb",
      socket_directory: "/run/muster",
    });
    const needed = ["addr", "api_urls", "external_addrs", "memory_bytes", "mesh_addrs", "name", "peer"];
    expect(Object.keys(recordFor({ externalAddrs: [] })).toSorted()).toEqual(
      [...needed, "rack_id", "software_version", "uuid"].toSorted(),
    );
  });

  test("reports memory in whole bytes", () => {
    host.inventory.facts = makeFacts({
      static: { addresses: [hostAddress("10.0.0.1")], memory_total: 1024.5 },
    });
    expect(recordFor({ externalAddrs: [] }).memory_bytes).toBe(1024);
  });

  test("requires an IPv6 address with `use_internal_ipv6`", () => {
    const requested = { externalAddrs: [], useInternalIpv6: true };
    expect(() => recordFor(requested)).toThrow(
      "node.identity.use_internal_ipv6: this host has no IPv6 address",
    );
    host.addresses = [hostAddress("10.0.0.1"), hostAddress("fd00::7")];
    expect(recordFor(requested).addr).toBe("fd00::7");
    expect(() => recordFor({ ...requested, addr: "10.0.0.1" })).toThrow(
      "node.identity.addr: 10.0.0.1 is not an IPv6 address of this host; use one of fd00::7",
    );
  });
});
