import { engineSuite, type EngineHarness, type TestInstance } from "#test/support/suites/database-engines.ts";
import type { EngineModel } from "./engine-model.ts";
import { AgentProcess, TICK_MS, World, type Machine } from "./machine.ts";
import { POSTGRES_MODEL } from "./postgres.ts";
import { REDIS_MODEL } from "./redis.ts";
import { TARANTOOL_MODEL } from "./tarantool.ts";

// The models pass the contract tests of the real engines, under the same drivers.

const WAIT_MS_MAX = 30_000;

engineSuite("the Redis model", async () => ({
  ...harnessOf(REDIS_MODEL),
  changeable: { name: "maxmemory-samples", value: 7 },
  refused: { name: "maxmemory", value: "plenty" },
}));

engineSuite("the Tarantool model", async () => ({
  ...harnessOf(TARANTOOL_MODEL),
  changeable: { name: "readahead", value: 32_640 },
  refused: { name: "checkpoint_count", value: 0 },
}));

engineSuite("the PostgreSQL model", async () => ({
  ...harnessOf(POSTGRES_MODEL),
  changeable: { name: "statement_timeout", value: 7 },
  refused: { name: "lock_timeout", value: "plenty" },
}));

function harnessOf(model: EngineModel): Omit<EngineHarness, "changeable" | "refused"> {
  const world = new World(1, model);
  let isOver = false;
  const running = world.schedule.run(Infinity, () => isOver);
  return {
    start: () => instanceOn(world.addMachine()),
    async [Symbol.asyncDispose]() {
      isOver = true;
      await running;
      world[Symbol.dispose]();
    },
  };
}

async function instanceOn(machine: Machine): Promise<TestInstance> {
  const agent = new AgentProcess(machine);
  const { model } = machine.world;
  let { engine } = await model.driver(agent);
  machine.startEngine();
  return {
    self: { uuid: machine.name, address: machine.address },
    get engine() {
      return engine;
    },
    time: {
      uptimeMs: machine.uptimeMs,
      async waitFor(check) {
        for (let waitedMs = 0; waitedMs < WAIT_MS_MAX; waitedMs += TICK_MS) {
          try {
            return await check();
          } catch {
            await agent.clock.sleep(TICK_MS);
          }
        }
        return check();
      },
    },
    async write(key, value) {
      await agent.clock.sleep(1);
      if (machine.engine?.write({ key, value, bytes: 40 }, () => {}) !== true)
        throw new Error("write refused");
    },
    read: async (key) => machine.engine?.data.findLast((write) => write.key === key)?.value ?? null,
    option: async (name) => machine.engine?.option(name) ?? "",
    canLogIn: async (login) => machine.engine?.acceptsLogin(login) ?? false,
    async reopen() {
      await engine[Symbol.asyncDispose]();
      ({ engine } = await model.driver(agent));
    },
    kill: async () => machine.killEngine(),
    freeze: async () => machine.engine?.life.freeze(),
    async restart() {
      machine.killEngine();
      machine.startEngine();
    },
  };
}
