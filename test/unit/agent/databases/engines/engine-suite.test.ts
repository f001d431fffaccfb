import { engineSuite } from "#test/support/suites/database-engines.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import type { TestInstance } from "#test/support/suites/database-engines.ts";
import { FakeEngine, FakeEngines } from "#test/support/fakes/fake-database-engine.ts";

engineSuite("FakeEngine", async () => {
  const engines = new FakeEngines();
  return {
    changeable: { name: "memory", value: 128 },
    refused: { name: "workers", value: -1 },

    async start(): Promise<TestInstance> {
      const instance = engines.start();
      let engine = new FakeEngine(instance);
      return {
        self: instance.self,
        get engine() {
          return engine;
        },
        async write(key, value) {
          if (!instance.acceptsLogin(APPLICATION)) throw new Error("unknown user");
          instance.write(key, value);
        },
        read: async (key) => instance.data.get(key) ?? null,
        option: async (name) => String(instance.option(name)),
        canLogIn: async (login) => instance.acceptsLogin(login),
        reopen: async () => void (engine = new FakeEngine(instance)),
        kill: async () => instance.stop(),
        freeze: async () => instance.stop(),
        restart: async () => instance.restart(),
      };
    },

    async [Symbol.asyncDispose]() {},
  };
});
