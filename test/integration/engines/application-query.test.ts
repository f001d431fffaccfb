import { expect, test, vi } from "vitest";

import { freePort } from "#test/support/fleet/free-port.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { HostedInstance } from "./hosted-database-fixture.ts";

// The query that ends a restore. test/e2e/databases/postgres-restore.test.ts has PostgreSQL's.

const LONG = { timeout: 30_000, interval: 100 };

test.each([
  ["redis", /WRONGPASS/],
  ["tarantool", /password|credentials/],
] as const)(
  "%s is queried with the application's login, and with no other",
  async (engine, refusal) => {
    const listen = { address: "127.0.0.1", port: await freePort() };
    await using own = await HostedInstance.start({ engine, listen });
    const desired = { user: APPLICATION, replUser: null, cfg: {}, replicaSet: null };
    await vi.waitFor(() => own.engine.configure(desired), LONG);
    const queryWith = (password: string) =>
      own.hosted.queryAs({ ...APPLICATION, password }, { usesTls: false });
    await queryWith(APPLICATION.password);
    await expect(queryWith("another-secret")).rejects.toThrow(refusal);
  },
  60_000,
);
