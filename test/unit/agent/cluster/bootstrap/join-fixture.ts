import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect } from "vitest";

import { FakeHost, FIRST_PEER, proofs, request } from "./fake-host.ts";
import { FakeJoinNetwork } from "./fake-join-network.ts";
import { issueToken } from "#agent/cluster/bootstrap/admission/create-join-token.ts";
import type { BootstrapRequest, JoinCredentials } from "#shared/cluster/bootstrap/request-types.ts";
import type { BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import type { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";

/** Join request with the fixture's administrator password. */
export const JOIN = request({ nodes: ["10.0.0.1"] });

/** A single-host cluster that accepts joins, with a factory for joining hosts. */
export class JoinFixture implements AsyncDisposable {
  readonly joinNetwork = new FakeJoinNetwork();
  readonly sponsorHost: FakeHost;
  readonly #dir: string;

  private constructor(dir: string) {
    this.#dir = dir;
    this.sponsorHost = new FakeHost({ peer: FIRST_PEER, joinNetwork: this.joinNetwork, dir });
  }

  static async create(more: Partial<BootstrapRequest> = {}): Promise<JoinFixture> {
    const fixture = new JoinFixture(await mkdtemp(join(tmpdir(), "muster-join-")));
    const { sponsorHost } = fixture;
    await sponsorHost.driver.resume();
    sponsorHost.sponsor();
    await sponsorHost.driver.start("create_cluster", request({ clusterName: "my.cluster", ...more }));
    expect(await sponsorHost.settled()).toMatchObject({ name: "completed" });
    // Align the sponsor's clock with the registry's.
    sponsorHost.clock.jumpWall(fixture.registry.state.at - sponsorHost.clock.now());
    return fixture;
  }

  get registry(): LocalRegistry {
    return this.sponsorHost.runtime.registry as LocalRegistry;
  }

  /** Creates a non-member host with a synchronized clock that reaches the sponsor at 10.0.0.1. */
  async createJoiner(peer: string, address = "10.0.0.2"): Promise<FakeHost> {
    const host = new FakeHost({ peer, joinNetwork: this.joinNetwork, dir: this.#dir, address });
    host.agents.set("10.0.0.1", this.sponsorHost);
    host.runtime.follows = this.sponsorHost.runtime.registry;
    host.clock.jumpWall(this.sponsorHost.clock.now() - host.clock.now());
    await host.driver.resume();
    return host;
  }

  /** Issues a join token, valid for an hour by default. */
  token(ttlMs = 3_600_000): Promise<{ readonly id: string; readonly token: string }> {
    const { registry } = this;
    return issueToken(
      { registry, tokens: proofs.tokens, self: FIRST_PEER },
      { ttlMs, note: "" },
      { by: "admin" },
    );
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await rm(this.#dir, { recursive: true, force: true });
  }
}

/** Starts a join and waits for it to finish. */
export async function attemptJoin(host: FakeHost, body: BootstrapRequest = JOIN): Promise<BootstrapState> {
  await host.driver.start("join_cluster", body);
  return host.settled();
}

/** Builds a join request that authenticates with a token or certificate. */
export function joinWith(
  credentials: Partial<JoinCredentials>,
  more: Partial<BootstrapRequest> = {},
): BootstrapRequest {
  return request({ credentials: { username: "", password: "", ...credentials }, ...more });
}

/** Builds the expected bootstrap `error` state. */
export function errorState(code: string, details: object = {}): object {
  return { name: "error", failure: { code, details } };
}
