import { expect, test } from "vitest";

import { runWalkthrough, type SendRequest } from "#test/contract/orchestrator/reference-walkthrough.ts";
import { AUTH, TestFleet } from "#test/support/fleet/agent-processes.ts";

test("every call and error in the orchestrator API reference works across three agents", async () => {
  await using fleet = await TestFleet.create();
  const agents = await fleet.startCluster(3);
  const [first] = agents;
  if (first === undefined) throw new Error("there is no agent");
  const { data } = (await first.get("/api/v1/registry/nodes/new")).json;
  const uuids = (data as { readonly uuid: string }[]).map(({ uuid }) => uuid);
  expect(uuids).toHaveLength(3);
  const requesters = agents.map(
    (agent): SendRequest =>
      (method, path, body, headers) =>
        agent.call(path, { method, body, headers, auth: AUTH }),
  );
  await runWalkthrough(requesters, uuids);
});
