import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import type { Group, MemberList } from "#shared/contract/native-api.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";

// Node groups over the native API: docs/reference/api/native.md.

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

function send(method: "GET" | "POST" | "PATCH" | "DELETE", path: string, payload?: object, headers = {}) {
  const body = payload === undefined ? {} : { payload };
  return api.app.inject({ method, url: `/muster/v1/${path}`, headers: { ...ADMIN, ...headers }, ...body });
}

function onlyMember(): Member {
  const [member] = api.registry.state.members.values();
  if (member === undefined) throw new Error("the cluster has a member");
  return member;
}

describe("at the latest rules level", () => {
  test("the status reports the level and no pending upgrade", async () => {
    expect((await send("GET", "status")).json().cluster).toMatchObject({
      level: SUPPORTED_LEVEL,
      next_level: null,
    });
    expect((await send("GET", "metrics")).body).not.toContain("muster_registry_level_held_back{");
  });

  test("creates, lists, updates and deletes a group", async () => {
    const made = await send("POST", "groups", { name: "spare", tags: ["old", "hall-2", "old"] });
    expect(made.statusCode).toBe(201);
    const group = made.json<Group>();
    expect(group).toMatchObject({
      name: "spare",
      alloc_policy: "preferred",
      tags: ["hall-2", "old"],
      members: [],
    });
    await send("POST", "groups", { name: "fast", alloc_policy: "last_resort" });
    expect((await send("GET", "groups")).json<{ groups: Group[] }>().groups.map(({ name }) => name)).toEqual([
      "fast",
      "spare",
    ]);

    const changed = await send(
      "PATCH",
      "groups/spare",
      { tags: [], name: "rest" },
      { "if-match": group.etag },
    );
    expect(changed.json<Group>()).toMatchObject({ name: "rest", tags: [], uuid: group.uuid });
    const late = await send("PATCH", `groups/${group.uuid}`, { tags: ["x"] }, { "if-match": group.etag });
    expect(late.statusCode).toBe(412);
    expect((await send("DELETE", "groups/rest")).statusCode).toBe(204);
    expect((await send("DELETE", "groups/rest")).statusCode).toBe(404);
  });

  test("a member is in at most one group, and a non-empty group cannot be deleted", async () => {
    const { name } = onlyMember();
    for (const group of ["a", "b"]) await send("POST", "groups", { name: group });
    for (const group of ["a", "b"]) {
      expect((await send("PATCH", `members/${name}`, { group })).json()).toMatchObject({ name, group });
    }
    const { groups } = (await send("GET", "groups")).json<{ groups: Group[] }>();
    expect(groups.map(({ members }) => members)).toEqual([[], [name]]);
    const refused = await send("DELETE", "groups/b");
    expect([refused.statusCode, refused.json().error.facts]).toEqual([409, { group: "b", members: [name] }]);
    expect((await send("PATCH", `members/${name}`, { group: "c" })).statusCode).toBe(404);
    await send("PATCH", `members/${name}`, { group: null });
    const { members } = (await send("GET", "members")).json<MemberList>();
    expect(members.find((member) => member.name === name)?.group).toBeNull();
    expect((await send("DELETE", "groups/b")).statusCode).toBe(204);
  });

  test.each([
    [{ name: "two words" }, "name"],
    [{ name: "" }, "name"],
    [{ name: "a", tags: ["no spaces"] }, "tags"],
    [{ name: "a", alloc_policy: "maybe" }, "alloc_policy"],
    [{ name: "a", colour: "red" }, "colour"],
  ])("%j is refused and names the field", async (body, field) => {
    const response = await send("POST", "groups", body);
    expect(response.statusCode).toBe(400);
    expect(response.json().error.facts.field).toContain(field);
    expect(api.registry.state.groups.size).toBe(0);
  });

  test("rejects a duplicate name", async () => {
    await send("POST", "groups", { name: "a" });
    const response = await send("POST", "groups", { name: "a" });
    expect([response.statusCode, response.json().error.code]).toEqual([409, "group_exists"]);
  });
});
