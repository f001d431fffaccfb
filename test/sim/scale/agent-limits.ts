import { once } from "node:events";
import { mkdtempDisposable } from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect } from "vitest";

import { Listeners } from "#agent/api/socket-listeners.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { Services } from "#agent/services/service-manager.ts";
import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";
import { range, type LimitCase } from "./limit-case.ts";
import { registrySize } from "./registry-size-limit.ts";

// The limits that one agent enforces.

const MIB = 1024 * 1024;
const READ = "/muster/v1/groups";

async function startApi(stack: AsyncDisposableStack): Promise<FakeApi> {
  const api = stack.use(new FakeApi());
  await api.createCluster();
  return api;
}

/**
 * Holds one request per connection, each from its own loopback address, since one address gets only a share. `probe`
 * must succeed, and `hold` is a request that then waits without a response.
 */
function connections(
  pathsOf: (index: number) => { readonly probe: string; readonly hold?: string },
  refusal: RegExp,
): LimitCase {
  return async (stack) => {
    const api = await startApi(stack);
    const listen = [{ type: "tcp", scheme: "http", address: "127.0.0.1", port: 0 }] as const;
    const listeners = new Listeners(
      { app: api.app, clock: new SystemClock(), log: api.log },
      { listen, tls: null, hostAddresses: () => [] },
    );
    stack.defer(() => listeners.close(0));
    await listeners.start();
    const port = Number(new URL(listeners.urls[0] ?? "").port);
    const { probe, hold } = pathsOf(api.registry.state.index);
    // A probe's wait ends only when the agent checks its deadlines.
    const ticker = setInterval(() => void (hold && api.clock.advance(10)), 1);
    stack.defer(() => clearInterval(ticker));
    const held = new Set<Socket>();
    const clear = () => Promise.all([...held].map((socket) => once(socket.end(), "close")));
    stack.defer(() => {
      for (const socket of held) socket.destroy();
    });
    async function open(n: number): Promise<void> {
      const socket = connect({ host: "127.0.0.1", port, localAddress: `127.77.${n >> 7}.${1 + (n & 127)}` });
      const get = (path: string) =>
        socket.write(
          `GET ${path} HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: ${ADMIN.authorization}\r\n\r\n`,
        );
      get(probe);
      const response = await new Promise<string>((resolve) => {
        socket
          .on("error", () => undefined)
          .once("data", (data) => resolve(String(data)))
          .once("close", () => resolve("closed"));
      });
      if (!response.startsWith("HTTP/1.1 200")) {
        socket.destroy();
        throw new Error(response);
      }
      held.add(socket.once("close", () => held.delete(socket)));
      if (hold === undefined) return;
      get(hold);
      socket.once("data", () => socket.destroy());
    }
    return {
      refusal,
      count: () => held.size,
      async growTo(to) {
        for (const batch of Map.groupBy(range(held.size, to), (n) => n >> 7).values())
          await Promise.all(batch.map(open));
      },
      clear,
    };
  };
}

const services: LimitCase = async (stack) => {
  const { registry, clock, log, agent } = await startApi(stack);
  const { path: dataDir } = stack.use(await mkdtempDisposable(join(tmpdir(), "muster-limits-")));
  const manager = stack.use(
    await Services.open(
      { registry, engines: { of: async () => [] }, clock, log, self: agent.peer },
      { dataDir, uuid: agent.uuid, configured: [], engines: () => [], silentMs: 60_000 },
    ),
  );
  const count = () => manager.reports().length;
  const floor = count();
  const register = (n: number) => manager.register(`s${n}`, { binary: `s${n}`, check: { heartbeat: true } });
  return {
    count,
    floor,
    growTo: (to) => Promise.all(range(count(), to).map(register)),
    use: () => register(count()),
    clear: () => Promise.all(range(floor, count()).map((n) => manager.deregister(`s${n}`))),
  };
};

/** Counts in MiB, but a size past the limit exceeds it by one byte. */
const requestBody: LimitCase = async (stack) => {
  const { app } = await startApi(stack);
  let acceptedMib = 0;
  return {
    refusal: /too_large/,
    count: () => acceptedMib,
    async growTo(mib) {
      const payload = '{"manifest":{}}'.padEnd(acceptedMib === 0 ? mib * MIB : acceptedMib * MIB + 1);
      const headers = { ...ADMIN, "content-type": "application/json" };
      const { statusCode, body } = await app.inject({
        method: "POST",
        url: "/muster/v1/manifest/diff",
        headers,
        payload,
      });
      expect(statusCode, body).toBe(200);
      acceptedMib = mib;
    },
    clear: () => (acceptedMib = 0),
  };
};

export const AGENT_LIMITS = {
  "Services declared per host": services,
  "Registry size": registrySize,
  "Request body size": requestBody,
  "Connections per API listen address": connections(() => ({ probe: READ }), /closed/),
  "Blocking reads per agent": connections(
    (index) => ({ probe: `${READ}?index=${index}&wait=0s`, hold: `${READ}?index=${index}&wait=10m` }),
    /overloaded/,
  ),
  "Event streams per agent": connections(() => ({ probe: "/muster/v1/events" }), /overloaded/),
};
