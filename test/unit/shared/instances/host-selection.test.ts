import * as fc from "fast-check";
import { expect, test } from "vitest";

import { allocate } from "#shared/instances/host-selection.ts";
import {
  clusterViewOf,
  makeHostView,
  makeInstanceSpec,
  withHosts,
} from "#test/support/instances/instance-builders.ts";

test("instances that are placed together get the hosts and reasons that they would get one by one", () => {
  const host = fc.record({
    memory: fc.constantFrom(256, 512, 2048),
    rack_id: fc.constantFrom("a", "b", "c"),
  });
  const shape = fc.record({
    mib: fc.constantFrom(128, 300),
    vcpus: fc.constantFrom(0, 0.1, 3),
    port: fc.constantFrom("", "", "80"),
    count: fc.nat(8),
  });
  fc.assert(
    fc.property(fc.array(host, { minLength: 2 }), fc.array(shape), (hosts, shapes) => {
      const log = withHosts(hosts.length);
      for (const [i, { rack_id }] of hosts.entries())
        log.must({ type: "member.configure", peer: `peer-${i + 1}`, rack_id });
      const view = clusterViewOf(
        log,
        hosts.map((one) => makeHostView({}, one)),
      );
      const guests = shapes
        .flatMap((one) => Array.from({ length: one.count }, () => one))
        .map(({ mib, vcpus, port }, n) => ({
          ...makeInstanceSpec(n, { memory: { min: mib, max: mib }, vcpus, params: { port } }),
          nics: [],
          diskTemplate: "diskless" as const,
        }));
      const together = allocate(view, guests, { ignorePolicy: true });
      const spreadFrom: string[] = [];
      for (const [i, guest] of guests.entries()) {
        const [alone] = allocate(view, [guest], { ignorePolicy: true, spreadFrom });
        expect(together[i]).toEqual(alone);
        if (!alone?.host) continue;
        spreadFrom.push(alone.host.peer);
        log.must({ type: "instance.create", ...guest, host: alone.host.peer });
      }
    }),
  );
});

test("unrelated instances that reserve no CPU spread over hosts whose scarcest resource is the CPU", () => {
  const log = withHosts(3);
  const view = clusterViewOf(
    log,
    [1, 2, 3].map(() => makeHostView({}, { memory: 65_536 })),
  );
  const hosts = [1, 1, 1, 0, 0, 0].map((vcpus, n) => {
    const guest = {
      ...makeInstanceSpec(n, { vcpus }),
      disks: [],
      nics: [],
      diskTemplate: "diskless" as const,
    };
    const host = allocate(view, [guest], { ignorePolicy: true })[0]?.host?.peer ?? "";
    log.must({ type: "instance.create", ...guest, host });
    return host;
  });
  expect(hosts.slice(3)).toEqual(["peer-1", "peer-2", "peer-3"]);
});
