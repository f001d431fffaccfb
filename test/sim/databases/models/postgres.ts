import { EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import type { PostgresControl } from "#agent/databases/engines/postgres/control.ts";
import { PostgresEngine } from "#agent/databases/engines/postgres/driver.ts";
import { DATA_DIRECTORY } from "#agent/databases/engines/postgres/guard/messages.ts";
import { ENGINE_RESPONSE_MS_MAX } from "#shared/lib/limits.ts";
import type { EngineModel } from "./engine-model.ts";
import { TICK_MS, type AgentProcess } from "./machine.ts";
import type { DataDirectory } from "./postgres-data.ts";
import { PostgresGuard } from "./postgres-guard.ts";
import type { PostgresServer } from "./postgres-server.ts";
import { REWOUND_WAL_PATH } from "./postgres-tasks.ts";

/** The real PostgreSQL driver, over a model of the guard and the server. */
export const POSTGRES_MODEL: EngineModel = {
  dataFiles: [DATA_DIRECTORY],
  start: (machine) => new PostgresGuard(machine),
  backUp: ({ engine }) => ({
    name: DATA_DIRECTORY,
    file: ((engine as PostgresGuard).directory as DataDirectory).copy(),
  }),

  async driver(agent) {
    const { name: uuid, address: listen } = agent.machine;
    const engine = new PostgresEngine({ clock: agent.clock, control: controlOf(agent) }, { uuid, listen });
    return { engine, clearUpstream: async () => {} };
  },
};

function controlOf(agent: AgentProcess): PostgresControl {
  const { machine, clock } = agent;
  const { world } = machine;
  const running = () => machine.engine as PostgresGuard | null;
  /** The server that the session for status queries is connected to. It outlasts a lapse of the lease. */
  let session: PostgresServer | null = null;

  const timeOut = async (): Promise<never> => {
    await clock.sleep(ENGINE_RESPONSE_MS_MAX);
    throw new EngineUnreachable("PostgreSQL did not respond in time");
  };

  function call<T>(
    run: (guard: PostgresGuard) => T | Promise<T>,
    { timeoutMs = ENGINE_RESPONSE_MS_MAX, to = "life" }: { timeoutMs?: number; to?: "life" | "guard" } = {},
  ): Promise<T> {
    const guard = running();
    if (guard === null) return Promise.reject(new EngineUnreachable("PostgreSQL is not running"));
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    const deadlineMs = clock.monotonicMs() + timeoutMs;
    let isPending = true;
    const watch = (): void => {
      if (!isPending) return;
      // Timers that end on a tick cost the simulation no further turn of the event loop.
      if (guard.life.alive && clock.monotonicMs() < deadlineMs)
        agent.life.after(TICK_MS - (world.nowMs % TICK_MS), watch);
      else reject(new EngineUnreachable("PostgreSQL did not respond"));
    };
    watch();
    void agent
      .call(guard[to], () => run(guard))
      .then(resolve, reject)
      .then(() => (isPending = false));
    return promise;
  }

  /** Runs work in a new session. */
  const inSession = <T>(run: (server: PostgresServer) => T): Promise<T> =>
    call(({ server }) => {
      if (server?.acceptsSessions !== true) throw new EngineUnreachable("PostgreSQL is unavailable");
      return server.isSuspended ? timeOut() : run(server);
    });

  async function connect(address: string): Promise<PostgresServer> {
    await clock.sleep(world.prng.below(20));
    const other = world.machineAt(address);
    const guard = other?.engine as PostgresGuard | null | undefined;
    if (other === undefined || !world.reachesPort(machine, other)) return timeOut();
    if (guard?.life.frozen === true || guard?.server?.isSuspended === true) return timeOut();
    if (guard?.server?.acceptsSessions !== true) throw new EngineUnreachable("connect ECONNREFUSED");
    return guard.server;
  }

  return {
    guard: (request, timeoutMs = ENGINE_RESPONSE_MS_MAX) =>
      call((guard) => guard.respond(request), { timeoutMs, to: "guard" }),
    storeLease: async (lease) => running()?.extendLease(lease),
    inspect: () =>
      call(({ server }) => {
        if (server?.acceptsSessions !== true) return null;
        if (server.isSuspended && session !== server) return timeOut();
        session = server;
        return server.status();
      }),
    hasStoppedReceiving: () =>
      call(({ server }) =>
        server?.acceptsSessions === true
          ? server.upstream === null && server.receiver.stream === null && server.isReplayed
          : null,
      ),
    inspectPeer: async (address) => (await connect(address)).peerStatus(),
    checkpointPeer: async (address) => (await connect(address)).checkpoint(),
    checkpoint: () => inSession((server) => server.checkpoint()),
    endSessions: () => inSession(() => {}),
    endForbiddenSessions: async () => {},
    tlsFiles: async () => ({}),
    applyCatalog: ({ user }) =>
      inSession(({ login, role, directory }) => {
        if (login?.name === user?.name && login?.password === user?.password) return [];
        if (role !== "primary") throw new Error("cannot execute CREATE ROLE in a read-only transaction");
        directory.log({ login: user });
        directory.sync();
        return ["user"];
      }),
    forgetDamage: async () => {},
    retainRewoundWal: async () => (await agent.locate(REWOUND_WAL_PATH)).remove(),
    [Symbol.asyncDispose]: async () => {},
  };
}
