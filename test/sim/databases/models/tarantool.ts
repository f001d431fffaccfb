import { EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import type { ControlChannel } from "#agent/databases/engines/tarantool/control-channel.ts";
import { TarantoolEngine } from "#agent/databases/engines/tarantool/driver.ts";
import { LogFile } from "./disk.ts";
import type { EngineModel } from "./engine-model.ts";
import { TICK_MS, type AgentProcess } from "./machine.ts";
import { TarantoolCalls } from "./tarantool-calls.ts";
import { TarantoolProcess } from "./tarantool-process.ts";
import { WAL_NAME } from "./tarantool-storage.ts";

class ControlledTarantool extends TarantoolProcess {
  readonly calls = new TarantoolCalls(this);
}

/** The Lua calls that the model names differently. */
const METHODS = new Map([
  ["judge", "validate"],
  ["seal", "fence"],
  ["stop_confirming", "stopConfirming"],
]);

/** The real Tarantool driver, sending its calls to a model of the server and of the agent's Lua program. */
export const TARANTOOL_MODEL: EngineModel = {
  dataFiles: [WAL_NAME],
  start: (machine) => new ControlledTarantool(machine),

  backUp({ engine }) {
    const { wal, queue } = (engine as TarantoolProcess).storage;
    // A snapshot has no synchronous queue.
    const rows = wal.entries.map((row) =>
      queue.some(({ origin, lsn }) => origin === row.origin && lsn === row.lsn)
        ? { ...row, change: { ...row.change, isSync: false } }
        : row,
    );
    return { name: WAL_NAME, file: new LogFile(rows) };
  },

  async driver(agent) {
    const { name: uuid, address: listen } = agent.machine;
    const engine = new TarantoolEngine(channelOf(agent), { uuid, listen, hostMemoryBytes: 2 ** 34 });
    return { engine, clearUpstream: async () => {} };
  },
};

function channelOf(agent: AgentProcess): ControlChannel {
  const running = () => agent.machine.engine as ControlledTarantool | null;
  return {
    call(name, request, timeoutMs) {
      const box = running();
      if (box === null) return Promise.reject(new EngineUnreachable("connect ECONNREFUSED"));
      const { promise, resolve, reject } = Promise.withResolvers<unknown>();
      const deadlineMs = agent.clock.monotonicMs() + timeoutMs;
      let isPending = true;
      const watch = (): void => {
        if (!isPending) return;
        if (box.life.alive && agent.clock.monotonicMs() < deadlineMs) agent.life.after(TICK_MS, watch);
        else reject(new EngineUnreachable("Tarantool did not respond"));
      };
      watch();
      void agent
        .call<unknown>(box.life, () =>
          box.calls[(METHODS.get(name) ?? name) as keyof TarantoolCalls](request as never),
        )
        .then(resolve, reject)
        .then(() => (isPending = false));
      return promise;
    },

    async syncNewFiles() {},

    async storeLease({ term, untilMs }) {
      const lease = running()?.lease;
      if (agent.life.alive && lease?.term === term) lease.ends = Math.max(lease.ends, untilMs);
    },
  };
}
