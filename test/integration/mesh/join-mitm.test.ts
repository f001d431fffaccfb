import { mkdtemp, rm } from "node:fs/promises";
import { createServer, connect, type AddressInfo, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { FakeHost, passwords, proofs, request } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import { FakeJoinNetwork } from "#test/unit/agent/cluster/bootstrap/fake-join-network.ts";
import { errorState, joinWith } from "#test/unit/agent/cluster/bootstrap/join-fixture.ts";
import { issueToken } from "#agent/cluster/bootstrap/admission/create-join-token.ts";
import { decodeToken, encodeToken } from "#agent/cluster/bootstrap/protocol/join-token-encoding.ts";
import type { Mesh } from "#agent/cluster/mesh/mesh-transport.ts";
import type { PeerAddresses, NonMemberChannel, Wire } from "#agent/ports/mesh-transport.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import type { BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import { addressOf, MeshHarness } from "./harness.ts";

// Tests what a man in the middle of a cluster join can read, alter and gain, on real connections.

const PASSWORD = "correct horse";
const WAITING = { timeoutMs: 10_000 };

/** Cluster address given to the joining host. */
const ADDRESS = "10.0.0.1";

let dir: string;
let harness: MeshHarness;
let firstHost: FakeHost;
let sponsor: Mesh;
let joiner: FakeHost;
let attacker: Mesh;
/** All messages that the attacker received. */
let intercepted: Wire[];

beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), "muster-mitm-"));
  harness = new MeshHarness();
  intercepted = [];
  [sponsor, attacker] = [(await harness.add()).mesh, (await harness.add()).mesh];
  firstHost = await hostOn(sponsor);
  firstHost.sponsor();
  await firstHost.driver.start("create_cluster", request({ clusterName: "my.cluster" }));
  expect(await firstHost.settled()).toMatchObject({ name: "completed" });
  joiner = await hostOn((await harness.add()).mesh);
  // Align the agents' clocks with the registry log's timestamp.
  const { at } = firstHost.runtime.registry.state;
  for (const { clock } of [firstHost, joiner]) clock.jumpWall(at - clock.now());
  joiner.runtime.follows = firstHost.runtime.registry;
});
afterEach(async () => {
  await harness[Symbol.asyncDispose]();
  await rm(dir, { recursive: true, force: true });
});

/** Creates a fake host that uses the given mesh as its transport. */
async function hostOn(mesh: Mesh): Promise<FakeHost> {
  const host = new FakeHost({ peer: mesh.self, joinNetwork: new FakeJoinNetwork(), dir });
  host.listening = [...mesh.listenAddrs()];
  host.transport = mesh;
  await host.restart();
  return host;
}

/** Attempts a join in which looking up the cluster address returns the `advertised` peer. */
async function attempt(body: BootstrapRequest, advertised: PeerAddresses): Promise<BootstrapState> {
  joiner.agents.set(ADDRESS, advertised);
  await joiner.driver.start("join_cluster", body);
  return joiner.settled();
}

async function token(): Promise<string> {
  const { registry } = firstHost.runtime;
  const issued = await issueToken(
    { registry, tokens: proofs.tokens, self: sponsor.self },
    { ttlMs: 3_600_000, note: "" },
    { by: "admin" },
  );
  return issued.token;
}

/** Makes the attacker relay a join to the real cluster member, substituting its own peer id where that is checked. */
function relay(): void {
  attacker.onJoin(async (victim) => {
    await using real = await attacker.openJoin(addressOf(sponsor), AbortSignal.timeout(10_000));
    const hello = (await intercept(victim)) as unknown as { member: object };
    await real.send({ ...hello, member: { ...hello.member, peer: attacker.self } });
    await victim.send(await intercept(real));
    await real.send(await intercept(victim));
    await victim.send(await intercept(real));
    await victim.send(await intercept(real));
  });
}

async function intercept(channel: NonMemberChannel): Promise<Wire> {
  const message = await channel.receive(WAITING);
  intercepted.push(message);
  return message;
}

/** Asserts that the cluster admitted no host and that the joining host joined no cluster. */
function expectNothingHappened(): void {
  expect([...firstHost.runtime.registry.state.members.keys()]).toEqual([sponsor.self]);
  expect(joiner.runtime.steps).not.toContain("follow");
  expect(joiner.disk.durable.cluster).toBeNull();
}

const BY_PASSWORD = request({ nodes: [ADDRESS] });

test("password join: a relaying attacker is denied and sees neither password nor keys", async () => {
  relay();
  expect(await attempt(BY_PASSWORD, addressOf(attacker))).toMatchObject(errorState("access_denied"));
  expectNothingHappened();
  const transcript = JSON.stringify(intercepted);
  const verifier = firstHost.runtime.registry.state.users.get("admin")?.verifier;
  expect(intercepted.length).toBeGreaterThanOrEqual(4);
  for (const secret of [PASSWORD, verifier?.stored_key, verifier?.server_key]) {
    expect(transcript).not.toContain(secret);
  }
});

test("password join: the joiner rejects an attacker that impersonates the cluster", async () => {
  const own = await passwords.derive("a password of his own");
  attacker.onJoin(async (victim) => {
    await intercept(victim);
    const { salt, n, r, p } = own;
    const nonce = proofs.nonce();
    await victim.send({ nonce, salt, n, r, p, cluster_id: "evil", incarnation: 1 });
    await intercept(victim);
    await victim.send({ accepted: true, server_signature: own.server_key });
    const contacts = [{ peer: attacker.self, mesh_addrs: [...attacker.listenAddrs()] }];
    await victim.send({ uid: 1, cluster_name: "my.cluster", contacts, join_index: 1 });
  });
  expect(await attempt(BY_PASSWORD, addressOf(attacker))).toMatchObject(errorState("access_denied"));
  expectNothingHappened();
});

