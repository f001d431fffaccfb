import { describe, expect, test } from "vitest";

import { makeMember } from "#test/support/registry-log.ts";
import { RegistryCluster } from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

describe("members with an incomplete join", () => {
  test("are removed by the leader after a timeout", async () => {
    const replicas = await RegistryCluster.form(1, { joiningMs: 5000 });
    const { replica } = replicas.host(1);
    await replicas.write(replicas.host(1), { type: "member.add", member: makeMember(7) });
    await replicas.clock.advance(4000);
    expect(replica.state.members.size).toBe(2);
    await replicas.clock.until(() => replica.state.members.size === 1, 5000);
    expect(replica.state.tombstones.has("peer-7")).toBe(true);
  });

  test.each([
    ["ahead", 3_600_000],
    ["back", -3_600_000],
  ])("time out on schedule when the leader's wall clock is set %s", async (_way, byMs) => {
    const replicas = await RegistryCluster.form(1, { joiningMs: 5000 });
    const { replica } = replicas.host(1);
    await replicas.write(replicas.host(1), { type: "member.add", member: makeMember(7) });
    replicas.clock.jumpWall(byMs);
    await replicas.clock.advance(4000);
    expect(replica.state.members.size).toBe(2);
    await replicas.clock.until(() => replica.state.members.size === 1, 5000);
  });

  test("restart the timeout by retrying", async () => {
    const replicas = await RegistryCluster.form(1, { joiningMs: 5000 });
    const { replica } = replicas.host(1);
    for (let tries = 1; tries <= 3; tries += 1) {
      await replicas.write(replicas.host(1), { type: "member.add", member: makeMember(7) });
      await replicas.clock.advance(4000);
    }
    expect(replica.state.members.size).toBe(2);
    await replicas.clock.until(() => replica.state.members.size === 1, 5000);
  });
});
