import { expect, test } from "vitest";

import { deliveryOf, type Delivery } from "#agent/instances/drivers/delivered-secrets.ts";
import { EnvironmentResolver } from "#agent/instances/environment-resolver.ts";
import { provisioningOf } from "#agent/instances/provisioning.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { TEST_CIPHER } from "#test/support/fakes/plaintext-logins.ts";
import { RunningDatabases, SETS } from "#test/support/running-databases.ts";

test.each([{ uses: ["shop"] }, { env: { OSP_PORT: { database: "shop", field: "port" } } }])(
  "an instance with %j restarts when that database's port changes, also one from before ports were recorded",
  async (fields) => {
    await using running = await RunningDatabases.start();
    const { registry, clock } = running.cluster.api;
    const environment = new EnvironmentResolver({
      registry,
      clock,
      secrets: { open: () => null },
      openLogins: () => ({ uuid: "", zoneId: 1, uri: "", cfg: {}, hostname: "", name: "" }),
      proxyAddress: () => "10.0.0.1",
      ownAddress: () => "10.0.0.1",
    });
    const deliveries: Delivery[] = [];
    const recordDelivery = async (_uuid: string, delivery: Delivery) => void deliveries.push(delivery);
    const { provide, outdatedIn, usesFormerAddress } = provisioningOf(
      { registry, environment, cipher: TEST_CIPHER },
      {
        exposureOf: async () => null,
        drivers: { process: { recordDelivery } },
        systems: [],
        registryImages: [],
      },
    );
    const instance = {
      uuid: "a",
      system: "own",
      kind: "process",
      nics: [],
      ...fields,
    } as unknown as Instance;
    const statusOf = (delivery: Delivery) =>
      ({ state: "up", run: 1, memory: 1, vcpus: 1, delivery }) as const;
    const { delivery = expect.unreachable() } = await provide(instance, new AbortController().signal);
    deliveries.push(delivery);
    await outdatedIn(instance, statusOf(deliveryOf([], 1)));
    const restarts = () => deliveries.map((one) => usesFormerAddress(instance, statusOf(one)));

    await running.submit({ type: "database.change", uuid: SETS.cache.id, port: 12_001 });
    expect(restarts()).toEqual([false, false]);
    await running.submit({ type: "database.change", uuid: SETS.shop.id, port: 12_002 });
    expect(restarts()).toEqual([true, true]);
  },
);