test("token join: does not dial a peer whose key is not in the token", async () => {
  relay();
  const text = await token();
  // The agent's address in the token is stale, so only the address in the join request remains.
  const gone = decodeToken(text).peers.map(({ peer }) => ({ peer, meshAddrs: ["/ip4/127.0.0.1/tcp/1"] }));
  const stale = encodeToken({ ...decodeToken(text), peers: gone });
  const end = await attempt(joinWith({ token: stale }, { nodes: [ADDRESS] }), addressOf(attacker));
  expect(end).toMatchObject(errorState("connect_error"));
  expect(JSON.stringify(end)).toContain(`(${attacker.self}) is not listed in the join token`);
  expect(intercepted).toEqual([]);
  expectNothingHappened();
});

test("token join: sends nothing to an attacker at the real agent's address", async () => {
  relay();
  const text = await token();
  const [pinned] = decodeToken(text).peers;
  const hijacked = [{ peer: pinned?.peer ?? "", meshAddrs: attacker.listenAddrs() }];
  const end = await attempt(
    joinWith({ token: encodeToken({ ...decodeToken(text), peers: hijacked }) }),
    addressOf(sponsor),
  );
  expect(end).toMatchObject(errorState("connect_error"));
  expect(JSON.stringify(end)).toContain("a different agent is listening at that address");
  expect(intercepted).toEqual([]);
  expectNothingHappened();
});

test("token join: sends nothing to an attacker that advertises the real agent's key", async () => {
  relay();
  const text = await token();
  const gone = decodeToken(text).peers.map(({ peer }) => ({ peer, meshAddrs: ["/ip4/127.0.0.1/tcp/1"] }));
  const advertised = { peer: sponsor.self, meshAddrs: attacker.listenAddrs() };
  const body = joinWith({ token: encodeToken({ ...decodeToken(text), peers: gone }) }, { nodes: [ADDRESS] });
  const end = await attempt(body, advertised);
  expect(end).toMatchObject(errorState("connect_error"));
  expect(JSON.stringify(end)).toContain("the connection was refused");
  expect(JSON.stringify(end)).toContain("a different agent is listening at that address");
  expect(intercepted).toEqual([]);
  expectNothingHappened();
});

test("token join: succeeds through a wiretap without exposing plaintext", async () => {
  await using wire = await Tap.to(sponsor);
  const text = await token();
  const tapped = decodeToken(text).peers.map(({ peer }) => ({ peer, meshAddrs: [wire.multiaddr] }));
  const content = { ...decodeToken(text), peers: tapped };
  const end = await attempt(joinWith({ token: encodeToken(content) }), addressOf(sponsor));
  expect(end).toMatchObject({ name: "completed" });
  expect(wire.bytes.length).toBeGreaterThan(1000);
  for (const word of ["client_nonce", "my.cluster", content.id, content.secret]) {
    expect(wire.bytes.includes(word)).toBe(false);
  }
});

test("token join: a proof replayed under the attacker's key is denied", async () => {
  const text = await token();
  // Worst case: record the exchange inside the joining host, since it is encrypted on the wire.
  const openJoin = joiner.transport.openJoin.bind(joiner.transport);
  joiner.transport.openJoin = async (...args) => {
    const channel = await openJoin(...args);
    const send = channel.send.bind(channel);
    return Object.assign(Object.create(channel) as NonMemberChannel, {
      remote: channel.remote,
      receive: channel.receive.bind(channel),
      send: (body: Wire) => {
        intercepted.push(body);
        return intercepted.length === 2 ? channel[Symbol.asyncDispose]() : send(body);
      },
      [Symbol.asyncDispose]: () => channel[Symbol.asyncDispose](),
    });
  };
  await joiner.restart();
  expect(await attempt(joinWith({ token: text }), addressOf(sponsor))).toMatchObject(
    errorState("connect_error"),
  );
  const [hello, proof] = intercepted as unknown as [{ member: object }, Wire];

  await using channel = await attacker.openJoin(addressOf(sponsor), AbortSignal.timeout(10_000));
  await channel.send({ ...hello, member: { ...hello.member, peer: attacker.self } });
  await channel.receive(WAITING);
  await channel.send(proof);
  expect(await channel.receive(WAITING)).toMatchObject({ refused: { code: "access_denied" } });
  expectNothingHappened();
});

/** TCP proxy that forwards and records all bytes. */
class Tap implements AsyncDisposable {
  readonly #chunks: Buffer[] = [];
  readonly #sockets: Socket[] = [];
  readonly #server;

  private constructor(target: Mesh) {
    const [, , host = "", , port = ""] = target.listenAddrs()[0]?.split("/") ?? [];
    this.#server = createServer((from) => {
      const to = connect(Number(port), host);
      for (const [one, other] of [
        [from, to],
        [to, from],
      ] as const) {
        this.#sockets.push(one);
        one.on("data", (chunk: Buffer) => {
          this.#chunks.push(chunk);
          other.write(chunk);
        });
        one.on("close", () => other.destroy());
        one.on("error", () => other.destroy());
      }
    });
  }

  static async to(target: Mesh): Promise<Tap> {
    const tap = new Tap(target);
    await new Promise<void>((resolve) => {
      tap.#server.listen(0, "127.0.0.1", resolve);
    });
    return tap;
  }

  get multiaddr(): string {
    return `/ip4/127.0.0.1/tcp/${(this.#server.address() as AddressInfo).port}`;
  }

  get bytes(): Buffer {
    return Buffer.concat(this.#chunks);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const socket of this.#sockets) socket.destroy();
    await new Promise((resolve) => {
      this.#server.close(resolve);
    });
  }
}
