import { fork, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";

import type { PeerAddresses } from "#agent/ports/mesh-transport.ts";
import { addressOf, MeshHarness, CLUSTER, until } from "./harness.ts";

const CHILD = new URL("peer-process.ts", import.meta.url).pathname;

class Child implements AsyncDisposable {
  readonly #process: ChildProcess;
  readonly address: PeerAddresses;

  private constructor(process: ChildProcess, address: PeerAddresses) {
    this.#process = process;
    this.address = address;
  }

  static async start(dir: string, host = "", port = "0"): Promise<Child> {
    const process = fork(CHILD, [dir, host, port], { execArgv: [] });
    const [address] = (await once(process, "message")) as [PeerAddresses];
    return new Child(process, address);
  }

  replicas(members: readonly PeerAddresses[]): void {
    this.#process.send([...members]);
  }

  async kill(): Promise<void> {
    if (this.#process.exitCode !== null || this.#process.signalCode !== null) return;
    const exit = once(this.#process, "exit");
    this.#process.kill("SIGKILL");
    await exit;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kill();
  }
}

test("detects a killed agent immediately and reconnects at its old or a new address", async () => {
  const dir = await mkdtemp(join(tmpdir(), "muster-mesh-"));
  await using harness = new MeshHarness();
  const { mesh, events } = await harness.add();
  mesh.setCluster(CLUSTER);
  const connected = (count: number): Promise<void> => until(() => mesh.connected().length === count);
  {
    await using first = await Child.start(dir, "127.0.0.2");
    first.replicas([addressOf(mesh)]);
    mesh.replicas([first.address]);
    await connected(1);
    const pendingRequest = mesh.request(first.address.peer, "control", "never", null, { timeoutMs: 60_000 });
    const failed = expect(pendingRequest).rejects.toMatchObject({ kind: "peer_timeout" });
    await first.kill();
    await connected(0);
    await failed;
    expect(events[1]).toMatchObject({ type: "down", peer: first.address.peer });
    // The peer restarts at its old address without any member addresses, so this mesh must dial it.
    const [, , host, , port] = first.address.meshAddrs[0]?.split("/") ?? [];
    await using second = await Child.start(dir, host, port);
    expect(second.address.peer).toBe(first.address.peer);
    second.replicas([{ peer: mesh.self, meshAddrs: [] }]);
    await connected(1);
    await second.kill();
    await connected(0);
    // The peer restarts at a new address and dials this mesh.
    await using third = await Child.start(dir, "127.0.0.3");
    third.replicas([addressOf(mesh)]);
    await connected(1);
  }
  // A second connection may have been opening when the first died, which adds an up and a down event.
  expect(events.length).toBeGreaterThanOrEqual(5);
  for (const [i, { type }] of events.entries()) expect(type).toBe(i % 2 === 0 ? "up" : "down");
  await rm(dir, { recursive: true });
});
