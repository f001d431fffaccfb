import { afterEach, beforeEach, expect, test } from "vitest";

import { OrchestratorFixture } from "./orchestrator-fixture.ts";

// Ansible playbooks send values that come from variables as strings, so the API must coerce them.

let api: OrchestratorFixture;
beforeEach(async () => {
  api = await OrchestratorFixture.start();
});
afterEach(() => api.close());

const post = async (path: string, body: object) => {
  const { json } = await api.call("POST", `/api/v1/${path}`, body);
  expect(json, path).toMatchObject({ status: true });
};
const get = async (path: string) => (await api.call("GET", `/api/v1/${path}`)).json.data;

test("coerces strings to numbers and booleans, except in the engine's cfg", async () => {
  for (const name of ["1", "true"]) await post("zone", { name });
  expect(await get("zone")).toEqual([
    { id: 1, name: "1" },
    { id: 2, name: "true" },
  ]);
  await post("zones/weights", { weights: { 1: { 2: "10" }, 2: { 1: "2.5" } } });
  expect(await get("zones/weights")).toEqual({ 1: { 2: 10 }, 2: { 1: 2.5 } });

  const cfg = { listen: "3301", zone_id: "1" };
  for (const uuid of ["uuid-1", "uuid-2"])
    await post("registry/node", { zone_id: "2", uuid, uri: `${uuid}:3301`, cfg });
  expect(await get("registry/node/uuid-1")).toMatchObject({ "uuid-1": { zone_id: 2, cfg } });

  const uuid = "cc6568a2-63ca-413d-8e39-704b20adb7ae";
  const replicaset = [
    { uuid: "uuid-1", master: "False", off: "True" },
    { uuid: "uuid-2", master: "True", off: "false" },
  ];
  await post("replicaset", { uuid, replicaset });
  expect(await get(`replicaset/${uuid}`)).toMatchObject({
    [uuid]: { "uuid-1": { master: false, off: true }, "uuid-2": { master: true, off: false } },
  });
  await post("sharding/cfg", { bucket_count: "300" });
  expect(await get("sharding/cfg")).toMatchObject({ bucket_count: 300 });
});
