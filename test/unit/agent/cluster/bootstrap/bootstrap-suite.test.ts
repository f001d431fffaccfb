import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { epochMs } from "#shared/lib/time.ts";
import { bootstrapSuite } from "#test/support/suites/bootstrap.ts";
import { FakeBootstrap } from "#test/support/fakes/fake-bootstrap.ts";
import { FakeHost, FIRST_PEER, request } from "./fake-host.ts";
import { FakeJoinNetwork } from "./fake-join-network.ts";

const CREATE = request({ clusterName: "my.cluster" });

bootstrapSuite("BootstrapDriver", async () => {
  const dir = await mkdtemp(join(tmpdir(), "muster-bootstrap-"));
  const host = new FakeHost({ peer: FIRST_PEER, joinNetwork: new FakeJoinNetwork(), dir });
  await host.driver.resume();
  return {
    bootstrap: host.driver,
    request: CREATE,
    setOutcome: (outcome) => {
      host.runtime.before = (step) => {
        if (step === "found" && outcome === "fail") throw new Error("the disk is full");
      };
    },
    settled: () => host.settled(),
    [Symbol.asyncDispose]: async () => {
      await host.driver[Symbol.asyncDispose]();
      await rm(dir, { recursive: true });
    },
  };
});

bootstrapSuite("FakeBootstrap", async () => {
  const at = epochMs(0);
  const bootstrap = new FakeBootstrap({ at });
  let outcome: "succeed" | "fail" = "succeed";
  return {
    bootstrap,
    request: CREATE,
    setOutcome: (desired) => {
      outcome = desired;
    },
    settled: async () => {
      const { state } = bootstrap;
      if (state.name !== "initiated") return;
      if (outcome === "succeed") bootstrap.uid = 1;
      bootstrap.state =
        outcome === "succeed"
          ? { ...state, name: "completed", endedAt: at }
          : {
              ...state,
              name: "error",
              failure: { code: "internal_error", details: { message: "no" } },
              endedAt: at,
            };
    },
    [Symbol.asyncDispose]: async () => undefined,
  };
});
